//! The round trips between zones that a command takes, by the node that its client uses.
//!
//! Each of three members has a zone of its own, and a gateway shares the zone of the first follower. Clients are beside
//! their node. The disks take no time here.

use std::path::Path;
use std::time::Duration;

use cluster::{PATIENCE, Server, Setup, millis, number_of, wait_for};

use crate::load::{Load, Outcome};
use crate::place::{Delays, Place, with_delays};
use crate::protocol::Protocol;
use crate::systems::{form, node_at};
use crate::{honesty, modules, print_table, quantile, relay, rows_of};

const PLACE: Place = Place::new(1.0, 0.0);
const WAYS: [&str; 4] =
    ["the leader", "a forwarding follower", "a `READONLY` follower", "a gateway beside a follower"];
const COLUMNS: [&str; 3] = ["`GET`", "`GET` beside readers and a writer", "`SET`"];

const READER: Load =
    Load { per_second: None, connections: 1, depth: 1, write_percent: 0, value_bytes: 16, keys: 100_000 };
const WRITER: Load = Load { write_percent: 100, ..READER };
/// The other readers together send this many commands in a round trip, at random moments.
const READS_PER_TRIP: f64 = 3.0;

struct Zones {
    /// The leader, the follower beside the gateway, and the other follower.
    nodes: Vec<Server>,
    gateway: Server,
}

impl Zones {
    fn start(file: &Path, delays: &Delays) -> Zones {
        // Only the gateway calls a follower at its address for clients, so that of its neighbour needs no relay.
        let start = |is_far| {
            let address = |port| if is_far { relay::port_to(port, delays) } else { port };
            node_at(file, delays, &["follower-proxy=yes"], address)
        };
        let nodes = form([true, false, true].map(start).into(), delays);
        delays.move_to(PLACE);
        let seeds = format!("seeds={}", nodes[0].setup().module_value("addr"));
        let module = Some(vec!["gateway=yes".to_owned(), seeds]);
        let gateway = Server::start(Setup { module, library: Some(file.into()), ..Setup::with_module() });
        wait_for("the gateway", PATIENCE, || gateway.connect().run("RAFT.HEALTH").text() == "ready");
        Zones { nodes, gateway }
    }

    /// The port and the protocol of each of the [`WAYS`].
    fn entrances(&self) -> [(u16, Protocol); 4] {
        let (leader, follower) = (self.nodes[0].port(), self.nodes[1].port());
        [
            (leader, Protocol::Resp),
            (follower, Protocol::Resp),
            (follower, Protocol::RespReadOnly),
            (self.gateway.port(), Protocol::Resp),
        ]
    }

    /// The cells of the [`COLUMNS`] for one entrance.
    fn cells(&self, delays: &Delays, entrance: (u16, Protocol), time: Duration) -> [String; 3] {
        let trips = |load, entrance| trips(load, delays, entrance, time);
        let per_second = Some(READS_PER_TRIP / delays.stretched(PLACE.trip_ms).as_secs_f64());
        let alone = trips(READER, entrance);
        let beside_others = std::thread::scope(|scope| {
            scope.spawn(|| trips(Load { per_second, connections: 16, ..READER }, entrance));
            // Every load draws the same keys, and a read waits for an uncommitted write of its key.
            scope.spawn(|| trips(Load { keys: 1, ..WRITER }, (self.nodes[2].port(), Protocol::Resp)));
            trips(READER, entrance)
        });
        [alone, beside_others, trips(WRITER, entrance)]
    }
}

/// The median and the 99th percentile of `load`, in round trips. It fails on a reply that took less than one.
fn trips(load: Load, delays: &Delays, (port, protocol): (u16, Protocol), time: Duration) -> String {
    let outcome = load.run(port, protocol, time, PATIENCE);
    let early = honesty::early_replies(&outcome, delays, true);
    assert!(early == 0, "{early} replies came sooner than the network allows");
    let Outcome { answers, kept_up, .. } = outcome;
    assert!(kept_up, "no answer");
    // The first command may have to open a connection to the leader.
    let counted = &answers[1.min(answers.len() - 1)..];
    let trips = || counted.iter().map(|answer| delays.scaled_back_ms(answer.at - answer.due) / PLACE.trip_ms);
    format!("{:.2} ({:.2})", quantile(trips(), 0.5), quantile(trips(), 0.99))
}

fn columns_of(file: &Path, stretch: u32, time: Duration) -> Vec<Vec<String>> {
    with_delays(stretch, |delays| {
        let zones = Zones::start(file, delays);
        let rows = zones.entrances().map(|entrance| zones.cells(delays, entrance, time));
        (0..COLUMNS.len()).map(|column| rows.iter().map(|row| row[column].clone()).collect()).collect()
    })
}

pub fn measure() {
    for module in modules() {
        let columns = columns_of(&module.file, number_of("STRETCH", 20) as u32, millis(2500));
        println!("Round trips with {}:\n", module.name);
        print_table(&COLUMNS.map(str::to_owned), rows_of(WAYS, &columns));
    }
}

/// Runs each cell briefly. It fails on a reply that is early or an error, never on one that is late.
pub fn smoke() {
    columns_of(&cluster::module_library(), 20, millis(100));
}
