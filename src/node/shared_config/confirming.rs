//! Tells the server when it has every change that was committed before one of its logins (N16).
//!
//! A question gets a read index, as a follower's read does. It is answered before a change behind that index is told, so
//! a change that came after a login does not count against it.

use crate::consensus::Index;
use crate::model::bridge::ToMain;
use crate::model::shared_config::ToServer;
use crate::node::{Node, World};
use std::collections::VecDeque;

pub(super) struct Question {
    number: u64,
    /// The request for its read index.
    request: u64,
    index: Option<Index>,
}

pub(super) type Questions = VecDeque<Question>;

impl Node {
    pub(super) fn on_login_question(&mut self, number: u64) {
        let request = self.server.follower_reads.want_index();
        // An answer covers all earlier questions, so the queue stays short without a leader.
        self.sharing.questions.retain(|earlier| earlier.request != request);
        self.sharing.questions.push_back(Question { number, request, index: None });
    }

    /// Answers the questions whose index is reached, as far as the server was told the changes up to it.
    pub(crate) fn confirm_logins<W: World>(&mut self, world: &W) {
        let (questions, ledger) = (&mut self.sharing.questions, &self.sharing.ledger);
        for question in questions.iter_mut() {
            question.index = question.index.or(self.server.follower_reads.index_for(question.request));
        }
        let is_told = |index: Index| index <= self.committed && ledger.has_told_through(index);
        let due = questions.iter().take_while(|it| it.index.is_some_and(is_told)).count();
        for Question { number, .. } in questions.drain(..due) {
            world.bridge().tell_main(ToMain::Sharing(ToServer::Confirmed(number)));
        }
    }
}
