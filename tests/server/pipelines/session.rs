//! One connection, from its first byte to its end.

use std::collections::VecDeque;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cluster::{Connection, encode, millis, seconds};

use super::model::{Model, Outcome};
use super::run::{Listener, Run};
use super::workload::{Command, Random, Workload, tagged};
use crate::sockets::client::{Client, frame_length, shown};

/// A connection on which no byte moves for so long hangs. The gate gives a closed connection up after a minute, so a client
/// that notices the close only then hangs too.
const HANG: Duration = seconds(40);
/// The bytes of values in one pipeline, roughly.
const PIPELINE_BYTES: usize = 3 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Style {
    /// Sends a pipeline, and reads while it sends.
    Batches,
    /// Sends all of a pipeline before it reads, as most libraries do.
    SendsFirst,
    /// Sends single commands while replies are under way, as a connection that threads share does.
    Shared,
    /// Sends its pipelines in pieces that end anywhere.
    Pieces,
    SlowReader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// Closes the connection after its last reply.
    Orderly,
    /// Its last pipeline ends with `QUIT`.
    Quit,
    /// Closes the connection while replies are due.
    Abrupt,
    /// `CLIENT KILL` ends it while replies are due.
    Killed,
    /// `CLIENT KILL` ends it while it sends and does not read. Only a failed write can tell it.
    KilledWhileSending,
}

pub const STYLES: [Style; 5] =
    [Style::Batches, Style::SendsFirst, Style::Shared, Style::Pieces, Style::SlowReader];
pub const ENDINGS: [Ending; 5] =
    [Ending::Orderly, Ending::Quit, Ending::Abrupt, Ending::Killed, Ending::KilledWhileSending];

pub struct Session<'a> {
    run: &'a Run,
    listener: &'a Listener,
    name: String,
    random: Random,
    pub style: Style,
    pub ending: Ending,
    is_readonly: bool,
    is_resp3: bool,
    client: Client,
    /// What `CLIENT ID` has answered.
    id: String,
    /// The run's moment when the connection was made.
    opened_at: u64,
    workload: Workload,
    model: Model,
    /// Commands without a reply, the oldest first.
    due: VecDeque<Command>,
    received: Vec<u8>,
    /// Bytes that the socket has not taken, at the last look.
    unsent: usize,
    last_progress: Instant,
    pub answered: u64,
    pub refused: u64,
    pub was_sent_away: bool,
}

impl<'a> Session<'a> {
    pub fn open(run: &'a Run, listener: &'a Listener, name: String, mut random: Random) -> Self {
        let is_resp3 = random.one_in(2);
        // A plain server refuses `READONLY`.
        let is_readonly = random.one_in(3) && run.ports.len() > 1;
        Self {
            run,
            listener,
            style: *random.pick(&STYLES),
            ending: if random.one_in(2) { Ending::Orderly } else { *random.pick(&ENDINGS) },
            is_readonly,
            is_resp3,
            opened_at: run.moment(),
            client: listener.endpoint.connect(),
            id: String::new(),
            workload: Workload::draw(&name, &mut random),
            model: Model::new(&name, is_resp3, is_readonly),
            due: VecDeque::new(),
            received: Vec::new(),
            unsent: 0,
            last_progress: Instant::now(),
            answered: 0,
            refused: 0,
            was_sent_away: false,
            name,
            random,
        }
    }

    /// An error is a fault of the cluster.
    pub fn play(&mut self) -> Result<(), String> {
        self.converse().map_err(|fault| {
            let Self { name, listener, style, ending, is_readonly, is_resp3, answered, .. } = self;
            format!(
                "{name} at {listener} ({style:?}, {ending:?}, READONLY {is_readonly}, RESP3 {is_resp3}) \
                 after {answered} replies: {fault}"
            )
        })
    }

    fn converse(&mut self) -> Result<(), String> {
        self.greet();
        for _ in 0..self.random.within(1..5) {
            self.send_pipeline()?;
            self.read_replies()?;
        }
        if !self.client.is_closed() {
            self.end()?;
        }
        self.check_counter()
    }

    fn greet(&mut self) {
        self.id = self.client.run("CLIENT ID").trim_matches([':', '\r', '\n']).to_owned();
        if self.is_resp3 {
            assert!(self.client.run("HELLO 3").starts_with('%'));
            // A witness takes no subscriptions.
            if !self.listener.is_witness() && self.random.one_in(2) {
                assert!(self.client.run(&format!("SUBSCRIBE {}", self.name)).contains("subscribe"));
            }
        }
        if self.is_readonly {
            assert_eq!(self.client.run("READONLY"), "+OK\r\n");
        }
    }

    fn send_pipeline(&mut self) -> Result<(), String> {
        let length = *self.random.pick(&[1, 10, 100, 100, 500, 2500]);
        let length = length.min(PIPELINE_BYTES / self.workload.longest());
        self.last_progress = Instant::now();
        if self.style == Style::Shared {
            for _ in 0..length.min(200) {
                let bytes = self.draw(2);
                self.client.send_raw(&bytes);
                sleep(Duration::from_micros(self.random.within(0..2000) as u64));
                self.exchange(usize::MAX)?;
            }
            return Ok(());
        }
        let bytes = self.draw(length);
        let longest_piece = if self.style == Style::Pieces { bytes.len() / 8 } else { 0 };
        let mut rest = bytes.as_slice();
        while longest_piece > 1 && rest.len() > longest_piece {
            let piece;
            (piece, rest) = rest.split_at(self.random.within(1..longest_piece));
            self.client.send_raw(piece);
            sleep(Duration::from_micros(self.random.within(0..2000) as u64));
        }
        self.client.send_raw(rest);
        while self.style == Style::SendsFirst && self.client.push() > 0 && !self.client.is_reset() {
            self.exchange(0)?;
        }
        Ok(())
    }

