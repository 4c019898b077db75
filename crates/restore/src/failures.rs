//! Judges the commands that the temporary server has refused. It skips such a command in its input, and says so only in
//! its log. The records about failures stand in that log too: see `frontend/replay/append_only.rs`.

use redisraft_model::records::failures::Record;

const OTHER_WAYS: &str = "Take an earlier moment, or one after the next backup. With raft.skip-failing-commands yes the \
                          result may lack writes";

/// Fails if, by the temporary server's `log`, its dataset lacks writes.
pub fn check(log: &str) -> Result<(), String> {
    let mut failed: Vec<(&str, &str)> = Vec::new();
    for line in log.lines() {
        match (line.rsplit_once("' after processing the command "), record(line)) {
            (_, Some(Record::Mended { commands })) => {
                // The server does not say which command of a transaction has failed.
                let is_mended = |name: String| name == "exec" || commands.split(' ').any(|it| it == name);
                failed.retain(|(_, command)| !is_mended(name_of(command)))
            }
            // Even if this server has executed the lost write, the cluster has gone on without it.
            (_, Some(Record::Lost(loss))) => {
                return Err(format!(
                    "the cluster has lost writes before that moment (loss {}). {OTHER_WAYS}",
                    loss.number
                ));
            }
            (_, Some(Record::Gap)) if let Some((_, command)) = failed.last() => {
                return Err(format!(
                    "no server can execute a logged {command} before that moment. {OTHER_WAYS}"
                ));
            }
            (Some((error, command)), None) if !is_intended(error) => failed.push((error, command)),
            _ => {}
        }
    }
    // Modules replicate commands that have failed, and their commands have a dot in the name.
    match failed.iter().find(|(_, command)| !command.contains('.')) {
        None => Ok(()),
        Some((error, _)) if error.contains("DB index is out of range") => {
            Err("the cluster had more databases than this server: raise the setting databases".into())
        }
        Some((_, command)) => Err(format!(
            "the temporary server has refused a logged {command}, so the result would lack writes: use the server \
             version and the modules that the cluster had"
        )),
    }
}

/// Since Valkey 9.1 a module runs the scripts, and its name stands before what they log.
fn record(line: &str) -> Option<Record> {
    let message = line.split_once(" # ")?.1;
    let of_module = message.strip_prefix('<').and_then(|rest| rest.split_once("> "));
    Record::of_word(of_module.map_or(message, |(_, text)| text))
}

/// `frontend/replay/append_only.rs` repeats an `XADD` on purpose. Release 0.1 has logged some `MOVE` and `COPY` in the
/// wrong database: see `node/replication/expected_errors.rs`.
fn is_intended(error: &str) -> bool {
    error.contains("XADD is equal or smaller") || error.contains("objects are the same")
}

/// The server writes a command as `'rename'` or `'xgroup|create'`.
fn name_of(command: &str) -> String {
    command.trim_matches('\'').split('|').next().unwrap_or_default().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(events: &str) -> Result<(), String> {
        let line = |event: &str| match event.strip_prefix('!') {
            Some(name) => format!("1:M # == CRITICAL == 'ERR no' after processing the command '{name}'\n"),
            None => format!("1:M # raft failure {event}\n"),
        };
        check(&events.split(',').map(line).collect::<String>())
    }

    #[test]
    fn a_failure_is_harmless_only_if_a_later_record_names_its_command() {
        assert_eq!(checked("!rename,!xgroup|create,!exec,mended rename xgroup,gap"), Ok(()));
        for events in ["!rename", "mended rename,!rename", "!rename,mended set"] {
            assert!(
                checked(events).is_err_and(|error| error.contains("refused a logged 'rename'")),
                "{events}"
            );
        }
    }

    #[test]
    fn refused_write_fails_the_load_unless_its_error_is_expected() {
        let check = |error, command| {
            let start = "== CRITICAL == This server is sending an error to its AOF-loading-client";
            super::check(&format!("{start}: '{error}' after processing the command '{command}'"))
        };
        assert!(check("-ERR syntax error", "bitop").is_err_and(|it| it.contains("a logged 'bitop'")));
        assert!(check("Invalid stream ID specified as stream command argument", "xadd").is_err());
        let repeated = "The ID specified in XADD is equal or smaller than the target stream top item";
        assert_eq!(check(repeated, "xadd").and(check("non scaling filter is full", "bf.madd")), Ok(()));
        assert_eq!(check("source and destination objects are the same", "move"), Ok(()));
    }

    #[test]
    fn the_failure_of_another_module_counts_if_a_gap_follows() {
        assert_eq!(checked("!bf.madd"), Ok(()));
        assert!(checked("!bf.madd,gap").is_err_and(|error| error.contains("logged 'bf.madd'")));
    }

    #[test]
    fn a_record_counts_also_if_a_module_has_logged_it() {
        assert!(check("1:M # <lua> raft failure lost 7 text").is_err_and(|error| error.contains("(loss 7)")));
    }

    #[test]
    fn no_log_is_executed_across_a_loss() {
        assert!(checked("lost 7 text").is_err_and(|error| error.contains("(loss 7)")));
    }
}
