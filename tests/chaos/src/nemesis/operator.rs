//! An operator's tasks that take several commands. Each is repeated at any node until it is done.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redisraft_sim::random::Random;

use crate::cache;
use crate::effects::{Effects, MISTAKES, PASSWORDS, RESTORES, SETTINGS, WHOLE_RESTORES};
use crate::features::{Feature, Features};
use crate::judges::mistake;
use crate::judges::restore::{self, Outcome};
use crate::judges::settings::{self, Settings};
use crate::plan::Scope;
use crate::roster::{Change, Roster};
use crate::session::Session;
use crate::threads::lock;
use crate::violation::Result;

const PAUSE: Duration = Duration::from_millis(100);
const REPLY: Duration = Duration::from_secs(3);

/// What the operator's tasks share. Tasks of one kind wait for each other.
#[derive(Default)]
pub struct Notes {
    pub settings: Mutex<Settings>,
    /// The password of `default` whose change was last answered.
    pub password: Mutex<Option<String>>,
    restoring: Mutex<()>,
    /// Some node may have [`NO_FORWARDING`].
    pub stops_forwarding: AtomicBool,
}

const NO_FORWARDING: (&str, &str) = ("raft.follower-proxy", "no");

impl Notes {
    /// All nodes have the settings that the changes so far have left.
    pub fn note_convergence(&self) {
        let is_off = lock(&self.settings).may_leave(NO_FORWARDING.0, NO_FORWARDING.1);
        self.stops_forwarding.store(is_off, Ordering::Relaxed);
    }
}

pub struct Operator {
    pub roster: Roster,
    pub effects: Effects,
    pub notes: Arc<Notes>,
    pub random: Random,
    pub features: Features,
}

impl Operator {
    /// Repeats `attempt` with the port of any node and a new name, until it succeeds or the run is over.
    fn insist(
        &self,
        random: &mut Random,
        mut attempt: impl FnMut(u16, String) -> Result<bool>,
    ) -> Result<bool> {
        while !self.roster.is_closed() {
            if attempt(*random.pick(&self.roster.ports()), format!("{:x}", random.draw()))? {
                return Ok(true);
            }
            std::thread::sleep(PAUSE);
        }
        Ok(false)
    }

    /// In the three steps of the manual. No command adds a password twice, because one of unknown outcome may come late.
    pub fn change_password(self) -> Result<()> {
        let (roster, random) = (&self.roster, &mut self.random.clone());
        let mut present = lock(&self.notes.password);
        let former = present.clone();
        self.insist(random, |port, password| {
            roster.propose(&password);
            let is_made = roster.change(port, &format!("ACL SETUSER default >{password}")) == Change::Made;
            if is_made {
                roster.adopt(&password);
                *present = Some(password);
            }
            Ok(is_made)
        })?;
        if let Some(former) = &former {
            // It is an error to remove a password that is gone already.
            let removal = format!("ACL SETUSER default >{former} <{former}");
            self.insist(random, |port, _| Ok(roster.change(port, &removal) == Change::Made))?;
        }
        roster.revoke(former.map(|former| ("default".to_owned(), former)));
        self.effects.add(PASSWORDS, (!roster.is_closed()).into());
        Ok(())
    }

    pub fn change_setting(self) -> Result<()> {
        let (name, value) = settings::draw(&self.features, &mut self.random.clone());
        let is_made = self.set(name, value)?;
        self.effects.add(SETTINGS, is_made.into());
        Ok(())
    }

    fn set(&self, name: &'static str, value: &'static str) -> Result<bool> {
        let mut settings = lock(&self.notes.settings);
        self.notes.stops_forwarding.fetch_or((name, value) == NO_FORWARDING, Ordering::Relaxed);
        self.insist(&mut self.random.clone(), |port, _| {
            let change = self.roster.change(port, &format!("CONFIG SET {name} {value}"));
            settings.note(name, value, change);
            Ok(change == Change::Made)
        })
    }

    /// Without shared settings, a node that is missed keeps its limit, and one that restarts has that of its file.
    fn set_maxmemory(&self, bytes: &'static str) -> Result<()> {
        if self.features.contains(&Feature::SharedConfig) {
            return self.set("maxmemory", bytes).map(drop);
        }
        for port in self.roster.ports() {
            self.roster.ask(port, &format!("CONFIG SET maxmemory {bytes}"), REPLY);
        }
        Ok(())
    }

    /// If the cache leaves no room for it, `maxmemory` is raised meanwhile, as the refusal advises.
    pub fn restore(self, mut scope: Scope) -> Result<()> {
        let _restoring = lock(&self.notes.restoring);
        let connect = |random| Session::new(self.roster.clone(), random, REPLY, Arc::default());
        let mut session = connect(self.random.clone());
        // Several mistakes in a row overlap with more of the other faults.
        let (effect, wanted) = match scope {
            Scope::All(_) => (WHOLE_RESTORES, 1),
            Scope::Mistake => (MISTAKES, 3),
            _ => (RESTORES, 1),
        };
        let (mut has_raised_limit, mut restored) = (false, 0);
        self.insist(&mut self.random.clone(), |port, name| {
            let prefix = format!("restored:{name}");
            let outcome = match scope {
                Scope::Mistake => {
                    let own = connect(Random::new(session.random.draw(), 0));
                    mistake::attempt(
                        &self.roster,
                        own,
                        port,
                        &prefix,
                        mistake::OPTIONS[restored as usize % 2],
                    )?
                }
                _ => restore::attempt(&self.roster, &mut session, port, scope, &prefix)?,
            };
            if scope == Scope::PatternBeforeSnapshot {
                scope = Scope::Pattern; // the node may have no backups
            }
            if matches!(outcome, Outcome::NoRoom) {
                self.set_maxmemory(cache::ROOM_FOR_A_SWAP)?;
                has_raised_limit = true;
            }
            restored += u64::from(matches!(outcome, Outcome::Restored));
            Ok(restored == wanted)
        })?;
        if has_raised_limit {
            self.set_maxmemory(cache::MAXMEMORY)?;
        }
        self.effects.add(effect, restored);
        Ok(())
    }
}
