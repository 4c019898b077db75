//! Exchanges a token for what a new node needs: the authority's key, and a password of its own.

use super::admin::{Admin, View};
use super::upkeep::{self, OWN_PASSWORD, Upkeep};
use super::{backup, password, remove};
use crate::Result;
use crate::address::{self, Address};
use crate::certificates::{Authority, Certificates};
use crate::connection::Login;
use crate::files::node::Node;
use crate::ledger::{self, AWAITED, BESIDE, NODE, User, authority_id, field};
use crate::machine::layout::Layout;
use crate::machine::timer;
use crate::sealing::KeyPair;
use crate::token::{Kind, NodeToken, Secret, Token};

pub const EXPIRED: &str = "the token has expired: have `redis-raft token` on a node print a new one";

pub struct Invitation {
    /// Its password is valid after [`Invitation::accept`].
    pub cluster: NodeToken,
    /// Has the token's login.
    pub admin: Admin,
    view: View,
    token: Token,
}

pub fn read(words: &[String]) -> Result<Token> {
    let token = Token::read(words)?;
    match token.kind {
        Kind::Node { .. } => Ok(token),
        Kind::Gateway { .. } => {
            Err("this token is for `redis-raft gateway`. `redis-raft token` on a node prints \
                                     one for further nodes"
                .into())
        }
    }
}

/// The administrator of the cluster whose users will replace those of `view`, when that cluster becomes a group.
pub fn beside(view: &View, trusted: &Certificates, login: &Login, is_dry_run: bool) -> Result<Option<Admin>> {
    let seeds = view.ledger.records(BESIDE).find_map(|record| record.value("seeds"));
    seeds.map(|seeds| Admin::at_seeds(&Address::parse_list(seeds)?, trusted, login, is_dry_run)).transpose()
}

impl Invitation {
    /// Asks the first member among `seeds`, and changes nothing.
    pub fn open(token: &Token, seeds: &[Address], is_dry_run: bool) -> Result<Invitation> {
        let mut admin = Admin::at_seeds(seeds, &token.trusted, &token.login, is_dry_run)?;
        let view = admin.view()?;
        let (ledger, record) = (&view.ledger, &token.login.user);
        let (authority, user) = match &token.secret {
            Secret::Key(_) if ledger.user(record).is_none_or(|it| view.has_expired(it)) => {
                return Err(EXPIRED.into());
            }
            Secret::Key(key) => (ledger.open_authority(record, key, &token.trusted), "default"),
            Secret::Itself(key) => {
                let trusted = ledger.trusted(&token.trusted);
                (Some(Authority { trusted, key: key.clone(), links: Vec::new() }), record.as_str())
            }
        };
        let outdated =
            "the token is of a former authority: have `redis-raft token` on a node print a new one";
        let cluster = NodeToken {
            name: token.name.clone(),
            seeds: ledger.seeds(&token.name, &view.members),
            authority: authority.filter(|it| it.certificate().is_ok()).ok_or(outdated)?,
            administrator: Login { user: user.into(), password: password::generate()? },
            has_cluster_clients: token.kind == Kind::Node { has_cluster_clients: true },
        };
        Ok(Invitation { cluster, admin, view, token: token.clone() })
    }

    /// Makes the cluster accept the password of `node`, and seal later authorities for `keys`.
    pub fn accept(&mut self, node: &Node, keys: &KeyPair) -> Result<()> {
        let mut other = beside(&self.view, &self.token.trusted, &self.token.login, self.admin.is_dry_run)?;
        let (login, signer) = (&node.cluster.administrator, authority_id(&node.cluster.authority)?);
        let more = Vec::from_iter(
            self.token.id().map(|id| field("token", id)).into_iter().chain([OWN_PASSWORD.into()]),
        );
        for admin in other.iter_mut().chain([&mut self.admin]) {
            // The record comes first, because `redis-raft password` ends each password that no record has.
            upkeep::write_record(admin, node, keys, &signer, &more)?;
            admin.set(&login.user, &[ledger::password_rule(&login.password)])?;
        }
        backup::pass_on(&mut self.admin, &self.view.ledger, &self.token, keys)
    }

    /// Prepares the founder of another cluster, and that cluster's later nodes, for becoming a group.
    pub fn accept_beside(&mut self, upkeep: &mut Upkeep) -> Result<()> {
        // The two are groups already.
        if upkeep.admin.view()?.nodes_of_groups.is_some() {
            return Ok(());
        }
        self.accept(&upkeep.node, &upkeep.keys)?;
        let seeds = field("seeds", address::joined(&self.view.members));
        upkeep.admin.set(&ledger::name(BESIDE, "cluster"), &["resetkeys", &seeds])
    }
}

/// What a node does once it serves. `token` is the id of the one that this command has used. The caller holds the lock.
pub fn settle(layout: &Layout, upkeep: &mut Upkeep, token: Option<&str>) -> Result<()> {
    let (view, own, node) = (upkeep.admin.view()?, upkeep::record_name(&upkeep.keys), &upkeep.node);
    let is_here = |it: &User| it.is_of(&node.cluster.name) && it.address().as_ref() == Some(&node.address);
    let predecessors = view.ledger.records(NODE).filter(|it| it.name != own && is_here(it));
    let predecessors = Vec::from_iter(predecessors.map(|it| it.name.to_owned()));
    remove::shut_out(upkeep, &predecessors, token)?;
    upkeep.finish(false)?;
    timer::enable(layout)
}

/// Notes the hosts that `init` has named, so that tokens name them until they have joined.
pub fn await_seeds(upkeep: &mut Upkeep) -> Result<()> {
    let (view, cluster) = (upkeep.admin.view()?, &upkeep.node.cluster);
    let ours = |kind| view.ledger.records(kind).filter(|it| it.is_of(&cluster.name));
    for record in ours(AWAITED).filter(|it| it.address().is_none_or(|at| !cluster.seeds.contains(&at))) {
        upkeep.admin.delete(record.name)?;
    }
    let known = Vec::from_iter(ours(NODE).chain(ours(AWAITED)).filter_map(User::address));
    for seed in cluster.seeds.iter().filter(|it| !known.contains(it) && !view.members.contains(it)) {
        upkeep.admin.set(&ledger::name(AWAITED, &seed.to_string()), &upkeep::place(&cluster.name, seed))?;
    }
    Ok(())
}
