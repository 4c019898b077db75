//! What a gateway knows of its cluster, and what each answer of a member changes about that.
//!
//! * A4 A gateway accepts answers from only one history of one cluster. The first answer with the secret, or with
//!   a grant in its place, determines both.
//! * A5 At a gateway, the leader's term and the version of the users never decrease, whichever member lags.
//! * A6 A subscriber hears of every entry that is committed after its subscription once, or is disconnected.

use redisraft_consensus::{Index, NodeId};
use redisraft_model::bridge::ToMain;
use redisraft_model::records::notifications::Classes;
use redisraft_model::records::receipts::Logged;
use redisraft_model::server::server_description::ServerDescription;
use redisraft_model::settings::check_cluster_name;
use redisraft_model::shared_config::{SWITCH, ToServer};
use redisraft_model::status::{GatewayStatus, State, Status};
use redisraft_model::tap::{
    self, Heard, Interest, Leader, Listens, Outline, Question, SecretUpdate, TapResponse,
};
use redisraft_model::tickets::{self, Since};
use redisraft_net::PeerIdentity;
use redisraft_storage::limits::Secret;

/// The placeholder id for the links of a gateway, which is not a node. No proof includes this id.
const NO_NODE: NodeId = NodeId::MAX;

/// The effects of an answer, to be carried out in the order of the fields.
#[derive(Debug, Default)]
pub struct Effects {
    /// The identity with which the forwarding links authenticate from now on.
    pub identity: Option<PeerIdentity>,
    pub to_main: Vec<ToMain>,
    pub logged: Vec<Logged>,
    /// The invalidations cover all entries that the member had at the time of its answer.
    pub is_current: bool,
}

/// Why an answer is of no use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Foreign {
    Name(String),
    History,
    /// The member knows of a member whose release is too old.
    Release,
}

#[derive(Default)]
pub struct Knowledge {
    /// The cluster's id and history (A4), and the name of its secret.
    cluster: Option<(String, u32, u64)>,
    /// The secret, while the members trust this gateway with it.
    secret: Option<Secret>,
    since: Option<Since>,
    /// The leader has refused the gateway's own ticket.
    needs_grant: bool,
    next: Index,
    users: u64,
    shares_users: bool,
    /// The last leader that was known, and whether the tapped member still hears it.
    leader: Option<Leader>,
    is_leader_heard: bool,
    leader_changes: u64,
    failed: Vec<NodeId>,
    server: Option<ServerDescription>,
    /// The entries so far end within a turn of the leader, whose notifications come with its last entry.
    is_split: bool,
    /// The gateway has decided to skip entries, and has not yet learned where the log ends.
    is_skipping: bool,
}

impl Knowledge {
    /// The next question. The caller fills in `origin`, `listens`, `interest` and `wait_us`.
    pub fn question(&self) -> Question {
        // A member names the end of its log only to a gateway that asks for the secret.
        let secret = if self.is_skipping || self.needs_grant { 0 } else { self.name_of_secret() };
        Question { next: self.next, secret, users: self.users, ..Question::default() }
    }

