//! Decides when a node with `raft.seeds` surveys them, and whether it takes the resulting step. `bootstrap/` has the
//! election itself, and `redis/admin/seeds.rs` carries the effects out.
//!
//! ```text
//!   Idle --start--> Resting --look--> Surveying --Found, Join--> Asking --answer--> Resting
//!                      |                  '--Wait, BootstrapVote--> Resting
//!                      |--look, as a new member--> LeavingTraces --look--> ..
//!                      '--look, with nothing left to do--> Idle
//! ```

use crate::bootstrap::{self, SeedStage, Standing, Step};
use redisraft_model::bridge::Answer;
use redisraft_model::settings::Settings;
use redisraft_model::status::State;

/// The pause between two surveys grows by this while nothing changes.
pub const PERIOD_US: u64 = 100_000;
const LONGEST_PAUSE_US: u64 = 1_000_000;
/// The pause after a refused `INIT` or `JOIN`.
const RETRY_PAUSE_US: u64 = 3_000_000;

/// Data of a server outside any cluster, whose fate only an administrator may decide.
#[derive(Clone, Debug)]
pub enum Data {
    Loading,
    Held,
    /// It is in a file that the server has not loaded, as the text explains.
    NotLoaded(String),
}

/// The node and its server at one moment.
pub struct View<'a> {
    pub settings: &'a Settings,
    pub state: State,
    pub cluster_id: &'a str,
    /// The number of members that have arrived.
    pub voters: u64,
    /// An administrator waits for a request, which may be an `INIT` or `JOIN`.
    pub has_request: bool,
    /// What shows that this server has been a member. Needed only while it is uninitialized, as is `data`.
    pub traces: Option<String>,
    pub data: Option<Data>,
}

impl View<'_> {
    /// `is_asking`: the node's own `INIT` or `JOIN` is under way.
    pub fn stage(&self, is_asking: bool) -> SeedStage {
        match self.state {
            State::Loading | State::Up => SeedStage::Member(Some(self.cluster_id.into())),
            State::Removed => SeedStage::Busy("was removed from its cluster".into()),
            State::Uninitialized if !is_asking && !self.has_request => {
                match (self.traces.clone(), self.data.as_ref().map(|data| self.describe(data))) {
                    (None, None) => SeedStage::Fresh,
                    (Some(former), None) => SeedStage::Former(former),
                    (None, Some(data)) => SeedStage::Busy(data),
                    (Some(former), Some(data)) => SeedStage::Busy(format!("{former}. It also {data}")),
                }
            }
            State::Uninitialized | State::Joining => {
                SeedStage::Busy("is founding or joining a cluster".into())
            }
        }
    }

    fn describe(&self, data: &Data) -> String {
        match data {
            Data::Loading => "is loading data".into(),
            Data::Held if self.cannot_found() => {
                "holds data: run RAFT.CLUSTER JOIN there with FORCE to drop it".into()
            }
            Data::Held => {
                "holds data: run RAFT.CLUSTER INIT there to begin with it, or JOIN with FORCE to drop it"
                    .into()
            }
            Data::NotLoaded(reason) => format!("needs RAFT.CLUSTER INIT or JOIN: {reason}"),
        }
    }

    fn cannot_found(&self) -> bool {
        self.settings.node_role().founding_blocker().is_some()
    }
}

/// Work that the caller begins. If it cannot, it calls [`Seeds::wait`] with the reason.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Ask all seeds, make any resulting vote durable (F1), and then call [`Seeds::surveyed`].
    Survey(Standing),
    /// Record that this server is a member, and then call [`Seeds::look`].
    LeaveTraces,
    /// Run `INIT`, and then call [`Seeds::answered`].
    Found,
    /// Run `JOIN` through these members, and then call [`Seeds::answered`].
    Join(Vec<String>),
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Activity {
    #[default]
    Idle,
    Resting {
        until_us: u64,
    },
    Surveying {
        terms: String,
    },
    Asking,
    LeavingTraces,
}

#[derive(Default)]
pub struct Seeds {
    process: String,
    /// The terms and the seed of this node's bootstrap vote.
    vote: Option<(String, String)>,
    activity: Activity,
    /// The length of the next pause, if the reason to wait stays the same.
    pause_us: u64,
    blocker: Option<String>,
    has_founded: bool,
    awaits_init: bool,
    owes_traces: bool,
}

impl Seeds {
    /// A node whose log is in memory leaves no traces.
    pub fn new(process: String, vote: Option<(String, String)>, leaves_traces: bool) -> Seeds {
        Seeds { process, vote, owes_traces: leaves_traces, ..Seeds::default() }
    }

