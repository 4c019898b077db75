//! What open connections hide: whether a node could take new clients, come back after a restart, and make a snapshot.
//!
//! No guarantee depends on it, and it never makes a node unready: a probe must not take a working node out.

/// Two clocks that are this far apart differ.
pub const CLOCK_TOLERANCE_MS: u64 = 2000;

/// Why a node would refuse clients if it led. The gravest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ineligibility {
    Shutdown,
    Certificate,
    /// Nodes that require TLS cannot forward commands to the address that it announces.
    PlainPort,
    Clients,
    Descriptors,
    Memory,
    Loading,
    Busy,
    /// The node's clock is wrong, so keys would expire at the wrong time.
    Clock,
    /// One that only a later release knows.
    Other,
}

/// Each ineligibility with its word for programs and peers, and with what follows the node's name in a sentence.
const INELIGIBILITIES: [(Ineligibility, &str, &str); 10] = [
    (Ineligibility::Shutdown, "shutdown", "is shutting down"),
    (Ineligibility::Certificate, "certificate", "has a certificate that is not valid now"),
    (
        Ineligibility::PlainPort,
        "plain-port",
        "announces a port without TLS, where no node can forward to it: restart it with its tls-port in raft.addr",
    ),
    (Ineligibility::Clients, "maxclients", "has reached maxclients"),
    (Ineligibility::Descriptors, "descriptors", "has run out of file descriptors"),
    (Ineligibility::Memory, "maxmemory", "has reached maxmemory"),
    (Ineligibility::Loading, "loading", "is loading its dataset"),
    (Ineligibility::Busy, "busy", "is busy with a long command or script"),
    (
        Ineligibility::Clock,
        "clock",
        "has a clock that differs from those of most members, so keys would expire at the wrong time: set the clock, or \
         add FORCE to RAFT.TRANSFER_LEADER",
    ),
    (Ineligibility::Other, "other", "has an obstacle that its own INFO raft names"),
];

impl Ineligibility {
    pub fn of_word(word: &str) -> Ineligibility {
        INELIGIBILITIES.iter().find(|row| row.1 == word).map_or(Ineligibility::Other, |row| row.0)
    }

    pub fn word(self) -> &'static str {
        INELIGIBILITIES[self as usize].1
    }

    pub fn phrase(self) -> &'static str {
        INELIGIBILITIES[self as usize].2
    }
}

/// Who is shown a certificate. The links read changed files by themselves, and the server does not, so the two may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Peers,
    Clients,
}

/// The place of a certificate in a node's TLS settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The first one of `tls-cert-file`.
    Own,
    /// The first one of `tls-client-cert-file`.
    Client,
    /// The intermediates that lead from those two to an authority.
    Chain,
    /// The authorities that they lead to.
    Authority,
    /// The next of the other authorities to end. Callers may depend on it, or it may be unused.
    OtherAuthority,
}

/// A certificate is *expiring* in the last sixth of its life, and at most for so long. Tools that renew certificates do so
/// earlier, however short-lived those are.
const NOTICE_SECS: u64 = 14 * 86_400;
const NOTICE_DIVISOR: u64 = 6;

/// The better comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Validity {
    Valid,
    Expiring,
    NotYet,
    Expired,
}

impl Validity {
    /// Whether new connections fail.
    pub fn is_invalid(self) -> bool {
        self > Validity::Expiring
    }
}

/// The dates of a certificate, in seconds since 1970. Both belong to its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub audience: Audience,
    pub part: Part,
    pub start: u64,
    pub end: u64,
}

impl Certificate {
    /// As in `peers_own`.
    pub fn name(&self) -> String {
        format!("{}_{}", self.audience_word(), self.part_words().0)
    }

    /// Returns `None` for a name that this release does not know.
    pub fn named(name: &str, start: u64, end: u64) -> Option<Certificate> {
        let parts = [Part::Own, Part::Client, Part::Chain, Part::Authority, Part::OtherAuthority];
        let of = |audience| parts.map(|part| Certificate { audience, part, start, end });
        [Audience::Peers, Audience::Clients].into_iter().flat_map(of).find(|it| it.name() == name)
    }

