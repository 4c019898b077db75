//! `redis-raft status`: `RAFT.STATUS`, with advice that names this program's commands.

use redisraft_resp::Reply;

use crate::address::Address;
use crate::connection::{Connection, Failure};
use crate::files::gateway::Gateway;
use crate::files::node::Node;
use crate::machine::layout::Layout;
use crate::{Result, note, say};

const MANUAL: &str = "/usr/share/doc/redis-raft/docs/";
const HEADING: &str = "What to do:";

pub fn run(layout: &Layout) -> Result<()> {
    let Some(node) = Node::read(layout)? else { return of_gateway(layout) };
    let (table, map) = match node.connect().and_then(ask) {
        Ok(answers) => answers,
        Err(failure) => {
            let failed = node.failed(layout, &failure);
            let mut others = node.cluster.seeds.iter().filter(|seed| **seed != node.address);
            let Some((seed, (table, map))) =
                others.find_map(|seed| Some((seed, node.connect_to(seed).and_then(ask).ok()?)))
            else {
                return Err(failed);
            };
            note(&format!("This machine's node does not answer, so this is what {} sees.\n", seed.short()));
            say(&report(&layout.program(), &table, &map))?;
            return Err(failed);
        }
    };
    say(&report(&layout.program(), &table, &map))?;
    match map.field("healthy").and_then(Reply::number) {
        Some(1_u8) => Ok(()),
        _ => Err("the cluster is not healthy".into()),
    }
}

fn ask(mut connection: Connection) -> std::result::Result<(Reply, Reply), Failure> {
    Ok((connection.call(&["RAFT.STATUS"])?, connection.call(&["RAFT.STATUS", "MAP"])?))
}

fn of_gateway(layout: &Layout) -> Result<()> {
    let gateway = Gateway::read(layout)?.ok_or(
        "this machine has neither a node nor a gateway: run `redis-raft init`, `join` or `gateway` first",
    )?;
    let health = gateway.connect().and_then(|mut connection| connection.call(&["RAFT.HEALTH"]));
    health.map_err(|failure| format!("the gateway {} {failure}", gateway.address))?;
    say(&format!("The gateway {} serves. `redis-raft status` on a node shows the cluster.", gateway.address))
}

/// The module's table and problems, and then its advice in this program's terms.
fn report(program: &str, table: &Reply, map: &Reply) -> String {
    let mut lines: Vec<_> = table.elements().iter().filter_map(Reply::text).collect();
    let mut advice = lines.split_off(lines.iter().position(|line| line == HEADING).unwrap_or(lines.len()));
    // The steps from the first one with raftlog-tool on are those of a recovery by hand.
    if let Some(command) = advice.iter().position(|line| line.starts_with("    raftlog-tool recover")) {
        advice.truncate(advice[..command].iter().rposition(|line| line.starts_with("* ")).unwrap_or(command));
        advice.push(
            "* If the logs are gone for good, this shows on each remaining node how to recover:".into(),
        );
        advice.push(format!("    {program} recover"));
    }
    let members = map.field("members").map(Reply::elements).unwrap_or_default();
    lines.extend(advice.into_iter().map(|line| own_command(program, &line, members).unwrap_or(line)));
    lines.join("\n").replace(" docs/", &format!(" {MANUAL}"))
}

/// The line with this program in the place of `redis-cli`, if it is a command for a node.
fn own_command(program: &str, line: &str, members: &[Reply]) -> Option<String> {
    let rest = line.strip_prefix("    redis-cli --tls $TLS_OPTIONS ")?.replace(" -c ", " ");
    let removed = rest.split_once("RAFT.NODE REMOVE ").and_then(|(_, id)| {
        let member =
            members.iter().find(|it| it.field("id").and_then(Reply::number::<u64>) == id.parse().ok())?;
        Address::parse(&member.field("addr")?.text()?).ok()
    });
    Some(match removed {
        Some(address) => format!("    {program} cli RAFT.NODE REMOVE {address}"),
        None => format!("    {program} cli {}", rest.replace(" -p 6379 ", " ")),
    })
}
