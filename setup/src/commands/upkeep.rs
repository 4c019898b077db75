//! Brings a node and the ledger into agreement. The timer does that each minute, and other commands at their end.
//!
//! The authority changes in three steps, which the nodes take in any order and without waiting for each other:
//!
//! 1. One node makes the new authority, and seals its key for all nodes and valid tokens.
//! 2. Each node opens the key, makes itself a certificate, and notes that in its record.
//! 3. The last of them marks the other authorities as former ones, and each machine stops trusting those.

use std::fs::File;

use super::admin::{Admin, View};
use super::backup;
use crate::address::{self, Address};
use crate::certificates::{self, Authority, fingerprint};
use crate::connection::{Connection, Failure};
use crate::files::node::{self, Node};
use crate::files::plan::{Access, Plan};
use crate::files::read;
use crate::ledger::{self, AUTHORITY, AWAITED, NODE, TOKEN, User, authority_id, binary_field, field};
use crate::machine::layout::Layout;
use crate::sealing::KeyPair;
use crate::{Result, note};

/// The field of a node whose password no other machine has ever had.
pub const OWN_PASSWORD: &str = "~own=yes";

/// Keeps the timer and other commands of this machine from changing its keys, until it is dropped.
pub fn lock(layout: &Layout) -> Result<Option<File>> {
    let lock = || File::open(&layout.keys).and_then(|directory| directory.lock().map(|()| directory));
    let locked = layout.keys.is_dir().then(lock).transpose();
    locked.map_err(|error| format!("cannot lock {}: {error}", layout.keys.display()))
}

fn keys_file(layout: &Layout) -> std::path::PathBuf {
    layout.keys.join("node.key")
}

pub fn plan_keys(plan: &mut Plan, layout: &Layout, keys: &KeyPair) {
    let shown = "(the key with which this node receives the key of a new authority)";
    plan.file(&keys_file(layout), Access::Administrator, keys.to_text(), shown);
}

/// This node's keys. They are made if there are none.
pub fn keys(layout: &Layout, is_dry_run: bool) -> Result<KeyPair> {
    let path = keys_file(layout);
    if path.exists() {
        let damaged = || format!("{} is damaged: delete it, and repeat this command", path.display());
        return KeyPair::from_text(&read(&path)?).ok_or_else(damaged);
    }
    let (keys, mut plan) = (KeyPair::generate()?, Plan::new(layout));
    plan_keys(&mut plan, layout, &keys);
    plan.show_or_carry_out(is_dry_run).map(|()| keys)
}

pub fn record_name(keys: &KeyPair) -> String {
    ledger::name(NODE, &fingerprint(&keys.public))
}

/// The fields that say which node a record is about.
pub fn place(cluster: &str, address: &Address) -> [String; 2] {
    [binary_field("cluster", cluster.as_bytes()), field("address", address)]
}

/// Writes the whole record of `node`, whose certificate is of the authority `signer`.
pub fn write_record(
    admin: &mut Admin,
    node: &Node,
    keys: &KeyPair,
    signer: &str,
    more: &[String],
) -> Result<()> {
    let cluster = &node.cluster;
    let mut rules = vec!["reset".into(), ledger::password_rule(&cluster.administrator.password)];
    rules.extend(place(&cluster.name, &node.address));
    rules.extend([binary_field("public", &keys.public), field("signer", signer)]);
    rules.push(ledger::sealed_key(&cluster.authority, &keys.public)?);
    admin.set(&record_name(keys), &[&rules, more].concat())
}

/// Makes `authority` the one to which all nodes change.
pub fn publish(admin: &mut Admin, cluster: &str, authority: &Authority) -> Result<()> {
    let view = admin.view()?;
    // The keys come first, so that an interruption leaves no authority whose key is lost.
    hand_on(admin, &view, cluster, authority)?;
    admin.set(&ledger::name(AUTHORITY, &authority_id(authority)?), &view.ledger.rules_of_next(authority)?)
}

