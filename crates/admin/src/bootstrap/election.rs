//! Decides the next step of a fresh node from the answers of its seeds. `mod.rs` has the rules.

use super::{SeedStage, Standing};
use redisraft_model::settings::check_cluster_name;
use std::collections::{BTreeMap, BTreeSet};

/// The standing of each seed, or why it is unknown.
pub type Answers = BTreeMap<String, Result<Standing, String>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Join through these members.
    Join(Vec<String>),
    BootstrapVote(String),
    Found,
    /// Ask again later. The text says what is missing.
    Wait(String),
}

const NO_BOOTSTRAP: &str = "no seed is a member of a cluster, and raft.bootstrap is 0. For a new cluster, run RAFT.CLUSTER \
     INIT on one seed. If the cluster exists, check dir, raft.log-filename and the mounts. If all logs are lost, run \
     RAFT.CLUSTER INIT FROM /PATH/OF/BACKUPS instead: a plain INIT starts empty";
/// Takes the place of [`NO_BOOTSTRAP`] while a seed gives no answer.
const NOT_ALL_ANSWER: &str = "not all seeds answer, or some refuse this node: if one of those is a member, RAFT.CLUSTER INIT would \
     create a second cluster";
const IF_DOWN: &str = ". If that seed is down, start it, or take it out of raft.seeds on all nodes";

impl Step {
    /// Whether every seed has said that it is in no cluster, and none will found one by itself.
    pub fn awaits_init(&self) -> bool {
        matches!(self, Step::Wait(reason) if reason == NO_BOOTSTRAP)
    }
}

pub fn next_step(own: &Standing, bootstrap: usize, answers: &Answers) -> Step {
    let (mut members, mut clusters, mut fresh, mut blockers) =
        (Vec::new(), BTreeSet::new(), Vec::new(), Vec::new());
    for (seed, standing) in answers.iter().filter_map(|(seed, answer)| Some((seed, answer.as_ref().ok()?))) {
        let names = own.name.as_ref().zip(standing.name.as_ref());
        if let Some(Err(reason)) = names.map(|(own, theirs)| check_cluster_name(own, theirs)) {
            // The mistake may be in this node's name, and that seed a member of its cluster.
            blockers.push(format!("{seed} {reason}"));
            continue;
        }
        match &standing.stage {
            SeedStage::Member(cluster_id) => {
                members.push(seed.clone());
                clusters.extend(cluster_id);
            }
            SeedStage::Busy(reason) | SeedStage::Former(reason) => blockers.push(format!("{seed} {reason}")),
            SeedStage::Fresh if standing.terms != own.terms && bootstrap > 0 => {
                blockers.push(format!("{seed} has other raft.seeds or raft.bootstrap ({})", standing.terms))
            }
            SeedStage::Fresh => fresh.push((seed, standing)),
        }
    }
    let step = match &own.stage {
        _ if clusters.len() > 1 => Err(format!("{} belong to different clusters", members.join(", "))),
        _ if !members.is_empty() => Ok(Step::Join(members)),
        SeedStage::Former(reason) => Err(format!("this node {reason}")),
        _ if !blockers.is_empty() => Err(blockers.join("; ")),
        _ if bootstrap == 0 && answers.values().any(Result::is_err) => Err(NOT_ALL_ANSWER.into()),
        _ if bootstrap == 0 => Err(NO_BOOTSTRAP.into()),
        _ => elect(own, bootstrap, &fresh),
    };
    let failures = answers.values().filter_map(|answer| answer.as_ref().err());
    step.unwrap_or_else(|reason| {
        Step::Wait(failures.fold(reason, |text, failure| format!("{text}; {failure}")))
    })
}