    /// Why the node is in no cluster yet, or why the one that it has founded is incomplete.
    pub fn blocker(&self) -> Option<&str> {
        self.blocker.as_deref()
    }

    /// Whether this server was never a member, and only an administrator can make it one: it holds data, or all seeds have
    /// said that they are in no cluster. That stays true when a new password makes the seeds refuse it.
    pub fn awaits_init(&self) -> bool {
        self.awaits_init
    }

    /// Whether this node's own `INIT` or `JOIN` is under way.
    pub fn is_asking(&self) -> bool {
        self.activity == Activity::Asking
    }

    /// Whether a pause or a thread may end, so that the caller must check for that every [`PERIOD_US`].
    pub fn needs_timer(&self) -> bool {
        !matches!(self.activity, Activity::Idle | Activity::Asking)
    }

    /// Whether it is time for [`Seeds::look`].
    pub fn is_due(&self, now_us: u64) -> bool {
        matches!(self.activity, Activity::Resting { until_us } if now_us >= until_us)
    }

    pub fn standing(&self, view: &View) -> Standing {
        let terms = bootstrap::terms(view.settings);
        Standing {
            process: self.process.clone(),
            name: Some(view.settings.cluster_name.clone()),
            vote: self.vote.clone().filter(|(then, _)| *then == terms).map(|(_, seed)| seed),
            terms,
            stage: view.stage(self.is_asking()),
            cannot_found: view.cannot_found(),
            ..Standing::default()
        }
    }

    /// Begins to look for a cluster, and returns `true`, unless there are no seeds or it has begun already.
    pub fn start(&mut self, settings: &Settings, now_us: u64) -> bool {
        let begins = !settings.seeds.is_empty() && !settings.gateway && self.activity == Activity::Idle;
        if begins {
            self.rest_until(now_us);
        }
        begins
    }

    pub fn look(&mut self, view: &View, now_us: u64) -> Option<Effect> {
        self.owes_traces &= self.activity != Activity::LeavingTraces;
        if view.settings.seeds.is_empty() || view.state == State::Removed {
            (self.activity, self.blocker) = (Activity::Idle, None);
            return None;
        }
        self.awaits_init |=
            view.state == State::Uninitialized && view.traces.is_none() && view.data.is_some();
        let (own, bootstrap) = (self.standing(view), view.settings.bootstrap);
        match &own.stage {
            SeedStage::Fresh | SeedStage::Former(_) => {
                self.activity = Activity::Surveying { terms: own.terms.clone() };
                return Some(Effect::Survey(own));
            }
            SeedStage::Member(_) if self.owes_traces => {
                self.activity = Activity::LeavingTraces;
                return Some(Effect::LeaveTraces);
            }
            SeedStage::Member(_) if self.has_founded && view.voters < bootstrap => {
                self.wait(format!("{} of the {bootstrap} nodes of raft.bootstrap vote", view.voters), now_us)
            }
            SeedStage::Member(_) => {
                (self.activity, self.blocker, self.has_founded) = (Activity::Idle, None, false)
            }
            SeedStage::Busy(reason) => self.wait(format!("this node {reason}"), now_us),
        }
        None
    }

    /// The survey has come to `step`.
    pub fn surveyed(&mut self, step: Step, view: &View, now_us: u64) -> Option<Effect> {
        let Activity::Surveying { terms } = std::mem::take(&mut self.activity) else {
            panic!("only a survey comes to a step");
        };
        let own = self.standing(view);
        let may_go_on =
            matches!((&own.stage, &step), (SeedStage::Fresh, _) | (SeedStage::Former(_), Step::Join(_)));
        self.awaits_init = matches!(step, Step::Wait(_)) && (self.awaits_init || step.awaits_init());
        match step {
            Step::Wait(reason) => self.wait(reason, now_us),
            Step::BootstrapVote(seed) => {
                self.vote = Some((terms, seed));
                self.rest_until(now_us);
            }
            // An administrator has stepped in during the survey.
            _ if !may_go_on || own.terms != terms => self.rest_until(now_us),
            Step::Found => {
                self.note_blocker("the seeds have chosen this node as the founder".into());
                self.activity = Activity::Asking;
                return Some(Effect::Found);
            }
            Step::Join(addresses) => {
                self.activity = Activity::Asking;
                return Some(Effect::Join(addresses));
            }
        }
        None
    }

    /// The raft thread has answered this node's own `INIT` or `JOIN`.
    pub fn answered(&mut self, answer: Answer, now_us: u64) {
        self.has_founded = matches!(answer, Answer::Created { .. });
        let pause_us = match answer {
            Answer::Refused(reason) => self.note_blocker(reason).max(RETRY_PAUSE_US),
            _ => 0,
        };
        self.rest_until(now_us + pause_us);
    }

