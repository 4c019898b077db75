//! The reply to a forwarded `PUBLISH` also counts the subscribers of this node, who get the message from the log.

use redisraft_resp::{Part, ReplyEnd, parse_part};

/// Adds `more` to an integer reply, or to the element at `position` of a reply to `EXEC`. Returns `None` if there is no
/// integer there.
pub fn add(reply: &[u8], position: Option<usize>, more: i64) -> Option<Vec<u8>> {
    let mut start = 0;
    if let Some(position) = position {
        let (Part::Array(_), header) = parse_part(reply).ok()?? else { return None };
        start = (0..position)
            .try_fold(header, |at, _| Some(at + ReplyEnd::default().find(&reply[at..]).ok()??))?;
    }
    let (Part::Integer(count), length) = parse_part(&reply[start..]).ok()?? else { return None };
    Some([&reply[..start], format!(":{}\r\n", count + more).as_bytes(), &reply[start + length..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_subscribers_are_added_only_to_the_reply_of_the_publish() {
        let added = |reply: &str, position| {
            add(reply.as_bytes(), position, 2).map(|it| String::from_utf8(it).unwrap())
        };
        assert_eq!(added(":9\r\n", None).unwrap(), ":11\r\n");
        assert_eq!(
            added("*3\r\n*1\r\n:1\r\n:1\r\n:1\r\n", Some(1)).unwrap(),
            "*3\r\n*1\r\n:1\r\n:3\r\n:1\r\n"
        );
        for (reply, position) in
            [("-ERR\r\n", None), ("*-1\r\n", Some(0)), ("_\r\n", Some(0)), ("*1\r\n:1\r\n", Some(2))]
        {
            assert_eq!(added(reply, position), None, "{reply}");
        }
    }
}
