//! `redis-raft token`: makes a token from this node's files, and creates the users of a gateway's token.

use hmac::{Hmac, KeyInit, Mac};
use redisraft_resp::{Reply, info_field};
use redisraft_text::random_hex;
use sha2::Sha256;

use super::members;
use crate::address;
use crate::cli::{TOKENS_PAGE, TokenArguments};
use crate::connection::{Connection, Failure, Login};
use crate::files::node::Node;
use crate::machine::layout::Layout;
use crate::token::GatewayToken;
use crate::{Result, note, say};

const GATEWAY_RIGHTS: [&str; 2] = ["-@all", "+raft.tap"];
/// All keys and all commands but an administrator's. Job queues list their workers by `CLIENT LIST`.
const PROGRAM_RIGHTS: [&str; 5] = ["~*", "&*", "+@all", "-@admin", "+client|list"];
const SALT_BYTES: usize = 4;

pub fn run(layout: &Layout, arguments: &TokenArguments) -> Result<()> {
    let mut node = Node::require(layout)?;
    let asked = node.connect().and_then(|mut connection| Ok((members::list(&mut connection)?, connection)));
    let (members, mut connection) = asked.map_err(|failure| node.failed(layout, &failure))?;
    let members: Vec<_> = members.into_iter().map(|member| member.address).collect();
    node.cluster.seeds = address::union(&members, &node.cluster.seeds);
    if !arguments.gateway {
        note("Give this token to `redis-raft join`. Whoever has it can do anything in the cluster.\n");
        return say(&node.cluster.encode());
    }
    let token = gateway_token(layout, &node, &mut connection, &arguments.user)?;
    note("Give this token to `redis-raft gateway`. Whoever has it can read and write all data.\n");
    say(&token.encode())
}

/// Creates the users that are missing. Every node makes the same token from them, so no password is stored.
///
/// The gateway's user is `USER-gateway-SALT`, and both passwords are derived from that name. So once the users are
/// deleted, no later token has their passwords.
fn gateway_token(
    layout: &Layout,
    node: &Node,
    connection: &mut Connection,
    user: &str,
) -> Result<GatewayToken> {
    let failed = |failure| node.failed(layout, &failure);
    if info_field(&connection.info(&["raft"]).map_err(failed)?, "raft_config_shared") != Some("yes") {
        return Err(
            "the cluster does not share its users, which a gateway's token needs: see docs/users.md#turn-sharing-on".into()
        );
    }
    let users = connection.call(&["ACL", "USERS"]).map_err(failed)?;
    let users: Vec<_> = users.elements().iter().filter_map(Reply::text).collect();
    let prefix = format!("{user}-gateway-");
    let is_salt = |text: &str| redisraft_text::from_hex::<SALT_BYTES>(text.as_bytes()).is_some();
    let gateway_user = match users.iter().find(|name| name.strip_prefix(&prefix).is_some_and(is_salt)) {
        Some(name) => name.clone(),
        // It may be an administrator, and its password is not this program's to give away.
        None if users.iter().any(|name| name == user) => {
            return Err(format!(
                "the user {user} exists, and belongs to no token: choose another name with --user"
            ));
        }
        None => prefix + &random_hex(SALT_BYTES)?,
    };
    let authority = &node.cluster.authority;
    let login =
        |name: &str| Login { user: name.into(), password: derive(&authority.key, &gateway_user, name) };
    let (gateway, program) = (login(&gateway_user), login(user));
    // The gateway's user comes first, because it marks the other as this program's.
    for (login, rights) in [(&gateway, &GATEWAY_RIGHTS[..]), (&program, &PROGRAM_RIGHTS[..])] {
        if users.contains(&login.user) {
            check_login(node, login, &gateway_user, user)?;
        } else {
            let password = format!(">{}", login.password);
            connection
                .call(&[&["ACL", "SETUSER", &login.user, "on", &password], rights].concat())
                .map_err(failed)?;
            note(&format!("Created the user {} with the rights {}", login.user, rights.join(" ")));
        }
    }
    let (name, seeds) = (node.cluster.name.clone(), node.cluster.seeds.clone());
    Ok(GatewayToken { name, seeds, trusted: authority.trusted.clone(), gateway, program })
}

fn check_login(node: &Node, login: &Login, gateway_user: &str, user: &str) -> Result<()> {
    let connection = Connection::encrypted(&node.address, &node.cluster.authority.trusted);
    connection.and_then(|connection| connection.log_in(login)).map(drop).map_err(|failure: Failure| {
        match failure.is_wrong_login() {
            true => format!(
                "the user {} is off, or has another password than the token would have. Choose another name with \
                 --user, or delete {gateway_user} and {user}: see {TOKENS_PAGE}",
                login.user
            ),
            false => format!("the node {} {failure}", node.address),
        }
    })
}

/// 128 bits of an HMAC with the authority's key, which tell nothing of that key or of another user's password.
fn derive(key: &[u8], gateway_user: &str, user: &str) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.update(format!("redis-raft password\n{gateway_user}\n{user}").as_bytes());
    redisraft_text::hex(&mac.finalize().into_bytes()[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of any two releases must print the same token. The value is from `openssl dgst -sha256 -hmac key`.
    #[test]
    fn a_password_is_derived_as_in_every_release() {
        assert_eq!(derive(b"key", "app-gateway-00000000", "app"), "47c99c913a463a102edf90ec9ee19927");
    }
}
