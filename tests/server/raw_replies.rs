//! Replies as they are on the wire, for comparing two servers in both protocol versions.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The replies to `commands`, which are separated by `;`, on a new connection that speaks RESP`protocol`.
pub fn dialogue(port: u16, protocol: u8, commands: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    let request = format!("HELLO {protocol};PING begin;{commands};PING end;").replace(';', "\r\n");
    stream.write_all(request.as_bytes()).expect("sent");
    let (mut replies, mut buffer) = (String::new(), [0; 4096]);
    while !replies.ends_with("$3\r\nend\r\n") {
        let length = stream.read(&mut buffer).unwrap_or_default();
        assert!(length > 0, "{commands}: the replies end after {replies:?}");
        replies.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
    replies.split_once("begin\r\n").expect("the first PING is answered").1.to_owned()
}
