//! What a cluster's leader does for the steps of `RAFT.GROUP FORM`. The node that sends the steps
//! (`groups/admin/form/`) may be any node.

use super::founding::check_server;
use super::{Context, GroupServer, readable, source, store};
use crate::call::{Words, malformed, text};
use crate::step::FormStep;
use redisraft_frontend::slots::{Map, Slots};
use redisraft_net::client::CallError;
use redisraft_resp::key_slot;

pub fn take(server: &mut impl GroupServer, context: &Context, step: &FormStep) -> Result<Words, CallError> {
    match step {
        FormStep::Candidate => {
            let alone = Map::new("none", "alone", &context.status.cluster_id, context.nodes());
            let stored = server.map().map(|map| map.encode()).unwrap_or_default();
            Ok(vec![alone.encode(), text(check_server(server, context)?), stored])
        }
        FormStep::Census { slots, cursor } => {
            let mut found = Vec::new();
            let cursor = source::scan(server, slots, *cursor, |_, keys| {
                found.extend(keys.iter().map(|key| key_slot(key)));
                Ok(false)
            })?;
            Ok(vec![text(Slots::of(found.into_iter().map(|slot| (slot, slot)))), text(cursor)])
        }
        FormStep::Become { map, is_empty } => {
            become_group(server, context, &Map::decode(map)?, *is_empty).map(|()| Vec::new())
        }
        FormStep::Prepare { .. } => Err(malformed()),
    }
}

fn become_group(
    server: &mut impl GroupServer,
    context: &Context,
    first: &Map,
    is_empty: bool,
) -> Result<(), CallError> {
    let (cluster_id, former) = (&context.status.cluster_id, server.map());
    if first.is_suspended(cluster_id) {
        return Err(CallError::permanent("another cluster has this address by now"));
    }
    match former.as_deref().filter(|map| !map.is_suspended(cluster_id) && !map.own().has_left) {
        Some(map) if (&map.deployment, &map.name) == (&first.deployment, &first.name) => return Ok(()),
        Some(map) => return Err(format!("this cluster has become group {} meanwhile", map.name).into()),
        None => {}
    }
    let keys = check_server(server, context)?;
    if is_empty && keys > 0 {
        return Err(
            format!("this cluster was empty, and has got {keys} keys meanwhile: stop its clients").into()
        );
    }
    let map = first_map(first, former.as_deref(), keys > 0);
    store(server, readable(map)?);
    Ok(())
}

/// Adapts the planned map to this cluster's keys. The keys in other groups' slots are marked for clean-up, with two
/// exceptions. Orphaned keys stay orphaned. Keys also become orphaned if their slot has changed its owner
/// since an interrupted `FORM`, because no other group has those keys.
fn first_map(first: &Map, former: Option<&Map>, has_keys: bool) -> Map {
    let (had, orphaned) = match former {
        _ if !has_keys => Default::default(),
        Some(former) => (former.owned().union(&former.hidden()), former.orphaned.clone()),
        None => (Slots::all(), Slots::default()),
    };
    let foreign = had.difference(&first.owned());
    let orphaned = foreign.intersection(&orphaned.union(&first.owners.slots_since(2)));
    Map {
        fences: former.map_or(0, |former| former.fences + 1),
        fence: None,
        arriving: None,
        to_clean_up: foreign.difference(&orphaned),
        orphaned,
        ..first.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_frontend::slots::sample;

    #[test]
    fn foreign_keys_are_cleaned_up_unless_no_other_group_has_them() {
        let slots = |text: &str| text.parse::<Slots>().unwrap();
        let mut first = sample::map();
        first.owners = first.owners.with(&slots("100-199,500-599"), "b", 1);
        let former = Map { orphaned: slots("100-109"), to_clean_up: slots("110-119"), ..sample::map() };
        let left = |former, has_keys| {
            let map = first_map(&first, former, has_keys);
            assert_eq!(map.defect(), None);
            format!("{} {}", map.to_clean_up, map.orphaned)
        };
        assert_eq!(left(None, false), "none none");
        assert_eq!(left(None, true), "100-199,500-599 300");
        assert_eq!(left(Some(&former), true), "110-119,500-599 100-109");
    }
}
