//! Keeps the nodes of one `raft.seeds` from becoming several clusters, each of which looks healthy.
//!
//! `RAFT.CLUSTER INIT` asks the seeds first ([`check_init`]). A seed that gives no answer does not hold it up, because
//! the first node of a cluster may start long before the others. So a member whose cluster lacks some of its seeds goes
//! on asking those ([`Watch`]).
//!
//! A question needs a login, and the address of a former member may belong to any host by now. So a seed that this
//! process has seen as a member is not asked. Only the process that has founded the cluster knows all seeds that were
//! members. Any other one asks none if the password would travel in the clear.

use crate::bootstrap::{Answers, SeedStage, Standing};
use redisraft_model::cluster::address;
use redisraft_model::settings::Settings;
use redisraft_model::status::{State, Status};
use std::collections::BTreeSet;

/// The pause between two surveys of a member doubles from the first of these to the second.
const FIRST_PAUSE_US: u64 = 1_000_000;
const LONGEST_PAUSE_US: u64 = 30_000_000;

fn standings(answers: &Answers) -> impl Iterator<Item = (&String, &Standing)> {
    answers.iter().filter_map(|(seed, answer)| Some((seed, answer.as_ref().ok()?)))
}

/// Refuses an `INIT` beside a seed that is in a cluster, or is founding one. Only two names that differ show that such
/// a cluster is not the one that this node is meant for.
pub fn check_init(own: &Standing, answers: &Answers) -> Result<(), String> {
    let name = |standing: &Standing| standing.name.clone().filter(|name| !name.is_empty());
    let is_foreign = |other: &Standing| name(own).zip(name(other)).is_some_and(|(own, theirs)| own != theirs);
    let others =
        || standings(answers).filter(|(_, other)| other.process != own.process && !is_foreign(other));
    for (seed, other) in others() {
        if let SeedStage::Member(cluster_id) = &other.stage {
            let cluster = cluster_id.as_ref().map_or("a cluster".into(), |id| format!("cluster {id}"));
            return Err(format!(
                "the seed {seed} is a member of {cluster} already, and INIT would create a second cluster. RAFT.HEALTH \
                 says whether this node is joining that one. If you want a second cluster, take that seed out of \
                 raft.seeds"
            ));
        }
    }
    others().find(|(_, other)| other.is_founding).map_or(Ok(()), |(seed, _)| {
        Err(format!("the seed {seed} is creating a cluster too: run RAFT.CLUSTER INIT on one node only"))
    })
}

/// A member's search for a seed that is in another cluster of the same name, or likewise without a name.
#[derive(Default)]
pub struct Watch {
    /// This process has tried to found a cluster, for which it has logged in at its seeds.
    has_asked_all: bool,
    /// The seeds that this process has seen as members, or as the seeds of a cluster that lacked none.
    joined: BTreeSet<String>,
    /// The seeds to ask. The fields below are about these.
    missing: Vec<String>,
    due_us: u64,
    pause_us: u64,
    finding: Option<String>,
}

impl Watch {
    /// To be called when this node tries to found a cluster, by `INIT` or by `raft.bootstrap`.
    pub fn note_init(&mut self) {
        self.has_asked_all = true;
    }

    /// Returns the seeds to ask now, if any. Their answers go to [`Watch::surveyed`].
    pub fn look(&mut self, settings: &Settings, status: &Status, now_us: u64) -> Option<Vec<String>> {
        let missing = self.missing_seeds(settings, status);
        if missing != self.missing {
            (self.missing, self.due_us, self.pause_us) = (missing, now_us + FIRST_PAUSE_US, FIRST_PAUSE_US);
        }
        if self.missing.is_empty() {
            self.note(None);
        }
        if self.missing.is_empty() || now_us < self.due_us {
            return None;
        }
        self.due_us = now_us + self.pause_us;
        self.pause_us = (2 * self.pause_us).min(LONGEST_PAUSE_US);
        Some(self.missing.clone())
    }

    pub fn surveyed(&mut self, settings: &Settings, status: &Status, answers: &Answers) {
        let name = &settings.cluster_name;
        let finding = standings(answers).find_map(|(seed, other)| {
            let SeedStage::Member(Some(id)) = &other.stage else { return None };
            let is_namesake = other.name.as_deref().unwrap_or_default() == name;
            (is_namesake && *id != status.cluster_id && self.missing.contains(seed)).then(|| {
                let alike = if name.is_empty() { "" } else { " of the same name" };
                format!(
                    "the seed {seed} is in another cluster{alike}, {id}: keep one of the two, or correct raft.seeds \
                     (docs/two-clusters.md)"
                )
            })
        });
        self.note(finding);
    }

    /// Fails while a seed is known to be in a second cluster.
    pub fn verdict(&self) -> Result<(), String> {
        self.finding.clone().map_or(Ok(()), Err)
    }

    /// The seeds to ask. A cluster with as many members as seeds lacks none: its seeds are other names of the members,
    /// or the addresses of replaced ones.
    fn missing_seeds(&mut self, settings: &Settings, status: &Status) -> Vec<String> {
        if settings.gateway || !matches!(status.state, State::Loading | State::Up) {
            return Vec::new();
        }
        let mut seeds = address::list(&settings.seeds);
        let is_complete = status.members.len() >= seeds.len();
        let has_joined =
            |seed: &&String| is_complete || status.members.iter().any(|member| member.addr == **seed);
        self.joined.extend(seeds.iter().filter(has_joined).cloned());
        let has_password =
            !settings.cluster_password.is_empty() || !settings.cluster_password_file.is_empty();
        let may_ask = self.has_asked_all || settings.tls_enabled || !has_password;
        seeds.retain(|seed| may_ask && !self.joined.contains(seed));
        seeds
    }

