//! The requests that another server sends to the leader's registry.

use redisraft_frontend::registry::{Coverage, Kind, Listing, Registry, Request, line_elsewhere, named_lines};
use redisraft_resp::{Reply, parse_long_reply};

/// Checks that a request survives encoding and parsing, and that an answer is exactly one reply. Also checks that the
/// registry forgets a report's subscriptions when the connection closes.
pub fn check(words: &[&[u8]]) {
    check_listing(words);
    let Some(request) = Request::parse(words) else { return };
    let (sent, _) = parse_long_reply(&request.encode()).expect("RESP").expect("a whole command");
    let sent = sent.into_strings().expect("words");
    assert_eq!(
        Request::parse(&sent[2..].iter().map(Vec::as_slice).collect::<Vec<_>>()).as_ref(),
        Some(&request)
    );
    let mut registry = Registry::default();
    match request {
        Request::Report(report) => {
            let origin = report.sender.origin;
            assert_eq!(registry.report(1, "host", report, 0), Ok(None));
            assert_eq!(registry.receivers_for(origin, Coverage::All, Kind::Channel, b"a"), 0);
            assert!(registry.forget(1) && !registry.has_subscriptions());
        }
        Request::Pubsub(query) => {
            let answer = registry.answer(&query, &Reply::Nil, std::iter::empty());
            assert_eq!(
                parse_long_reply(&answer).expect("RESP").map(|(_, length)| length),
                Some(answer.len())
            );
        }
        Request::Keyspace | Request::Dataset | Request::Named(_) | Request::Near(_) | Request::Clients => {}
    }
}

/// Checks that each line of a named client is still one line at another server.
fn check_listing(words: &[&[u8]]) {
    let listing = Listing::parse(words).unwrap_or(Listing::All);
    let text = String::from_utf8_lossy(&words.join(&b' ')).into_owned();
    let elsewhere: String = named_lines(&text).map(|line| line_elsewhere(line, 7, "host:1")).collect();
    assert_eq!(elsewhere.lines().count(), named_lines(&text).count());
    listing.merge(&text, 1, &elsewhere);
}