    /// Pauses because `reason` prevents the next step.
    pub fn wait(&mut self, reason: String, now_us: u64) {
        let pause_us = self.note_blocker(reason);
        self.rest_until(now_us + pause_us);
    }

    /// Logs the reason to wait if it is new, and returns the pause before the next look.
    fn note_blocker(&mut self, reason: String) -> u64 {
        if self.blocker.as_ref() != Some(&reason) {
            log::info!("forming a cluster: {reason}");
            (self.blocker, self.pause_us) = (Some(reason), 0);
        }
        let pause_us = self.pause_us;
        self.pause_us = (pause_us + PERIOD_US).min(LONGEST_PAUSE_US);
        pause_us
    }

    fn rest_until(&mut self, until_us: u64) {
        self.activity = Activity::Resting { until_us };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::{Answers, next_step};

    fn settings(bootstrap: u64) -> Settings {
        Settings { seeds: "a:1,b:1,c:1".into(), bootstrap, ..Settings::default() }
    }

    fn view(settings: &Settings, state: State) -> View<'_> {
        View { settings, state, cluster_id: "id", voters: 1, has_request: false, traces: None, data: None }
    }

    fn fresh(settings: &Settings) -> View<'_> {
        view(settings, State::Uninitialized)
    }

    /// Runs one survey at the time 0. The node is as `before` at its beginning, and as `after` at its end.
    fn survey(seeds: &mut Seeds, before: &View, step: Step, after: &View) -> Option<Effect> {
        assert!(matches!(seeds.look(before, 0), Some(Effect::Survey(_))));
        assert!(seeds.needs_timer() && !seeds.is_due(u64::MAX));
        seeds.surveyed(step, after, 0)
    }

    fn join() -> Step {
        Step::Join(vec!["b:1".into()])
    }

    #[test]
    fn it_starts_once_and_only_with_seeds() {
        let mut seeds = Seeds::default();
        assert!(!seeds.start(&Settings::default(), 5) && !seeds.needs_timer());
        assert!(seeds.start(&settings(2), 5) && seeds.is_due(5));
        assert!(!seeds.start(&settings(2), 6), "a second timer would run");
    }

    #[test]
    fn it_stops_without_seeds_and_after_a_removal() {
        let (with, without) = (settings(2), Settings::default());
        for view in [fresh(&without), view(&with, State::Removed)] {
            let mut seeds = Seeds::default();
            seeds.wait("b:1 does not answer".into(), 0);
            assert_eq!((seeds.look(&view, 0), seeds.needs_timer(), seeds.blocker()), (None, false, None));
        }
    }

    #[test]
    fn a_node_is_fresh_only_without_traces_data_and_requests() {
        let settings = settings(2);
        let stage = |traces: Option<&str>, data| {
            View { traces: traces.map(String::from), data, ..fresh(&settings) }.stage(false)
        };
        assert_eq!(stage(None, None), SeedStage::Fresh);
        assert_eq!(stage(Some("had a log"), None), SeedStage::Former("had a log".into()));
        assert_eq!(stage(None, Some(Data::Loading)), SeedStage::Busy("is loading data".into()));
        assert_eq!(
            stage(Some("had a log"), Some(Data::NotLoaded("see the dump".into()))),
            SeedStage::Busy("had a log. It also needs RAFT.CLUSTER INIT or JOIN: see the dump".into())
        );
        let busy = SeedStage::Busy("is founding or joining a cluster".into());
        assert_eq!(fresh(&settings).stage(true), busy);
        assert_eq!(View { has_request: true, ..fresh(&settings) }.stage(false), busy);
    }

    #[test]
    fn pause_grows_while_the_reason_to_wait_stays_the_same() {
        let (settings, mut seeds) = (settings(2), Seeds::default());
        let mut pause_us = |reason: &str| {
            assert_eq!(
                survey(&mut seeds, &fresh(&settings), Step::Wait(reason.into()), &fresh(&settings)),
                None
            );
            (0..).step_by(PERIOD_US as usize).find(|now_us| seeds.is_due(*now_us)).unwrap()
        };
        let periods: Vec<u64> = (0..12).map(|_| pause_us("one") / PERIOD_US).collect();
        assert_eq!(periods, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 10]);
        assert_eq!(pause_us("another"), 0);
    }

    #[test]
    fn vote_is_valid_under_the_terms_of_its_survey() {
        let (then, now, mut seeds) = (settings(2), settings(3), Seeds::default());
        assert_eq!(survey(&mut seeds, &fresh(&then), Step::BootstrapVote("a:1".into()), &fresh(&now)), None);
        assert!(seeds.is_due(0));
        assert_eq!(seeds.standing(&fresh(&then)).vote.as_deref(), Some("a:1"));
        assert_eq!(seeds.standing(&fresh(&now)).vote, None);
    }

    #[test]
    fn a_step_is_dropped_if_the_node_has_changed_during_the_survey() {
        let (settings, other) = (settings(2), settings(3));
        for after in [
            fresh(&other),
            view(&settings, State::Up),
            View { has_request: true, ..fresh(&settings) },
            View { data: Some(Data::Held), ..fresh(&settings) },
        ] {
            for step in [Step::Found, join()] {
                let mut seeds = Seeds::default();
                assert_eq!(survey(&mut seeds, &fresh(&settings), step, &after), None);
                assert!(seeds.is_due(0));
            }
        }
    }

    #[test]
    fn a_former_member_joins_but_does_not_found() {
        let (settings, mut seeds) = (settings(2), Seeds::default());
        let former = View { traces: Some("had a log".into()), ..fresh(&settings) };
        assert_eq!(survey(&mut seeds, &former, Step::Found, &former), None);
        assert_eq!(survey(&mut seeds, &former, join(), &former), Some(Effect::Join(vec!["b:1".into()])));
    }

    #[test]
    fn a_refused_request_is_repeated_after_a_long_pause() {
        let (settings, mut seeds) = (settings(2), Seeds::default());
        survey(&mut seeds, &fresh(&settings), join(), &fresh(&settings));
        assert!(seeds.is_asking() && !seeds.needs_timer());
        assert!(matches!(seeds.standing(&fresh(&settings)).stage, SeedStage::Busy(_)));
        seeds.answered(Answer::Refused("no port".into()), 7);
        assert_eq!(seeds.blocker(), Some("no port"));
        assert!(!seeds.is_due(6 + RETRY_PAUSE_US) && seeds.is_due(7 + RETRY_PAUSE_US));
    }

    #[test]
    fn only_a_founder_waits_for_the_other_voters() {
        let (settings, mut seeds) = (settings(2), Seeds::default());
        let member = view(&settings, State::Up);
        assert_eq!((seeds.look(&member, 0), seeds.needs_timer()), (None, false));

        assert_eq!(
            survey(&mut seeds, &fresh(&settings), Step::Found, &fresh(&settings)),
            Some(Effect::Found)
        );
        seeds.answered(Answer::Created { cluster_id: "id".into() }, 0);
        assert_eq!((seeds.look(&member, 0), seeds.needs_timer()), (None, true));
        assert_eq!(seeds.blocker(), Some("1 of the 2 nodes of raft.bootstrap vote"));
        seeds.look(&View { voters: 2, ..member }, 0);
        assert_eq!((seeds.blocker(), seeds.needs_timer()), (None, false));
    }

    #[test]
    fn a_member_leaves_its_traces_once() {
        let (settings, mut seeds) = (settings(2), Seeds::new("p".into(), None, true));
        let member = view(&settings, State::Up);
        assert_eq!(seeds.look(&member, 0), Some(Effect::LeaveTraces));
        seeds.wait("cannot start a thread".into(), 0);
        assert_eq!(seeds.look(&member, 0), Some(Effect::LeaveTraces));
        assert_eq!((seeds.look(&member, 0), seeds.needs_timer()), (None, false));
        assert!(seeds.start(&settings, 0));
        assert_eq!(seeds.look(&member, 0), None);
    }

    #[test]
    fn a_new_server_with_data_awaits_init() {
        let settings = settings(2);
        for (traces, awaits_init) in [(None, true), (Some("had a log".into()), false)] {
            let mut seeds = Seeds::default();
            assert_eq!(seeds.look(&View { traces, data: Some(Data::Held), ..fresh(&settings) }, 0), None);
            assert!(seeds.blocker().unwrap().contains("holds data: run RAFT.CLUSTER INIT"));
            assert_eq!(seeds.awaits_init(), awaits_init);
        }
    }

    #[test]
    fn without_bootstrap_a_node_awaits_init_until_a_seed_is_a_member() {
        let (settings, mut seeds) = (settings(0), Seeds::default());
        let view = fresh(&settings);
        let no_member = next_step(&seeds.standing(&view), 0, &Answers::new());
        for (step, awaits_init) in
            [(no_member, true), (Step::Wait("b:1 refuses".into()), true), (join(), false)]
        {
            survey(&mut seeds, &view, step, &view);
            assert_eq!(seeds.awaits_init(), awaits_init);
        }
    }
}
