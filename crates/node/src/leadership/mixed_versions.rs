//! The choice of a leader in a cluster whose servers differ in version.
//!
//! A leader replicates commands in the form that its own server gives them. An unknown command ends a follower's
//! server, and does so again after each restart. A leader that some voters may be unable to follow therefore hands
//! over to a voter that more of them can follow. This happens after the leader has begun to serve, so elections are
//! not delayed. If there is no such voter, the leader stays and logs one warning.
//!
//! Each hand-over leaves fewer voters behind, so the sequence ends. In case nodes hold conflicting metadata about each
//! other, the pause between hand-overs also grows.

use super::backoff::Backoff;
use super::view::View;
use redisraft_consensus::NodeId;
use redisraft_model::server::version::{Server, can_follow};

/// How often a leader checks the versions.
const LOOK_US: u64 = 100_000;
/// Shortest time between two hand-overs for this reason.
const PAUSE_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct MixedVersions {
    look_us: u64,
    /// When leadership was last offered for this reason.
    offered_us: Option<u64>,
    backoff: Backoff,
    /// The warning about a voter that may be unable to follow has been logged.
    has_warned: bool,
}

impl MixedVersions {
    /// Whether it is time to ask for a [`Self::successor`]. `serves` is true on a leader that serves clients.
    pub fn is_due(&mut self, serves: bool, now_us: u64) -> bool {
        if !serves {
            (self.look_us, self.has_warned) = (now_us, false);
        }
        serves && now_us >= self.look_us
    }

    /// The voter that should take over because more voters can follow its server, if there is one.
    pub fn successor(&mut self, view: &View) -> Option<NodeId> {
        let now_us = view.now_us;
        self.look_us = now_us + LOOK_US;
        let Some((behind, server)) = left_behind(view, view.server).next() else {
            self.has_warned = false;
            return None;
        };
        let own = view.server.map_or(String::new(), |server| server.to_string());
        let Some(successor) = most_compatible(view) else {
            if !std::mem::replace(&mut self.has_warned, true) {
                log::warn!(
                    "node {behind} runs {server}, and may not know commands that this leader's {own} replicates: its server \
                     would end. No voter with an older server can lead: upgrade node {behind}"
                );
            }
            return None;
        };
        let pause_us = self.backoff.stretch(PAUSE_US, now_us);
        if self.offered_us.is_some_and(|offered_us| now_us < offered_us + pause_us) {
            return None;
        }
        self.offered_us = Some(now_us);
        self.backoff.handed_over(now_us);
        log::info!(
            "node {behind} runs {server}, and may not be able to follow {own}: node {successor} is to lead"
        );
        Some(successor)
    }
}

/// The voters whose servers may be unable to follow the server `leading`. Unknown servers are left out, and so are those
/// of witnesses, which execute nothing.
pub(super) fn left_behind(
    view: &View,
    leading: Option<Server>,
) -> impl Iterator<Item = (NodeId, Server)> + '_ {
    let voters = view.members.iter().filter(|(_, member)| member.votes && !member.is_witness);
    let known = voters.filter_map(|(id, member)| Some((*id, member.server?)));
    known.filter(move |(_, server)| leading.is_some_and(|leading| !can_follow(*server, leading)))
}

/// The voter that can lead and leaves the fewest behind, if these are fewer than this node leaves.
fn most_compatible(view: &View) -> Option<NodeId> {
    let limit = left_behind(view, view.server).count();
    let voters = view
        .candidates()
        .filter(|peer| peer.server.is_some() && !peer.is_troubled && (peer.can_serve() || view.is_hindered));
    let ranked = voters.map(|peer| {
        let behind = left_behind(view, peer.server).count();
        (behind, peer.has_failed, !peer.can_serve(), peer.differs, u64::MAX - peer.progress.matched, peer.id)
    });
    ranked.filter(|(behind, ..)| *behind < limit).min().map(|(.., id)| id)
}
