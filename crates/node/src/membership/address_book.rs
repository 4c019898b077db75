//! The addresses of peers that the log lacks or has wrong. Such a peer is joining, joined while this node was down,
//! or has moved.
//!
//! A frame travels only on a link that its sender has dialled. This node could therefore not answer a leader that its
//! log does not name yet, and a leader sends no entries without an answer. So a node announces its addresses to each
//! peer that it dials. The book holds the announcements that this node has admitted (`node/clones/`). They do not
//! change the membership, but the leader writes a member's new addresses to the log.

use super::history::History;
use redisraft_consensus::{Index, NodeId, Position};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::Members;
use std::collections::BTreeMap;

/// The limit on announcements from non-members. It exceeds the number of nodes that can join while one is away.
const MAX_ANNOUNCEMENTS: usize = 32;

/// Says which addresses in the log an announcement prevails over. Any other address ends the announcement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Basis {
    /// The peer address that the node is known to have left.
    pub overrides: Option<String>,
    /// The end of the announcer's log. A log that is less up to date has nothing new to say.
    pub as_of: Position,
}

/// Orders logs as elections do.
pub(crate) fn rank(last: Position) -> (u64, u64) {
    (last.term, last.index)
}

/// The addresses that a peer has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    pub addresses: Addresses,
    pub basis: Basis,
    /// The leader has logged why it does not accept these addresses.
    pub refused: bool,
}

impl Announcement {
    /// Whether the committed membership holds these addresses, and no later one holds others.
    fn is_known_to(&self, log: &[(Index, Members)], id: NodeId) -> bool {
        let mut places = log.iter().map(|(_, members)| members.0.get(&id));
        places.next().flatten().is_some_and(|member| member.is_at(&self.addresses))
            && places.flatten().all(|member| member.is_at(&self.addresses))
    }
}

/// An announcement is kept until the log agrees with it or outdates it, a newer one replaces it, or this node restarts.
#[derive(Default)]
pub(crate) struct AddressBook {
    announced: BTreeMap<NodeId, Announcement>,
    /// The peer addresses of the members that a joiner's invitation named and its log does not hold yet.
    pub invited: BTreeMap<NodeId, String>,
}

impl AddressBook {
    /// Records an announcement, and returns whether the book changed. `log` is [`History::current`].
    pub fn heard(
        &mut self,
        id: NodeId,
        addresses: Addresses,
        basis: Basis,
        log: &[(Index, Members)],
    ) -> bool {
        let announced = Announcement { addresses, basis, refused: false };
        if announced.is_known_to(log, id) {
            return self.announced.remove(&id).is_some();
        }
        let same = |before: &Announcement| before.addresses == announced.addresses;
        if self.announced.get(&id).is_some_and(same) {
            return false;
        }
        let is_member = log.first().is_some_and(|(_, members)| members.0.contains_key(&id));
        let fits = self.announced.len() < MAX_ANNOUNCEMENTS || self.announced.contains_key(&id) || is_member;
        if fits {
            self.announced.insert(id, announced);
        }
        fits
    }

    /// Drops the announcements of members that a log with `latest` and `last` has since moved elsewhere. Returns
    /// whether there were any.
    pub fn drop_outdated(&mut self, latest: &Members, last: Position) -> bool {
        let before = self.announced.len();
        self.announced.retain(|id, Announcement { addresses, basis, .. }| {
            let Some(logged) = latest.0.get(id).map(|member| &member.peer_address) else { return true };
            *logged == addresses.peers
                || Some(logged) == basis.overrides.as_ref()
                || rank(last) < rank(basis.as_of)
        });
        self.announced.len() < before
    }

    pub fn get(&self, id: NodeId) -> Option<&Announcement> {
        self.announced.get(&id)
    }

    /// Forgets the addresses that a newly committed membership makes unnecessary.
    pub fn committed(&mut self, history: &History, committed: Index) {
        let removed = |id| history.was_removed(id, committed);
        self.agree(history.current(committed), removed);
        let present = history.at(committed);
        self.invited.retain(|id, _| !present.0.contains_key(id) && !removed(*id));
    }

