//! The decisions of a rotation: as the node that was asked, as a member, and as the leader.

use super::keyring::{KeyShare, Keyring, name, seal, unseal};
use crate::frames::{PublicKey, RotationFrame, Sealed, SecretNames};
use redisraft_consensus::{NodeId, Term};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::records::origin;
use redisraft_model::secret_label::Label;
use redisraft_storage::log::Secrets;
use std::collections::{BTreeMap, VecDeque};

/// How long a leader lets a request wait for a member.
pub(super) const TIMEOUT_US: u64 = 5_000_000;
/// How long a request waits for the answer of any leader.
const REQUEST_US: u64 = 30_000_000;
/// How long forwarded transactions may keep a member from reporting that it has switched.
pub(super) const GRACE_US: u64 = 1_000_000;
/// How the reply begins if a rotation has begun, and waits for a member.
const PENDING: &str = "PENDING";
/// How many results a leader keeps for requests that are repeated.
const MAX_RESULTS: usize = 64;

/// What the node knows of its cluster.
pub(super) struct View<'a> {
    pub id: NodeId,
    pub term: Term,
    pub leader: Option<NodeId>,
    pub is_term_durable: bool,
    /// This node leads, and has committed an entry of its term.
    pub knows_all_members: bool,
    /// The other members with their addresses, also one whose removal is not committed.
    pub others: BTreeMap<NodeId, &'a str>,
    /// A secret that is made for an administrator now is kept from gateways.
    pub reserves_secret: bool,
    /// How many removals are committed, as in a [`Label`].
    pub removals: u8,
    /// A rotation that nobody has asked for would disturb nothing now.
    pub may_rotate_unasked: bool,
    pub now_us: u64,
    /// Frames are repeated this often.
    pub period_us: u64,
}

pub(super) enum Effect {
    Send(NodeId, RotationFrame),
    Answer(RequestId, Answer),
}

/// The node that was asked, and the number that it has given to the request.
type EditId = (NodeId, u64);

/// A request at the leader.
struct Wish {
    since_us: u64,
    /// The rotation under way has begun after it (N22).
    is_served: bool,
}

/// What a leader has learned in its term.
#[derive(Default)]
struct Leading {
    term: Term,
    wishes: BTreeMap<EditId, Wish>,
    results: VecDeque<(EditId, String)>,
    held: BTreeMap<NodeId, SecretNames>,
    /// A rotation is owed, and begins when all members have answered since the last repeat.
    is_calling_roll: bool,
}

pub(crate) struct Rotation {
    /// As they are on disk.
    secrets: Secrets,
    /// That of the secret in use.
    label: Label,
    changed_us: u64,
    storing: Option<Secrets>,
    /// The last write has found the disk full, which has been logged.
    has_failed: bool,
    /// The key that this member reports until a secret is sealed for it.
    share: Option<Box<dyn KeyShare>>,
    /// The requests of this node's administrators by number, each with its deadline.
    requests: BTreeMap<u64, (RequestId, u64)>,
    leading: Leading,
    /// When frames are next repeated.
    repeat_us: u64,
    effects: Vec<Effect>,
}

/// Whether a member that holds `theirs` has followed a leader that holds `own`.
fn has_followed(own: SecretNames, theirs: SecretNames) -> bool {
    match own {
        Secrets::One(_) => theirs == own,
        Secrets::Prepared { new, .. } => theirs.accepts(new),
        Secrets::Switched { new, .. } => theirs.used() == new,
    }
}

impl Rotation {
    pub fn new(secrets: Secrets) -> Rotation {
        Rotation {
            secrets,
            label: Label::of(&secrets.used()),
            changed_us: 0,
            storing: None,
            has_failed: false,
            share: None,
            requests: BTreeMap::new(),
            leading: Leading::default(),
            repeat_us: 0,
            effects: Vec::new(),
        }
    }

    pub fn secrets(&self) -> Secrets {
        self.secrets
    }

    pub fn label(&self) -> Label {
        self.label
    }

    /// Whether this node holds two secrets, or is about to.
    pub fn is_under_way(&self) -> bool {
        self.storing.is_some() || self.secrets.other().is_some()
    }

