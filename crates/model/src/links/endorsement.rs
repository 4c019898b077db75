//! A member's word that it is in no later term than the leader. `consensus/pairing.rs` says what follows from that.

use super::Incarnation;
use super::tag::numbers;
use redisraft_consensus::Term;

/// The process with this incarnation was in this term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endorsement {
    pub incarnation: Incarnation,
    pub term: Term,
}

impl Endorsement {
    /// The reply to `RAFT.FORWARD ENDORSE`.
    pub fn encode(self) -> String {
        format!("{:x}.{:x}", self.incarnation, self.term)
    }

    pub fn parse(word: &[u8]) -> Option<Endorsement> {
        numbers(word).map(|[incarnation, term]| Endorsement { incarnation, term })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::{BatchName, Tag};

    const READS: Tag = Tag {
        name: BatchName { origin: 1, client: 2, number: 3 },
        term: 5,
        writes: 0,
        is_shared: true,
        client_address: None,
        endorser: None,
    };

    fn endorser(mut tag: Tag, term: Term) -> Option<Incarnation> {
        tag.endorse(Endorsement { incarnation: 77, term });
        assert_eq!(Tag::parse(&tag.encode()), Some(tag));
        tag.endorser
    }

    #[test]
    fn member_in_a_later_term_endorses_no_batch() {
        assert_eq!([4, 5, 6].map(|term| endorser(READS, term)), [Some(77), Some(77), None]);
    }

    #[test]
    fn batch_with_a_write_is_not_endorsed() {
        assert_eq!(endorser(Tag { writes: 1, ..READS }, 5), None);
    }

    #[test]
    fn endorser_is_read_beside_all_other_parts_of_a_tag() {
        for (is_shared, address) in [(false, None), (true, Some("[::1]:7")), (true, Some("10.0.0.1:7"))] {
            let client_address = address.map(|address| address.parse().unwrap());
            assert_eq!(endorser(Tag { is_shared, client_address, ..READS }, 5), Some(77));
        }
    }

    #[test]
    fn endorsement_comes_back_and_nothing_else_does() {
        let endorsement = Endorsement { incarnation: u64::MAX, term: 9 };
        assert_eq!(Endorsement::parse(endorsement.encode().as_bytes()), Some(endorsement));
        for word in ["", "1", "1.", "1.2.3", "1.x"] {
            assert_eq!(Endorsement::parse(word.as_bytes()), None, "{word}");
        }
    }
}
