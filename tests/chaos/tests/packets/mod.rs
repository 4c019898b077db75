//! A run with dropped packets, in a network namespace of its own.

use cluster::machine::in_private_network;
use redisraft_chaos::features::Feature;
use redisraft_chaos::plan::{DROP_MS, Fault, Packets, Target};

use crate::{play, written};

#[test]
fn leader_without_loopback_is_replaced_or_called_unhealthy() {
    in_private_network("leader_without_loopback_is_replaced_or_called_unhealthy", || {
        let round = [(1_000, DROP_MS, Fault::Drop(Target::Leader, Packets::Loopback))];
        play(&written(9, 3, &[Feature::Forwarding], &[&round]), &[]);
    });
}
