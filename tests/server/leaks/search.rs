//! A search for leaks. In each round commits are stalled, and clients send random commands beside listeners and another module.
//!
//! What arrives during the stall is judged in three ways:
//! * Listeners and blocked clients can only hear of changes, so they get no byte.
//! * Each writer marks its values, and no other client gets that mark.
//! * The commands that were answered are repeated on the committed dataset. They get the same replies, and change nothing.
//!
//! `LEAK_SEED` draws other commands, and `LEAK_ROUNDS` gives more rounds.

use cluster::{Connection, PATIENCE, encode, number_of, wait_for};

use super::client::{Client, contains, frame_length, shown};
use super::stage::{CHOSEN, LEADER, NATIVE, Plan, Reads, Stage, VALKEY, on_each};
use super::workload::{Call, Workload, prepare};

const SESSIONS: usize = 24;
/// In the value of the write with which half of the rounds begin.
const OPENING: &str = "~opening~";

/// The last one tracks its reads.
const LISTENERS: [&str; 3] = [
    "PSUBSCRIBE __key*",
    "HELLO 3;CLIENT TRACKING ON BCAST",
    "HELLO 3;CLIENT TRACKING ON;MGET string:0 string:1 derived;EXISTS list:0 set:0 zset:0 hash:0 stream:0",
];
const BLOCKED: [&str; 3] =
    ["BLMOVE list:9 list:0 LEFT LEFT 0", "BZPOPMIN zset:9 0", "XREAD BLOCK 0 STREAMS stream:1 1-1"];
/// Gives all of them something, whatever the round has left.
const WAKE: &str = "DEL list:9 list:0 zset:9 stream:1;SET string:0 a;RPUSH list:9 a;ZADD zset:9 1 a;XADD stream:1 * a a;\
    PUBLISH news end";

struct Session {
    client: Client,
    mark: String,
    calls: Vec<Call>,
    sent: usize,
    /// The replies that arrived during the stall.
    early: Vec<Vec<u8>>,
}

impl Session {
    fn send_some(&mut self, count: usize) {
        let calls = &self.calls[self.sent..self.calls.len().min(self.sent + count)];
        self.client.send_raw(&encoded(calls));
        self.sent += calls.len();
    }
}

fn encoded(calls: &[Call]) -> Vec<u8> {
    calls.iter().flat_map(|call| encode(&call.words)).collect()
}

fn described(calls: &[Call]) -> String {
    let line = |call: &Call| format!("{:.200}", call.words.join(&b' ').escape_ascii().to_string());
    calls.iter().map(line).collect::<Vec<_>>().join("; ")
}

struct Search<'s> {
    stage: &'s mut Stage,
    admin: Connection,
    workload: Workload,
    tracks_reads: bool,
    leaks: Vec<String>,
    /// Early replies that were compared with those of the committed dataset.
    compared: usize,
}

