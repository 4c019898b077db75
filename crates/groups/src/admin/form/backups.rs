//! `FORM .. FROM`: each named node founds a cluster from its portion of a restore point (`restore/deployment/`). The
//! restored clusters then become groups, as in any other `FORM`.
//!
//! The map of a restored cluster has the point's name as its deployment name, and the name of the new deployment begins
//! with the point's name. So a repeated command continues with the same point, and recognizes the clusters that were
//! restored from that point.

use super::plan::{Candidate, Contents, Plan, check_one_owner, share};
use super::{Forming, Named};
use crate::workers::random_name;
use redisraft_model::records::restore_point::{LEFT_OUT, MAXMEMORY_NOTE, PointName, RestorePoint};
use redisraft_resp::Reply;
use std::sync::mpsc::channel;

/// The arguments after `FROM`.
#[derive(Clone, Debug, PartialEq)]
pub struct FromBackups {
    /// The path of the backups, which is the same on the machine of each named node.
    pub path: String,
    /// `None` selects the newest restore point.
    pub point: Option<PointName>,
    pub restores_users: bool,
}

/// Reads the restore point with the given name, or else the newest point, from a path on this machine.
pub type FindPoint<'f> = &'f dyn Fn(&str, Option<PointName>) -> Result<RestorePoint, String>;

impl Forming<'_> {
    pub(super) fn restore(
        &self,
        mut found: Vec<(Named, Option<Candidate>)>,
        from: &FromBackups,
        find_point: FindPoint,
    ) -> Result<Vec<String>, String> {
        let clusters = || found.iter().filter_map(|(_, cluster)| cluster.as_ref());
        let begun = clusters().find_map(|it| it.restored()?.deployment.parse().ok());
        let point = find_point(&from.path, from.point.or(begun))?;
        let name = point.name.to_string();
        clusters().try_for_each(|it| check_origin(it, &name))?;
        for ((named, _), divided) in found.iter_mut().zip(divide(&self.request.groups, &point)?) {
            *named = divided;
        }
        let (told, replies) = channel();
        let candidates = self.found_clusters(found, |named| {
            let slots = named.slots.as_ref().map(ToString::to_string);
            let mut words = vec!["RAFT.CLUSTER", "INIT", "FROM", &from.path, "POINT", &name];
            words.extend(slots.as_deref().map_or(["GROUP", &named.name], |slots| ["SLOTS", slots]));
            words.extend((!from.restores_users).then_some("NOUSERS"));
            words.extend(self.request.is_forced.then_some("FORCE"));
            // This node has seen only the backups on its own machine, so each node checks its own for later writes.
            words.extend(from.point.is_none().then_some("LOSSLESS"));
            let reply = self.nodes.order(named, &words);
            reply.map(|reply| drop(told.send(notes_in(&named.name, &reply))))
        })?;
        let mut notes: Vec<String> = replies.try_iter().flatten().collect();
        notes.sort();
        candidates.iter().try_for_each(|it| check_origin(it, &name))?;
        // `FORCE` applies only to each node's `INIT FROM`. The plan is never forced, so it drops no key of the point.
        let plan = Plan::new(&candidates, &format!("{name}.{}", random_name()?), false)?;
        let mut lines = self.form(&candidates, &plan)?;
        lines.extend(notes);
        lines.push(format!("from: the restore point {name}"));
        Ok(lines)
    }
}

/// The lines of a reply to `INIT FROM` that tell of a loss or a change, each with the name of the new group.
fn notes_in(group: &str, reply: &Reply) -> Vec<String> {
    let is_note = |line: &String| [LEFT_OUT, MAXMEMORY_NOTE].iter().any(|start| line.starts_with(start));
    let notes = reply.elements().iter().filter_map(Reply::text).filter(is_note);
    notes.map(|note| format!("in {group}, {note}")).collect()
}

/// Checks that this cluster was restored from the point, by an earlier attempt or by this one.
fn check_origin(cluster: &Candidate, point: &str) -> Result<(), String> {
    match &cluster.contents {
        Contents::Restored(map) | Contents::Formed(map) if map.deployment.starts_with(point) => Ok(()),
        _ => Err(format!(
            "{} is a member of cluster {}, which was not restored from the point {point}: FROM needs nodes that are in \
             no cluster",
            cluster.named.address, cluster.group.cluster_id
        )),
    }
}

/// Assigns slots to the named groups. If these are exactly the point's groups and no slots were given, nothing is
/// assigned, and each group keeps its former slots. Otherwise the groups without slots share the remaining slots
/// equally.
fn divide(groups: &[Named], point: &RestorePoint) -> Result<Vec<Named>, String> {
    let is_as_before =
        |it: &Named| it.slots.is_none() && point.parts.iter().any(|part| part.group == it.name);
    let mut groups = groups.to_vec();
    if groups.len() == point.parts.len() && groups.iter().all(is_as_before) {
        return Ok(groups);
    }
    let given: Vec<_> = groups.iter().filter_map(|it| Some((&it.name[..], it.slots.clone()?))).collect();
    let (rest, count) = (check_one_owner(&given)?, groups.len() - given.len());
    for (at, group) in groups.iter_mut().filter(|it| it.slots.is_none()).enumerate() {
        if group.slots.insert(share(&rest, at, count)).is_empty() {
            return Err(format!(
                "no slot is left for group {}: leave it out, and let it JOIN later",
                group.name
            ));
        }
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_keep_their_slots_only_if_they_are_exactly_those_of_the_point() {
        let point = RestorePoint::decode(b"20261223T000002Z-01c00005 a id-a 31 b id-b 40").unwrap();
        let divided = |line: &str| {
            let named = |words: &str| Named {
                name: words[..1].into(),
                address: String::new(),
                slots: words.get(2..).map(|slots| slots.parse().unwrap()),
            };
            let groups = divide(&line.split(';').map(named).collect::<Vec<_>>(), &point)?;
            let shown = |it: &Named| it.slots.as_ref().map_or("former".into(), ToString::to_string);
            Ok::<_, String>(groups.iter().map(shown).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(divided("b;a").unwrap(), "former former");
        assert_eq!(divided("a").unwrap(), "0-16383");
        assert_eq!(divided("a;c").unwrap(), "0-8191 8192-16383");
        assert_eq!(divided("a;b 0-9").unwrap(), "10-16383 0-9");
        assert_eq!(divided("a;b;c").unwrap(), "0-5460 5461-10922 10923-16383");
        assert!(divided("a 0-16383;b").unwrap_err().contains("no slot is left for group b"));
    }
}
