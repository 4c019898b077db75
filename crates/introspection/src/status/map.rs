//! `RAFT.STATUS MAP`, for programs. What is not known is a null.

use super::{AssessedMember, Overview};
use redisraft_model::cluster::topology::node_name;
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::server::defects;
use redisraft_model::status::preflight::{Certificate, Ineligibility, Validity};

/// `own` is this node's verdict on itself.
pub fn reply(overview: &Overview, own: &Result<(), String>) -> Tree {
    let (status, problems) = (overview.status, overview.reasons(own));
    let is_member = !status.members.is_empty();
    map([
        ("healthy", flag(problems.is_empty())),
        ("may_fail", number(Some(overview.may_fail() as u64))),
        ("problems", Tree::Array(problems.into_iter().map(Tree::Text).collect())),
        ("cluster_id", text(is_member.then_some(&status.cluster_id))),
        ("node_id", number(is_member.then_some(status.node_id))),
        ("leader_id", number(status.leader().map(|leader| leader.id))),
        ("term", number(is_member.then_some(status.term))),
        ("voters", number(Some(overview.voters().len() as u64))),
        (
            "members",
            Tree::Array(overview.members.iter().map(|assessed| member(overview, assessed)).collect()),
        ),
    ])
}

fn member(overview: &Overview, assessed: &AssessedMember) -> Tree {
    let (member, preflight) = (assessed.member, &assessed.member.reported.preflight);
    let end = |certificate: &Certificate| (bulk(certificate.name()), number(Some(certificate.end)));
    map([
        ("id", number(Some(member.id))),
        ("name", bulk(node_name(&overview.status.cluster_id, member.id))),
        ("addr", bulk(&member.addr)),
        ("peer_addr", bulk(&member.peer_addr)),
        ("role", bulk(overview.role(member))),
        ("state", bulk(assessed.condition.word())),
        ("priority", number(Some(member.node_role.priority))),
        ("differs", Tree::Array(member.differs.split_terminator(',').map(bulk).collect())),
        ("lag_ms", number(overview.lag_ms(assessed))),
        ("module", text(member.reported.module.as_ref())),
        ("server", text(member.server)),
        ("server_defects", text(member.server.and_then(defects::warning))),
        ("disk_free_bytes", number(assessed.health().and_then(|health| health.disk_free_bytes))),
        ("backup_interval", number(Some(member.backup.interval_secs))),
        ("backup_last_time", number(Some(member.backup.last_time).filter(|time| *time != 0))),
        (
            "backup_point_age",
            number(member.backup.newest_point().map(|it| it.age_secs(overview.status.wall_clock_secs()))),
        ),
        ("backup_failure", text(Some(&member.backup.failure).filter(|failure| !failure.is_empty()))),
        ("obstacle", text(preflight.ineligibility.map(Ineligibility::word))),
        ("hazard", text(Some(&preflight.restart_risk).filter(|restart_risk| !restart_risk.is_empty()))),
        ("doubt", text(Some(&preflight.doubt).filter(|line| !line.is_empty()))),
        ("certificate_end_time", number(preflight.certificate_end())),
        (
            "certificate_expiring",
            flag(preflight.validity(overview.status.wall_clock_secs()) == Validity::Expiring),
        ),
        ("certificates", Tree::Map(preflight.certificates.iter().map(end).collect())),
        ("disk_shortage", text(Some(&preflight.shortages.disk).filter(|line| !line.is_empty()))),
        ("memory_shortage", text(Some(&preflight.shortages.memory).filter(|line| !line.is_empty()))),
    ])
}

pub(super) fn map<const N: usize>(pairs: [(&str, Tree); N]) -> Tree {
    Tree::Map(pairs.into_iter().map(|(name, value)| (bulk(name), value)).collect())
}

fn flag(value: bool) -> Tree {
    Tree::Integer(value.into())
}

pub(super) fn number(value: Option<u64>) -> Tree {
    value.map_or(Tree::Nil, |value| Tree::Integer(i64::try_from(value).unwrap_or(i64::MAX)))
}

pub(super) fn text(value: Option<impl ToString>) -> Tree {
    value.map_or(Tree::Nil, bulk)
}
