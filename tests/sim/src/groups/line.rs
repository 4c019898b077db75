//! Models `groups/client.rs`: a thread's connection to a leader. In place of timeouts, any call may lose its link.

use super::Deployment;
use super::links::Caller;
use crate::redis::{Delivery, Reply, Request, Step};
use redisraft_groups::call::{CallResult, Words, error_of, words};
use redisraft_groups::step::{self, slices};
use redisraft_net::client::{CallError, Cause};
use std::collections::VecDeque;

pub struct Line {
    caller: Caller,
    is_own: bool,
    recipient: String,
    /// Where the leader may be, the likeliest first.
    addresses: VecDeque<String>,
    tried: Vec<String>,
    pub link: Option<u64>,
    is_greeted: bool,
    sent: u64,
    read: u64,
    /// What has arrived, and is not read yet.
    pub input: VecDeque<Delivery>,
}

impl Line {
    pub fn new(caller: Caller, is_own: bool, recipient: String, addresses: Vec<String>) -> Line {
        let (addresses, tried, input) = (addresses.into(), Vec::new(), VecDeque::new());
        Line {
            caller,
            is_own,
            recipient,
            addresses,
            tried,
            link: None,
            is_greeted: false,
            sent: 0,
            read: 0,
            input,
        }
    }

    /// Goes on looking for the leader. Returns `None` while it waits.
    pub fn connect(&mut self, world: &mut Deployment) -> Option<Result<(), CallError>> {
        while !self.is_greeted {
            if self.link.is_some() {
                match self.input.pop_front()? {
                    Delivery::Reply { reply: Reply::Called(redisraft_resp::Reply::Array(_)), .. } => {
                        (self.is_greeted, self.read) = (true, self.sent);
                        break;
                    }
                    Delivery::Reply { reply: Reply::Moved { address }, .. } if !self.is_own => {
                        self.addresses.push_front(address)
                    }
                    _ => {}
                }
                self.close(world);
            }
            self.addresses.retain(|address| !self.tried.contains(address));
            let Some(address) = self.addresses.pop_front() else {
                return Some(Err(CallError::transient("no leader was found")));
            };
            self.link = world.open(self.caller, world.place_of(&address));
            self.tried.push(address);
            if self.link.is_some() {
                self.send_step(world, &step::Step::Hello);
            }
        }
        Some(Ok(()))
    }

    pub fn send_step(&mut self, world: &mut Deployment, step: &step::Step) {
        self.send(
            world,
            words(&[vec![&b"RAFT.STEP"[..], self.recipient.as_bytes()], slices(&step.encode())].concat()),
        );
    }

    pub fn send(&mut self, world: &mut Deployment, words: Words) {
        let (link, step) = (self.link.expect("connected"), Step::Call { words, is_own: self.is_own });
        self.sent += 1;
        world.break_by_chance(link);
        world.send(link, vec![Request { origin: link, number: self.sent, bundle: 0, step }]);
    }

    /// Reads replies until only `window` are left, and returns the last one or the first error. `None` while it waits.
    pub fn receive(&mut self, window: u64) -> Option<CallResult> {
        let mut last = redisraft_resp::Reply::Nil;
        while self.sent - self.read > window {
            last = match self.input.pop_front()? {
                Delivery::Reply { reply: Reply::Called(redisraft_resp::Reply::Error(error)), .. } => {
                    return Some(Err(error_of(&error)));
                }
                Delivery::Reply { reply: Reply::Called(reply), .. } => reply,
                Delivery::Closed { .. } => {
                    return Some(Err(
                        CallError::transient("the connection broke").with_cause(Cause::LeaderLost)
                    ));
                }
                _ => return Some(Err(CallError::transient("the server is busy, or does not lead"))),
            };
            self.read += 1;
        }
        Some(Ok(last))
    }

    pub fn close(&mut self, world: &mut Deployment) {
        self.link.take().into_iter().for_each(|link| world.close(link));
        self.input.clear();
    }
}