/// Seals the authority's key for those who should have it, and lack it.
fn hand_on(admin: &mut Admin, view: &View, cluster: &str, authority: &Authority) -> Result<()> {
    let (name, tokens) = (ledger::key_field(&authority_id(authority)?), view.ledger.records(TOKEN));
    for holder in view.current_nodes(cluster).chain(tokens.filter(|token| !view.has_expired(*token))) {
        if let Some(public) = holder.bytes("public").filter(|_| holder.value(&name).is_none()) {
            admin.set(holder.name, &[ledger::sealed_key(authority, &public)?])?;
        }
    }
    Ok(())
}

/// Deletes the records that have served their purpose.
pub fn sweep(admin: &mut Admin, view: &View, cluster: &str) -> Result<()> {
    let ledger = &view.ledger;
    let is_member =
        |it: &User| it.is_of(cluster) && it.address().is_some_and(|at| view.members.contains(&at));
    let is_shut_out = |it: &User| it.value("public").is_none() && it.passwords().next().is_none();
    let tokens = ledger.records(TOKEN).filter(|token| view.has_expired(*token));
    let nodes = ledger.records(NODE).filter(|it| it.address().is_none() || is_shut_out(it) && is_member(it));
    let authorities =
        ledger.records(AUTHORITY).filter(|it| it.value("certificate").is_none() || ledger.is_former(it.id()));
    let mut useless = tokens.chain(nodes).chain(authorities).chain(ledger.records(AWAITED).filter(is_member));
    useless.try_for_each(|record| admin.delete(record.name))
}

pub struct Upkeep<'a> {
    pub layout: &'a Layout,
    pub node: Node,
    pub admin: Admin,
    pub keys: KeyPair,
    /// The authority of the certificate that the server shows.
    signer: String,
}

