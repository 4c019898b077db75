//! `redis-raft cli`: becomes `redis-cli`, with this machine's address and login.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::connection::Failure;
use crate::files::gateway::{self, Gateway};
use crate::files::node::{self, Node};
use crate::machine::layout::Layout;
use crate::machine::programs;
use crate::{Result, note};

pub fn run(layout: &Layout, arguments: &[OsString]) -> Result<()> {
    let client = programs::find_client(layout)?;
    let mut command = Command::new(&client);
    let (address, login) = if let Some(node) = Node::read(layout)? {
        // The client would say only WRONGPASS, or that the connection is refused.
        let has_own_options =
            arguments.first().is_some_and(|first| first.as_encoded_bytes().starts_with(b"-"));
        if let Some(failure) = (!has_own_options).then(|| node.connect().err()).flatten() {
            note(&node.failed(layout, &failure));
        }
        // `-c` follows an administrator's command to the leader.
        command.args(["-c", "--tls", "--cacert"]).arg(node::authorities_file(layout));
        (node.address.on_this_machine(), node.cluster.administrator)
    } else if let Some(gateway) = Gateway::read(layout)? {
        match (gateway.connect(), gateway::own_login(layout)) {
            (Err(failure @ Failure::Refused(_)), Ok(own)) => {
                if failure.is_wrong_login() {
                    note(&gateway::ended_url(layout));
                }
                let user = &gateway.program.user;
                note(&format!(
                    "To {user} the gateway {failure}\nGoing on as its own user, for RAFT.HEALTH and INFO."
                ));
                (gateway.address, own)
            }
            _ => (gateway.address, gateway.program),
        }
    } else {
        return Err(
            "this machine has neither a node nor a gateway: run `redis-raft init`, `join` or `gateway` first"
                .into(),
        );
    };
    // Other users can read arguments, but not the environment. Later options override earlier ones.
    command.env("REDISCLI_AUTH", &login.password).env_remove("VALKEYCLI_AUTH");
    command
        .args(["-h", &address.host, "-p", &address.port.to_string(), "--user", &login.user])
        .args(arguments);
    Err(format!("cannot run {}: {}", client.display(), command.exec()))
}
