//! What a client sees does not depend on who shares its connection to the leader.
//!
//! A *tenant* is a [twin](super::twin) at the gateway with a user of its own, who lacks some rights. Each tenant has a
//! [disturber](super::disturber) beside it. A tenant is judged like any twin: no disturbance is an excuse.

use std::time::Duration;

use crate::features::Feature;
use crate::fleet::INFO_PATIENCE;
use crate::plan::Plan;
use crate::roster::Roster;
use crate::threads::{Worker, within};
use cluster::Setup;

#[derive(Clone, Copy)]
pub(super) struct Tenant {
    /// The user and its password.
    pub login: [&'static str; 2],
    rights: &'static str,
}

/// The twins' scripts write hashes, and only the leader can deny that.
pub(super) const TENANTS: [Tenant; 3] = [
    Tenant { login: ["admin", "of-admin"], rights: "~* &* +@all" },
    Tenant { login: ["shop", "of-shop"], rights: "~patient:* resetchannels +@all -@hash" },
    Tenant { login: ["blog", "of-blog"], rights: "%R~* %W~patient:*[^t] %W~patient:*:count &* +@all -zadd" },
];

/// The members' `client-query-buffer-limit`, `proto-max-bulk-len` and `client-output-buffer-limit normal`.
pub(super) const MAX_QUERY_BYTES: usize = 1 << 20;
pub(super) const MAX_WORD_BYTES: usize = 2 << 20;
pub(super) const MAX_OUTPUT_BYTES: usize = 2 << 20;
/// The server's default of `client-query-buffer-limit`.
const DEFAULT_QUERY_BYTES: usize = 1 << 30;
/// A node that has started again gets its limits within this time.
const PERIOD: Duration = Duration::from_millis(500);

/// The values of the setting `user`.
fn users() -> [String; 3] {
    TENANTS.map(|Tenant { login: [user, password], rights }| format!("{user} on >{password} {rights}"))
}

/// Gives a gateway or a plain server the users of the tenants.
pub fn with_users(setup: Setup) -> Setup {
    users().iter().fold(setup, |setup, user| setup.server_arguments(&format!("--user {user}")))
}

/// The lines of a member's configuration file. `proto-max-bulk-len` is among them, because it may be shared.
pub fn settings_of_members(plan: &Plan) -> Vec<(&'static str, String)> {
    let limit = ("proto-max-bulk-len", MAX_WORD_BYTES.to_string());
    let lines = users().map(|user| ("user", user)).into_iter().chain([limit]);
    lines.filter(|_| plan.has(Feature::Forwarding)).collect()
}

/// Keeps the limits on the members' buffers in force while the tenants work. The judges at the end of a round need
/// more room.
pub(super) struct Limits(Worker<Roster>);

/// Returns whether the node has the limits, or does not run.
fn set_limits(roster: &Roster, port: u16, query_bytes: usize, output_bytes: usize) -> bool {
    let (query, output) = (query_bytes.to_string(), format!("normal {output_bytes} 0 0"));
    let command =
        ["CONFIG", "SET", "client-query-buffer-limit", &query, "client-output-buffer-limit", &output];
    let reply = roster.ask_words(port, &command, INFO_PATIENCE);
    reply.map_or_else(|| roster.open(port, INFO_PATIENCE).is_none(), |reply| reply.is_ok())
}

impl Limits {
    pub fn impose(roster: Roster) -> Limits {
        Limits(Worker::start(move |goes_on| {
            while goes_on() {
                for port in roster.ports() {
                    set_limits(&roster, port, MAX_QUERY_BYTES, MAX_OUTPUT_BYTES);
                }
                std::thread::sleep(PERIOD);
            }
            roster
        }))
    }

    /// A node that does not answer within `bound` is left to the later judges.
    pub fn lift(self, bound: Duration) {
        let roster = self.0.stop();
        for port in roster.ports() {
            within(bound, || set_limits(&roster, port, DEFAULT_QUERY_BYTES, 0).then_some(()));
        }
    }
}
