//! `redis-raft token`: makes, lists and revokes tokens.

use redisraft_text::random_hex;

use super::admin::{Admin, View};
use super::upkeep::{self, Upkeep};
use super::{backup, invitation, password, user};
use crate::certificates::fingerprint;
use crate::cli::{TokenArguments, TokenCommand};
use crate::connection::Login;
use crate::files::node::Node;
use crate::ledger::{self, GATEWAY, TOKEN, binary_field, field, password_rule};
use crate::machine::layout::Layout;
use crate::sealing::{self, KeyPair};
use crate::token::{Kind, Secret, Token};
use crate::{Result, note, say};

pub const DEFAULT_HOURS: u64 = 24;
pub const ID_BYTES: usize = 4;
const GATEWAY_RIGHTS: [&str; 3] = ["on", "-@all", "+raft.tap"];
/// A new node adds its own password with these.
const NODE_RIGHTS: [&str; 7] = ["on", "-@all", "+acl|setuser", "+acl|list", "+raft.status", "+info", "+time"];

pub fn run(layout: &Layout, arguments: &TokenArguments) -> Result<()> {
    let _lock = upkeep::lock(layout)?;
    let node = Node::require(layout)?;
    let mut admin = Admin::of_node(layout, &node, arguments.dry_run)?;
    let view = admin.view()?;
    match &arguments.command {
        Some(TokenCommand::List) => return list(&view),
        Some(TokenCommand::Revoke { id }) => return revoke(&mut admin, &view, id),
        None if arguments.gateway => {
            user::program(&mut admin, &view.ledger, &arguments.user)?.map(user::check_usable).transpose()?;
        }
        None => {}
    }
    upkeep::sweep(&mut admin, &view, &node.cluster.name)?;
    let mut upkeep = Upkeep::begin(layout, node, admin)?;
    let (token, command, power) = match arguments.gateway {
        true => (for_gateway(&mut upkeep, arguments)?, "gateway", format!("log in as {}", arguments.user)),
        false => (for_node(&mut upkeep, arguments.hours)?, "join", "do anything in the cluster".into()),
    };
    upkeep.admin.conclude(|| {
        note(&format!(
            "Give this token to `redis-raft {command}`. {}\n",
            warning(&token, arguments.hours, &power)
        ));
        say(&token.encode())
    })
}

/// Says what `token` allows, and how it ends.
pub fn warning(token: &Token, hours: u64, power: &str) -> String {
    let id = token.id().unwrap_or_default();
    format!("Whoever has it can {power}, for {hours} h or until `redis-raft token revoke {id}`.")
}

/// A token that has no record yet.
struct Draft {
    token: Token,
    id: String,
    public: Vec<u8>,
    rules: Vec<String>,
}

fn draft(upkeep: &Upkeep, view: &View, kind: Kind, hours: u64) -> Result<Draft> {
    let (cluster, keys, id) = (&upkeep.node.cluster, KeyPair::generate()?, random_hex(ID_BYTES)?);
    let login = Login { user: ledger::name(TOKEN, &id), password: password::generate()? };
    let rules = vec![
        password_rule(&login.password),
        field("until", view.now + hours * 3600),
        field("maker", fingerprint(&upkeep.keys.public)),
    ];
    let (name, trusted) = (cluster.name.clone(), cluster.authority.trusted.clone());
    let seeds = view.ledger.seeds(&name, &view.members);
    let token = Token { name, seeds, trusted, login, kind, secret: Secret::Key(keys.private) };
    Ok(Draft { token, id, public: keys.public, rules })
}

pub fn for_node(upkeep: &mut Upkeep, hours: u64) -> Result<Token> {
    let (view, cluster) = (upkeep.admin.view()?, &upkeep.node.cluster);
    let kind = Kind::Node { has_cluster_clients: cluster.has_cluster_clients };
    let Draft { token, public, mut rules, .. } = draft(upkeep, &view, kind, hours)?;
    rules.extend(NODE_RIGHTS.map(String::from));
    rules.extend([binary_field("public", &public), ledger::sealed_key(&cluster.authority, &public)?]);
    let is_dry_run = upkeep.admin.is_dry_run;
    if let Some(mut other) = invitation::beside(&view, &token.trusted, &cluster.administrator, is_dry_run)? {
        other.set(&token.login.user, &rules)?;
    }
    upkeep.admin.set(&token.login.user, &rules)?;
    backup::follow(upkeep.layout, &upkeep.node, &mut upkeep.admin);
    Ok(token)
}

