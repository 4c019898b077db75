//! Finds the entries that this node would execute with another version of the server than their leader had.
//!
//! Such entries are in *doubt*. The node then loads a snapshot of the leader. If it leads itself, nobody has the
//! original results, and it reports that.

use super::Entries;
use redisraft_consensus::{Index, Term};
use redisraft_model::server::version::{Server, can_follow};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    /// None is known, or a witness leads.
    Absent,
    ThisNode,
    /// Another node. Its metadata may not have arrived. It is unable to help if its module is of an earlier release, or
    /// does not know its server.
    Other {
        server: Option<Server>,
        is_unable: bool,
    },
}

pub(super) struct View<'a> {
    pub own: Server,
    pub leader: Leader,
    pub term: Term,
    /// The commit index, if this node knows all that the leader of `term` has committed.
    pub current: Option<Index>,
    pub snapshot: Index,
    /// The dump of the former server has not become the snapshot yet, and may.
    pub is_adopting: bool,
    /// The snapshot that [`Effect::Renew`] has asked for has not arrived.
    pub is_renewing: bool,
    /// The server of any member that runs another version than this node.
    pub other_server: Option<Server>,
    pub entries: &'a dyn Entries,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The server must load the newest snapshot.
    Reload,
    /// The dataset must be replaced by the leader's snapshot of this entry or a later one.
    Renew { through: Index, other: Server },
    /// The dataset stays, although it is in doubt. The text says why.
    Report(String),
    /// The dataset no longer depends on the former server.
    Record,
}

/// The server has changed since the last start.
struct Change {
    former: Server,
    /// The entry of the former server's last dump, until the fate of that dump is known.
    dump: Option<Index>,
    /// The log has writes that no dump holds.
    has_writes: bool,
}

struct Doubt {
    after: Index,
    through: Index,
    other: Server,
    /// What the leader of these entries could not carry over.
    gap: String,
    /// Each node with this node's server has executed the same entries, and has the same doubt.
    is_shared: bool,
    is_asked: bool,
}

pub(super) struct Doubts {
    change: Option<Change>,
    /// The entries up to here are not in doubt, or are part of `doubt`.
    floor: Index,
    /// The last term in which this node was current, and the server of its leader.
    followed: Option<(Term, Option<Server>)>,
    doubt: Option<Doubt>,
    is_recorded: bool,
}

impl Doubts {
    /// For a log that ends at entry `last`.
    pub fn new(last: Index) -> Doubts {
        Doubts { change: None, floor: last, followed: None, doubt: None, is_recorded: true }
    }

    /// To be called at the start, if the last process ran `former`. The newest dump holds the entries up to `dumped`.
    pub fn changed(&mut self, former: Server, dumped: Index, is_snapshot: bool, entries: &dyn Entries) {
        let has_writes = entries.last_write(dumped, self.floor).is_some();
        self.change = Some(Change { former, dump: (!is_snapshot).then_some(dumped), has_writes });
        self.is_recorded = false;
    }

    /// No entry is executed before the node knows whether a snapshot has its result.
    pub fn holds_feed(&self) -> bool {
        self.change.is_some()
    }

    /// Whether another voter may have results that this node lacks, and so should lead.
    pub fn prefers_others(&self) -> bool {
        self.change.as_ref().is_some_and(|change| change.has_writes)
    }

    /// Whether the dataset is known to be what this node's clients and those of its leaders have seen.
    pub fn is_exact(&self, own: Server) -> bool {
        let follows_other = self.followed.is_some_and(|(_, server)| server.is_some_and(|it| it != own));
        self.change.is_none() && self.doubt.is_none() && !follows_other
    }

    pub fn has_work(&self, term: Term) -> bool {
        self.doubt.is_some() || !self.is_recorded || self.followed.is_none_or(|(known, _)| known != term)
    }

    /// A snapshot of another node has replaced the dataset.
    pub fn received(&mut self, index: Index) {
        self.floor = self.floor.max(index);
    }

