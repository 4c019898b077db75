//! Carries an administrator's command out, as a client of this node and of the other leaders. Blocks.
//!
//! A command checks all that it can before its first change.

use super::{AdminCommand, Found, Survey, balance, describe};
use crate::call::{To, Words, first, map_in};
use crate::client::GroupClient;
use crate::metadata::GroupMetadata;
use crate::settings;
use crate::step::Step;
use crate::workers::{CHUNK_PERIOD, GroupWorkers, random_name};
use redisraft_frontend::slots::{Map, MoveState, Slots};
use redisraft_model::bridge::Answer;
use redisraft_net::client::{CallError, Cause, RetryPolicy, Retryability, SystemClock, retry};
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(50);
/// A step is repeated at a group that elects a leader.
const RETRIES: RetryPolicy =
    RetryPolicy { timeout: Duration::from_secs(5), pause: PERIOD, retries: CallError::is_transient };
/// For how long `RESUME` waits for the other groups to find its original silent, and how often it asks them.
const SIGHTING_TIMEOUT: Duration = Duration::from_secs(8);
const SIGHTING_PERIOD: Duration = Duration::from_millis(250);

struct GroupAdmin {
    workers: &'static GroupWorkers,
    own: GroupClient,
}

pub fn run(workers: &'static GroupWorkers, order: AdminCommand) -> Result<Answer, String> {
    let mut own = GroupClient::new(workers, To::Own);
    own.connect()
        .map_err(|it| format!("nothing was changed, as this node cannot call its server: {}", it.reason()))?;
    let mut admin = GroupAdmin { workers, own };
    let done = |()| Answer::Ok;
    let outcome = match order {
        AdminCommand::Init { name, is_forced } => admin.init(&name, is_forced).map(done),
        AdminCommand::Join { name, seeds } => admin.join(&name, &seeds).map(done),
        AdminCommand::Resume { addresses, is_forced } => admin.resume(&addresses, is_forced).map(done),
        AdminCommand::Leave => admin.leave().map(done),
        AdminCommand::Forget(name) => admin.forget(&name).map(done),
        AdminCommand::Take(slots) => admin.take(&slots).map(done),
        AdminCommand::Discard(slots) => admin.announce(&Step::Discard { slots }).map(done),
        AdminCommand::BackUpAll => return crate::points::back_up_all(workers),
        AdminCommand::Cancel(names) => admin.cancel(&names),
        AdminCommand::Move { slots, target, waits } => admin.move_slots(slots, target, waits),
        AdminCommand::Balance { weights, is_dry_run, waits } => admin.exchange().and_then(|map| {
            let plan = balance::plan(&map, &weights)?;
            admin.balance(&map, &plan, is_dry_run, waits).map(|lines| Answer::Text(lines.join("\n")))
        }),
    };
    outcome.map_err(|failure| failure.reason().into())
}

impl GroupAdmin {
    /// A step at this node. It is never repeated.
    fn here(&mut self, step: &Step) -> Result<Words, CallError> {
        self.own.step(step).map_err(|error| {
 if !error.is_transient() || error.cause == Cause::Suspended { return error; }
 let reason = format!(
                "this node was interrupted ({error}), so the change may have been made or not: see RAFT.GROUP LIST and RAFT.SLOTS MOVES"
 );
 error.with_reason(reason) })
    }

    /// A step that may be repeated, at any group.
    fn at(&mut self, map: &Map, group: &str, step: &Step) -> Result<Words, CallError> {
        if group == map.name {
            return self.here(step);
        }
        let mut client = GroupClient::new(self.workers, To::Group(group.into()));
        retry(RETRIES, &SystemClock, || client.step(step)).map_err(|error| match error.retryability {
            Retryability::Transient => error.with_context(format_args!("group {group} does not answer")),
            Retryability::Permanent => error,
        })
    }

