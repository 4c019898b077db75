//! What the nodes leave behind when they are killed: their logs, and what their servers have printed.

use std::path::Path;

use crate::fleet::Fleet;
use crate::violation::{Result, Violation};
use cluster::damage::raftlog_tool;

/// # Errors
/// When a server has printed the report of a crash, also one that was started again since.
pub fn find_crashes(fleet: &Fleet) -> Result<()> {
    const CRASHES: [&str; 3] = ["panicked at", "BUG REPORT START", "ASSERTION FAILED"];
    for (node, text) in fleet.nodes.iter().map(|node| node.server.log_text()).enumerate() {
        if let Some(line) = text.lines().find(|line| CRASHES.iter().any(|mark| line.contains(mark))) {
            return Err(Violation::Crash { node, line: line.to_owned() });
        }
    }
    Ok(())
}

/// # Errors
/// When a log is damaged, or two logs have different entries at one index.
pub fn compare(logs: &[impl AsRef<Path>]) -> Result<()> {
    let logs: Vec<&str> =
        logs.iter().map(|it| it.as_ref().to_str().expect("a path of a test is UTF-8")).collect();
    let run = |arguments: &[&str]| {
        let output = raftlog_tool(arguments);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        output
            .status
            .success()
            .then_some(())
            .ok_or(Violation::Logs { command: arguments.join(" "), output: text })
    };
    logs.iter().try_for_each(|log| run(&["verify", log]))?;
    logs[1..].iter().try_for_each(|log| run(&["diff", logs[0], log]))
}