impl<'a> Upkeep<'a> {
    /// Enrols the node, and its authority if that is new to the ledger. The caller holds the [`lock`].
    pub fn begin(layout: &'a Layout, node: Node, mut admin: Admin) -> Result<Upkeep<'a>> {
        let (view, keys) = (admin.view()?, keys(layout, admin.is_dry_run)?);
        let own = authority_id(&node.cluster.authority)?;
        let signer = view.ledger.user(&record_name(&keys)).and_then(|record| record.value("signer"));
        let mut upkeep = Upkeep { layout, signer: signer.unwrap_or(&own).into(), node, admin, keys };
        upkeep.report(&view)?;
        if view.ledger.authorities().all(|it| it.id() != own) && !view.ledger.is_former(&own) {
            let cluster = &upkeep.node.cluster;
            publish(&mut upkeep.admin, &cluster.name, &cluster.authority)?;
        }
        Ok(upkeep)
    }

    pub fn of_this_node(layout: &'a Layout, is_dry_run: bool) -> Result<Upkeep<'a>> {
        let node = Node::require(layout)?;
        let admin = Admin::of_node(layout, &node, is_dry_run)?;
        Upkeep::begin(layout, node, admin)
    }

    /// Writes the node's record, if it is outdated.
    fn report(&mut self, view: &View) -> Result<()> {
        let (cluster, record) = (&self.node.cluster, view.ledger.user(&record_name(&self.keys)));
        let password = ledger::password_rule(&cluster.administrator.password);
        let is_current = |it: User| {
            place(&cluster.name, &self.node.address).iter().all(|rule| it.has(rule))
                && it.value("signer") == Some(&self.signer)
                && it.passwords().eq([password.as_str()])
        };
        if record.is_some_and(is_current) {
            return Ok(());
        }
        let token = record.and_then(|it| it.value("token")).map(|id| field("token", id));
        let own =
            record.is_some_and(|it| it.has(OWN_PASSWORD) && it.has(&password)).then(|| OWN_PASSWORD.into());
        write_record(
            &mut self.admin,
            &self.node,
            &self.keys,
            &self.signer,
            &Vec::from_iter(token.into_iter().chain(own)),
        )
    }

    /// The newest authority whose key this node has.
    fn authority(&self, view: &View) -> Result<Authority> {
        let own = &self.node.cluster.authority;
        let rank = |authority: &Authority| {
            let id = authority_id(authority).ok()?;
            let record = view.ledger.authorities().find(|it| it.id() == id)?;
            Some((record.number("generation"), id))
        };
        let opened = view.ledger.open_authority(&record_name(&self.keys), &self.keys.private, &own.trusted);
        let mut authority = opened.filter(|it| rank(it) > rank(own)).unwrap_or_else(|| own.clone());
        // At each moment the file of the key must fit the file of the certificates.
        let needed = std::slice::from_ref(own.certificate()?);
        authority.trusted = certificates::union(&view.ledger.trusted(&own.trusted), needed);
        Ok(authority)
    }

    pub fn change_authority(&mut self) -> Result<()> {
        let view = self.admin.view()?;
        let successor = self.authority(&view)?.successor()?;
        publish(&mut self.admin, &self.node.cluster.name, &successor)
    }

    /// Does all that is due, and returns the cluster as it is then.
    pub fn finish(&mut self, mut wants_certificate: bool) -> Result<View> {
        let name = self.node.cluster.name.clone();
        // The second round follows what the first has done to the ledger.
        for _ in 0..if self.admin.is_dry_run { 1 } else { 2 } {
            let view = self.admin.view()?;
            sweep(&mut self.admin, &view, &name)?;
            self.follow_members(&view)?;
            self.follow_password(&view)?;
            let authority = self.authority(&view)?;
            let id = authority_id(&authority)?;
            let is_new = std::mem::take(&mut wants_certificate) || id != self.signer;
            let mut plan = Plan::new(self.layout);
            if plan_authority(&mut plan, self.layout, &mut self.node, authority, is_new)? {
                plan.show_or_carry_out(self.admin.is_dry_run)?;
                if !self.admin.is_dry_run {
                    self.admin.ask(|connection| reload(self.layout, connection))?;
                }
            }
            self.signer = id;
            self.report(&view)?;
            let view = self.admin.view()?;
            if view.ledger.newest_authority().is_some_and(|newest| newest.id() == self.signer) {
                hand_on(&mut self.admin, &view, &name, &self.node.cluster.authority)?;
                self.retire_authorities(&view)?;
            }
        }
        backup::follow(self.layout, &self.node, &mut self.admin);
        self.admin.view()
    }

    fn follow_members(&mut self, view: &View) -> Result<()> {
        let seeds = view.ledger.seeds(&self.node.cluster.name, &view.members);
        if address::are_same(&seeds, &self.node.cluster.seeds) {
            return Ok(());
        }
        let (mut plan, password) = (Plan::new(self.layout), self.node.cluster.administrator.password.clone());
        self.node.plan_update(&mut plan, self.layout, seeds.clone(), &password)?;
        plan.show_or_carry_out(self.admin.is_dry_run)?;
        self.admin.change(&["CONFIG", "SET", "raft.seeds", &address::joined(&seeds)])
    }

    /// A password that `requirepass` loses ends at the node's next start. So that line changes only when its password has
    /// ended, and no other node can need it.
    fn follow_password(&mut self, view: &View) -> Result<()> {
        let (required, own) =
            (node::settings(self.layout)?.value("requirepass"), &self.node.cluster.administrator);
        let is_valid =
            |it: &str| view.ledger.user("default").is_some_and(|user| user.has(&ledger::password_rule(it)));
        let mut plan = Plan::new(self.layout);
        if required.is_some_and(|it| !is_valid(&it)) && is_valid(&own.password) {
            node::plan_required_password(&mut plan, self.layout, &own.password)?;
        }
        plan.show_or_carry_out(self.admin.is_dry_run)
    }

    fn retire_authorities(&mut self, view: &View) -> Result<()> {
        let others =
            view.ledger.authorities().filter(|it| it.id() != self.signer && !view.ledger.is_former(it.id()));
        let rules = Vec::from_iter(others.map(|it| field("former", it.id())));
        let name = &self.node.cluster.name;
        match !rules.is_empty() && view.is_complete(name) && lagging(view, name).is_empty() {
            true => self.admin.set(&ledger::name(AUTHORITY, &self.signer), &rules),
            false => Ok(()),
        }
    }
}

/// The nodes that have no certificate of the newest authority.
fn lagging(view: &View, cluster: &str) -> Vec<Address> {
    let newest = view.ledger.newest_authority().map(User::id);
    let enrolled = view.current_nodes(cluster).filter(|it| it.value("signer") != newest);
    enrolled.filter_map(User::address).chain(view.ledger.unenrolled(cluster, &view.members)).collect()
}

pub fn is_changing_authority(view: &View) -> bool {
    view.ledger.authorities().count() > 1
}

/// What an operator should know of the ledger.
pub fn remarks(view: &View, cluster: &str) -> Vec<String> {
    let mut remarks = Vec::new();
    let unenrolled = view.ledger.unenrolled(cluster, &view.members);
    if !unenrolled.is_empty() {
        remarks.push(format!(
            "Run `redis-raft update` on {}, which release 0.6.0 has set up.",
            address::listed(&unenrolled)
        ));
    }
    let behind = lagging(view, cluster);
    if is_changing_authority(view) && !behind.is_empty() {
        remarks.push(format!(
            "The former authority is trusted until `redis-raft renew` has run on {}. The timer does that each minute.",
            address::listed(&behind)
        ));
    }
    let outside = view.ledger.nodes().filter(|it| it.is_of(cluster)).filter_map(User::address);
    remarks.extend(outside.filter(|it| !view.members.contains(it)).map(|it| {
        format!(
            "{0} is no member, and has a login. Unless it is joining, run `redis-raft remove {0}`.",
            it.short()
        )
    }));
    remarks
}

/// Gives the node this authority, and a new certificate if that is wanted or due. Returns whether a file changes.
pub fn plan_authority(
    plan: &mut Plan,
    layout: &Layout,
    node: &mut Node,
    authority: Authority,
    wants_certificate: bool,
) -> Result<bool> {
    let present = std::mem::replace(&mut node.cluster.authority, authority);
    let (authority, host) = (&node.cluster.authority, &node.address.host);
    let is_due = wants_certificate
        || authority.key != present.key
        || certificates::is_due(&read(&node::identity_file(layout)).unwrap_or_default(), host);
    if authority.trusted != present.trusted {
        let trusted = certificates::to_pem(&authority.trusted);
        plan.file(
            &node::authorities_file(layout),
            Access::Everybody,
            trusted,
            "(the authorities' certificates)",
        );
    }
    if is_due {
        node::plan_identity(plan, layout, authority.issue(host)?);
    }
    if authority.key != present.key {
        let file = node::authority_key_file(layout);
        plan.file(&file, Access::Administrator, authority.key_pem()?, "(the authority's key)");
    }
    Ok(is_due || authority.trusted != present.trusted)
}

/// The server reads its files again when these are set, even to the same value. Open connections stay.
pub fn reload(layout: &Layout, connection: &mut Connection) -> std::result::Result<(), Failure> {
    let (own, trusted) = (node::identity_file(layout), node::authorities_file(layout));
    let (own, trusted) = (own.to_string_lossy(), trusted.to_string_lossy());
    let words = ["CONFIG", "SET", "tls-cert-file", &own, "tls-key-file", &own, "tls-ca-cert-file", &trusted];
    connection.call(&words).map(drop)
}

pub fn note_remarks(view: &View, cluster: &str) {
    remarks(view, cluster).iter().for_each(|remark| note(remark));
}