    /// A step at the first of these addresses that takes it.
    fn at_any<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
        step: &Step,
    ) -> Result<Words, CallError> {
        const MAX_REASONS: usize = 16;
        let (mut reasons, mut others) = (Vec::new(), 0);
        for address in addresses {
            match GroupClient::new(self.workers, To::Address(address.clone())).step(step) {
                Ok(reply) => return Ok(reply),
                Err(_) if reasons.len() == MAX_REASONS => others += 1,
                Err(failure) => reasons.push(format!("{address}: {}", failure.reason())),
            }
        }
        reasons.extend((others > 0).then(|| format!("{others} further addresses have failed too")));
        Err(if reasons.is_empty() { "no address is given".into() } else { reasons.join("; ") }.into())
    }

    fn hear(&mut self, reply: Words) -> Result<Map, CallError> {
        let [map] = first(reply)?;
        map_in(self.here(&Step::Hear { map: map.into(), attempt: String::new() })?)
    }

    fn sync(&mut self, map: &Map, group: &str) -> Result<Words, CallError> {
        self.at(map, group, &Step::sync(map.encode()))
    }

    /// Exchanges maps with the groups that answer, and returns the result. The others learn later, by
    /// `groups/map_sync.rs`.
    fn exchange(&mut self) -> Result<Map, CallError> {
        let known = map_in(self.here(&Step::Tell { group: String::new() })?)?;
        let mut map = known.clone();
        for (name, _) in known.others().filter(|(_, group)| !group.is_silent()) {
            if let Ok(reply) = self.sync(&map, name) {
                map = self.hear(reply)?;
            }
        }
        Ok(map)
    }

    /// Changes this group's map, with all that the others know, and tells them.
    fn announce(&mut self, step: &Step) -> Result<(), CallError> {
        self.exchange()?;
        self.here(step)?;
        self.exchange().map(drop)
    }

    /// Each `TAKE` deletes a chunk of the keys that a move has left in these slots. The last one takes the slots.
    fn take(&mut self, slots: &Slots) -> Result<(), CallError> {
        self.exchange()?;
        while !slots
            .difference(&map_in(self.here(&Step::Take { slots: slots.clone() })?)?.served())
            .is_empty()
        {
            std::thread::sleep(CHUNK_PERIOD);
        }
        self.exchange().map(drop)
    }

    /// The silent group may have completed a move of which only its source knows, so each possible source must answer.
    fn forget(&mut self, name: &str) -> Result<(), CallError> {
        let map = self.exchange()?;
        if map.member(name)?.is_silent() {
            for source in map.sources(&Slots::all()).iter().filter(|source| *source != name) {
                let reply = self.sync(&map, source).map_err(|failure| {
                    format!(
                        "{}; slots may have moved from it to group {name}: wait for it, or TAKE its slots first",
                        failure.reason()
                    )
                })?;
                map_in(reply.clone())?.check_no_fence_for(name)?;
                self.hear(reply)?;
            }
        }
        self.announce(&Step::Forget { group: name.into() })
    }

    /// Makes the log unreadable for the releases that would ignore a map.
    fn need_groups(&mut self) -> Result<(), CallError> {
        self.own.call(&Step::Need).map(drop)
    }

    fn init(&mut self, name: &str, is_forced: bool) -> Result<(), CallError> {
        let [map] = first(self.here(&Step::Describe {
            deployment: random_name()?,
            name: name.into(),
            is_joining: false,
        })?)?;
        self.workers.check_sentinel_clients(is_forced)?;
        self.need_groups()?;
        self.here(&Step::Create { map: map.into() }).map(drop)
    }

    fn join(&mut self, name: &str, seeds: &[String]) -> Result<(), CallError> {
        let theirs = map_in(self.at_any(seeds, &Step::Map)?)?;
        let deployment = theirs.deployment.clone();
        let own = map_in(self.here(&Step::Describe { deployment, name: name.into(), is_joining: true })?)?;
        theirs.check_newcomer(name, &own.own().cluster_id)?;
        let nodes = theirs.owner(0).into_iter().flat_map(|group| &group.nodes).map(|node| &node.addr);
        let registrar: Vec<&String> =
            seeds.iter().filter(|_| theirs.served().contains(0)).chain(nodes).collect();
        let [metadata] = first(self.at_any(registrar.clone(), &Step::Metadata)?)?;
        self.own
            .call(&Step::Settings { metadata: metadata.into() })
            .map_err(|error| error.with_context("this cluster cannot take the settings of the deployment"))?;
        for dump in self.at_any(registrar.clone(), &Step::Functions)? {
            self.here(&Step::Libraries { dump: dump.into() })?;
        }
        self.need_groups()?;
        let [map] = first(self.at_any(registrar, &Step::Admit { map: own.encode().into() })?)?;
        self.here(&Step::Create { map: map.into() })?;
        self.exchange().map(drop)
    }

    /// The nodes may be stopped afterwards, so every group must know, and none may have a fence for this one.
    fn leave(&mut self) -> Result<(), CallError> {
        self.exchange()?;
        let map = match self.here(&Step::Leave)? {
            // It was the only group, and has dropped its map.
            reply if reply.is_empty() => return Ok(()),
            reply => map_in(reply)?,
        };
        let again = |reason: &str| {
            format!("this group has left, but {reason}: send this again before you stop its nodes")
        };
        for (name, _) in map.others() {
            let theirs = self.sync(&map, name).and_then(map_in).map_err(|failure| again(failure.reason()))?;
            if theirs.fence.is_some_and(|fence| fence.target == map.name) {
                return Err(again(&format!("group {name} still has a fence for it")).into());
            }
        }
        Ok(())
    }

    /// `addresses` name the groups that are no longer where the backup has them.
    fn resume(&mut self, addresses: &[String], is_forced: bool) -> Result<(), CallError> {
        let (own, cluster_id) =
            (map_in(self.here(&Step::Map)?)?, self.workers.bridge.status().cluster_id.clone());
        if !own.is_suspended(&cluster_id) {
            return self.meet(&own, addresses);
        }
        if own.awaits_forming() {
            return Err(CallError::permanent(
                "this group has no deployment to return to: repeat RAFT.GROUP FORM",
            ));
        }
        let since = Instant::now();
        let survey = loop {
            let survey = self.survey(&own, addresses)?;
            match (survey.objections(), survey.sighting()) {
                _ if is_forced => break survey,
                (objections, _) if !objections.is_empty() => return Err(objections.join("; ").into()),
                (_, None) => break survey,
                (_, Some(sighting)) if since.elapsed() >= SIGHTING_TIMEOUT => return Err(sighting.into()),
                _ => std::thread::sleep(SIGHTING_PERIOD),
            }
        };
        self.need_groups()?;
        self.here(&Step::Resume { maps: survey.maps().map(|map| map.encode().into()).collect() }).map(drop)
    }

    fn survey(&self, own: &Map, addresses: &[String]) -> Result<Survey, CallError> {
        let (mut survey, status) = (Survey::new(own), self.workers.bridge.status());
        while let Some(address) = survey.next_address(addresses) {
            let mut client = GroupClient::new(self.workers, To::Address(address.clone()));
            let found = match client.step(&Step::Map).and_then(first) {
                Ok([map, id]) => Found::Map(Map::decode(&map)?.into(), String::from_utf8_lossy(&id).into()),
                Err(_)
                    if status.members.iter().any(|it| it.addr == address) || client.is_vacant(&address) =>
                {
                    Found::Vacant
                }
                Err(failure) => Found::Unclear(failure.reason().into()),
            };
            survey.note(&address, found)?;
        }
        Ok(survey)
    }

    /// Exchanges maps at these addresses. Groups that have all changed theirs at once find each other in no other way.
    fn meet(&mut self, own: &Map, addresses: &[String]) -> Result<(), CallError> {
        if addresses.is_empty() {
            return Err(format!(
                "group {} is not suspended: to find a silent group, add its host:port",
                own.name
            )
            .into());
        }
        for address in addresses {
            let [map] = first(self.here(&Step::Tell { group: String::new() })?)?;
            let reply = self.at_any([address], &Step::sync(map))?;
            self.hear(reply)?;
        }
        Ok(())
    }

    fn cancel(&mut self, names: &[String]) -> Result<Answer, CallError> {
        let map = self.exchange()?;
        let target = |name: &String| {
            let found = map.moves().find(|(_, it)| it.name == *name).map(|(target, _)| target);
            found.ok_or_else(|| format!("there is no move '{name}': see RAFT.SLOTS MOVES"))
        };
        for (name, target) in names.iter().zip(names.iter().map(target).collect::<Result<Vec<_>, _>>()?) {
            let reply = self.at(&map, target, &Step::Cancel { name: name.clone() })?;
            self.hear(reply)?;
        }
        Ok(Answer::Count(names.len() as _))
    }

    fn move_slots(&mut self, slots: Slots, target: String, waits: bool) -> Result<Answer, CallError> {
        let (map, plan) = (self.exchange()?, [(target, slots)]);
        self.check(&map, &plan)?;
        let names = self.begin(&map, &plan)?;
        Ok(Answer::Text(if waits { self.follow(&names, true)? } else { names }.concat()))
    }

    fn balance(
        &mut self,
        map: &Map,
        plan: &[(String, Slots)],
        is_dry_run: bool,
        waits: bool,
    ) -> Result<Vec<String>, CallError> {
        self.check(map, plan)?;
        if plan.is_empty() {
            return Ok(vec!["the slots are balanced".into()]);
        }
        if is_dry_run {
            return Ok(plan
                .iter()
                .map(|(to, slots)| format!("would move {} slots ({slots}) to {to}", slots.len()))
                .collect());
        }
        let names = self.begin(map, plan)?;
        self.follow(&names, waits)
    }

    fn metadata(&mut self, map: &Map, group: &str) -> Result<GroupMetadata, CallError> {
        let [metadata] = first(self.at(map, group, &Step::Metadata)?)?;
        GroupMetadata::decode(&metadata)
    }

    /// Checks that each target can take its slots.
    fn check(&mut self, map: &Map, plan: &[(String, Slots)]) -> Result<(), CallError> {
        for (target, slots) in plan {
            map.member(target)?;
            let (theirs, metadata) = (map_in(self.sync(map, target)?)?, self.metadata(map, target)?);
            theirs.check_wish(slots)?;
            for source in theirs.sources(slots) {
                let of_source = self.metadata(map, &source)?;
                // Settings are compared only when a move is requested. So an open move does not fail while an
                // administrator changes a setting in one group after another.
                let checked = metadata
                    .check_source(&of_source)
                    .and_then(|()| settings::check_move(&of_source, &metadata));
                checked.map_err(|reason| format!("no slot can move from {source} to {target}: {reason}"))?;
            }
        }
        Ok(())
    }

    /// Returns the names of the moves, which this group lists by then.
    fn begin(&mut self, map: &Map, plan: &[(String, Slots)]) -> Result<Vec<String>, CallError> {
        let mut names = Vec::new();
        for (target, slots) in plan {
            let name = random_name()?;
            let want = Step::Want { map: map.encode().into(), name: name.clone(), slots: slots.clone() };
            let reply = self.at(map, target, &want);
            self.hear(
                reply.map_err(|it| {
                    format!("{}; RAFT.SLOTS MOVES shows which moves have begun", it.reason())
                })?,
            )?;
            names.push(name);
        }
        Ok(names)
    }

    /// Describes these moves: at once, or when all have ended. Fails if one has not succeeded.
    fn follow(&mut self, names: &[String], waits: bool) -> Result<Vec<String>, CallError> {
        loop {
            let map = map_in(self.here(&Step::Map)?)?;
            let moves = || map.moves().filter(|(_, it)| names.contains(&it.name));
            if waits && moves().any(|(_, it)| it.state.is_open()) {
                std::thread::sleep(PERIOD);
                continue;
            }
            if waits {
                self.exchange()?;
            }
            if let Some(name) = names.iter().find(|name| moves().all(|(_, it)| it.name != **name)) {
                return Err(format!(
                    "move {name} is no longer listed, and may not have succeeded: see RAFT.GROUP LIST"
                )
                .into());
            }
            let lines: Vec<String> = moves().map(|(target, it)| describe(target, it)).collect();
            let are_well = moves().all(|(_, it)| it.state.is_open() || it.state == MoveState::Done);
            return if are_well { Ok(lines) } else { Err(lines.join("; ").into()) };
        }
    }
}
