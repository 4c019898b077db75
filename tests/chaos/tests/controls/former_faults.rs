//! A run avoids a fault of the former release only where that release runs.

use redisraft_chaos::former_faults::{may_break_writes, may_send_newer_commands, may_spoil_dumps};
use redisraft_chaos::plan::{Fault, Target};
use redisraft_chaos::roster::Roster;

use crate::written;

#[test]
fn only_a_node_of_the_former_release_is_spared_wrong_writes_and_dumps() {
    let (roster, ports) = (Roster::default(), [1, 2]);
    ports.into_iter().for_each(|port| roster.add(port));
    roster.set_release(0, true);
    assert_eq!(ports.map(|port| may_spoil_dumps(&roster, port)), [false, true]);
    assert!(!may_break_writes(&roster, &ports));
    roster.set_release(0, false);
    assert!(may_spoil_dumps(&roster, 1) && may_break_writes(&roster, &ports));
}

#[test]
fn only_a_plan_with_the_former_release_is_spared_the_newer_commands() {
    let plan = |fault| written(1, 3, &[], &[&[(0, 0, fault)]]);
    assert!(may_send_newer_commands(&plan(Fault::Kill(Target::Leader))));
    assert!(!may_send_newer_commands(&plan(Fault::SwitchRelease(Target::Leader))));
}
