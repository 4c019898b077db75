//! What the nodes leave behind when they are killed: their logs, and what their servers have printed.
//!
//! No server may have crashed, and all logs must pass `raftlog-tool verify` and `diff`. Only a flipped bit in a record
//! that is no longer needed may remain.

use std::path::Path;

use super::defects;
use super::poison::announces_crash;
use crate::fleet::Fleet;
use crate::violation::{Result, Violation};
use cluster::damage::raftlog_tool;

/// # Errors
/// When a server's log has a crash report, even if the server was restarted since. A poison command that was sent to
/// crash the server excuses one report of that process, and so does a write with such a defect.
pub fn find_crashes(fleet: &Fleet) -> Result<()> {
    const CRASHES: [&str; 3] = ["panicked at", "BUG REPORT START", "ASSERTION FAILED"];
    // The gateway counts as the last node.
    let servers = fleet.nodes.iter().map(|node| &node.server).chain(&fleet.gateway);
    for (node, text) in servers.map(cluster::Server::log_text).enumerate() {
        let (mut is_expected, mut is_defect) = (false, false);
        for line in text.lines() {
            is_expected = announces_crash(line) || is_expected && !line.contains(" is starting ");
            // The report of an assertion has two of the marks.
            is_defect = defects::announces_crash(line) || is_defect && !line.contains(" is starting ");
            let is_explained = line.contains("BUG REPORT START") && std::mem::take(&mut is_expected);
            let is_explained = is_explained || is_defect && !line.contains(CRASHES[0]);
            if !is_explained && CRASHES.iter().any(|mark| line.contains(mark)) {
                return Err(Violation::Crash { node, line: line.to_owned() });
            }
        }
    }
    Ok(())
}

/// `flipped` bits were flipped in these logs. One in a record that is no longer needed stays until its segment is reused.
///
/// # Errors
/// When a log has any other damage, or two logs have different entries at one index.
pub fn compare(logs: &[impl AsRef<Path>], mut flipped: u64) -> Result<()> {
    let logs: Vec<&str> =
        logs.iter().map(|it| it.as_ref().to_str().expect("a path of a test is UTF-8")).collect();
    for log in &logs {
        let Some(output) = failure_of(&["verify", log]) else { continue };
        let damage: Vec<&str> = output.lines().filter(|line| line.starts_with("damage:")).collect();
        let is_harmless = !damage.is_empty() && damage.iter().all(|it| it.ends_with("so nothing is missing"));
        match flipped.checked_sub(damage.len() as u64).filter(|_| is_harmless) {
            Some(rest) => flipped = rest,
            None => return Err(Violation::Logs { command: format!("verify {log}"), output }),
        }
    }
    logs[1..].iter().try_for_each(|log| {
        let arguments = ["diff", logs[0], log];
        failure_of(&arguments)
            .map_or(Ok(()), |output| Err(Violation::Logs { command: arguments.join(" "), output }))
    })
}

/// What `raftlog-tool` has printed, if it fails.
fn failure_of(arguments: &[&str]) -> Option<String> {
    let output = raftlog_tool(arguments);
    (!output.status.success())
        .then(|| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}
