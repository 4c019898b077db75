//! The local work before a forwarded command is sent and after its reply arrives: tracking keys, caching scripts,
//! counting subscribers and following a transaction's `SELECT`.

use super::poison::PoisonEvidence;
use super::script_cache::{Hash, Script, ScriptCache, Use, hash_of};
use super::selections::Selections;
use super::subscribers;
use super::wait::Wait;
use crate::clients::tracking::reads_keys;
use crate::command_table::Class;
use crate::forwarding::host::{Effect, Fact, Handles, Host};
use crate::forwarding::script_reads;
use redisraft_net::Harm;
use std::borrow::Cow;
use std::collections::HashSet;

struct Message {
    /// The position of the command in its transaction.
    position: Option<usize>,
    channel: Vec<u8>,
    is_sharded: bool,
    /// The subscriptions on this node when the command came. A subscriber may hear the message and leave before the reply.
    subscribers: i64,
}

/// The local work for one command. In a transaction, the work that depends on the result moves to the `EXEC`.
#[derive(Default)]
pub struct Bookkeeping {
    pub writes: bool,
    pub publishes: bool,
    /// The reply has no place in the output yet, so an invalidation may come before it.
    is_late: bool,
    /// Boxed, because few commands have details.
    details: Option<Box<Details>>,
}

#[derive(Default)]
struct Details {
    /// The keys that the client may cache.
    tracked: Vec<Vec<u8>>,
    /// The client may also cache the keys that a script reads without declaring them.
    awaits_trailer: bool,
    messages: Vec<Message>,
    /// The scripts that the command names by their hashes.
    named: Vec<Script>,
    brought: Option<Hash>,
    evidence: PoisonEvidence,
    selections: Option<Selections>,
    wait: Wait,
}

impl Bookkeeping {
    /// The bookkeeping for a command of the calling client. The command has passed the ACL check.
    pub fn of<H: Handles>(
        host: &mut impl Host<H>,
        scripts: &mut ScriptCache,
        client: u64,
        class: Class,
        words: &[&[u8]],
    ) -> Bookkeeping {
        let mut bookkeeping = Bookkeeping {
            writes: class.writes(),
            publishes: class == Class::Publish,
            ..Bookkeeping::default()
        };
        if reads_keys(words[0], class) && host.is(Fact::Caches(client)) {
            bookkeeping.details().tracked = host.keys(words);
            bookkeeping.details().awaits_trailer = script_reads::asks(words[0]);
        }
        if class == Class::Publish && host.is(Fact::Proxies) {
            let is_sharded = words[0].eq_ignore_ascii_case(b"spublish");
            let subscribers = host.subscribers(words[1], is_sharded);
            bookkeeping.details().messages.push(Message {
                position: None,
                channel: words[1].to_vec(),
                is_sharded,
                subscribers,
            });
        }
        match Use::of(words) {
            Some(Use::Brings { body, is_kept }) => {
                scripts.learn(*bookkeeping.details().brought.insert(hash_of(body)), body, is_kept)
            }
            Some(Use::Names(hashes)) => bookkeeping.name(scripts, hashes),
            Some(Use::Flushes) => {
                *scripts = ScriptCache::default();
                if !host.admits().leads() {
                    host.carry_out(Effect::FlushScripts);
                }
            }
            None => {}
        }
        bookkeeping
    }

    /// The bookkeeping for a command of a burst, whose words are not looked at.
    pub fn of_plain(writes: bool) -> Bookkeeping {
        Bookkeeping { writes, ..Bookkeeping::default() }
    }

    /// The bookkeeping for a command that is queued a second time.
    pub fn of_replayed(scripts: &mut ScriptCache, words: &[&[u8]]) -> Bookkeeping {
        let mut bookkeeping = Bookkeeping::default();
        if let Some(Use::Names(hashes)) = Use::of(words) {
            bookkeeping.name(scripts, hashes);
        }
        bookkeeping
    }

    fn name(&mut self, scripts: &mut ScriptCache, hashes: &[&[u8]]) {
        self.details().named = hashes.iter().filter_map(|hash| scripts.name(hash)).collect();
    }

    fn details(&mut self) -> &mut Details {
        self.details.get_or_insert_default()
    }

    /// Takes over the work that depends on the result of `queued`, the command at `position` of the transaction.
    pub fn queue(&mut self, queued: &mut Bookkeeping, position: usize) {
        self.writes |= std::mem::take(&mut queued.writes);
        self.publishes |= std::mem::take(&mut queued.publishes);
        let Some(queued) = &mut queued.details else { return };
        self.details().tracked.append(&mut queued.tracked);
        self.details().awaits_trailer |= std::mem::take(&mut queued.awaits_trailer);
        let placed = |message| Message { position: Some(position), subscribers: 0, ..message };
        self.details().messages.extend(queued.messages.drain(..).map(placed));
    }