    pub fn turn(&mut self, view: &View) -> Vec<Effect> {
        let mut effects = Vec::new();
        if let Some(dump) = self.change.as_mut().and_then(|change| change.dump.take_if(|_| !view.is_adopting))
        {
            effects.extend((view.snapshot == dump).then_some(Effect::Reload));
        }
        self.examine(view);
        effects.extend(self.resolve(view));
        if self.change.is_none() && self.doubt.is_none() && !std::mem::replace(&mut self.is_recorded, true) {
            effects.push(Effect::Record);
        }
        effects
    }

    /// Looks at the entries before each new term, and at the start also at those that this node has missed.
    fn examine(&mut self, view: &View) {
        let is_new = self.followed.is_none_or(|(term, _)| term != view.term);
        let Some(commit) = view.current.filter(|_| is_new && !view.is_adopting) else { return };
        let server = match view.leader {
            Leader::Absent => return,
            Leader::Other { server: None, is_unable: false } if self.change.is_none() => return,
            Leader::ThisNode => Some(view.own),
            Leader::Other { server, .. } => server,
        };
        let followed = self.followed.replace((view.term, server));
        // The leader answers for its keys only from the time that it has learned of this node's server.
        let (after, through, other) = match (self.change.take(), server.filter(|it| *it != view.own)) {
            (Some(change), _) => (view.snapshot, commit, Some(change.former)),
            (None, Some(other)) if followed.is_none() => (self.floor, commit, Some(other)),
            (None, _) => (self.floor, view.entries.last_before(view.term), None),
        };
        self.floor = self.floor.max(through);
        let (is_shared, followed_server) = (other.is_none(), followed.and_then(|(_, server)| server));
        let other = other.or(followed_server.filter(|it| *it != view.own)).or(view.other_server);
        let Some((other, write)) = other.and_then(|it| Some((it, view.entries.last_write(after, through)?)))
        else {
            return;
        };
        let is_followed = is_shared && write.term.is_some() && write.term == followed.map(|(term, _)| term);
        if is_followed && (followed_server == Some(view.own) || write.gap.as_deref() == Some("")) {
            return;
        }
        let earlier = self.doubt.take();
        self.doubt = Some(Doubt {
            after: earlier.as_ref().map_or(after, |it| it.after),
            through,
            other,
            gap: write.gap.unwrap_or_default(),
            is_shared: is_shared && earlier.is_none(),
            is_asked: false,
        });
    }

    fn resolve(&mut self, view: &View) -> Option<Effect> {
        self.doubt.take_if(|doubt| doubt.is_asked && !view.is_renewing);
        let doubt = self.doubt.as_mut()?;
        match view.leader {
            Leader::Absent | Leader::Other { server: None, is_unable: false } => None,
            Leader::Other { .. } if doubt.is_asked => None,
            Leader::Other { server, .. } if doubt.is_shared && server == Some(view.own) => {
                self.doubt = None; // the leader reports it
                None
            }
            Leader::Other { server: Some(server), is_unable: false } if can_follow(view.own, server) => {
                doubt.is_asked = true;
                Some(Effect::Renew { through: doubt.through, other: doubt.other })
            }
            Leader::Other { .. } | Leader::ThisNode => self.doubt.take().map(|doubt| doubt.report(view.own)),
        }
    }
}

impl Doubt {
    fn report(self, own: Server) -> Effect {
        let Doubt { after, through, other, gap, .. } = self;
        let cause = match gap.as_str() {
            "" => "no node could give it their results".to_string(),
            gap => format!("their leader could not pass all results on, because {gap}"),
        };
        Effect::Report(format!(
            "{own} has executed writes of {other} again, among the entries {} to {through}, and {cause}. If the two \
             execute one of these commands differently, its value has changed: see docs/upgrade-server.md",
            after + 1
        ))
    }
}
