//! The feature `defects`: writes that work on a leader, and fail or crash on a server that is fed them. The product
//! knows none of them. A leader writes keys of its own, which are *exposed* to these defects, and links them by others.
//!
//! | write | a server that is fed it |
//! |---|---|
//! | `OTHER.BREAK key value FAIL` | answers with an error |
//! | `OTHER.BREAK key value SOME` | does so in every second process |
//! | `OTHER.BREAK key value CRASH` | crashes |
//! | `OTHER.HIDE key value FAIL` | answers with an error, and the command declares no key |

use super::commands::Master;
use super::dataset::{Dataset, TEXT_DB, fnv};
use super::rollback::{LONG, Local};
use super::server::{Server, Turn};
use crate::coverage;
use crate::features::Feature;
use crate::plan::Plan;
use crate::random::Random;
use redisraft_frontend::gate::Admits;
use redisraft_frontend::keyspace::key_states::log_states;
use redisraft_frontend::replay::feed_errors::{FeedErrors, Host};
use redisraft_model::bridge::{Epoch, ToNode};
use redisraft_model::dataset::failures::{Report, Span};
use redisraft_model::dataset::rollback::{Key, Unread};
use redisraft_model::effects::keys;

const EXPOSED: &str = "exposed:";
const KEYS: u64 = 4;
/// Each write causes further turns, as in `rollback.rs`.
const WRITE_PERIOD_US: u64 = 20_000;

pub fn is_exposed(key: &[u8]) -> bool {
    key.starts_with(EXPOSED.as_bytes())
}

/// What the server makes of its feed.
#[derive(Default)]
pub struct Defects {
    pub feed_errors: FeedErrors,
    errors: u64,
    /// The span that is being executed, and whether the server has crashed there.
    pub running: Option<Span>,
    pub has_crashed: bool,
    /// Draws the writes, if there are any.
    random: Option<Random>,
    may_crash: bool,
    write_at_us: u64,
    /// A write that the leader is to make, although the faults are over.
    pub planted: Option<String>,
}

impl Host for Defects {
    fn replicated_errors(&self) -> u64 {
        self.errors
    }
}

impl Defects {
    pub fn new(plan: &Plan, random: Random) -> Defects {
        keys::learn_line("other.break 1:0,1,0");
        // The crash of a node in memory loses its log, which the atlas must allow.
        let may_crash = !plan.has(Feature::Memory);
        Defects { random: plan.has(Feature::Defects).then_some(random), may_crash, ..Defects::default() }
    }

    pub fn count_error(&mut self) {
        self.errors += 1;
    }

    /// Executes a command of the feed. `token` tells this process from others.
    pub fn execute(&mut self, dataset: &mut Dataset, db: u32, words: &[&[u8]], token: &[u8]) {
        let fails = match words {
            _ if self.has_crashed => return,
            [b"OTHER.BREAK", _, _, b"CRASH"] => {
                self.has_crashed = true;
                return;
            }
            [b"OTHER.BREAK", _, _, b"SOME"] => fnv(0, token) >> 20 & 1 == 0,
            [b"OTHER.BREAK" | b"OTHER.HIDE", ..] => true,
            [b"RENAME", source, _] => is_exposed(source) && dataset.item(db, source).is_none(),
            _ => false,
        };
        match fails {
            true => {
                coverage::mark("fed command failed");
                self.count_error();
            }
            false => drop(dataset.apply(db, words)),
        }
    }

    /// Draws the commands of a write that succeeds on `dataset`.
    fn draw(&mut self, dataset: &Dataset) -> Option<String> {
        let random = self.random.as_mut()?;
        let [key, other] = [(); 2].map(|()| format!("{EXPOSED}{}", random.below(KEYS)));
        let (exists, value) = (dataset.item(TEXT_DB, key.as_bytes()).is_some(), random.below(1000));
        Some(match random.below(1000) {
            0..12 => format!("OTHER.BREAK {key} {value} FAIL"),
            12..20 => format!("OTHER.BREAK {key} {value} SOME"),
            20..24 => format!("SET {other} x{value};OTHER.BREAK {key} {value} FAIL"),
            24..26 => format!("OTHER.HIDE {key} {value} FAIL"),
            26..28 => format!("OTHER.BREAK {EXPOSED}{LONG} {value} FAIL"),
            28..30 if self.may_crash => format!("OTHER.BREAK {key} {value} CRASH"),
            30..31 if self.may_crash => format!("SET {other} x{value};OTHER.BREAK {key} {value} CRASH"),
            31..60 => format!("SET {key} x{value}"),
            60..250 if exists && key != other => format!("COPY {key} {other} REPLACE"),
            250..400 if exists && key != other => format!("RENAME {key} {other}"),
            _ => return None,
        })
    }
}

impl Server {
    fn may_write_by_itself(&self) -> bool {
        self.gate.admits() == Admits::All && !self.is_paused() && self.pause.is_none()
    }

    pub(super) fn write_exposed_keys(&mut self, turn: &mut Turn) {
        if !self.may_write_by_itself() || turn.now_us < self.defects.write_at_us {
            return;
        }
        let drawn = if self.healed_us.is_none() { self.defects.draw(&self.dataset) } else { None };
        let Some(commands) = drawn.or(self.defects.planted.take()) else { return };
        self.defects.write_at_us = turn.now_us + WRITE_PERIOD_US;
        let is_transaction = commands.contains(';');
        if is_transaction {
            self.stream.begin_transaction();
        }
        let mut master =
            Master { dataset: &mut self.dataset, stream: &mut self.stream, wall_ms: turn.wall_ms };
        for command in commands.split(';') {
            master.write(TEXT_DB, &command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        if is_transaction {
            self.stream.end_transaction();
        }
    }

    pub(super) fn log_states(&mut self, epoch: Epoch, keys: Vec<Key>, turn: &mut Turn) {
        let bytes = match self.gate.epoch() == epoch && self.may_write_by_itself() {
            false => Err(Unread::NotNow),
            true => {
                self.expire(turn.wall_ms);
                log_states(
                    &Local { dataset: &self.dataset, wall_ms: turn.wall_ms },
                    keys,
                    |db, name, words| {
                        coverage::mark("states logged");
                        self.stream.propagate(db, &[&[name.to_bytes()], words].concat())
                    },
                )
            }
        };
        turn.bridge.tell_raft(ToNode::Failures(Report::StatesLogged { epoch, bytes }));
    }
}
