//! Nodes that are told to stop at once take turns.

use std::io::Write;
use std::process::Stdio;
use std::thread;

use super::{in_lab, three_nodes_and_a_gateway};

/// What a restart of the unit does. The pause stands for a reboot, and `down` has a file for each node that is out.
const RESTART: &str = r#"redis-raft stop; own=down/$(basename "$REDIS_RAFT_DIR")
touch $own; sleep 1; ls down; rm $own; redis-raft update"#;

#[test]
fn restart_of_all_nodes_at_once_is_a_rolling_one_and_no_wait_lasts_for_ever() {
    let name = "restart_of_all_nodes_at_once_is_a_rolling_one_and_no_wait_lasts_for_ever";
    in_lab(name, &["a", "b", "c", "app"], |lab| {
        three_nodes_and_a_gateway(lab);
        lab.run("a", "mkdir down");
        let counting = "exec redis-cli --no-auth-warning -u URL -r -1 -i 0.02 INCR counted >counts";
        let mut program = lab.shell("app", counting).spawn().unwrap();
        thread::scope(|scope| {
            for host in ["a", "b", "c"] {
                let lab = &*lab;
                scope.spawn(move || {
                    let (code, down, notes) = lab.outcome(host, RESTART);
                    assert!(
                        code == Some(0) && down == host && notes.contains("its turn."),
                        "{down}\n{notes}"
                    );
                });
            }
        });
        assert!(program.try_wait().unwrap().is_none());
        program.kill().and_then(|()| program.wait()).unwrap();
        lab.run("app", "[ -s counts ] && awk '$0 != NR { print; exit 1 }' counts");

        // Another user cannot claim the turn by giving its connection the same name.
        lab.wait_healthy("a", 3);
        lab.run("a", "redis-raft cli -e ACL SETUSER guest on '>guest' '+client|setname'");
        let mut guest = lab.shell("a", "exec redis-raft cli").stdin(Stdio::piped()).spawn().unwrap();
        let lines = b"AUTH guest guest\nCLIENT SETNAME redis-raft-stop\n";
        guest.stdin.as_mut().unwrap().write_all(lines).unwrap();
        lab.wait_for("a", "redis-raft cli CLIENT LIST | grep user=guest", "name=redis-raft-stop");
        let (code, _, notes) = lab.outcome("c", "redis-raft stop --patience 20");
        guest.wait().unwrap();
        assert!(code == Some(0) && notes.contains("it is its turn."), "{notes}");

        // The node that has had the turn never comes back. The next one waits on when its connection is closed.
        let waiting = r#"redis-raft stop --patience 6 2>b/waits & until grep -q waits b/waits; do sleep 0.1; done
            redis-raft cli CLIENT KILL TYPE normal; wait; cat b/waits >&2"#;
        let (_, _, notes) = lab.outcome("b", waiting);
        assert!(notes.contains("has waited for 6 s, although") && lab.pids("b").is_empty(), "{notes}");
    });
}
