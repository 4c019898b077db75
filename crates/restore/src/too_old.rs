//! The error for a time that lies before everything in this node's log and backups.

use crate::moment::local;

/// Times are seconds since 1970.
pub struct TooOld {
    wanted: i64,
    earliest: i64,
    /// What reaches back to `earliest`.
    source: &'static str,
}

impl TooOld {
    /// `in_log` and `in_backups` are the earliest times that each can restore. Returns `None` if neither is known, or if
    /// `wanted` is not before them, so that its age is not the reason.
    pub fn of(wanted: i64, in_log: Option<i64>, in_backups: Option<i64>) -> Option<TooOld> {
        let sources = [in_log.map(|time| (time, "log")), in_backups.map(|time| (time, "backups"))];
        let (earliest, source) = sources.into_iter().flatten().min()?;
        (wanted < earliest).then_some(TooOld { wanted, earliest, source })
    }

    /// `further` is the address of a member that reaches further back than this node.
    pub fn message(&self, further: Option<&str>) -> String {
        let otherwise = match further {
            Some(address) => format!("ask {address}, which reaches further back"),
            None => "restore an older dump, if you have one, by RAFT.RESTORE BACKUP".into(),
        };
        format!(
            "{} is not covered: the earliest time that this node can restore is {}, from its {}. Choose that time or \
             a later one, or {otherwise}",
            local(self.wanted),
            local(self.earliest),
            self.source
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_wanted_time_the_earliest_one_and_what_to_do() {
        let [wanted, saved, logged] = [100, 200, 300].map(local);
        assert_eq!(
            TooOld::of(100, Some(300), Some(200)).unwrap().message(None),
            format!(
                "{wanted} is not covered: the earliest time that this node can restore is {saved}, from its backups. \
                 Choose that time or a later one, or restore an older dump, if you have one, by RAFT.RESTORE BACKUP"
            )
        );
        assert_eq!(
            TooOld::of(100, Some(300), None).unwrap().message(Some("b:6379")),
            format!(
                "{wanted} is not covered: the earliest time that this node can restore is {logged}, from its log. \
                 Choose that time or a later one, or ask b:6379, which reaches further back"
            )
        );
    }

    #[test]
    fn only_a_time_before_both_the_log_and_the_backups_is_too_old() {
        assert!(TooOld::of(199, Some(300), Some(200)).is_some());
        assert!(TooOld::of(200, Some(300), Some(200)).is_none());
        assert!(TooOld::of(250, Some(200), Some(300)).is_none());
        assert!(TooOld::of(100, None, None).is_none());
    }
}
