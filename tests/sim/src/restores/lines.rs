//! The connections of restores to servers. Each keeps its order. It breaks at a partition, at a crash, or by chance, and
//! its last command may still arrive after that.

use super::Happening;
use super::platform::Post;
use crate::coverage;
use crate::network::Host;
use crate::redis::{Delivery, Reply, Request, Step};
use crate::simulation::{Event, Simulation};
use redisraft_groups::call::Words;

const BROKEN: &str = "the connection is broken";

pub struct Line {
    from: Host,
    to: Host,
    life: u64,
    /// Its id at the server.
    connection: u64,
    sent: u64,
    /// The usual time that a command travels.
    delay_us: u64,
    /// When its last command arrives.
    there_us: u64,
}

impl Simulation {
    /// Does what the threads of restores have asked for.
    pub fn serve_restores(&mut self) {
        let posts = std::mem::take(&mut self.restores.mailbox.open().posts);
        for (host, post) in posts {
            match post {
                Post::Spawn(work) => {
                    let process = self.machines[host].process.as_mut().expect("a dead thread starts none");
                    process.threads.spawn(work);
                    process.world.wake_raft.set();
                }
                Post::Send { line, address, words } => self.send_step(host, line, address, words),
                Post::Close { line } => {
                    self.close_line(line);
                    self.restores.mailbox.open().replies.remove(&line);
                }
            }
        }
    }

    fn open_line(&mut self, from: Host, address: Option<String>) -> Option<Line> {
        let at = |address| self.machines.iter().position(|machine| machine.addresses.clients == address);
        let to = address.map_or(Some(from), at).filter(|to| !self.network.is_cut(from, *to))?;
        let process = self.machines[to].process.as_mut()?;
        self.connections_made += 1;
        let delay_us = *self.restores.random.pick(&[100, 100, 5_000]);
        process.server.connect(self.connections_made, false);
        Some(Line {
            from,
            to,
            life: process.life,
            connection: self.connections_made,
            sent: 0,
            delay_us,
            there_us: 0,
        })
    }

    fn send_step(&mut self, host: Host, id: u64, address: Option<String>, mut words: Words) {
        if self.restores.hides_logged_writes && words[1] == b"KEEP" {
            words[2].clear();
        }
        let known = self.restores.lines.remove(&id);
        let opened =
            known.or_else(|| (words[1] == b"HELLO").then(|| self.open_line(host, address)).flatten());
        let Some(mut line) = opened else { return self.break_line(id) };
        let (now_us, is_cut) = (self.now_us(), self.network.is_cut(host, line.to));
        let (random, faults) = (&mut self.restores.random, self.restores.faults);
        let writes = matches!(&words[1][..], b"BEGIN" | b"ADD" | b"WATCH" | b"KEEP" | b"COMMIT" | b"END")
            && !self.healed;
        let breaks = is_cut || writes && random.chance(faults.breaking_per_mille);
        line.sent += 1;
        line.there_us = now_us
            + 1
            + if breaks && random.chance(500) {
                random.below(100_000)
            } else {
                random.long_tailed(line.delay_us)
            };
        if writes && random.chance(faults.crash_per_mille) {
            let host = if random.chance(750) { line.to } else { host };
            self.queue
                .at(line.there_us + random.long_tailed(1_000), Event::Restore(Happening::Crash { host }));
        }
        let Line { to, life, connection, sent: number, there_us, .. } = line;
        let request =
            Request { origin: connection, number, bundle: 0, step: Step::Call { words, is_own: to == host } };
        self.queue.at(there_us, Event::ToServer { host: to, life, connection, requests: vec![request] });
        self.restores.lines.insert(id, line);
        if breaks {
            coverage::mark("step of a restore arrived after its connection broke");
            self.break_line(id);
        }
    }

    fn break_line(&mut self, id: u64) {
        self.restores.mailbox.open().replies.entry(id).or_insert(Err(BROKEN.into()));
        self.close_line(id);
    }

    fn close_line(&mut self, id: u64) {
        let Some(Line { from, to: host, life, connection, there_us, .. }) = self.restores.lines.remove(&id)
        else {
            return;
        };
        // A machine that is down may have closed nothing.
        let is_silent = self.machines[from].process.is_none() && !self.healed;
        let delay_us = 1 + self.restores.random.below(if is_silent { 5_000_000 } else { 1_000 });
        self.queue.at(there_us.max(self.now_us()) + delay_us, Event::ClientGone { host, life, connection });
    }

    /// The process of this machine has ended.
    pub fn lines_broken(&mut self, host: Host) {
        self.serve_restores();
        let broken = self.restores.lines.iter().filter(|(_, line)| line.to == host);
        broken.map(|(id, _)| *id).collect::<Vec<_>>().into_iter().for_each(|id| self.break_line(id));
    }

    pub fn line_of(&self, connection: u64) -> Option<u64> {
        self.restores.lines.iter().find(|(_, line)| line.connection == connection).map(|(id, _)| *id)
    }

    pub fn deliver_to_restore(&mut self, id: u64, delivery: Delivery) {
        let Line { from, to, .. } = self.restores.lines[&id];
        let reply = match delivery {
            _ if self.network.is_cut(to, from) => return self.break_line(id),
            Delivery::Reply { reply: Reply::Called(reply), .. } => reply,
            Delivery::Reply { reply: Reply::Busy, .. } => redisraft_resp::Reply::Error("BUSY".into()),
            Delivery::Closed { .. } => return self.break_line(id),
            other => panic!("a step of a restore gets {other:?}"),
        };
        self.restores.mailbox.open().replies.insert(id, Ok(reply));
    }
}