    pub fn has_work(&self) -> bool {
        self.is_under_way()
            || !self.requests.is_empty()
            || !self.leading.wishes.is_empty()
            || self.leading.is_calling_roll
    }

    pub fn deadline_us(&self) -> u64 {
        if self.has_work() { self.repeat_us } else { u64::MAX }
    }

    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    fn names(&self) -> SecretNames {
        self.secrets.map(name)
    }

    fn send(&mut self, to: NodeId, frame: RotationFrame) {
        self.effects.push(Effect::Send(to, frame));
    }

    pub(super) fn request(&mut self, keyring: &mut dyn Keyring, request_id: RequestId, now_us: u64) {
        // A request id would recur after a restart, and get the result of the earlier request.
        self.requests.insert(name(&keyring.random()), (request_id, now_us + REQUEST_US));
        self.repeat_us = now_us;
    }

    /// The requests that are open, for a node that leaves its cluster.
    pub fn take_requests(&mut self) -> impl Iterator<Item = RequestId> + use<> {
        std::mem::take(&mut self.requests).into_values().map(|(request_id, _)| request_id)
    }

    pub(super) fn receive(
        &mut self,
        keyring: &mut dyn Keyring,
        view: &View,
        from: NodeId,
        frame: RotationFrame,
    ) {
        self.forget_former_term(view);
        let is_of_leader = |term| term == view.term && view.leader == Some(from);
        let is_for_leader = view.knows_all_members && view.others.contains_key(&from);
        match frame {
            RotationFrame::Rotate { number } if is_for_leader => self.wish(view, (from, number)),
            RotationFrame::Rotated { number, refusal } => self.conclude(number, refusal),
            RotationFrame::Ask { term } if is_of_leader(term) => self.report(keyring, view),
            RotationFrame::Held { term, held, key } if is_for_leader && term == view.term => {
                self.on_held(keyring, view, from, (held, key))
            }
            RotationFrame::Order { term, from, to, sealed } if is_of_leader(term) && from == self.names() => {
                self.obey(keyring, to, sealed)
            }
            _ => {}
        }
    }

    pub(super) fn turn(&mut self, keyring: &mut dyn Keyring, view: &View) {
        self.forget_former_term(view);
        let has_changed = self.finish_storing(keyring, view);
        let is_due = has_changed || view.now_us >= self.repeat_us;
        if is_due {
            self.repeat_requests(view);
            self.repeat_us = view.now_us + view.period_us;
        }
        if view.knows_all_members {
            self.lead(keyring, view, is_due);
        } else if has_changed || is_due && self.is_under_way() {
            // A leader that holds one secret does not ask, as it knows of no rotation.
            self.report(keyring, view);
        }
    }

    fn store(&mut self, keyring: &mut dyn Keyring, secrets: Secrets) {
        assert!(self.storing.replace(secrets).is_none(), "one write at a time");
        keyring.store(secrets);
    }

    /// Returns whether this node has reached another stage.
    fn finish_storing(&mut self, keyring: &mut dyn Keyring, view: &View) -> bool {
        let Some(result) = self.storing.and_then(|_| keyring.take_stored()) else { return false };
        let stored = self.storing.take().expect("a write was under way");
        let has_failed_before = std::mem::replace(&mut self.has_failed, result.is_err());
        if let Err(error) = result {
            let refusal =
                format!("node {} cannot store a new secret, and nothing has changed: {error}", view.id);
            if !has_failed_before {
                log::warn!("{refusal}");
            }
            self.answer_wishes(view, &refusal, |_| true);
            return false;
        }
        log::info!(
            "rotation of the cluster's secret: this node {}",
            match stored {
                Secrets::Prepared { .. } => "accepts a new secret beside the one that it uses",
                Secrets::Switched { .. } => "uses the new secret, and still accepts the former one",
                Secrets::One(_) => "accepts only one secret again",
            }
        );
        (self.secrets, self.changed_us) = (stored, view.now_us);
        self.label = Label::of(&stored.used());
        true
    }

    // The node that was asked.