/// `fresh` holds the fresh seeds in order. Several may be names of one process, which counts once.
fn elect(own: &Standing, bootstrap: usize, fresh: &[(&String, &Standing)]) -> Result<Step, String> {
    let count = |counts: &dyn Fn(&Standing) -> bool| {
        let counted = fresh.iter().filter(|(_, standing)| counts(standing));
        counted.map(|(_, standing)| &standing.process).collect::<BTreeSet<_>>().len()
    };
    let standing_of =
        |name: &String| fresh.iter().find(|(seed, _)| *seed == name).map(|(_, standing)| *standing);
    let is_own = |standing: &Standing| standing.process == own.process;
    if count(&is_own) == 0 {
        return Err("no seed is a member of a cluster yet, and this node is not among them".into());
    }
    if let Some(candidate) = &own.vote {
        // F2, F3. Each vote names a lower seed, so a chain of votes ends at a seed that has not voted.
        let next = standing_of(candidate).and_then(|standing| standing.vote.clone());
        return next.map(Step::BootstrapVote).ok_or(format!("{candidate} is to found the cluster{IF_DOWN}"));
    }
    let supports = |standing: &Standing| standing.vote.as_ref().and_then(standing_of).is_some_and(is_own);
    let (supporters, present) = (count(&|standing| is_own(standing) || supports(standing)), count(&|_| true));
    let Some((lowest, its_standing)) = fresh.iter().copied().find(|(_, standing)| !standing.cannot_found)
    else {
        return Err(
            "no seed that is up can found the cluster: each is a witness, or has raft.voter no".into()
        );
    };
    if supporters >= bootstrap && !own.cannot_found {
        Ok(Step::Found)
    } else if present < bootstrap {
        Err(format!("{present} of the {bootstrap} seeds that raft.bootstrap asks for are up"))
    } else if is_own(its_standing) {
        Err(format!("{supporters} of {bootstrap} seeds have chosen this node as the founder"))
    } else {
        Ok(Step::BootstrapVote(lowest.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SEEDS: usize = 5;

    fn fresh(process: usize) -> Standing {
        Standing { process: process.to_string(), ..Standing::default() }
    }

    /// Lets `node` take a step. It sees seed `i` as it was `ages[i]` changes ago, or not at all. Returns whether it founds.
    fn act(histories: &mut [Vec<Standing>], node: usize, ages: &[Option<usize>]) -> bool {
        let mut own = histories[node].last().unwrap().clone();
        if own.stage != SeedStage::Fresh {
            return false;
        }
        let answer = |seed: usize| match ages[seed] {
            _ if seed == node => Ok(own.clone()),
            Some(age) => Ok(histories[seed][histories[seed].len().saturating_sub(age + 1)].clone()),
            None => Err("down".to_string()),
        };
        let step = next_step(&own, 3, &(0..SEEDS).map(|seed| (seed.to_string(), answer(seed))).collect());
        match &step {
            Step::Wait(_) => return false,
            Step::BootstrapVote(seed) => own.vote = Some(seed.clone()),
            Step::Found | Step::Join(_) => own.stage = SeedStage::Member(None),
        }
        histories[node].push(own);
        step == Step::Found
    }

    #[test]
    fn a_seed_that_cannot_found_supports_one_that_can() {
        for (unable, founders) in [(2, vec![2]), (SEEDS, vec![])] {
            let standing = |node| vec![Standing { cannot_found: node < unable, ..fresh(node) }];
            let mut histories: Vec<_> = (0..SEEDS).map(standing).collect();
            let turns = (0..SEEDS).cycle().take(4 * SEEDS);
            assert_eq!(
                turns.filter(|node| act(&mut histories, *node, &[Some(0); SEEDS])).collect::<Vec<_>>(),
                founders
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]
        #[test]
        fn exactly_one_seed_founds_whatever_each_sees(
            steps in prop::collection::vec((0..SEEDS, prop::array::uniform5(prop::option::weighted(0.6, 0..3usize))), 0..80)
        ) {
            let mut histories: Vec<_> = (0..SEEDS).map(|node| vec![fresh(node)]).collect();
            let healed = (0..6 * SEEDS).map(|turn| (turn % SEEDS, [Some(0); SEEDS]));
            let founders = steps.into_iter().chain(healed).filter(|(node, ages)| act(&mut histories, *node, ages)).count();
            prop_assert_eq!(founders, 1);
            prop_assert!(histories.iter().all(|history| history.last().unwrap().stage != SeedStage::Fresh));
        }
    }

    #[test]
    fn no_cluster_is_founded_unless_all_conditions_hold() {
        let supporter = Standing { vote: Some("0".into()), ..fresh(1) };
        let step = |bootstrap, others: [&Standing; 2]| {
            let seeds = [fresh(0), others[0].clone(), others[1].clone()].into_iter().enumerate();
            format!(
                "{:?}",
                next_step(
                    &fresh(0),
                    bootstrap,
                    &seeds.map(|(seed, it)| (seed.to_string(), Ok(it))).collect()
                )
            )
        };
        let at = |stage| Standing { stage, ..fresh(2) };
        assert_eq!(step(2, [&supporter, &fresh(2)]), "Found");
        assert!(step(3, [&supporter, &supporter]).contains("2 of the 3 seeds"));
        assert!(step(0, [&supporter, &fresh(2)]).contains("raft.bootstrap is 0"));
        assert!(step(2, [&supporter, &at(SeedStage::Busy("holds data".into()))]).contains("2 holds data"));
        assert!(
            step(2, [&supporter, &Standing { terms: "x".into(), ..fresh(2) }]).contains("other raft.seeds")
        );
        let [a, b] = ["a", "b"].map(|id| at(SeedStage::Member(Some(id.into()))));
        assert!(step(2, [&a, &b]).contains("different clusters"));
        let former = at(SeedStage::Former("had a log".into()));
        assert!(step(2, [&supporter, &former]).contains("2 had a log"));
    }

    #[test]
    fn init_is_not_advised_while_a_seed_gives_no_answer() {
        let answers = [("0".to_string(), Ok(fresh(0))), ("1".to_string(), Err("1 is down".to_string()))];
        assert_eq!(
            next_step(&fresh(0), 0, &answers.into()),
            Step::Wait(format!("{NOT_ALL_ANSWER}; 1 is down"))
        );
    }

    fn step_among(own: &Standing, others: [Standing; 2]) -> Step {
        let seeds = [own.clone()].into_iter().chain(others).enumerate();
        next_step(own, 2, &seeds.map(|(seed, standing)| (seed.to_string(), Ok(standing))).collect())
    }

    #[test]
    fn a_former_member_joins_and_never_founds() {
        let own = Standing { stage: SeedStage::Former("had a log".into()), ..fresh(0) };
        let supporter = |process| Standing { vote: Some("0".into()), ..fresh(process) };
        assert_eq!(step_among(&own, [supporter(1), supporter(2)]), Step::Wait("this node had a log".into()));
        let member = Standing { stage: SeedStage::Member(None), ..fresh(2) };
        assert_eq!(step_among(&own, [supporter(1), member]), Step::Join(vec!["2".into()]));
    }

    #[test]
    fn a_seed_of_another_name_is_not_joined_and_nothing_is_founded_beside_it() {
        let named = |name: Option<&str>, standing| Standing { name: name.map(String::from), ..standing };
        let member =
            |id: &str, process| Standing { stage: SeedStage::Member(Some(id.into())), ..fresh(process) };
        let (own, join) = (named(Some("shop"), fresh(0)), Step::Join(vec!["2".into()]));
        let supporter = named(Some("shop"), Standing { vote: Some("0".into()), ..fresh(1) });
        for (name, said) in
            [("mail", "2 has raft.cluster-name 'mail', not 'shop'"), ("", "2 has no raft.cluster-name")]
        {
            for other in [member("a", 2), fresh(2)] {
                let step = step_among(&own, [supporter.clone(), named(Some(name), other)]);
                assert!(matches!(&step, Step::Wait(reason) if reason.starts_with(said)), "{step:?}");
            }
        }
        let (foreign, mine) = (named(Some("mail"), member("a", 1)), named(Some("shop"), member("b", 2)));
        assert_eq!(step_among(&own, [foreign, mine.clone()]), join);
        assert_eq!(step_among(&own, [supporter.clone(), named(None, member("a", 2))]), join);
        assert_eq!(step_among(&named(Some(""), fresh(0)), [supporter, mine]), join, "a node without a name");
    }
}
