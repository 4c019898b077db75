//! Keys move only to a group whose functions have the same code.

use super::held::HeldMove;
use super::{refuses, small};
use cluster::{Deployment, seconds, serial};

const OTHER_CODE: &str = "the library 'shop' has other code at the target";

fn load(all: &Deployment, groups: &[usize], version: u32) {
    let code =
        format!("#!lua name=shop\nredis.register_function('version', function() return {version} end)");
    for group in groups {
        assert_eq!(
            all.groups[*group].client().repeat(&["FUNCTION", "LOAD", "REPLACE", &code]).text(),
            "shop"
        );
    }
}

#[test]
fn move_is_refused_until_the_target_has_the_same_code() {
    let _serial = serial(seconds(120));
    let all = small(2);
    load(&all, &[0], 2);
    load(&all, &[1], 1);
    refuses(&all, 0, "RAFT.SLOTS BALANCE WAIT", OTHER_CODE);
    load(&all, &[1], 2);
    all.order(0, "RAFT.SLOTS BALANCE WAIT");
}

#[test]
fn code_that_is_replaced_during_a_move_must_be_replaced_in_both_groups() {
    let _serial = serial(seconds(240));
    for (updated, outcome, owner) in [(&[0][..], OTHER_CODE, 0), (&[0, 1], "move held done", 1)] {
        let all = small(2);
        load(&all, &[0, 1], 1);
        all.order(0, "SET key value");
        let held = HeldMove::begin(&all);
        load(&all, updated, 2);
        let line = held.finish(&all);
        assert!(line.contains(outcome), "{line}");
        assert_eq!(all.order(owner, "FCALL version 1 key"), "2");
    }
}
