//! The lines of `RAFT.STATUS ALL`: a verdict, a table of the groups, and notes.
//!
//! A value that a group has not reported is shown as unknown, and does not count as a difference between groups.

use super::serving::{outages, owners};
use super::{Answers, Heard};
use crate::admin::describe;
use crate::metadata::GroupMetadata;
use crate::settings;
use redisraft_frontend::slots::Map;
use redisraft_introspection::backups::point_note;
use redisraft_introspection::status::count;
use redisraft_introspection::status::table::{UNKNOWN, aligned, duration, wrapped};
use redisraft_resp::Reply;
use std::collections::BTreeSet;

const HEADINGS: [&str; 8] = ["GROUP", "SLOTS", "STATE", "READY", "MAY FAIL", "MODULE", "SERVER", "BACKUP"];
/// How many digits of a library's hash are shown.
const SHOWN_DIGITS: usize = 8;

/// `now` is in seconds since 1970.
pub fn lines(own: &Map, answers: &Answers, now: u64) -> Vec<String> {
    let (owners, mut notes) = (owners(own, answers), outages(own, answers));
    let groups = count(answers.len(), "group");
    let headline = match answers.values().filter(|heard| !heard.is_healthy()).count() {
        _ if !notes.is_empty() => format!("UNHEALTHY: {groups}, and SOME SLOTS ARE NOT SERVED"),
        0 => format!("Healthy: {groups}, and all slots are served"),
        ailing => format!("UNHEALTHY: {ailing} of {groups}, but all slots are served"),
    };
    let mut rows = vec![HEADINGS.map(String::from)];
    for (name, heard) in answers {
        let slots = owners.slots_of(name).len();
        rows.push(heard.cells(name, slots, now));
        let silence = heard.map.as_ref().err().filter(|_| slots == 0);
        notes.extend(
            silence.into_iter().cloned().chain(heard.notes()).map(|note| format!("group {name}: {note}")),
        );
    }
    notes.extend(differences(answers));
    notes.extend(last_point(answers));
    for (name, map) in answers.iter().filter_map(|(name, heard)| Some((name, heard.map.as_ref().ok()?))) {
        notes.extend(map.own().moves.iter().filter(|it| it.state.is_open()).map(|it| describe(name, it)));
    }
    let mut lines = vec![headline, String::new()];
    lines.extend(aligned(rows, HEADINGS.len()));
    lines.extend(notes.first().map(|_| String::new()));
    lines.extend(notes.iter().flat_map(|note| wrapped(&format!("* {note}"))));
    lines
}

fn text(map: &Reply, name: &str) -> Option<String> {
    Some(map.field(name)?.text()?.replace(char::is_control, " "))
}

fn number(map: &Reply, name: &str) -> Option<u64> {
    map.field(name)?.number()
}

fn texts(map: &Reply, name: &str) -> Vec<String> {
    map.field(name).into_iter().flat_map(Reply::elements).filter_map(Reply::text).collect()
}

/// Joins the distinct values with commas. Returns `None` if the list is empty.
fn listed(values: impl Iterator<Item = String>) -> Option<String> {
    Some(Vec::from_iter(BTreeSet::from_iter(values)).join(", ")).filter(|list| !list.is_empty())
}

impl Heard {
    fn status(&self) -> Option<&Reply> {
        self.status.as_ref()?.as_ref().ok()
    }

    fn members(&self) -> &[Reply] {
        self.status().and_then(|status| status.field("members")).map_or(&[], Reply::elements)
    }

    /// The number of ready members, and the number of all members. Without the group's status, the numbers come from
    /// its map. The map omits witnesses, and says only whether the leader hears from a node.
    fn ready(&self) -> Option<(usize, usize)> {
        let is_ready = |member: &&Reply| text(member, "state").is_some_and(|state| state == "ready");
        match self.members() {
            [] => {
                let nodes = &self.map.as_ref().ok()?.own().nodes;
                Some((nodes.iter().filter(|node| node.is_healthy).count(), nodes.len()))
            }
            members => Some((members.iter().filter(is_ready).count(), members.len())),
        }
    }

    fn is_healthy(&self) -> bool {
        self.map.is_ok()
            && match self.status() {
                Some(status) => number(status, "healthy") == Some(1),
                None => self.ready().is_some_and(|(ready, all)| ready == all),
            }
    }