/// Each token gives a new login for gateways, and a further password of the program's user.
fn for_gateway(upkeep: &mut Upkeep, arguments: &TokenArguments) -> Result<Token> {
    let (view, program) = (upkeep.admin.view()?, &arguments.user);
    let Draft { token, id, public, mut rules } =
        draft(upkeep, &view, Kind::Gateway { program: program.clone() }, arguments.hours)?;
    let (of_gateway, of_program) = (password::generate()?, password::generate()?);
    let mut own = vec![
        password_rule(&of_gateway),
        field("program", program),
        field("password", password_rule(&of_program)),
    ];
    own.extend(GATEWAY_RIGHTS.map(String::from));
    rules.extend(GATEWAY_RIGHTS.map(String::from));
    rules.push(binary_field(
        "logins",
        &sealing::seal(format!("{of_gateway} {of_program}").as_bytes(), &public)?,
    ));
    // The gateway's record comes first, so that every password of a token can be revoked.
    upkeep.admin.set(&ledger::name(GATEWAY, &id), &own)?;
    user::add_password(&mut upkeep.admin, &view.ledger, program, &[], false, of_program)?;
    upkeep.admin.set(&token.login.user, &rules).map(|()| token)
}

fn list(view: &View) -> Result<()> {
    let ledger = &view.ledger;
    let left = |id: &str| {
        let token = ledger.user(&ledger::name(TOKEN, id)).filter(|token| !view.has_expired(*token))?;
        let minutes = (token.number("until")? - view.now).div_ceil(60);
        Some(format!("valid for {} h {} min", minutes / 60, minutes % 60))
    };
    say("ID        STATE                    FOR")?;
    for token in ledger.records(TOKEN).filter(|token| token.value("public").is_some()) {
        if let Some(left) = left(token.id()) {
            say(&format!("{}  {left:23}  nodes", token.id()))?;
        }
    }
    for gateway in ledger.records(GATEWAY) {
        let program = gateway.value("program").unwrap_or_default();
        // A rotation or the removal of the user ends the token's URL, without which no gateway is set up.
        let has_url =
            ledger.user(program).zip(gateway.value("password")).is_some_and(|(user, rule)| user.has(rule));
        let state = match has_url {
            true => left(gateway.id()).unwrap_or("expired, logins valid".into()),
            false => "URL ended, gateways on".into(),
        };
        say(&format!("{}  {state:23}  gateways, and the user {program}", gateway.id()))?;
    }
    Ok(())
}

/// Ends the token. A gateway's token takes the logins that it has given with it.
fn revoke(admin: &mut Admin, view: &View, id: &str) -> Result<()> {
    let [token, gateway] = [TOKEN, GATEWAY].map(|kind| view.ledger.user(&ledger::name(kind, id)));
    token.map(|token| admin.delete(token.name)).transpose()?;
    if let Some(gateway) = gateway {
        let program = gateway.value("program").and_then(|name| view.ledger.user(name));
        if let Some((program, password)) =
            program.zip(gateway.value("password")).filter(|(it, rule)| it.has(rule))
        {
            admin.end_passwords(program.name, &[password])?;
            admin.disconnect(program.name)?;
        }
        admin.delete(gateway.name)?;
    }
    admin.conclude(|| {
        note(&match (token, gateway) {
            (_, Some(_)) => format!("The token {id} is revoked. Its gateways and its URL log in no more."),
            (Some(_), None) => format!("The token {id} is revoked. The nodes that have joined with it stay."),
            (None, None) => format!("No token {id} is valid. `redis-raft token list` shows all that are."),
        });
        Ok(())
    })
}
