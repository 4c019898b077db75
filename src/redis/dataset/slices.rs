//! Reads the slices of the periodic comparison on the main thread: at the end of a leader's turn, or at `RAFT.DIGEST` in
//! a follower's feed. `model/dataset/slices/` decides what is read.

use crate::redis::dataset::module_values::{self, LongValues};
use crate::redis::sys::api::Ctx;
use crate::redis::sys::internals::values::{Databases, Functions, Key, Open};
use crate::redis::sys::probes;
use redisraft_model::bridge::{Bridge, Epoch, ToNode};
use redisraft_model::dataset::slices::other_types::READING_VERSION;
use redisraft_model::dataset::slices::{
    self, Hasher, Keyspace, Order, SLICE_US, Shape, Slice, Unread, Value,
};
use redisraft_model::server::version::Server;
use redisraft_model::time::clock;
use std::cell::{OnceCell, Ref, RefCell};
use std::sync::Arc;

pub struct Slicer {
    bridge: Arc<Bridge>,
    server: Option<Server>,
    /// `None` if this server cannot be read in slices.
    functions: OnceCell<Option<Functions>>,
    long_values: LongValues,
    /// The epoch, attempt and order that the raft thread has given for the end of this turn.
    due: RefCell<Option<(Epoch, u64, Order)>>,
}

impl Slicer {
    pub fn new(bridge: Arc<Bridge>, server: Option<Server>) -> Slicer {
        let (functions, long_values, due) = Default::default();
        Slicer { bridge, server, functions, long_values, due }
    }

    pub fn ask(&self, epoch: Epoch, attempt: u64, order: Order) {
        self.due.replace(Some((epoch, attempt, order)));
    }

    /// Drops an order, because the next node in this process numbers its attempts from the start.
    pub fn forget(&self) {
        self.due.take();
    }

    /// Reads a slice if one was ordered in the leadership `epoch`. Returns the attempt, which belongs in the next mark.
    pub fn read_if_due(&self, ctx: &Ctx, epoch: Epoch) -> Option<u64> {
        let (wanted, attempt, order) = self.due.take()?;
        self.read(ctx, attempt, (wanted == epoch).then_some(order)).then_some(attempt)
    }

    /// Tells the raft thread the result, and returns whether there is a slice. `None`: the dataset must not be compared.
    pub fn read(&self, ctx: &Ctx, attempt: u64, order: Option<Order>) -> bool {
        let slice = order.ok_or(Unread::NotNow).and_then(|order| self.carry_out(ctx, order));
        let is_read = slice.is_ok();
        self.bridge.tell_raft(ToNode::Sliced { attempt, slice: slice.map(Box::new) });
        is_read
    }

    fn carry_out(&self, ctx: &Ctx, order: Order) -> Result<Slice, Unread> {
        let (began_us, server) = (clock::now_us(), self.server.ok_or(Unread::Unable)?);
        let loss = "datasets are compared by forks, and not in slices";
        let find = || probes::probe("slices", loss, || Functions::find(ctx, server));
        let functions = self.functions.get_or_init(find).as_ref().ok_or(Unread::Unable)?;
        let keys =
            Keys { ctx, server, databases: Databases::new(ctx, functions), long_values: &self.long_values };
        let is_late = || clock::now_us() - began_us >= SLICE_US;
        let slice = ctx.in_database(ctx.selected_database(), || slices::carry_out(&keys, order, is_late));
        Ok(Slice { took_us: clock::now_us() - began_us, ..slice.ok_or(Unread::NotNow)? })
    }
}

struct Keys<'c> {
    ctx: &'c Ctx,
    server: Server,
    databases: Databases<'c>,
    long_values: &'c LongValues,
}

struct Found<'k> {
    keys: &'k Keys<'k>,
    key: Key<'k>,
    /// `None` once commands have read the value.
    open: RefCell<Option<Open<'k>>>,
}

impl<'k> Found<'k> {
    fn value(&self) -> Ref<'_, Open<'k>> {
        Ref::map(self.open.borrow(), |open| open.as_ref().expect("an opaque part is read last"))
    }
}

impl Keyspace for Keys<'_> {
    type Value<'k>
        = Found<'k>
    where
        Self: 'k;

    fn databases(&self) -> u32 {
        (0..).take_while(|database| self.ctx.has_database(*database)).count() as u32
    }

    fn size(&self, database: u32) -> u64 {
        self.databases.size(database)
    }

    fn scan(&self, database: u32, cursor: u64, names: &mut Vec<Vec<u8>>) -> u64 {
        self.databases.scan(database, cursor, names)
    }

    fn find(&self, database: u32, key: &[u8]) -> Option<Found<'_>> {
        let key = self.databases.key(database, key)?;
        Some(Found { keys: self, open: Some(key.open()?).into(), key })
    }

    fn readers(&self) -> u64 {
        let (Server { kind, version: [major, minor, _] }, mut hasher) = (self.server, Hasher::default());
        hasher.add(format!("{kind:?} {major}.{minor} {READING_VERSION}").as_bytes());
        for (name, version) in module_values::modules(self.ctx) {
            hasher.add(format!("{name} {version}").as_bytes());
        }
        hasher.digest()
    }
}

impl Value for Found<'_> {
    fn shape(&self) -> Shape {
        self.value().shape()
    }

    fn is_blessed(&self) -> bool {
        self.value().is_blessed()
    }

    fn memory_bytes(&self) -> u64 {
        self.value().memory_bytes()
    }

    fn string(&self, read: impl FnOnce(&[u8])) {
        self.value().string(read)
    }

    fn element(&self, index: i64, hasher: &mut Hasher) -> bool {
        self.value().element(index, hasher)
    }

    fn entries(&self, from: u128, hasher: &mut Hasher, goes_on: impl FnMut(u128, &mut Hasher) -> bool) {
        self.value().entries(from, hasher, goes_on)
    }

    fn scan(&self, cursor: u64, names: &mut Vec<Vec<u8>>) -> u64 {
        self.value().scan(cursor, names)
    }

    fn member(&self, name: &[u8], hasher: &mut Hasher) -> bool {
        self.value().member(name, hasher)
    }

    fn opaque(&self, from: u64, hasher: &mut Hasher) -> Result<Option<u64>, String> {
        self.open.take();
        module_values::read_part(self.keys.ctx, &self.key, from, hasher, self.keys.long_values)
    }
}
