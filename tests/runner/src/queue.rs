//! Decides which job starts next. It does no I/O.

use std::collections::VecDeque;

use crate::parts::{Part, Share};

struct Entry<J> {
    part: Part,
    /// `None` until the part's needs have passed, because its tests cannot be listed before they are built.
    waiting: Option<VecDeque<J>>,
    running: usize,
    has_failed: bool,
}

impl<J> Entry<J> {
    fn has_ended(&self) -> bool {
        self.running == 0 && self.waiting.as_ref().is_some_and(VecDeque::is_empty)
    }
}

pub struct Queue<J> {
    entries: Vec<Entry<J>>,
    slots: usize,
    cores: usize,
}

impl<J> Queue<J> {
    pub fn new(parts: &[Part], slots: usize, cores: usize) -> Self {
        let entry = |part: &Part| Entry { part: *part, waiting: None, running: 0, has_failed: false };
        Self { entries: parts.iter().map(entry).collect(), slots, cores }
    }

    /// Asks for the jobs of each part whose needs have now passed. A part without jobs has failed.
    pub fn admit(&mut self, mut jobs_of: impl FnMut(Part) -> Vec<J>) {
        for position in 0..self.entries.len() {
            let Entry { part, waiting: None, .. } = self.entries[position] else { continue };
            if part.needs.iter().all(|need| self.verdict(need) == Some(true)) {
                let jobs = jobs_of(part);
                self.entries[position].has_failed = jobs.is_empty();
                self.entries[position].waiting = Some(jobs.into());
            }
        }
    }

    /// The next job, if there is room for it. A small job never overtakes a large one, which would otherwise run last.
    pub fn start_next(&mut self) -> Option<J> {
        let position = [false, true].into_iter().find_map(|is_idle| {
            let first = self.entries.iter().position(|entry| {
                let has_jobs = entry.waiting.as_ref().is_some_and(|jobs| !jobs.is_empty());
                has_jobs && (entry.part.share == Share::Idle) == is_idle
            });
            first.filter(|first| self.has_room(self.entries[*first].part.share))
        })?;
        self.entries[position].running += 1;
        self.entries[position].waiting.as_mut()?.pop_front()
    }

    fn has_room(&self, share: Share) -> bool {
        let (mut slots, mut idle_jobs) = (0, 0);
        for entry in &self.entries {
            match entry.part.share {
                Share::Slots(each) => slots += each * entry.running,
                Share::Idle => idle_jobs += entry.running,
            }
        }
        match share {
            Share::Slots(wanted) => slots == 0 || slots + wanted <= self.slots,
            Share::Idle => idle_jobs < self.cores,
        }
    }

    /// Records the end of one job of a part.
    pub fn finish(&mut self, part: &str, has_passed: bool) {
        let entry =
            self.entries.iter_mut().find(|entry| entry.part.name == part).expect("a part of this queue");
        entry.running -= 1;
        entry.has_failed |= !has_passed;
    }

    /// Whether a part has passed, or `None` if it has not ended.
    pub fn verdict(&self, part: &str) -> Option<bool> {
        let entry = self.entries.iter().find(|entry| entry.part.name == part)?;
        entry.has_ended().then_some(!entry.has_failed)
    }

    pub fn waiting_jobs(&self) -> usize {
        self.entries.iter().map(|entry| entry.waiting.as_ref().map_or(1, VecDeque::len)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::{command, idle};

    fn start_all(queue: &mut Queue<&'static str>) -> Vec<&'static str> {
        queue.admit(|part| vec![part.name]);
        std::iter::from_fn(|| queue.start_next()).collect()
    }

    #[test]
    fn jobs_start_in_order_as_slots_become_free_and_idle_jobs_take_no_slot() {
        let parts =
            [command("a", 1, ""), command("b", 2, ""), command("c", 1, ""), idle("d", ""), idle("e", "")];
        let mut queue = Queue::new(&parts, 2, 1);
        assert_eq!(start_all(&mut queue), ["a", "d"]);
        for (ended, next) in [("a", "b"), ("d", "e"), ("b", "c")] {
            queue.finish(ended, true);
            assert_eq!(start_all(&mut queue), [next]);
        }
    }

    #[test]
    fn a_part_runs_only_after_its_needs_have_passed() {
        for has_passed in [true, false] {
            let mut queue = Queue::new(&[idle("a", ""), Part { needs: &["a"], ..idle("b", "") }], 4, 2);
            assert_eq!(start_all(&mut queue), ["a"]);
            queue.finish("a", has_passed);
            assert_eq!(start_all(&mut queue) == ["b"], has_passed);
            assert_eq!(queue.verdict("b"), None);
        }
    }

    #[test]
    fn a_part_fails_if_one_job_fails_or_if_it_has_none() {
        let mut queue = Queue::new(&[idle("two", ""), idle("none", "")], 2, 1);
        queue.admit(|part| if part.name == "two" { vec![false, true] } else { Vec::new() });
        while let Some(has_passed) = queue.start_next() {
            queue.finish("two", has_passed);
        }
        assert_eq!([queue.verdict("two"), queue.verdict("none")], [Some(false); 2]);
    }
}