    pub fn set_selections(&mut self, selections: Selections) {
        self.details().selections = Some(selections);
    }

    /// Present for an `EXEC` that may change its client's database.
    pub fn selections(&self) -> Option<&Selections> {
        self.details.as_ref()?.selections.as_ref()
    }

    pub fn evidence(&mut self) -> &mut PoisonEvidence {
        &mut self.details().evidence
    }

    pub fn wait(&self) -> Option<&Wait> {
        self.details.as_ref().map(|details| &details.wait)
    }

    pub fn wait_mut(&mut self) -> &mut Wait {
        &mut self.details().wait
    }

    /// Records the leader's poison report for the command's connection. Even compiling a script can stop a server, so
    /// this node must not load a script that has never run into its own server.
    pub fn report_poison(&mut self, scripts: &mut ScriptCache, harm: Harm) {
        self.evidence().report_poison(harm);
        self.details().brought.take().iter().for_each(|hash| scripts.forget_untried(hash));
    }

    /// See [`PoisonEvidence::refusal`].
    pub fn refusal(&self, term: u64) -> Option<&'static str> {
        self.details.as_ref()?.evidence.refusal(term)
    }

    /// See [`PoisonEvidence::is_last_attempt`].
    pub fn is_last_attempt(&self, term: u64) -> bool {
        self.details.as_ref().is_some_and(|details| details.evidence.is_last_attempt(term))
    }

    /// The scripts that the leader must have.
    pub fn named_scripts(&self) -> &[Script] {
        self.details.as_ref().map_or(&[], |details| &details.named)
    }

    /// The leader of `term` has the script, or has been asked for it.
    pub fn settle_script(&mut self, hash: &Hash, term: u64) {
        let named = self.details.iter_mut().flat_map(|details| &mut details.named);
        named.filter(|script| script.hash == *hash).for_each(|script| script.settled_in = Some(term));
    }

    fn tracked(&self) -> &[Vec<u8>] {
        self.details.as_ref().map_or(&[], |details| &details.tracked)
    }

    /// Records that the command is accepted. `has_place`: the place of its reply is reserved.
    pub fn accept<H: Handles>(&mut self, host: &mut impl Host<H>, client: u64, has_place: bool) {
        self.is_late = !has_place;
        if has_place {
            self.tracked().iter().for_each(|key| host.carry_out(Effect::Track(client, key)));
        }
    }

    /// Learns from the reply of the leader of `term`, which is `node`. Returns the reply for the client.
    pub fn read<'r, H: Handles>(
        &self,
        host: &mut impl Host<H>,
        scripts: &mut ScriptCache,
        (node, term): (u64, u64),
        reply: &'r [u8],
    ) -> Cow<'r, [u8]> {
        let mut reply = Cow::Borrowed(reply);
        let Some(details) = &self.details else { return reply };
        if reply.starts_with(b"-NOSCRIPT") {
            // A client of another node has flushed the scripts.
            details
                .named
                .iter()
                .filter(|script| script.body().is_some())
                .for_each(|script| scripts.forget(&script.hash));
        } else if !reply.starts_with(b"-") && *reply != *b"+QUEUED\r\n" {
            details.brought.iter().for_each(|hash| scripts.settle(hash, term));
        }
        for Message { position, channel, is_sharded, subscribers: before } in &details.messages {
            let here = if node == host.status().node_id {
                0
            } else {
                host.subscribers(channel, *is_sharded).max(*before)
            };
            if let Some(counted) = (here > 0).then(|| subscribers::add(&reply, *position, here)).flatten() {
                reply = Cow::Owned(counted);
            }
        }
        reply
    }

    /// Called when the client has its reply. The keys are tracked again, because `REDIRECT` may have delivered an
    /// invalidation earlier.
    ///
    /// `read` are the keys in the reply's trailer. One that the command has not named may have changed since the script
    /// has read it, while nothing tracked it. So the client is told to drop that key.
    pub fn conclude<H: Handles>(&self, host: &mut impl Host<H>, client: u64, read: Option<Vec<&[u8]>>) {
        let effect = if self.is_late { Effect::Invalidate } else { Effect::Track };
        self.tracked().iter().for_each(|key| host.carry_out(effect(client, key)));
        if !self.details.as_ref().is_some_and(|details| details.awaits_trailer) {
            return;
        }
        let Some(read) = read else { return host.carry_out(Effect::InvalidateAll(client)) };
        let named: HashSet<&[u8]> = self.tracked().iter().map(Vec::as_slice).collect();
        for key in read.into_iter().filter(|key| !named.contains(key)) {
            host.carry_out(Effect::Invalidate(client, key));
        }
    }
}
