//! Judges the bytes that one connection receives. Nobody else writes its keys, so each reply is known to the byte.

use std::collections::VecDeque;

use super::workload::{Command, message, shared_value};
use crate::sockets::client::{bulk, shown};

/// The errors that say that a command was not executed.
const REFUSALS: [&[u8]; 2] = [b"-MOVED ", b"-CLUSTERDOWN "];

enum Transaction {
    Open(Vec<Command>),
    /// One of its commands was refused.
    Doomed,
    /// `MULTI` was refused, so its commands must be refused too, except those that any node serves.
    Refused,
}

#[derive(Default)]
pub struct Model {
    name: String,
    is_resp3: bool,
    is_readonly: bool,
    string: Option<Vec<u8>>,
    field: Option<Vec<u8>>,
    list: VecDeque<Vec<u8>>,
    pub counter: u64,
    transaction: Option<Transaction>,
    last_message: u64,
}

/// What became of a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    Refused,
}

impl Model {
    pub fn new(name: &str, is_resp3: bool, is_readonly: bool) -> Self {
        Self { name: name.to_owned(), is_resp3, is_readonly, ..Self::default() }
    }

    /// Takes the reply to the oldest command that has none.
    pub fn judge(&mut self, command: Command, reply: &[u8]) -> Result<Outcome, String> {
        let is_refusal = REFUSALS.iter().any(|start| reply.starts_with(start));
        let described = format!("{:.80}", command.encode(&self.name).escape_ascii().to_string());
        let (outcome, expected) = match (self.transaction.take(), command) {
            (None, Command::Multi) if is_refusal => {
                self.transaction = Some(Transaction::Refused);
                return Ok(Outcome::Refused);
            }
            (None, Command::Multi) => {
                self.transaction = Some(Transaction::Open(Vec::new()));
                (Outcome::Answered, b"+OK\r\n".to_vec())
            }
            (Some(_), Command::Exec) if is_refusal => return Ok(Outcome::Refused),
            (Some(Transaction::Refused), Command::Exec) => {
                (Outcome::Refused, b"-ERR EXEC without MULTI".to_vec())
            }
            (Some(Transaction::Doomed), Command::Exec) => (Outcome::Refused, b"-EXECABORT ".to_vec()),
            (Some(Transaction::Open(queued)), Command::Exec) => (Outcome::Answered, self.exec(queued, reply)),
            (Some(Transaction::Refused), command) => {
                self.transaction = Some(Transaction::Refused);
                match command {
                    command if command.is_local() => (Outcome::Answered, self.execute(command, reply)),
                    _ if is_refusal => return Ok(Outcome::Refused),
                    command if command.only_reads() && self.is_readonly => {
                        (Outcome::Answered, self.execute(command, reply))
                    }
                    // Messages are served by every node.
                    command @ Command::PublishUnheard => (Outcome::Answered, self.execute(command, reply)),
                    _ => (Outcome::Refused, b"-MOVED ".to_vec()),
                }
            }
            (Some(_), _) if is_refusal => {
                self.transaction = Some(Transaction::Doomed);
                return Ok(Outcome::Refused);
            }
            (Some(mut transaction), command) => {
                if let Transaction::Open(queued) = &mut transaction {
                    queued.push(command);
                }
                self.transaction = Some(transaction);
                (Outcome::Answered, b"+QUEUED\r\n".to_vec())
            }
            (None, command) if is_refusal && !command.is_local() => return Ok(Outcome::Refused),
            (None, command) => (Outcome::Answered, self.execute(command, reply)),
        };
        // The words of an error differ between servers.
        if reply == expected || expected.starts_with(b"-") && reply.starts_with(&expected) {
            return Ok(outcome);
        }
        let at = reply.iter().zip(&expected).take_while(|(got, wanted)| got == wanted).count();
        Err(format!(
            "wrong bytes: {described} is answered by {}, not by {}; from offset {at} on by {}",
            shown(reply),
            shown(&expected),
            shown(&reply[at..])
        ))
    }

    /// Takes a message of the connection's own channel. Messages may be lost, but come whole, once and in order.
    pub fn judge_message(&mut self, push: &[u8]) -> Result<(), String> {
        let head = [b">3\r\n".to_vec(), bulk("message"), bulk(&self.name)].concat();
        let parsed = push.strip_prefix(head.as_slice()).and_then(|rest| {
            let payload = &rest[rest.iter().position(|byte| *byte == b'\n')? + 1..rest.len() - 2];
            let number = std::str::from_utf8(payload.get(..10)?).ok()?.parse().ok()?;
            (rest == bulk(message(&self.name, number, payload.len() - 10))).then_some(number)
        });
        match parsed {
            Some(number) if number > self.last_message => self.last_message = number,
            _ => {
                return Err(format!(
                    "wrong bytes: after message {} comes {}",
                    self.last_message,
                    shown(push)
                ));
            }
        }
        Ok(())
    }

