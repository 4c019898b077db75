//! The package's timer, which runs `redis-raft renew --due` each minute.

use std::process::{Command, Stdio};

use super::layout::Layout;
use crate::{Result, note};

const TIMER: &str = "redis-raft-renew.timer";

pub fn enable(layout: &Layout) -> Result<()> {
    if !layout.has_systemd() {
        note(&format!(
            "\nThis line ends expired tokens, and follows the cluster's members and certificates. Have cron run it \
             each minute:\n    {} renew --due",
            layout.program()
        ));
        return Ok(());
    }
    let output = Command::new("systemctl").args(["enable", "--now", TIMER]).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run systemctl: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!(
            "`systemctl enable --now {TIMER}` failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}
