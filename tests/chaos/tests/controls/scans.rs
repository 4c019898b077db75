//! The controls of the judge of scans.

use cluster::{Value, seconds, serial};
use redisraft_chaos::judges::scans::{COMMANDS, filling, scan};

use super::{assert_found, plain};

#[test]
fn scan_that_passes_between_plain_servers_misses_elements() {
    let _serial = serial(seconds(60));
    let servers = [plain().0, plain().0];
    let mut connections = servers.each_ref().map(|server| server.connect());
    for (connection, lines) in connections.iter_mut().zip([filling(), filling()]) {
        lines.iter().for_each(|line| assert!(!connection.run(line).is_error("")));
    }
    for command in COMMANDS {
        let mut changing_after = |pages: usize| {
            let mut servers = (0..).map(|page| usize::from(page >= pages));
            scan(command, false, |words| connections[servers.next()?].call(words).ok())
        };
        changing_after(usize::MAX).unwrap();
        assert_found(changing_after(3), "has missed");
    }
}

#[test]
fn endless_scan_an_error_and_a_long_cursor_are_found() {
    let page = |cursor: &str| Value::Array(vec![Value::Bulk(cursor.into()), Value::Array(Vec::new())]);
    let judge = |is_readonly, reply: Value| {
        let mut replies = std::iter::repeat_n(reply, 9);
        scan(COMMANDS[0], is_readonly, |_| replies.next())
    };
    assert_found(judge(true, page("7")), "has not ended");
    assert_found(judge(true, page("100000000000000")), "was answered with");
    assert_found(judge(true, Value::Error("ERR invalid cursor".into())), "invalid cursor");
    let keeps_moving = Value::Error("ERR this scan keeps moving between servers".into());
    assert_found(judge(false, keeps_moving.clone()), "keeps moving");
    judge(true, keeps_moving).unwrap();
}