    /// The increments of a transaction whose `EXEC` has no reply.
    pub fn queued_increments(&self) -> u64 {
        match &self.transaction {
            Some(Transaction::Open(queued)) => {
                queued.iter().filter(|command| command.increments()).count() as u64
            }
            _ => 0,
        }
    }

    fn exec(&mut self, queued: Vec<Command>, reply: &[u8]) -> Vec<u8> {
        let mut expected = format!("*{}\r\n", queued.len()).into_bytes();
        for command in queued {
            let rest = reply.get(expected.len()..).unwrap_or_default();
            expected.extend(self.execute(command, rest));
        }
        expected
    }

    /// The reply that is due. Only the count of subscribers is taken from `seen`, as it depends on which node leads.
    fn execute(&mut self, command: Command, seen: &[u8]) -> Vec<u8> {
        let integer = |number: u64| format!(":{number}\r\n").into_bytes();
        let array =
            |items: Vec<Vec<u8>>| [format!("*{}\r\n", items.len()).into_bytes(), items.concat()].concat();
        let is_resp3 = self.is_resp3;
        let nil = |resp2: &[u8]| if is_resp3 { b"_\r\n".to_vec() } else { resp2.to_vec() };
        match command {
            Command::Echo(value) => bulk(value),
            Command::Ping => b"+PONG\r\n".to_vec(),
            Command::Unknown => b"-ERR unknown command".to_vec(),
            Command::GetShared(length) => bulk(shared_value(length)),
            Command::GetManyShared(lengths) => {
                array(lengths.into_iter().map(shared_value).map(bulk).collect())
            }
            Command::Get => self.string.as_ref().map_or_else(|| nil(b"$-1\r\n"), bulk),
            Command::Set(value) => {
                self.string = Some(value);
                b"+OK\r\n".to_vec()
            }
            Command::Swap(value) => self.string.replace(value).map_or_else(|| nil(b"$-1\r\n"), bulk),
            Command::Increment => {
                self.counter += 1;
                integer(self.counter)
            }
            Command::SetField(value) => integer(self.field.replace(value).is_none().into()),
            Command::GetFields => {
                let pairs = usize::from(self.field.is_some());
                let head = if is_resp3 { format!("%{pairs}\r\n") } else { format!("*{}\r\n", 2 * pairs) };
                let pair = self.field.iter().flat_map(|value| [bulk("field"), bulk(value)]);
                [head.into_bytes()].into_iter().chain(pair).collect::<Vec<_>>().concat()
            }
            Command::Push(value) => {
                self.list.push_back(value);
                integer(self.list.len() as u64)
            }
            Command::Pop => match self.list.pop_front() {
                Some(value) => array(vec![bulk(format!("{}:list", self.name)), bulk(value)]),
                None => nil(b"*-1\r\n"),
            },
            Command::Script(value) => array(vec![self.execute(Command::Increment, seen), bulk(value)]),
            Command::Publish(..) => integer(seen.starts_with(b":1").into()),
            Command::PublishUnheard => integer(0),
            Command::Quit => b"+OK\r\n".to_vec(),
            Command::Multi | Command::Exec => unreachable!("transactions are not nested"),
        }
    }
}

#[test]
fn the_model_rejects_replies_that_are_misplaced_or_show_a_command_twice() {
    let mut model = Model::new("c", false, false);
    assert_eq!(model.judge(Command::Increment, b":1\r\n"), Ok(Outcome::Answered));
    assert_eq!(model.judge(Command::Increment, b"-MOVED 0 127.0.0.1:1\r\n"), Ok(Outcome::Refused));
    assert!(model.judge(Command::Increment, b":3\r\n").is_err(), "the refused command was executed");
    assert!(model.judge(Command::Get, b"+PONG\r\n").is_err());
    assert!(model.judge(Command::Ping, b"-MOVED 0 127.0.0.1:1\r\n").is_err());
    assert_eq!(model.judge(Command::Multi, b"-MOVED 0 127.0.0.1:1\r\n"), Ok(Outcome::Refused));
    assert!(model.judge(Command::Set(Vec::new()), b"+OK\r\n").is_err(), "it ran outside its transaction");

    let push =
        |number| [b">3\r\n".to_vec(), bulk("message"), bulk("c"), bulk(message("c", number, 5))].concat();
    assert_eq!(model.judge_message(&push(2)), Ok(()));
    assert!(model.judge_message(&push(2)).is_err());
    assert!(model.judge_message(&push(1)).is_err());
}
