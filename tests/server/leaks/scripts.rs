//! No script ends a server, whatever it calls.

use cluster::Value;

use super::stage::{CHOSEN, LEADER, Plan, VALKEY, on_each};
use super::table::entries;

/// Calls the command in the first `ARGV[1]` of the other arguments, with none to nine of the words behind it.
const CALL: &str = "local name = tonumber(ARGV[1]) \
    for count = 0, 9 do redis.pcall(unpack(ARGV, 2, 1 + name + count)) end return 'done'";

#[test]
fn a_script_may_call_any_command_with_any_number_of_arguments() {
    on_each([VALKEY, CHOSEN].map(|server| Plan { server, ..Plan::DEFAULT }), |stage| {
        let mut client = stage.cluster.connect(LEADER);
        let library =
            format!("#!lua name=calls\nredis.register_function('call', function(_, ARGV) {CALL} end)");
        let term = stage.cluster.number(LEADER, "raft_current_term");
        for entry in entries(&mut client).iter().filter(|entry| entry.name() != "pfselftest") {
            let name: Vec<&str> = entry.name().split('|').collect();
            let length = name.len().to_string();
            // An empty word is neither a host nor a port.
            let fillers = if entry.may_connect() { &[""][..] } else { &["on", "1"] };
            client.send(&["FUNCTION", "LOAD", "REPLACE", &library]).expect("sent");
            for filler in fillers {
                for caller in [["EVAL", CALL], ["FCALL", "call"]] {
                    client
                        .send(&[&caller[..], &["0", &length], &name, &[*filler; 9]].concat())
                        .expect("sent");
                }
            }
            let replies: Result<Vec<Value>, _> = (0..=2 * fillers.len()).map(|_| client.receive()).collect();
            let replies = replies.unwrap_or_else(|error| panic!("{name:?}: {error}"));
            assert!(replies[1..].iter().all(|reply| reply.text() == "done"), "{name:?}: {replies:?}");
        }
        assert_eq!(stage.cluster.number(LEADER, "raft_current_term"), term);
        stage.cluster.wait_converged();
        assert_eq!(stage.cluster.running().len(), 2);
    });
}
