//! Takes restore points. A restore point has one log index for each group, and all these indexes are from the same
//! moment.
//!
//! ```text
//!   the leader that takes the point            each group's leader
//!   MAP, SAVED, HOLD 0    ------------------>  answers, and takes backups?      no client waits yet
//!   HOLD                  ------------------>  the end of its log               new writes wait
//!                      (the moment of the point)
//!   RELEASE               ------------------>  the end again, once committed    they go on
//!   MAP                   ------------------>  still the same groups?
//!   LOG, SAVED            ------------------>  logs the point; its backups save it
//! ```
//!
//! Each step of the diagram is sent to all groups at once, after all groups have answered the previous step.
//!
//! * K15 A point is logged only if each group's log had the same last index and the same leader in two readings: one
//!   before the point's moment and one after it.
//! * K16 A point names every group that the deployment had at that moment.
//! * K17 A log is held only if all groups have just answered, and the slowest answer took less time than the hold may
//!   last.
//!
//! So a point includes exactly the entries that were in some log at its moment. Every write that had been acknowledged
//! to a client or a group by then is included, and no write that began later is. The same holds for moves of slots,
//! because they consist of writes. A failover, or a hold that ends too early, makes the two readings differ, which only
//! costs another attempt.
//!
//! `take.rs` runs these rounds, `step.rs` has a leader's part in them, and `schedule.rs` decides when a point is due.
//! Only `run.rs` has threads and sockets.

mod run;
mod schedule;
mod step;
mod take;
#[cfg(test)]
mod tests;

pub(super) use run::Scheduled;
pub use run::back_up_all;
pub use step::PointStep;
