//! What `RAFT.STATUS` adds about gateways, as the leader knows them.

use super::count;
use super::map::{map, number, text};
use super::table::{GAP, UNKNOWN};
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::status::Status;
use redisraft_model::status::gateways::{GatewayMetadata, Gateways};

const HEADINGS: [&str; 5] = ["GATEWAY", "MODULE", "SERVER", "CLIENTS", "NEAR"];

/// Adds the gateways at the end of either form of the reply. Without any, the table stays as it is.
pub fn add_to(reply: &mut Tree, status: &Status) {
    let gateways = status.leader().map(|leader| leader.reported.gateways.clone()).unwrap_or_default();
    match reply {
        Tree::Map(pairs) => pairs.extend([
            (bulk("gateways"), Tree::Array(gateways.listed.iter().map(describe).collect())),
            (bulk("unlisted_gateways"), number(Some(gateways.unlisted))),
        ]),
        Tree::Array(_) if gateways.listed.is_empty() => {}
        Tree::Array(table) => table.extend(lines(&gateways).into_iter().map(Tree::Status)),
        _ => unreachable!("RAFT.STATUS has two forms"),
    }
}

fn describe(gateway: &GatewayMetadata) -> Tree {
    map([
        ("addr", bulk(&gateway.address)),
        ("module", bulk(&gateway.module)),
        ("server", text(gateway.server)),
        ("clients", number(Some(gateway.clients))),
        ("near", number(gateway.near)),
    ])
}

fn lines(gateways: &Gateways) -> Vec<String> {
    let mut rows = vec![HEADINGS.map(String::from)];
    rows.extend(gateways.listed.iter().map(|GatewayMetadata { address, module, server, clients, near }| {
        let server = server.map_or(UNKNOWN.into(), |server| server.to_string());
        [
            address.clone(),
            module.clone(),
            server,
            clients.to_string(),
            near.map_or("-".into(), |id| format!("node {id}")),
        ]
    }));
    // The last column is left out within one zone, where no member is nearer than the leader.
    let columns = HEADINGS.len() - usize::from(gateways.listed.iter().all(|gateway| gateway.near.is_none()));
    let widths =
        Vec::from_iter((0..columns).map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0)));
    let line = |row: &[String; 5]| {
        let padded: Vec<String> =
            row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}")).collect();
        padded.join(GAP).trim_end().to_owned()
    };
    let rest = (gateways.unlisted > 0)
        .then(|| format!("and {}", count(gateways.unlisted as usize, "other gateway")));
    [String::new()].into_iter().chain(rows.iter().map(line)).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::status::gateways::MAX_LISTED;

    #[test]
    fn gateways_are_sorted_and_those_beyond_the_bound_are_counted() {
        let gateway = |port: usize| GatewayMetadata {
            address: format!("10.0.0.1:{}", 7000 - port),
            module: "0.5.0".into(),
            server: "valkey 9.1.2".parse().ok().filter(|_| port > 0),
            clients: 12,
            near: (port == 2).then_some(3),
        };
        let expected = [
            "",
            "GATEWAY        MODULE  SERVER        CLIENTS",
            "10.0.0.1:6999  0.5.0   valkey 9.1.2  12",
            "10.0.0.1:7000  0.5.0   unknown       12",
        ];
        assert_eq!(lines(&Gateways::of((0..2).map(gateway))), expected);
        let expected = [
            "GATEWAY        MODULE  SERVER        CLIENTS  NEAR",
            "10.0.0.1:6998  0.5.0   valkey 9.1.2  12       node 3",
            "10.0.0.1:6999  0.5.0   valkey 9.1.2  12       -",
        ];
        assert_eq!(lines(&Gateways::of((1..3).map(gateway)))[1..], expected);
        let many = lines(&Gateways::of((0..MAX_LISTED + 2).map(gateway)));
        assert_eq!((many.len(), many.last().unwrap().as_str()), (MAX_LISTED + 3, "and 2 other gateways"));
    }
}
