//! The words of `RAFT.STEP` and `RAFT.USERS`.

use redisraft_frontend::shared_config::gossip::UsersCall;
use redisraft_groups::call::malformed;
use redisraft_groups::step::{Step, slices};
use std::collections::BTreeSet;

const PUBLIC: &str = "HELLO;MAP;FACTS;FUNCTIONS;SYNC map t true;SYNC map  false;ADMIT map;WANT map m 0-9,11;CANCEL m;\
    SCAN 0-9 cursor;STATES;STATES a b;FENCE map;PUBLISH SPUBLISH channel text;\
    CANDIDATE;CENSUS 0-9 7;PREPARE true;BECOME map false;\
    POINT HOLD 15000;POINT RELEASE;POINT SAVED 20261223T000002Z-01c00005";
const OWN: &str = "NEED;FOUNDER d a;NEWCOMER d a;LIBRARIES dump;SETTINGS facts;CREATE map;RESUME one two;TELL ;HEAR map t;SILENT a why;\
    LEAVE;FORGET a;TAKE 5;DISCARD 5-6;NEXT t;NEXT t 5;PUT t 0 records;NOTE t 1 50 slow;DEFER t 1 5;OWN t 2 map 7;RETRY t 3 why;SETBACK t 4 why;\
    FAIL t 5 why";

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

#[test]
fn each_step_is_encoded_as_it_was_decoded() {
    let mut verbs = BTreeSet::new();
    for (lines, is_public) in [(PUBLIC, true), (OWN, false)] {
        for line in lines.split(';') {
            let step = Step::decode(&words(line)).expect(line);
            assert_eq!((slices(&step.encode()), step.is_public()), (words(line), is_public), "{line}");
            verbs.insert(step.verb());
        }
    }
    assert_eq!(verbs.len(), 39);
}

#[test]
fn unknown_verbs_and_wrong_arguments_are_malformed() {
    for line in
        "hello;HELLO x;SYNC map t maybe;TAKE 16384;PUT t x records;PUT t 0;OTHER t 0 records".split(';')
    {
        assert_eq!(Step::decode(&words(line)), Err(malformed()), "{line}");
    }
    for line in ["PULL 1", "PULL x name", "PUSH", "push records"] {
        assert_eq!(UsersCall::decode(&words(line)), None, "{line}");
    }
}