impl Search<'_> {
    fn round(&mut self) {
        prepare(&mut self.admin);
        self.admin.run("SLOWLOG RESET");
        let mut sessions = self.sessions();
        let mut waiters = self.waiters();
        let mut overhearers = ["MONITOR", "SUBSCRIBE news"].map(|lines| self.listener(lines));

        self.stage.stall();
        let opening = self.workload.one_in(2).then(|| {
            let writer = self.stage.sender(&format!("SET opening {OPENING}"));
            self.stage.wait_local("GET opening", OPENING);
            writer
        });
        let _causes = self.send_all(&mut sessions);
        self.stage.settle();
        for waiter in &mut waiters {
            let name = waiter.name.clone();
            if let bytes @ [_, ..] = without_idle_consumers(waiter.arrived()) {
                self.leaks.push(format!("{name} got {}", shown(bytes)));
            }
        }
        // Without an uncommitted write before it, the arguments of a write that has failed may be shown.
        let all = sessions.iter_mut().map(|session| (&mut session.client, session.mark.as_str()));
        let all = all.chain(overhearers.iter_mut().map(|client| (client, "no mark")));
        for (client, own) in all.filter(|_| opening.is_some()) {
            let text = String::from_utf8_lossy(client.arrived()).replace(own, "");
            if let Some(position) = text.find("~opening").or_else(|| text.find("~new")) {
                self.leaks.push(format!("{} got {}", client.name, shown(&text.as_bytes()[position..])));
            }
        }
        sessions.iter_mut().for_each(|session| session.early = replies_in(session.client.arrived()));
        self.stage.heal();

        expect_all_replies(&mut sessions);
        if self.stage.plan.other_module {
            wait_for("the other module's writes", PATIENCE, || self.admin.run("OTHER.PENDING").text() == "0");
        }
        self.stage.run(WAKE);
        waiters.iter_mut().for_each(|waiter| drop(waiter.reply()));
        overhearers.iter_mut().for_each(|client| client.expect_text("end"));
        drop((waiters, overhearers));
        self.repeat(&sessions);
    }

    /// Few writers leave most reads free to pass, and many meet each other.
    fn sessions(&mut self) -> Vec<Session> {
        let writers = *self.workload.random.one(&[2, 4, 8, 20]);
        let transports = self.stage.transports();
        let session = |number| {
            let mark = format!("~new{number}~");
            let calls = self.workload.session(&mark, number >= writers);
            let mut client = self.stage.connect(LEADER, *self.workload.random.one(&transports));
            client.name = format!("{} [{}]", client.name, described(&calls));
            Session { client, mark, calls, sent: 0, early: Vec::new() }
        };
        (0..SESSIONS).map(session).collect()
    }

    fn listener(&self, lines: &str) -> Client {
        let mut client = self.stage.client();
        client.name = lines.to_owned();
        client.run(lines);
        client
    }

    /// Each is left out of some rounds, since the gate may act differently while it is there.
    fn waiters(&mut self) -> Vec<Client> {
        let mut waiters = Vec::new();
        for lines in BLOCKED {
            waiters.extend(self.workload.one_in(2).then(|| self.stage.sender(lines)));
        }
        self.stage.wait_blocked(waiters.len());
        for lines in &LISTENERS[..LISTENERS.len() - usize::from(!self.tracks_reads)] {
            waiters.extend(self.workload.one_in(2).then(|| self.listener(lines)));
        }
        waiters
    }

    /// Sends the calls in a random order, in one turn of the server or in several. Returns the clients that began later writes.
    fn send_all(&mut self, sessions: &mut [Session]) -> Vec<Client> {
        let mut causes = Vec::new();
        let mut open: Vec<&mut Session> = sessions.iter_mut().collect();
        while !open.is_empty() {
            let random = &mut self.workload.random;
            let chosen = random.index(open.len());
            open[chosen].send_some(1 + random.index(4));
            open.retain(|session| session.sent < session.calls.len());
            if random.index(80) == 0 && self.stage.plan.other_module {
                let origin =
                    if random.index(2) == 0 && self.workload.module_has_threads { "THREAD" } else { "TIMER" };
                let way = random.one(&["API", "CALL"]);
                causes.push(self.stage.sender(&format!("OTHER.LATER {origin} {way} string:0 ~new-later~")));
                self.stage.settle();
            } else if random.index(3) == 0 {
                self.stage.turn();
            }
        }
        causes
    }

    /// Runs the calls that were answered during the stall on the dataset that was committed then.
    fn repeat(&mut self, sessions: &[Session]) {
        prepare(&mut self.admin);
        let mut digest = self.admin.run("DEBUG DIGEST");
        for session in sessions {
            // What a slow script has made the server refuse would now be executed.
            let is_busy = |reply: &[u8]| {
                [&b"-BUSY"[..], b"-EXECABORT Transaction discarded because of: BUSY"]
                    .iter()
                    .any(|start| reply.starts_with(start))
            };
            let answered = session.early.iter().take_while(|reply| !is_busy(reply)).count();
            let calls = &session.calls[..answered.min(session.calls.len())];
            if calls.is_empty() {
                continue;
            }
            let mut client = self.stage.client();
            client.send_raw(&encoded(calls));
            let committed: Vec<Vec<u8>> = calls.iter().map(|_| next_reply(&mut client)).collect();
            if self.admin.run("DEBUG DIGEST") != digest {
                if !calls.iter().any(Call::may_meet_any_key) {
                    let replies = shown(&session.early.concat());
                    self.leaks.push(format!("[{}] changes the dataset, and got {replies}", described(calls)));
                }
                prepare(&mut self.admin);
                digest = self.admin.run("DEBUG DIGEST");
                continue;
            }
            for ((call, early), committed) in calls.iter().zip(&session.early).zip(&committed) {
                self.compared += usize::from(call.is_repeatable && !early.starts_with(b"-"));
                if call.is_repeatable && sorted_lines(early) != sorted_lines(committed) {
                    let (calls, early, committed) = (described(calls), shown(early), shown(committed));
                    self.leaks
                        .push(format!("[{calls}] got {early}, but the committed dataset gives {committed}"));
                }
            }
        }
    }
}