    fn repeat_requests(&mut self, view: &View) {
        for (number, (_, until_us)) in self.requests.clone() {
            match view.leader {
                _ if view.now_us >= until_us => {
                    let seconds = REQUEST_US / 1_000_000;
                    let refusal = format!(
                        "no leader has answered within {seconds} s: the former secret may still count"
                    );
                    self.conclude(number, refusal);
                }
                _ if view.knows_all_members => self.wish(view, (view.id, number)),
                Some(leader) if leader != view.id => self.send(leader, RotationFrame::Rotate { number }),
                _ => {}
            }
        }
    }

    fn conclude(&mut self, number: u64, refusal: String) {
        if let Some((request_id, _)) = self.requests.remove(&number) {
            let answer = match refusal {
                _ if refusal.is_empty() => Answer::Ok,
                _ if refusal.starts_with(PENDING) => Answer::Text(refusal),
                _ => Answer::Refused(refusal),
            };
            self.effects.push(Effect::Answer(request_id, answer));
        }
    }

    // A member.

    fn report(&mut self, keyring: &mut dyn Keyring, view: &View) {
        let Some(leader) = view.leader.filter(|leader| *leader != view.id) else { return };
        let is_needed = matches!(self.secrets, Secrets::Switched { .. })
            && view.now_us < self.changed_us + GRACE_US
            && keyring.forwards_under_former_secret();
        if self.storing.is_some() || !view.is_term_durable || is_needed {
            return;
        }
        self.share = self.share.take().or_else(|| keyring.key_share());
        if let Some(key) = self.share.as_ref().map(|share| share.public()) {
            self.send(leader, RotationFrame::Held { term: view.term, held: self.names(), key });
        }
    }

    fn obey(&mut self, keyring: &mut dyn Keyring, to: SecretNames, sealed: Option<Sealed>) {
        if self.storing.is_some() {
            return;
        }
        let next = match (to, self.secrets) {
            (Secrets::One(_), own) => Some(Secrets::One(own.used())),
            (Secrets::Prepared { .. }, own) => sealed.and_then(|sealed| {
                let share = self.share.take_if(|share| share.public() == sealed.to)?;
                Some(Secrets::Prepared { old: own.used(), new: unseal(&sealed, share)? })
            }),
            (Secrets::Switched { .. }, Secrets::Prepared { old, new }) => {
                Some(Secrets::Switched { old, new })
            }
            (Secrets::Switched { .. }, _) => None,
        };
        if let Some(next) = next.filter(|next| next.map(name) == to) {
            self.store(keyring, next);
        }
    }

    // The leader.

    fn forget_former_term(&mut self, view: &View) {
        if self.leading.term != view.term || !view.knows_all_members {
            self.leading = Leading { term: view.term, ..Leading::default() };
        }
    }

    fn wish(&mut self, view: &View, id: EditId) {
        if let Some((_, result)) = self.leading.results.iter().find(|(known, _)| *known == id) {
            return self.tell(view, id, result.clone());
        }
        if self.leading.wishes.is_empty() {
            self.repeat_us = view.now_us;
        }
        self.leading.wishes.entry(id).or_insert(Wish { since_us: view.now_us, is_served: false });
    }

    fn tell(&mut self, view: &View, (node, number): EditId, refusal: String) {
        match node == view.id {
            true => self.conclude(number, refusal),
            false => self.send(node, RotationFrame::Rotated { number, refusal }),
        }
    }