    /// Drops the announcements of removed nodes and those that `log` agrees with. Refused ones get another chance,
    /// because the conflicting address may be free now.
    fn agree(&mut self, log: &[(Index, Members)], removed: impl Fn(NodeId) -> bool) {
        self.announced.retain(|id, announced| !announced.is_known_to(log, *id) && !removed(*id));
        self.announced.values_mut().for_each(|announced| announced.refused = false);
    }

    /// A member whose announcement differs from the log and has not been refused.
    pub fn moved(&self, members: &Members) -> Option<(NodeId, &Announcement)> {
        let elsewhere = |(id, announced): &(NodeId, &Announcement)| {
            !announced.refused && members.0.get(id).is_some_and(|member| !member.is_at(&announced.addresses))
        };
        self.iter().find(elsewhere)
    }

    /// Marks the announcement of node `id` as refused.
    pub fn refuse(&mut self, id: NodeId) {
        if let Some(announced) = self.announced.get_mut(&id) {
            announced.refused = true;
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Announcement)> {
        self.announced.iter().map(|(id, announced)| (*id, announced))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::cluster::members::Member;

    fn member(peer_address: &str) -> Member {
        let address = "host:5000".into();
        Member { voting: true, address, peer_address: peer_address.into(), in_memory: false }
    }

    /// A history that has node `id` at these addresses, or not at all. The first membership is the committed one.
    fn log(id: NodeId, places: &[Option<&str>]) -> Vec<(Index, Members)> {
        let members = |place: &Option<&str>| Members(place.iter().map(|place| (id, member(place))).collect());
        places.iter().zip(1..).map(|(place, index)| (index, members(place))).collect()
    }

    fn hear(book: &mut AddressBook, id: NodeId, peer_address: &str, places: &[Option<&str>]) -> bool {
        book.heard(id, Addresses::new("host:5000", peer_address), Basis::default(), &log(id, places))
    }

    #[test]
    fn announcements_are_bounded_for_non_members_only() {
        let mut book = AddressBook::default();
        assert!((0..MAX_ANNOUNCEMENTS as u64).all(|id| hear(&mut book, id + 1, "host:1", &[None])));
        assert!(!hear(&mut book, 1, "host:1", &[None]) && hear(&mut book, 1, "host:2", &[None]));
        assert!(!hear(&mut book, 1000, "host:1", &[None]), "there are enough");
        assert!(hear(&mut book, 1000, "host:1", &[Some("host:7")]));
        assert_eq!(book.iter().count(), MAX_ANNOUNCEMENTS + 1);
    }

    #[test]
    fn what_the_log_says_as_well_is_not_kept() {
        let mut book = AddressBook::default();
        assert!(!hear(&mut book, 1, "host:7", &[Some("host:7")]));
        assert!(hear(&mut book, 1, "host:8", &[Some("host:7")]));
        let members = Members([(1, member("host:7"))].into());
        assert_eq!(
            book.moved(&members).map(|(id, announced)| (id, announced.addresses.peers.clone())),
            Some((1, "host:8".into()))
        );
        assert_eq!(book.moved(&Members::default()), None);
        assert!(
            hear(&mut book, 1, "host:7", &[Some("host:7")]),
            "it has come back: it is dialled there again"
        );
        assert_eq!(book.iter().count(), 0);
    }

    #[test]
    fn an_address_that_was_refused_may_be_free_after_the_next_change() {
        let mut book = AddressBook::default();
        let members = Members([(1, member("host:7"))].into());
        assert!(hear(&mut book, 1, "host:8", &[Some("host:7")]));
        book.refuse(1);
        assert_eq!(book.moved(&members), None);
        book.agree(&log(1, &[Some("host:7")]), |_| false);
        assert!(book.moved(&members).is_some());
    }

    #[test]
    fn what_the_end_of_the_log_says_otherwise_is_kept() {
        let mut book = AddressBook::default();
        let (moving, removing) = ([Some("host:7"), Some("host:8")], [Some("host:7"), None]);
        assert!(hear(&mut book, 1, "host:7", &moving), "it is dialled at host:8 else");
        assert!(!hear(&mut book, 1, "host:7", &moving));
        book.agree(&log(1, &moving), |_| false);
        assert_eq!(book.iter().count(), 1);
        book.agree(&log(1, &removing), |_| false);
        assert_eq!(book.iter().count(), 0, "it is dialled at host:7 until that is committed");
    }
}
