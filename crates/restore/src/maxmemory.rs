//! Checks that a restored dataset fits into the `maxmemory` of its new cluster, which would otherwise evict keys as
//! soon as it leads.

use crate::past::PastServer;
use redisraft_model::records::restore_point::MAXMEMORY_NOTE;
use redisraft_model::settings::Unit;
use redisraft_model::shared_config::State;
use redisraft_resp::{info_databases, info_field};
use redisraft_text::size;

const MAXMEMORY: &str = "maxmemory";
const POLICY: &str = "maxmemory-policy";

/// The size of a dataset in the temporary server.
#[derive(Clone, Copy, Debug)]
pub struct Footprint {
    bytes: u64,
    has_expiries: bool,
}

impl Footprint {
    pub(super) fn of(server: &mut PastServer) -> Result<Footprint, String> {
        let info = server.call(&[b"INFO", b"memory"])?.text().unwrap_or_default();
        let bytes = info_field(&info, "used_memory").and_then(|bytes| bytes.parse().ok());
        let bytes = bytes.ok_or("the temporary server does not tell its used_memory")?;
        let keyspace = server.call(&[b"INFO", b"keyspace"])?.text().unwrap_or_default();
        let has_expiries = info_databases(&keyspace).any(|database| database.count("expires") > 0);
        Ok(Footprint { bytes, has_expiries })
    }
}

/// A server's `maxmemory`, which is 0 without a limit, and its `maxmemory-policy`.
#[derive(Clone, Debug)]
pub struct Limit {
    bytes: u64,
    policy: String,
}

impl Limit {
    /// `setting` is `CONFIG GET`.
    pub fn read(setting: impl Fn(&str) -> Result<String, String>) -> Result<Limit, String> {
        let bytes = setting(MAXMEMORY)?;
        let bytes = bytes.parse().map_err(|_| format!("{MAXMEMORY} '{bytes}' is not a number"))?;
        Ok(Limit { bytes, policy: setting(POLICY)? })
    }
}

/// Returns lines for the administrator, or refuses a restore that would lose keys. `shared` has the restored settings,
/// if there are any, which replace the node's `own`. If the dataset nearly fills the restored limit and the node's
/// limit is larger, the node's limit is kept.
pub fn fit(
    dataset: Footprint,
    own: &Limit,
    shared: Option<&mut State>,
    is_forced: bool,
) -> Result<Vec<String>, String> {
    let (mut limit, mut source, mut lines) = (own.clone(), "on this node", Vec::new());
    if let Some(State { settings, .. }) = shared {
        limit.policy = settings.get(POLICY).unwrap_or(&own.policy).clone();
        // A shared setting is stored as it was typed.
        match settings.get(MAXMEMORY).and_then(|typed| Unit::Bytes.parse(typed).ok()) {
            // A node needs some memory beside its dataset.
            Some(former @ 1..) if own.bytes > former && dataset.bytes > former / 10 * 9 => {
                settings.insert(MAXMEMORY.into(), own.bytes.to_string());
                let [own, former] = [own.bytes, former].map(size);
                lines.push(format!(
                    "{MAXMEMORY_NOTE}this node's {own}, because the data fills the {former} of the backups"
                ));
            }
            Some(former) => (limit.bytes, source) = (former, "in the backups"),
            None => {}
        }
    }
    if limit.bytes == 0 || dataset.bytes <= limit.bytes {
        return Ok(lines);
    }
    let excess =
        format!("the data takes {}, and maxmemory is {} {source}", size(dataset.bytes), size(limit.bytes));
    let policy = limit.policy;
    let evicts = policy.starts_with("allkeys") || policy.starts_with("volatile") && dataset.has_expiries;
    if evicts && !is_forced {
        return Err(format!(
            "{excess}, so {policy} would evict keys. Give the new nodes a larger maxmemory, or add FORCE to lose these \
             keys"
        ));
    }
    let effect = if evicts { "keys are evicted" } else { "writes are refused until you raise it" };
    lines.push(format!("{MAXMEMORY_NOTE}WARNING: {excess}, so {effect}"));
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome for 100 MiB of data, and the shared limit afterwards. Limits are in MiB.
    fn outcome(own: u64, former: Option<u64>, policy: &str, is_forced: bool) -> (String, Option<u64>) {
        let mut shared = former.map(|former| {
            let mut shared = State::default();
            shared.settings.insert(MAXMEMORY.into(), format!("{former}mb"));
            shared.settings.insert(POLICY.into(), policy.into());
            shared
        });
        let own = Limit { bytes: own << 20, policy: former.map_or(policy, |_| "noeviction").into() };
        let dataset = Footprint { bytes: 100 << 20, has_expiries: false };
        let text = fit(dataset, &own, shared.as_mut(), is_forced)
            .map_or_else(|it| format!("ERR {it}"), |it| it.concat());
        (text, shared.map(|it| Unit::Bytes.parse(&it.settings[MAXMEMORY]).unwrap() >> 20))
    }

    #[test]
    fn larger_limit_of_the_node_stays_only_if_the_data_fills_the_restored_limit() {
        for (own, former, kept) in
            [(900, 60, 900), (900, 105, 900), (900, 200, 200), (50, 200, 200), (50, 0, 0)]
        {
            let (text, limit) = outcome(own, Some(former), "allkeys-lru", false);
            assert_eq!(
                (limit, text.starts_with(MAXMEMORY_NOTE), text.is_empty()),
                (Some(kept), kept == own, kept != own)
            );
        }
    }

    #[test]
    fn eviction_needs_force_and_other_excess_is_a_warning() {
        for (own, former, place) in [
            (60, None, "60 MiB on this node"),
            (0, Some(60), "60 MiB in the"),
            (80, Some(60), "80 MiB on this"),
        ] {
            let text = |policy, is_forced| outcome(own, former, policy, is_forced).0;
            let refusal = text("allkeys-lru", false);
            assert!(refusal.starts_with("ERR") && refusal.contains(place), "{refusal}");
            assert!(text("allkeys-lru", true).ends_with("keys are evicted"));
            assert!(
                ["noeviction", "volatile-lru"].iter().all(|it| text(it, false).ends_with("you raise it"))
            );
        }
    }
}