    fn answer_wishes(&mut self, view: &View, refusal: &str, is_meant: impl Fn(&Wish) -> bool) {
        let meant = self.leading.wishes.iter().filter(|(_, wish)| is_meant(wish));
        for id in meant.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.leading.wishes.remove(&id);
            self.leading.results.push_front((id, refusal.into()));
            self.tell(view, id, refusal.into());
        }
        self.leading.results.truncate(MAX_RESULTS);
    }

    fn on_held(
        &mut self,
        keyring: &mut dyn Keyring,
        view: &View,
        member: NodeId,
        report: (SecretNames, PublicKey),
    ) {
        let (own, (held, key)) = (self.names(), report);
        self.leading.held.insert(member, held);
        if self.storing.is_some() || has_followed(own, held) {
            return;
        }
        if matches!((own, held), (Secrets::One(used), Secrets::Prepared { old, .. }) if old == used) {
            // An earlier leader has begun a rotation without this node, and may have promised its end.
            return self.begin(keyring, view);
        }
        let sealed = match self.secrets {
            Secrets::Prepared { new, .. } => keyring.key_share().and_then(|share| seal(&new, share, key)),
            _ => None,
        };
        self.send(member, RotationFrame::Order { term: view.term, from: held, to: own, sealed });
    }

    /// Whether a removed node may know the secret in use.
    fn is_owed(&self, view: &View) -> bool {
        self.label.removals != view.removals
    }

    /// Begins a rotation that is owed if all members have answered in the period that ends now. Else asks them again.
    fn call_roll(&mut self, keyring: &mut dyn Keyring, view: &View, have_all_answered: bool) {
        self.leading.held.clear();
        if std::mem::replace(&mut self.leading.is_calling_roll, true) && have_all_answered {
            return self.begin(keyring, view);
        }
        view.others.keys().for_each(|id| self.send(*id, RotationFrame::Ask { term: view.term }));
    }

    fn lead(&mut self, keyring: &mut dyn Keyring, view: &View, is_due: bool) {
        let own = self.names();
        let has_reported =
            |id: &NodeId| self.leading.held.get(id).is_some_and(|held| has_followed(own, *held));
        let awaited: Vec<NodeId> = view.others.keys().copied().filter(|id| !has_reported(id)).collect();
        let is_idle = !self.is_under_way() && self.leading.wishes.is_empty();
        if is_idle && self.is_owed(view) && view.may_rotate_unasked {
            if is_due || !self.leading.is_calling_roll {
                self.repeat_us = view.now_us + view.period_us;
                self.call_roll(keyring, view, awaited.is_empty());
            }
            return;
        }
        self.leading.is_calling_roll = false;
        if self.storing.is_none() && awaited.is_empty() {
            return self.take_step(keyring, view);
        }
        let wishes = &self.leading.wishes;
        if !self.is_under_way() && !wishes.is_empty() && wishes.values().all(|wish| !wish.is_served) {
            self.begin(keyring, view);
        }
        if !is_due || awaited.is_empty() {
            return;
        }
        awaited.iter().for_each(|id| self.send(*id, RotationFrame::Ask { term: view.term }));
        let nodes: Vec<_> = awaited.iter().map(|id| format!("node {id} at {}", view.others[id])).collect();
        let nodes = nodes.join(", ");
        let is_late = |wish: &Wish| view.now_us >= wish.since_us + TIMEOUT_US;
        let pending = format!(
            "{PENDING} the rotation has begun, and waits for {nodes}. It ends by itself when that node is back or \
             removed; until then the former secret counts, and no node can be added"
        );
        self.answer_wishes(view, &pending, |wish| is_late(wish) && wish.is_served);
        // The secret of that rotation may be known to a node that was removed since.
        let refusal = format!(
            "an earlier rotation waits for {nodes}, and the former secret may still count. It goes on by itself when \
             that node is back or removed; repeat the command then"
        );
        self.answer_wishes(view, &refusal, is_late);
    }

    /// This leader holds one secret, and makes another.
    fn begin(&mut self, keyring: &mut dyn Keyring, view: &View) {
        let served = || Wish { since_us: view.now_us, is_served: true };
        self.leading.wishes.values_mut().for_each(|wish| *wish = served());
        let old = self.secrets.used();
        let new = origin::successor(&old, keyring.random());
        // Only an administrator ends the trust in gateways. A rotation that is not owed was promised to one.
        let is_unasked = self.leading.wishes.is_empty() && self.is_owed(view);
        let is_reserved = if is_unasked { self.label.is_reserved } else { view.reserves_secret };
        let new = Label { is_reserved, removals: view.removals }.put_on(new);
        self.store(keyring, Secrets::Prepared { old, new });
    }

    /// All members have followed this leader.
    fn take_step(&mut self, keyring: &mut dyn Keyring, view: &View) {
        let next = match self.secrets {
            Secrets::Prepared { old, new } => Secrets::Switched { old, new },
            Secrets::Switched { new, .. } => Secrets::One(new),
            Secrets::One(_) => {
                self.answer_wishes(view, "", |wish| wish.is_served);
                if !self.leading.wishes.is_empty() {
                    self.begin(keyring, view);
                }
                return;
            }
        };
        self.store(keyring, next);
    }
}