    /// The bytes of `count` further commands or transactions.
    fn draw(&mut self, count: usize) -> Vec<u8> {
        let commands: Vec<Command> = (0..count).flat_map(|_| self.workload.next()).collect();
        let bytes = commands.iter().map(|command| command.encode(&self.name)).collect::<Vec<_>>().concat();
        self.due.extend(commands);
        bytes
    }

    fn read_replies(&mut self) -> Result<(), String> {
        let mut slow_reads = if self.style == Style::SlowReader { 20 } else { 0 };
        while !self.due.is_empty() && !self.client.is_closed() {
            let mut limit = usize::MAX;
            if slow_reads > 0 {
                slow_reads -= 1;
                limit = self.random.within(1..20_000);
                sleep(millis(self.random.within(0..20) as u64));
            }
            self.exchange(limit)?;
        }
        if self.due.is_empty() {
            return Ok(());
        }
        // A planned hand-over closes only connections that are in a transaction.
        self.was_sent_away =
            self.workload.has_transactions() && self.run.has_handed_over_since(self.opened_at);
        if self.was_sent_away {
            return Ok(());
        }
        Err(format!("closed without a cause, {}", self.describe_due()))
    }

    /// Sends what the socket takes, reads up to `limit` bytes, and judges the whole replies among them.
    fn exchange(&mut self, limit: usize) -> Result<(), String> {
        let unsent = self.client.push();
        let bytes = self.client.take(limit);
        if std::mem::replace(&mut self.unsent, unsent) == unsent && bytes.is_empty() {
            if self.last_progress.elapsed() > HANG {
                return Err(format!("hang: {unsent} bytes are not sent, {}", self.describe_due()));
            }
            // With `Style::Shared` the wait is short, because that client keeps sending while replies are outstanding.
            self.client.wait_ready(limit > 0, if self.style == Style::Shared { 1 } else { 20 });
            return Ok(());
        }
        self.last_progress = Instant::now();
        self.received.extend_from_slice(&bytes);
        let mut judged = 0;
        while let Some(length) = frame_length(&self.received[judged..]) {
            let reply = &self.received[judged..judged + length];
            judged += length;
            if reply.starts_with(b">") {
                self.model.judge_message(reply)?;
                continue;
            }
            let command =
                self.due.pop_front().ok_or_else(|| format!("wrong bytes: {} unasked", shown(reply)))?;
            match self.model.judge(command, reply)? {
                Outcome::Answered => self.answered += 1,
                Outcome::Refused => self.refused += 1,
            }
        }
        self.received.drain(..judged);
        Ok(())
    }

    fn describe_due(&self) -> String {
        let next = self.due.front().map(|command| command.encode(&self.name)).unwrap_or_default();
        format!(
            "{} replies are due, first for {}, and {} have come",
            self.due.len(),
            shown(&next),
            shown(&self.received)
        )
    }

    fn end(&mut self) -> Result<(), String> {
        match self.ending {
            Ending::Orderly => Ok(()),
            Ending::Abrupt => self.send_pipeline(),
            Ending::Quit => {
                self.send_pipeline()?;
                self.client.send_raw(&Command::Quit.encode(&self.name));
                self.due.push_back(Command::Quit);
                self.read_replies()?;
                self.read_to_the_end()
            }
            Ending::Killed => {
                self.send_pipeline()?;
                self.kill()?;
                self.read_to_the_end()
            }
            Ending::KilledWhileSending => self.send_until_reset(),
        }
    }

    fn read_to_the_end(&mut self) -> Result<(), String> {
        self.last_progress = Instant::now();
        while !self.client.is_closed() {
            self.exchange(usize::MAX)?;
        }
        Ok(())
    }

    /// The replies exceed what the kernel holds for a client that does not read, so the server closes it with replies waiting.
    fn send_until_reset(&mut self) -> Result<(), String> {
        let key = format!("{}:string", self.name).into_bytes();
        let swap = encode(&[b"GETSET".to_vec(), key, tagged(&self.name, 50_000)]);
        let (mut sent, killed_at) = (0, self.random.within(5..120));
        self.last_progress = Instant::now();
        while !self.client.is_reset() {
            if self.client.push() > 0 {
                self.exchange(0)?;
                continue;
            }
            self.client.send_raw(&swap);
            self.last_progress = Instant::now();
            sent += 1;
            if sent == killed_at {
                self.kill()?;
            }
        }
        Ok(())
    }

    fn kill(&self) -> Result<(), String> {
        let reply = Connection::open(self.listener.port)
            .and_then(|mut admin| admin.call(&["CLIENT", "KILL", "ID", &self.id]));
        match reply.map_err(|error| format!("CLIENT KILL: {error}"))?.text().as_str() {
            // A hand-over may have closed it first.
            "0" | "1" => Ok(()),
            other => Err(format!("CLIENT KILL: {other}")),
        }
    }

    /// Each answered increment is there, no refused one is, and each of the others at most once.
    fn check_counter(&mut self) -> Result<(), String> {
        let mut leader = cluster::Client::new(self.run.ports.clone());
        let name = &self.name;
        let counter: u64 = leader.run(&format!("GET {name}:counter")).text().parse().unwrap_or(0);
        leader.run(&format!("UNLINK {name}:string {name}:hash {name}:list {name}:counter"));
        let increments = self.due.iter().filter(|command| command.increments()).count() as u64;
        let possible = self.model.counter..=self.model.counter + self.model.queued_increments() + increments;
        if possible.contains(&counter) {
            return Ok(());
        }
        Err(format!("the counter is {counter}, and the replies say {possible:?}"))
    }
}