    pub fn name_of_secret(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |(.., name)| *name)
    }

    pub fn secret(&self) -> Option<&Secret> {
        self.secret.as_ref()
    }

    pub fn since(&self) -> Since {
        self.since.unwrap_or_default()
    }

    /// Asks for a new ticket of the gateway's own user from now on. Returns `false` if it does so already.
    pub fn ask_for_grant(&mut self) -> bool {
        !std::mem::replace(&mut self.needs_grant, true)
    }

    /// Gives the users of an answer aliases in place of passwords, as the server's other users have. Without any secret
    /// that is impossible, and the answer is reduced to its outline. The member is about to send the secret then.
    pub fn conceal(&self, response: &mut TapResponse) {
        let given = if let SecretUpdate::Is(secret) = response.secret { Some(secret) } else { self.secret };
        match (response.users.as_mut().filter(|_| !response.is_concealed), given) {
            (None, _) => {}
            (Some(users), Some(secret)) => tickets::conceal(&secret, users),
            (Some(_), None) => {
                let (outline, secret) = (response.outline.clone(), response.secret.clone());
                *response = TapResponse { outline, secret, next: self.next, ..TapResponse::default() }
            }
        }
    }

    /// The first entry that the main thread has not been told of.
    pub fn next(&self) -> Index {
        self.next
    }

    /// Gives up the entries from [`Knowledge::next`] to the end of the log. The clients are told of the gap (A6, A7).
    pub fn skip_to_end(&mut self) {
        (self.next, self.is_skipping) = (0, true);
    }

    pub fn has_cluster(&self) -> bool {
        self.cluster.is_some()
    }

    /// Checks that an answer comes from the expected cluster and history (A4). `name` is this gateway's
    /// `raft.cluster-name`.
    pub fn check(&self, outline: &Outline, name: &str) -> Result<(), Foreign> {
        match &self.cluster {
            _ if outline.has_older_member => Err(Foreign::Release),
            None => check_cluster_name(name, &outline.cluster_name).map_err(Foreign::Name),
            Some((id, history, _)) if (id, *history) == (&outline.cluster_id, outline.history) => Ok(()),
            Some(_) => Err(Foreign::History),
        }
    }

    /// Whether the member keeps up, and hears a leader that is not known to be replaced.
    pub fn is_sound(&self, outline: &Outline) -> bool {
        outline.is_fit && outline.leader.as_ref().is_some_and(|leader| leader.term >= self.term())
    }

    fn term(&self) -> u64 {
        self.leader.as_ref().map_or(0, |leader| leader.term)
    }

    /// Takes the users of an answer that has passed [`Knowledge::check`].
    pub fn take_users(&mut self, response: &mut TapResponse) -> Option<ToMain> {
        let users = response.users.take().filter(|users| users.version > self.users)?;
        let unchanged = self.shares_users && !users.is_whole;
        let is_on = users.items.settings.get(SWITCH).map_or(unchanged, |it| it == "yes");
        (self.users, self.shares_users) = (users.version, is_on);
        Some(ToMain::Sharing(ToServer::Apply(users.into())))
    }

    /// Takes an answer that has passed [`Knowledge::check`]. `listens` and `interest` are what the clients want now.
    pub fn take(
        &mut self,
        asked: &Question,
        mut response: TapResponse,
        listens: Listens,
        interest: Interest,
    ) -> Effects {
        let mut effects = Effects::default();
        let Outline { cluster_id, history, .. } = &response.outline;
        let name = match &response.secret {
            &SecretUpdate::Is(secret) => {
                (self.secret, self.since) = (Some(secret), Some(Since::new(&secret, asked.origin, 1)));
                let cluster_id = cluster_id.clone();
                effects.identity =
                    Some(PeerIdentity { cluster_id, node_id: NO_NODE, secret, other_secret: None });
                Some(tap::name_of(&secret))
            }
            SecretUpdate::Withheld(grant) => {
                // A gateway that is no longer trusted gives up the past.
                let earlier = self.since.filter(|_| self.secret.is_none());
                (self.secret, self.since) = (None, earlier.or(Some(grant.since)));
                Some(grant.name)
            }
            SecretUpdate::None | SecretUpdate::NeedsLogin => None,
        };
        if let Some(name) = name {
            (self.cluster, self.needs_grant) = (Some((cluster_id.clone(), *history, name)), false);
        }
        if !self.has_cluster() {
            return effects;
        }
        effects.to_main.extend(self.take_users(&mut response));
        // A6: a gateway begins at the end of the log, so earlier subscribers have missed what was published meanwhile.
        if self.next == 0 && response.next > 0 && listens > Listens::Nothing {
            response.heard.push(Heard::Gap);
        }
        if response.next > 0 && std::mem::take(&mut self.is_skipping) {
            response.logged.insert(0, Logged::Gap);
        }
        // A6, A7, A8: if the clients now want more than was asked for, `next` stays unchanged. The same entries are
        // then asked for again, with their messages, keys and notifications.
        if asked.listens >= listens && asked.interest.covers(interest) || self.next == 0 {
            effects.is_current = response.is_current;
            self.add_gaps(&mut response, interest);
            self.next = response.next;
            effects.logged = response.logged;
            effects.to_main.extend((!response.heard.is_empty()).then_some(ToMain::Heard(response.heard)));
        }
        // A member that lags may not know yet that the cluster is one of several groups.
        if self.server.is_none() || response.server.is_some() && self.is_sound(&response.outline) {
            self.server = response.server;
        }
        let before = self.heard_leader().cloned();
        self.take_outline(response.outline);
        if self.heard_leader() != before.as_ref() {
            effects.to_main.push(ToMain::LeaderChanged);
        }
        effects
    }

    /// Tells the caches (A7) and the subscribers of notifications (A8) what the answer may lack.
    fn add_gaps(&mut self, response: &mut TapResponse, interest: Interest) {
        let mut lacks_record = false;
        for logged in &response.logged {
            match logged {
                Logged::Split { is_over, .. } => self.is_split = !is_over,
                Logged::Term(_) | Logged::Gap => lacks_record |= std::mem::take(&mut self.is_split),
                Logged::Receipt(_) => {}
            }
        }
        if interest.classes.is_some() && lacks_record {
            response.heard.insert(0, Heard::Classes(Classes::NONE));
        }
        if interest.keys && (self.next == 0 || response.heard.contains(&Heard::Gap)) {
            response.heard.push(Heard::AllKeys);
        }
    }

    fn take_outline(&mut self, Outline { leader, members, .. }: Outline) {
        match leader {
            None => self.is_leader_heard = false,
            Some(leader) if leader.term < self.term() => return, // A5
            Some(leader) => {
                self.leader_changes += u64::from(self.leader.as_ref().is_none_or(|it| it.id != leader.id));
                (self.leader, self.is_leader_heard) = (Some(leader), true);
            }
        }
        self.failed = members.iter().filter(|member| member.has_failed).map(|member| member.id).collect();
    }

    pub fn heard_leader(&self) -> Option<&Leader> {
        self.leader.as_ref().filter(|_| self.is_leader_heard)
    }

    pub fn status(&self, gateway: GatewayStatus, now_us: u64) -> Status {
        let leader = self.heard_leader();
        Status {
            published_us: now_us,
            state: if self.has_cluster() { State::Up } else { State::Loading },
            cluster_id: self.cluster.as_ref().map_or(String::new(), |(id, ..)| id.clone()),
            term: self.term(),
            leader_id: leader.map(|leader| leader.id),
            leader_addr: leader.map(|leader| leader.address.clone()),
            shares_config: self.shares_users,
            leader_changes: self.leader_changes,
            gateway: Some(GatewayStatus {
                failed: self.failed.clone(),
                server: self.server.clone(),
                ..gateway
            }),
            ..Status::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::shared_config::Change;

    fn response(term: u64, users: u64, next: Index) -> TapResponse {
        let leader = Some(Leader { term, id: term, address: format!("a:{term}") });
        let outline = Outline { cluster_id: "c".repeat(32), is_fit: true, leader, ..Outline::default() };
        let users = Some(Change { version: users, is_whole: true, ..Change::default() });
        TapResponse { outline, users, next, ..TapResponse::default() }
    }

    fn begun() -> Knowledge {
        let mut knowledge = Knowledge::default();
        let asked = knowledge.question();
        assert_eq!(
            knowledge.take(&asked, response(5, 3, 0), Listens::Nothing, Interest::default()).to_main,
            [],
            "nothing counts without the secret"
        );
        let effects = knowledge.take(
            &asked,
            TapResponse { secret: SecretUpdate::Is([1; 32]), ..response(5, 3, 10) },
            Listens::Messages,
            Interest::default(),
        );
        assert!(matches!(effects.to_main[..], [ToMain::Sharing(_), ToMain::Heard(_), ToMain::LeaderChanged]));
        assert_eq!((effects.identity.unwrap().secret, knowledge.question().next), ([1; 32], 10));
        knowledge
    }

    #[test]
    fn a_member_that_lags_brings_no_former_leader_or_user_back() {
        let mut knowledge = begun();
        assert!(
            !knowledge.is_sound(&response(4, 2, 10).outline)
                && knowledge.is_sound(&response(5, 2, 10).outline)
        );
        assert_eq!(
            knowledge
                .take(&knowledge.question(), response(4, 2, 10), Listens::Nothing, Interest::default())
                .to_main,
            []
        );
        let status = knowledge.status(GatewayStatus::default(), 0);
        assert_eq!((status.term, status.leader_id, knowledge.question().users), (5, Some(5), 3));
    }

    #[test]
    fn entries_are_asked_for_again_when_the_first_subscriber_has_come_meanwhile() {
        let mut knowledge = begun();
        knowledge.take(&knowledge.question(), response(5, 3, 20), Listens::Messages, Interest::default());
        assert_eq!(knowledge.question().next, 10);
        let asked = Question { listens: Listens::Messages, ..knowledge.question() };
        let effects = knowledge.take(
            &asked,
            TapResponse { heard: vec![Heard::Gap], ..response(5, 3, 20) },
            Listens::Messages,
            Interest::default(),
        );
        assert_eq!((effects.to_main, knowledge.question().next), (vec![ToMain::Heard(vec![Heard::Gap])], 20));
    }

    #[test]
    fn subscribers_from_before_the_first_contact_are_disconnected() {
        for (listens, is_gap) in [(Listens::Nothing, false), (Listens::Messages, true)] {
            let mut knowledge = Knowledge { next: 0, ..begun() };
            let effects =
                knowledge.take(&knowledge.question(), response(5, 3, 20), listens, Interest::default());
            assert_eq!(effects.to_main.contains(&ToMain::Heard(vec![Heard::Gap])), is_gap);
        }
    }

    #[test]
    fn another_cluster_or_history_is_of_no_use() {
        let own = response(5, 3, 10).outline;
        assert!(matches!(Knowledge::default().check(&own, "shop"), Err(Foreign::Name(_))));
        assert_eq!(begun().check(&own, ""), Ok(()));
        for other in [Outline { history: 1, ..own.clone() }, Outline { cluster_id: "d".repeat(32), ..own }] {
            assert_eq!(begun().check(&other, ""), Err(Foreign::History));
        }
    }
}