    fn note(&mut self, finding: Option<String>) {
        match (&finding, &self.finding) {
            (Some(line), former) if former.as_ref() != Some(line) => log::error!("{line}"),
            (None, Some(former)) => log::info!("this no longer holds: {former}"),
            _ => {}
        }
        self.finding = finding;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::status::MemberStatus;

    fn standing(process: &str, name: Option<&str>, stage: SeedStage) -> Standing {
        Standing { process: process.into(), name: name.map(String::from), stage, ..Standing::default() }
    }

    fn member(name: Option<&str>, cluster_id: &str) -> Standing {
        standing("other", name, SeedStage::Member(Some(cluster_id.into())))
    }

    fn init(name: &str, other: Result<Standing, String>) -> Result<(), String> {
        let own = Standing { is_founding: true, ..standing("own", Some(name), SeedStage::Fresh) };
        check_init(&own, &[("a:1".into(), Ok(own.clone())), ("b:1".into(), other)].into())
    }

    #[test]
    fn init_is_refused_beside_a_member_unless_the_names_differ() {
        for (own, theirs) in
            [("shop", Some("shop")), ("", Some("")), ("", Some("mail")), ("shop", Some("")), ("shop", None)]
        {
            let refusal = init(own, Ok(member(theirs, "x"))).unwrap_err();
            assert!(refusal.starts_with("the seed b:1 is a member of cluster x already"), "{refusal}");
        }
        assert_eq!(init("shop", Ok(member(Some("mail"), "x"))), Ok(()));
    }

    #[test]
    fn init_is_refused_beside_another_init_and_no_other_outsider() {
        let at = |stage| standing("other", Some("shop"), stage);
        let founding = Standing { is_founding: true, ..at(SeedStage::Fresh) };
        assert!(init("shop", Ok(founding)).unwrap_err().contains("b:1 is creating a cluster too"));
        for stage in
            [SeedStage::Fresh, SeedStage::Busy("joins".into()), SeedStage::Former("had a log".into())]
        {
            assert_eq!(init("shop", Ok(at(stage))), Ok(()));
        }
        assert_eq!(init("shop", Err("down".into())), Ok(()));
    }

    fn settings(name: &str) -> Settings {
        Settings { seeds: "a:1,b:1".into(), cluster_name: name.into(), ..Settings::default() }
    }

    fn status(members: &[&str]) -> Status {
        let member = |addr: &&str| MemberStatus { addr: addr.to_string(), ..MemberStatus::default() };
        let members = members.iter().map(member).collect();
        Status { state: State::Up, cluster_id: "own".into(), members, ..Status::default() }
    }

    #[test]
    fn only_a_member_of_an_incomplete_cluster_asks_and_ever_less_often() {
        let asked_at = |status: Status| -> Vec<u64> {
            let mut watch = Watch::default();
            let asks = |second: &u64| {
                let seeds = watch.look(&settings(""), &status, second * 1_000_000);
                seeds.inspect(|seeds| assert_eq!(seeds, &["b:1"])).is_some()
            };
            (0..100).filter(asks).collect()
        };
        assert_eq!(asked_at(status(&["a:1"])), [1, 2, 4, 8, 16, 32, 62, 92]);
        assert_eq!(asked_at(status(&["a:1", "c:1"])), [0; 0]);
        assert_eq!(asked_at(Status { state: State::Removed, ..status(&["a:1"]) }), [0; 0]);
    }

    /// Whether the member of a cluster of one asks the other seed within a few seconds.
    fn asks(watch: &mut Watch, settings: &Settings) -> bool {
        (0..5).any(|second| watch.look(settings, &status(&["a:1"]), second * 1_000_000).is_some())
    }

    #[test]
    fn a_seed_that_was_a_member_is_not_asked() {
        for former in [["a:1", "b:1"], ["a:1", "other-name-of-b:1"]] {
            let mut watch = Watch::default();
            watch.note_init();
            watch.look(&settings(""), &status(&former), 0);
            assert!(!asks(&mut watch, &settings("")), "{former:?}");
        }
    }

    #[test]
    fn a_restarted_member_sends_no_password_in_the_clear() {
        for clear in [
            Settings { cluster_password: "secret".into(), ..settings("") },
            Settings { cluster_password_file: "/file".into(), ..settings("") },
        ] {
            let mut watch = Watch::default();
            assert!(!asks(&mut watch, &clear));
            assert!(asks(&mut Watch::default(), &Settings { tls_enabled: true, ..clear.clone() }));
            watch.note_init();
            assert!(asks(&mut watch, &clear));
        }
    }

    #[test]
    fn a_second_cluster_of_the_same_name_is_reported_until_its_seed_has_joined() {
        for (name, other, is_reported) in [
            ("shop", member(Some("shop"), "x"), true),
            ("", member(Some(""), "x"), true),
            ("shop", member(Some("shop"), "own"), false),
            ("shop", member(Some("mail"), "x"), false),
            ("", member(Some("mail"), "x"), false),
        ] {
            let (mut watch, settings, alone) = (Watch::default(), settings(name), status(&["a:1"]));
            watch.look(&settings, &alone, 0);
            watch.surveyed(&settings, &alone, &[("b:1".into(), Ok(other.clone()))].into());
            assert_eq!(watch.verdict().is_err(), is_reported, "{name}: {other:?}");
            watch.look(&settings, &status(&["a:1", "b:1"]), 0);
            assert_eq!(watch.verdict(), Ok(()));
        }
    }
}