    fn cells(&self, name: &str, slots: usize, now: u64) -> [String; 8] {
        let known = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.into());
        let of_members = |name| listed(self.members().iter().filter_map(|member| text(member, name)));
        let servers = self.metadata.iter().flat_map(|metadata| metadata.all(GroupMetadata::SERVER));
        let state = match (&self.map, &self.status) {
            (Err(_), None) => "SILENT",
            (Err(_), Some(_)) => "DOWN",
            _ if !self.is_healthy() => "UNHEALTHY",
            (Ok(_), Some(Ok(_))) => "healthy",
            (Ok(_), _) => "serves",
        };
        [
            name.into(),
            slots.to_string(),
            state.into(),
            known(self.ready().map(|(ready, all)| format!("{ready} of {all}"))),
            known(self.status().and_then(|status| number(status, "may_fail")).map(|it| it.to_string())),
            known(of_members("module")),
            known(
                of_members("server").or_else(|| listed(servers.map(|it| it.replace(char::is_control, " ")))),
            ),
            known(self.backup_age(now)),
        ]
    }

    /// The age of the newest backup of any member.
    fn backup_age(&self, now: u64) -> Option<String> {
        let highest = |name| self.members().iter().filter_map(|member| number(member, name)).max();
        Some(match (highest("backup_interval")?, highest("backup_last_time")) {
            (0, _) => "off".into(),
            _ if self.members().iter().any(|member| text(member, "backup_failure").is_some()) => {
                "FAILING".into()
            }
            (_, None) => "none".into(),
            (_, Some(time)) => duration(now.saturating_sub(time).max(2).saturating_mul(1000)),
        })
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = match &self.status {
            Some(Ok(status)) => texts(status, "problems"),
            Some(Err(reason)) if self.map.is_ok() => vec![format!("its members are not shown: {reason}")],
            _ => Vec::new(),
        };
        for member in self.members() {
            let address = text(member, "addr").unwrap_or_default();
            let differs = listed(texts(member, "differs").into_iter());
            notes.extend(differs.map(|names| format!("{address} DIFFERS from the others in {names}")));
            notes.extend(
                text(member, "backup_failure").map(|why| format!("the backups of {address} fail: {why}")),
            );
        }
        if let Ok(map) = &self.map {
            if !map.orphaned.is_empty() {
                notes.push(format!("the keys of the slots {} are STRANDED there", map.orphaned));
            }
            let silent =
                map.others().filter(|(_, group)| group.is_silent()).map(|(name, _)| name.to_string());
            notes.extend(listed(silent).map(|names| format!("it does not reach group {names}")));
            match &self.metadata {
                None => notes.push("it has not told its settings and functions in time".into()),
                Some(metadata) if metadata.all(GroupMetadata::SETTING).next().is_none() => notes.push(
                    "the release of its leader tells neither settings nor the code of functions".into(),
                ),
                Some(_) => {}
            }
        }
        notes
    }
}

/// A sentence about the newest restore point that all groups have saved, if any group takes backups.
fn last_point(answers: &Answers) -> Option<String> {
    let groups = || answers.values().map(Heard::members).filter(|members| !members.is_empty());
    groups().flatten().find(|member| number(member, "backup_interval").is_some_and(|secs| secs > 0))?;
    let age =
        |members: &[Reply]| members.iter().filter_map(|member| number(member, "backup_point_age")).min();
    Some(match groups().map(age).collect::<Option<Vec<u64>>>() {
        Some(ages) => point_note(ages.into_iter().max()?),
        None => "not all groups report a restore point: RAFT.BACKUP ALL takes one, or says why not".into(),
    })
}

/// A sentence for each setting, module and library that differs between the groups that have reported metadata.
fn differences(answers: &Answers) -> Vec<String> {
    let reported: Vec<(&str, &GroupMetadata)> =
        answers.iter().filter_map(|(name, heard)| Some((&name[..], heard.metadata.as_ref()?))).collect();
    let mut notes = Vec::new();
    for name in settings::common() {
        let value =
            |metadata: &GroupMetadata| settings::value_in(metadata, name).map(|value| format!("'{value}'"));
        let effect = if settings::NOTICED.contains(&name) { ". No slot can move between them" } else { "" };
        let values = disagreement(&reported, value, |one, other| settings::are_equal(name, one, other));
        notes.extend(values.map(|values| format!("the groups DIFFER in {name}: {values}{effect}")));
    }
    for kind in [GroupMetadata::MODULE, GroupMetadata::LIBRARY] {
        for name in BTreeSet::from_iter(reported.iter().flat_map(|(_, metadata)| metadata.all(kind))) {
            let presence = |metadata: &GroupMetadata| {
                Some(if metadata.all(kind).any(|it| it == name) { "loaded" } else { "missing" }.into())
            };
            let code = |metadata: &GroupMetadata| {
                let hash = metadata.code_hashes().remove(name).filter(|_| kind == GroupMetadata::LIBRARY)?;
                Some(format!("code {}", String::from_iter(hash.chars().take(SHOWN_DIGITS))))
            };
            let values = [disagreement(&reported, presence, str::eq), disagreement(&reported, code, str::eq)];
            notes.extend(
                values
                    .into_iter()
                    .flatten()
                    .map(|it| format!("the groups DIFFER in the {kind} {name}: {it}")),
            );
        }
    }
    notes
}

/// Says which groups have which value, if there are several values.
fn disagreement(
    reported: &[(&str, &GroupMetadata)],
    value: impl Fn(&GroupMetadata) -> Option<String>,
    are_equal: impl Fn(&str, &str) -> bool,
) -> Option<String> {
    let mut values: Vec<(String, Vec<&str>)> = Vec::new();
    for (group, value) in reported.iter().filter_map(|(group, metadata)| Some((*group, value(metadata)?))) {
        match values.iter_mut().find(|(known, _)| are_equal(known, &value)) {
            Some((_, groups)) => groups.push(group),
            None => values.push((value, vec![group])),
        }
    }
    let parts = values.iter().map(|(value, groups)| format!("{value} in {}", groups.join(", ")));
    (values.len() > 1).then(|| Vec::from_iter(parts).join("; "))
}