    fn audience_word(&self) -> &'static str {
        match self.audience {
            Audience::Peers => "peers",
            Audience::Clients => "clients",
        }
    }

    fn part_words(&self) -> (&'static str, &'static str) {
        match self.part {
            Part::Own => ("own", "the certificate"),
            Part::Client => ("client", "the client certificate"),
            Part::Chain => ("chain", "an intermediate certificate"),
            Part::Authority => ("authority", "the authority's certificate"),
            Part::OtherAuthority => ("other_authority", "another authority's certificate"),
        }
    }

    pub fn validity(&self, now: u64) -> Validity {
        let notice = NOTICE_SECS.min(self.end.saturating_sub(self.start) / NOTICE_DIVISOR);
        let is_needed = self.part != Part::OtherAuthority;
        if is_needed && now > self.end {
            Validity::Expired
        } else if is_needed && now < self.start {
            Validity::NotYet
        } else if now.saturating_add(notice) >= self.end {
            Validity::Expiring
        } else {
            Validity::Valid
        }
    }

    /// What is the matter with it, and what to do.
    pub fn sentence(&self, now: u64) -> String {
        let subject = format!("{} for {}", self.part_words().1, self.audience_word());
        let cure = match self.audience {
            Audience::Peers => "renew it",
            Audience::Clients => "renew it, and run CONFIG SET tls-cert-file",
        };
        match self.validity(now) {
            Validity::Expired => format!("{subject} has expired at {}: {cure}", date(self.end)),
            Validity::NotYet => {
                format!("{subject} is not valid before {}: check the clocks", date(self.start))
            }
            Validity::Expiring => format!("{subject} expires at {}: {cure}", date(self.end)),
            Validity::Valid => format!("{subject} is valid until {}", date(self.end)),
        }
    }
}

pub fn date(time: u64) -> String {
    let time = i64::try_from(time).ok().and_then(|time| jiff::Timestamp::from_second(time).ok());
    format!("{:.0}", time.unwrap_or(jiff::Timestamp::MAX))
}

/// What the next snapshot will lack: one line for each, or nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shortages {
    pub disk: String,
    pub memory: String,
}

impl Shortages {
    /// Each line with its name for programs and peers.
    pub fn named(&self) -> [(&'static str, &str); 2] {
        [("disk_shortage", &self.disk), ("memory_shortage", &self.memory)]
    }
}

/// The results of a node's preflight checks. They travel in its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preflight {
    /// The gravest one.
    pub ineligibility: Option<Ineligibility>,
    /// What would go wrong at a restart; empty if nothing is known.
    pub restart_risk: String,
    /// Those in use, at most one for each audience and part.
    pub certificates: Vec<Certificate>,
    pub shortages: Shortages,
    /// Why a value here may not be the one that clients have seen; empty if there is no such reason.
    pub doubt: String,
    /// What users lose because the module has not found something in this server, or empty.
    pub degradation: String,
}

impl Preflight {
    /// The certificate that needs attention first.
    pub fn weakest_certificate(&self, now: u64) -> Option<&Certificate> {
        self.certificates.iter().min_by_key(|it| (std::cmp::Reverse(it.validity(now)), it.end))
    }

    pub fn validity(&self, now: u64) -> Validity {
        self.weakest_certificate(now).map_or(Validity::Valid, |it| it.validity(now))
    }

    /// The first end among the certificates that the node itself depends on.
    pub fn certificate_end(&self) -> Option<u64> {
        self.certificates.iter().filter(|it| it.part != Part::OtherAuthority).map(|it| it.end).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Validity::*;

    const DAY: u64 = 86_400;

    fn living(part: Part, life: u64) -> Certificate {
        Certificate { audience: Audience::Peers, part, start: DAY, end: DAY + life }
    }

    #[test]
    fn notice_is_two_weeks_or_the_last_sixth_of_a_short_life() {
        let year = living(Part::Own, 365 * DAY);
        let times = [DAY - 1, DAY, 351 * DAY, 352 * DAY, 366 * DAY, 366 * DAY + 1];
        assert_eq!(times.map(|now| year.validity(now)), [NotYet, Valid, Valid, Expiring, Expiring, Expired]);
        let hour = living(Part::Own, 3600);
        assert_eq!([2900, 3000].map(|age| hour.validity(DAY + age)), [Valid, Expiring]);
    }

    #[test]
    fn unused_authority_is_announced_and_never_invalid() {
        let certificates = vec![living(Part::OtherAuthority, DAY), living(Part::Own, 100 * DAY)];
        let preflight = Preflight { certificates, ..Preflight::default() };
        assert_eq!([DAY, 2 * DAY + 1].map(|now| preflight.validity(now)), [Valid, Expiring]);
        assert_eq!(preflight.certificate_end(), Some(101 * DAY));
    }

    #[test]
    fn words_and_dates_are_read_as_they_are_written() {
        for (ineligibility, word, _) in INELIGIBILITIES {
            assert_eq!((ineligibility.word(), Ineligibility::of_word(word)), (word, ineligibility));
        }
        assert_eq!(Ineligibility::of_word("moon"), Ineligibility::Other);
        assert_eq!(date(DAY), "1970-01-02T00:00:00Z");
        assert!(date(u64::MAX).starts_with("9999-"));
    }
}
