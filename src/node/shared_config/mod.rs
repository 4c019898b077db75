//! Replicates the shared configuration (`shared/`), and compares the nodes' users and settings with or without it.
//!
//! ```text
//!   any node (asking.rs)      leader (deciding.rs)                    every member
//!    Ask -------------------> one request at a time: Check ---------> its server tries the items
//!                             <-------------------------------------- Checked
//!                             membership entry with the change -----> committed: its server makes it (ledger.rs)
//!                             <-------------------------------------- Profile, with the version
//!    <----------------------- Outcome
//!    its own server has the version: the client is answered
//! ```
//!
//! * N12 Changes are committed in the order of their versions, and a request makes at most one.
//! * N13 While the local server lacks a committed change, it is not fed, and neither a follower's read nor an external
//!   replica is served. A leader answers only when its own server has the change, and a later one is promoted only then.
//!   So nobody gets at data with a right whose loss has been answered, whichever node lags.
//! * N14 A request of a user makes a change only if the rights that its node has checked are those which the user has in
//!   the version before that change (`model/shared_config/checked_rights.rs`).
//! * N16 A login is confirmed only when the local server has been told every change that was committed before it
//!   (`confirming.rs`).

mod asking;
mod confirming;
mod deciding;
mod differences;
mod ledger;

pub use ledger::Ledger;

use super::frames::{Frame, SharingFrame};
use super::{Fatal, Node, World};
use crate::consensus::{NodeId, Role};
use crate::model::bridge::ToMain;
use crate::model::shared_config::profile::COMPARED;
use crate::model::shared_config::{Check, FromServer, ToServer};
use asking::Asking;
use deciding::Deciding;
use differences::Differences;

/// A question that has no answer after this long is sent again.
const RESEND_US: u64 = 500_000;

pub(super) struct Sharing {
    pub ledger: Ledger,
    pub asking: Asking,
    deciding: Deciding,
    questions: confirming::Questions,
    pub differences: Differences,
}

impl Sharing {
    /// `nonce` tells this process's requests from those of an earlier one.
    pub fn new(ledger: Ledger, nonce: u64) -> Sharing {
        Sharing {
            ledger,
            asking: Asking::new(nonce),
            deciding: Deciding::default(),
            questions: Default::default(),
            differences: Differences::default(),
        }
    }
}

impl Node {
    /// Nothing here needs a deadline: the watchdog brings a turn twice a second, which suffices for repetitions.
    pub(super) fn pump_sharing<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.sharing_committed(world);
        self.pump_differences(world);
        self.pump_asking(world);
        // A leader's own request is answered, and its next one taken, in the same turn.
        while self.pump_deciding(world)? {
            self.pump_asking(world);
        }
        Ok(())
    }

    /// The entries up to `self.committed` are committed.
    pub(super) fn sharing_committed<W: World>(&mut self, world: &W) {
        self.confirm_logins(world);
        while let Some(change) = self.sharing.ledger.commit_next(world.bridge(), self.committed) {
            self.sharing.asking.saw(&change);
            self.reports.touch();
            self.confirm_logins(world);
        }
        let leads = self.raft.role() == Role::Leader;
        if self.sharing.ledger.has_caught_up(self.committed, self.reports.lag.leader_commit) || leads {
            self.sharing.ledger.end_catch_up(world.bridge());
            self.confirm_logins(world);
        }
    }

    pub(super) fn on_sharing_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: SharingFrame) {
        match frame {
            SharingFrame::Ask { term, request, edit } => self.on_ask(world, from, term, request, edit),
            SharingFrame::Outcome { request, result } => self.sharing.asking.on_outcome(request, result),
            SharingFrame::Check { term, number, items } => {
                let check = Check { leader: from, term, number };
                world.bridge().tell_main(ToMain::Sharing(ToServer::Check(check, items)));
            }
            SharingFrame::Checked { term, number, refusal } => {
                self.sharing.deciding.on_checked(from, term, number, refusal)
            }
            SharingFrame::Profile(profile) => {
                if profile.has_shared_users() && profile.version > self.sharing.ledger.told() {
                    world.bridge().tell_main(ToMain::Sharing(ToServer::Expect));
                }
                self.on_profile(from, profile)
            }
        }
    }

    pub(super) fn on_sharing_server<W: World>(&mut self, world: &mut W, message: FromServer) {
        match message {
            FromServer::Applied => self.sharing.ledger.on_applied(),
            FromServer::Checked(Check { leader, term, number }, refusal) => {
                self.send_sharing(world, leader, SharingFrame::Checked { term, number, refusal })
            }
            FromServer::Confirm(question) => self.on_login_question(question),
            FromServer::Begin(edit) => self.sharing.asking.on_described(edit, world.now_us()),
            FromServer::Values(mut values) => {
                // These settings decide about a dataset, so a witness may have its own.
                values.retain(|name, _| !(self.settings.witness && COMPARED.contains(&name.as_str())));
                self.sharing.differences.on_own_values(values)
            }
        }
    }

    /// `to` may be this node.
    fn send_sharing<W: World>(&mut self, world: &mut W, to: NodeId, frame: SharingFrame) {
        match to == self.id {
            true => self.on_sharing_frame(world, to, frame),
            false => world.send(to, Frame::Sharing(frame)),
        }
    }
}
