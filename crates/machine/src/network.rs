//! How many TCP segments the host sends again, according to the kernel's statistics. In a container they are those of
//! its network namespace.

use crate::memory::Files;

#[derive(Default)]
pub struct Segments {
    seen: Option<(u64, u64)>,
}

impl Segments {
    /// Returns how many segments were sent for the first time since the last call, and how many were retransmitted.
    pub fn take(&mut self, files: Files) -> Option<(u64, u64)> {
        // The parser of `procfs` demands the counters of UDP-Lite, which newer kernels do not have.
        let text = files("/proc/self/net/snmp".as_ref())?;
        let mut lines = text.lines().filter(|line| line.starts_with("Tcp:"));
        let (names, values) = (lines.next()?, lines.next()?);
        let counter = |name: &str| {
            let (_, value) = names.split(' ').zip(values.split(' ')).find(|(column, _)| *column == name)?;
            value.parse::<u64>().ok()
        };
        let (sent, resent) = (counter("OutSegs")?, counter("RetransSegs")?);
        let (former_sent, former_resent) = self.seen.replace((sent, resent))?;
        sent.checked_sub(former_sent).zip(resent.checked_sub(former_resent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_kernel_tells_its_segments_from_the_second_call_on() {
        let mut segments = Segments::default();
        let mut take = || segments.take(&|path| std::fs::read_to_string(path).ok());
        assert!(take().is_none() && take().is_some());
    }
}
