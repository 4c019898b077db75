//! Lets nodes bootstrap or join a cluster by themselves, from `raft.seeds` and `raft.bootstrap`.
//!
//! A node outside any cluster repeatedly asks all seeds for their [`Standing`], and joins if one is a member. Otherwise
//! the fresh seeds elect a founder: each gives its *bootstrap vote* to the lowest seed that it sees and that
//! can found a cluster. A seed with enough votes runs `INIT`.
//!
//! * F1 A vote is durable before any other node sees it.
//! * F2 A seed that has voted for another seed never founds a cluster.
//! * F3 A vote changes only after the seed that it names has itself voted.
//! * F4 A seed founds with `raft.bootstrap` supporters, counting itself. That is more than half of the seeds.
//!
//! Two founders would have a supporter in common (F4). That supporter must have changed its vote from the first
//! founder to the second. So the first founder had itself voted (F3), and cannot have founded (F2). The argument
//! needs no clock, and holds however old the answers are.
//!
//! A seed that has been a member is not fresh, even without its log ([`Traces`]). No cluster is founded beside such a
//! seed, nor beside one with another `raft.cluster-name`.

mod election;
mod small_file;
mod standing;
mod traces;
mod vote;

pub use election::{Answers, Step, next_step};
pub use standing::{SeedStage, Standing};
pub use traces::Traces;
pub use vote::VoteFile;

use redisraft_model::cluster::address;
use redisraft_model::settings::Settings;
use redisraft_net::client::{Client, ErrorCode};
use redisraft_resp::Reply;

/// The settings that all electors must share. A vote is valid only under the terms that it was cast with.
pub fn terms(settings: &Settings) -> String {
    format!("{}/{}", address::list(&settings.seeds).join(","), settings.bootstrap)
}

/// Asks all seeds at once, and returns this node's next step. Blocks.
pub fn survey(own: &Standing, settings: &Settings, client: &Client) -> Step {
    election::next_step(own, settings.bootstrap as usize, &ask_all(address::list(&settings.seeds), client))
}

/// Asks these seeds at once for their standings. Blocks.
pub fn ask_all(seeds: Vec<String>, client: &Client) -> Answers {
    let answers = redisraft_threads::map("raft-seed", &seeds, |seed| ask(seed, client));
    seeds.into_iter().zip(answers).collect()
}

fn ask(seed: &str, client: &Client) -> Result<Standing, String> {
    let unknown = |reason: String| Standing { stage: SeedStage::Busy(reason), ..Standing::default() };
    Ok(match client.call(seed, &["RAFT.NODE", "STANDING"])?.1 {
        Reply::Bulk(text) => {
            Standing::decode(&text).unwrap_or_else(|| unknown("gives an unreadable answer".into()))
        }
        Reply::Error(error) if ErrorCode::of(&error).lacks_rights() => {
            unknown(format!("refuses: {error} (set raft.cluster-user and raft.cluster-password)"))
        }
        Reply::Error(error) => unknown(format!("refuses: {error}")),
        _ => unknown("gives an unreadable answer".into()),
    })
}
