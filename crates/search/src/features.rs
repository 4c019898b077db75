//! Tries the features for which the module reaches into the server: scans, timeouts and client-side caches.
//!
//! Each function uses database 0, and fails with a sentence that says what differs from a plain server.

use crate::client::{Client, words};
use redisraft_resp::Reply;
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

/// More than fit into a small encoding, or into one page.
const ELEMENTS: usize = 3000;
const MOST_PAGES: usize = 1000;
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Each scan, with the command that adds the element `@`, and the words that a page has for one element.
const SCANS: [(&[&str], &[&str], usize); 4] = [
    (&["HSCAN", "hash"], &["HSET", "hash", "@", "v"], 2),
    (&["SSCAN", "set"], &["SADD", "set", "@"], 1),
    (&["ZSCAN", "sorted"], &["ZADD", "sorted", "1", "@"], 2),
    (&["SCAN"], &["SET", "@", "v"], 1),
];

/// Commands that wait for [`WAIT`] on keys that do not exist. A larger number follows some timeouts.
const WAITS: [&[&str]; 6] = [
    &["BLPOP", "none", "0.2"],
    &["BLMOVE", "none", "other", "LEFT", "RIGHT", "0.2"],
    &["BZMPOP", "0.2", "1", "none", "MIN", "COUNT", "20"],
    &["XREAD", "BLOCK", "200", "STREAMS", "none", "$"],
    &["BLMOVEM", "none", "other", "LEFT", "RIGHT", "0.2", "COUNT", "20", "OBO"],
    &["BZMOVE", "none", "other", "MIN", "0.2", "COUNT", "20"],
];
const WAIT: Duration = Duration::from_millis(200);
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// Each scan must end, and must have returned all elements. `disturb` is called after the third page of each.
pub fn scans<S: Read + Write>(
    name: &'static str,
    stream: S,
    mut disturb: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let mut client = Client::new(name, stream);
    for (scan, add, step) in SCANS {
        client.ask(&["FLUSHALL"])?;
        let mut missing: BTreeSet<String> = (0..ELEMENTS).map(|number| format!("e{number}")).collect();
        let adding = |element: &String| {
            words(&Vec::from_iter(add.iter().map(|it| if *it == "@" { element.as_str() } else { it })))
        };
        client.run(&[missing.iter().map(adding).collect()])?;
        let mut cursor = "0".to_owned();
        for page in 1.. {
            let reply = client.ask(&[scan, &[&cursor, "COUNT", "100"]].concat())?;
            let [next, elements] = reply.elements() else {
                return Err(client.failure("a scan gives no page"));
            };
            elements
                .elements()
                .iter()
                .step_by(step)
                .filter_map(Reply::text)
                .for_each(|it| _ = missing.remove(&it));
            cursor = next.text().unwrap_or_default();
            match page {
                _ if cursor == "0" => break,
                3 => disturb()?,
                MOST_PAGES => return Err(client.failure(format!("{} does not end", scan[0]))),
                _ => {}
            }
        }
        if !missing.is_empty() {
            return Err(client.failure(format!(
                "{} misses {} of {ELEMENTS} elements",
                scan[0],
                missing.len()
            )));
        }
    }
    Ok(())
}

/// Each blocking command that the plain server has must wait for its timeout, and then answer as that server does.
pub fn timeouts<S: Read + Write>(name: &'static str, stream: S, plain: S) -> io::Result<()> {
    let (mut client, mut plain) = (Client::new(name, stream), Client::new("the plain server", plain));
    for command in WAITS {
        let expected = plain.call(command)?;
        if matches!(expected, Reply::Error(_)) {
            continue;
        }
        let began = Instant::now();
        let (reply, waited) = (client.call(command)?, began.elapsed());
        // The server counts in whole milliseconds.
        if reply != expected || !(WAIT.mul_f32(0.9)..LONGEST_WAIT).contains(&waited) {
            return Err(client.failure(format!("{} answers {reply:?} after {waited:.1?}", command.join(" "))));
        }
    }
    Ok(())
}

/// A caching client must get a value, and then hear that `writer` has changed it.
pub fn caches<S: Read + Write>(name: &'static str, stream: S, writer: S) -> io::Result<()> {
    let (mut client, mut writer) = (Client::new(name, stream), Client::new(name, writer));
    writer.ask(&["SET", "cached", "old"])?;
    // Replies in RESP3 are only searched, not parsed.
    let mut output_of = |command: &[&str]| {
        client
            .run(&[vec![words(command)]])
            .map(|outputs| String::from_utf8_lossy(&outputs.concat()).into_owned())
    };
    output_of(&["HELLO", "3"])?;
    // A leader on Redis 7.0 says that it needs this mode.
    if output_of(&["CLIENT", "TRACKING", "ON"])?.contains("BCAST") {
        output_of(&["CLIENT", "TRACKING", "ON", "BCAST"])?;
    }
    let mut heard = output_of(&["GET", "cached"])?;
    if !heard.contains("$3\r\nold") {
        return Err(writer.failure(format!("a caching client's GET is answered with {}", heard.trim_end())));
    }
    writer.ask(&["SET", "cached", "new"])?;
    let deadline = Instant::now() + INVALIDATION_TIMEOUT;
    while !heard.contains("invalidate") {
        if Instant::now() > deadline {
            return Err(writer.failure("a caching client is not told of a write"));
        }
        std::thread::sleep(Duration::from_millis(10));
        heard = output_of(&["PING"])?;
    }
    Ok(())
}