/// The server does not replicate a consumer that has received nothing, so its notification has no commit to wait for.
fn without_idle_consumers(mut bytes: &[u8]) -> &[u8] {
    while let Some(length) =
        frame_length(bytes).filter(|end| contains(&bytes[..*end], "xgroup-createconsumer"))
    {
        bytes = &bytes[length..];
    }
    bytes
}

fn replies_in(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let frames = std::iter::from_fn(|| bytes.split_off(..frame_length(bytes)?));
    frames.filter(|frame| frame[0] != b'>').map(<[u8]>::to_vec).collect()
}

fn next_reply(client: &mut Client) -> Vec<u8> {
    std::iter::repeat_with(|| client.reply()).find(|frame| frame[0] != b'>').expect("it does not end")
}

/// Each call gets one reply, and nothing else comes.
fn expect_all_replies(sessions: &mut [Session]) {
    for session in sessions.iter_mut() {
        session.calls.iter().for_each(|_| drop(next_reply(&mut session.client)));
        session.client.send_words(&["ECHO", "the end"]);
    }
    for session in sessions {
        let reply = next_reply(&mut session.client);
        let is_last = contains(&reply, "the end") || reply.starts_with(b"-BUSY");
        assert!(is_last, "{}: one more reply, {}", session.client.name, shown(&reply));
    }
}

fn sorted_lines(reply: &[u8]) -> Vec<&[u8]> {
    let mut lines: Vec<&[u8]> = reply.split(|byte| *byte == b'\n').collect();
    lines.sort_unstable();
    lines
}

fn search(plans: impl IntoIterator<Item = Plan>) {
    let (mut seed, rounds) = (number_of("LEAK_SEED", 0), number_of("LEAK_ROUNDS", 10));
    on_each(plans, |stage| {
        let mut admin = stage.cluster.connect(LEADER);
        stage.configure("notify-keyspace-events KEA slowlog-log-slower-than 0 busy-reply-threshold 10");
        admin.run("DEBUG SET-ACTIVE-EXPIRE 0");
        let workload = Workload::new(&mut admin, seed);
        let tracks_reads = stage.is_native();
        let mut search = Search { stage, admin, workload, tracks_reads, leaks: Vec::new(), compared: 0 };
        let mut round = 0;
        // Every command of the table is sent at least once, except with threads, which make rounds slow on few cores.
        while round < rounds || (search.workload.decks < 2 && !search.stage.plan.io_threads) {
            let known = search.leaks.len();
            search.round();
            search.leaks[known..].iter().for_each(|leak| println!("round {round}: {leak}"));
            round += 1;
        }
        println!("{round} rounds; {} early replies were compared", search.compared);
        assert!(search.leaks.is_empty(), "{} leaks, the first: {}", search.leaks.len(), search.leaks[0]);
        let reads_pass = search.stage.plan.reads != Reads::Impossible && search.stage.is_checked();
        assert!(!reads_pass || search.compared > 0, "hardly a read was answered during a stall");
        seed += 1 << 32;
    });
}

#[test]
fn random_commands_show_nothing_uncommitted() {
    search([
        Plan { server: NATIVE, reads: Reads::Rounds, ..Plan::DEFAULT },
        Plan { server: CHOSEN, reads: Reads::Lease, other_module: true, ..Plan::DEFAULT },
    ]);
}

#[test]
fn random_commands_show_nothing_uncommitted_with_io_threads() {
    let plan = Plan { io_threads: true, all_transports: true, ..Plan::DEFAULT };
    search([
        Plan { server: VALKEY, reads: Reads::Lease, other_module: true, ..plan },
        Plan { server: NATIVE, reads: Reads::Unconfirmed, ..plan },
    ]);
}
