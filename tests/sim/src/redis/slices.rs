//! Models `redis/dataset/slices.rs`: the real code of `model/dataset/slices/` reads the model's dataset.

use super::dataset::{Dataset, Item, MAP_DB, Value as Content, fnv};
use redisraft_model::bridge::{Bridge, Epoch, ToNode};
use redisraft_model::dataset::slices::{
    Hasher, Keyspace, Kind, Order, Shape, Slice, Unread, Value, carry_out,
};

/// The steps of a slice, the time that it takes, and the buckets of a database.
const STEPS: u32 = 64;
const TOOK_US: u64 = 400;
const BUCKETS: u64 = 4;

/// A key that the slices see otherwise than it is. All other judges would reject a dataset that really differs.
#[derive(Clone, Debug)]
pub struct Planted {
    pub database: u32,
    pub key: Vec<u8>,
    /// `None`: it is missing.
    pub item: Option<Item>,
}

#[derive(Default)]
pub struct Slicer {
    due: Option<(Epoch, u64, Order)>,
    /// The server cannot read slices, so each comparison forks.
    pub is_unable: bool,
    /// It lasts until the server loads another dataset.
    pub planted: Option<Planted>,
}

impl Slicer {
    pub fn ask(&mut self, epoch: Epoch, attempt: u64, order: Order) {
        self.due = Some((epoch, attempt, order));
    }

    /// Reads a slice if that was ordered and the leadership still holds: the attempt to be told in the stream.
    pub fn read_if_due(&mut self, epoch: Epoch, dataset: &Dataset, bridge: &Bridge) -> Option<u64> {
        let (wanted, attempt, order) = self.due.take()?;
        self.read(attempt, (wanted == epoch).then_some(order), dataset, bridge).then_some(attempt)
    }

    pub fn read(&self, attempt: u64, order: Option<Order>, dataset: &Dataset, bridge: &Bridge) -> bool {
        let order = if self.is_unable { Err(Unread::Unable) } else { order.ok_or(Unread::NotNow) };
        let (keys, mut steps, is_read) = (Keys(dataset, self.planted.as_ref()), 1.., order.is_ok());
        let slice = order.map(|order| {
            let slice = carry_out(&keys, order, || steps.next() == Some(STEPS)).expect("a slice");
            Box::new(Slice { took_us: TOOK_US, ..slice })
        });
        bridge.tell_raft(ToNode::Sliced { attempt, slice });
        is_read
    }
}

struct Keys<'d>(&'d Dataset, Option<&'d Planted>);

impl Keys<'_> {
    fn names(&self, database: u32) -> impl Iterator<Item = &[u8]> {
        let planted = self.1.filter(|planted| planted.database == database);
        let others = self.0.keys_in(database).filter(move |key| planted.is_none_or(|it| it.key != *key));
        others.chain(planted.filter(|it| it.item.is_some()).map(|it| &it.key[..]))
    }
}

impl Keyspace for Keys<'_> {
    type Value<'k>
        = &'k Item
    where
        Self: 'k;

    fn databases(&self) -> u32 {
        16.max(MAP_DB + 1)
    }

    fn size(&self, database: u32) -> u64 {
        self.names(database).count() as u64
    }

    fn scan(&self, database: u32, cursor: u64, names: &mut Vec<Vec<u8>>) -> u64 {
        names.extend(self.names(database).filter(|key| fnv(0, key) % BUCKETS == cursor).map(Vec::from));
        self.names(database).next().map_or(0, |_| (cursor + 1) % BUCKETS)
    }

    fn find(&self, database: u32, key: &[u8]) -> Option<&Item> {
        match self.1.filter(|planted| (planted.database, &planted.key[..]) == (database, key)) {
            Some(planted) => planted.item.as_ref(),
            None => self.0.item(database, key),
        }
    }

    fn readers(&self) -> u64 {
        unreachable!("the model has no other modules")
    }
}

impl Value for &Item {
    fn shape(&self) -> Shape {
        let (kind, length) = match &self.value {
            Content::Text(text) => (Kind::String, text.len()),
            Content::List(list) => (Kind::List, list.len()),
        };
        Shape { kind, length: length as u64, expires: self.expires_at_ms.is_some() }
    }

    fn memory_bytes(&self) -> u64 {
        8 * self.shape().length
    }

    fn string(&self, read: impl FnOnce(&[u8])) {
        let Content::Text(text) = &self.value else { panic!("a list is read as a string") };
        read(text);
    }

    fn element(&self, index: i64, hasher: &mut Hasher) -> bool {
        let Content::List(list) = &self.value else { panic!("a string is read as a list") };
        let index = if index < 0 { index + list.len() as i64 } else { index };
        list.get(index as usize).map(|element| hasher.add(element)).is_some()
    }

    fn entries(&self, _: u128, _: &mut Hasher, _: impl FnMut(u128, &mut Hasher) -> bool) {
        unreachable!("the model has no streams")
    }

    fn scan(&self, _: u64, _: &mut Vec<Vec<u8>>) -> u64 {
        unreachable!("the model has no sets or hashes")
    }

    fn member(&self, _: &[u8], _: &mut Hasher) -> bool {
        unreachable!("the model has no sets or hashes")
    }

    fn opaque(&self, _: u64, _: &mut Hasher) -> Result<Option<u64>, String> {
        unreachable!("the model has no other modules")
    }
}
