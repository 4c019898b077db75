//! Asks the seeds for `admin/second_cluster.rs`: before an `INIT`, and on a member whose cluster lacks some of them.

use crate::redis::admin::{Admin, seeds};
use crate::redis::config::module_settings;
use crate::redis::sys::api::Ctx;
use redisraft_admin::bootstrap::{self, Answers};
use redisraft_admin::second_cluster::{Watch, check_init};
use redisraft_model::cluster::address;
use redisraft_model::time::clock;
use std::cell::RefCell;
use std::net::{SocketAddr, ToSocketAddrs};
use std::thread::JoinHandle;

pub struct SecondCluster {
    /// The address that this node announces to clients.
    own_address: String,
    watch: RefCell<Watch>,
    survey: RefCell<Option<JoinHandle<Answers>>>,
}

impl SecondCluster {
    pub fn new(own_address: String) -> SecondCluster {
        SecondCluster { own_address, watch: RefCell::default(), survey: RefCell::default() }
    }

    /// Returns the check that precedes an `INIT`. It blocks until all other seeds have answered or timed out.
    pub fn check(
        &self,
        ctx: &Ctx,
        state: &'static Admin,
    ) -> impl FnOnce() -> Result<(), String> + Send + 'static {
        self.note_init();
        let (own, own_address) = (state.seeds.standing(ctx, state), self.own_address.clone());
        let (mut others, ask) = (address::list(&module_settings::current().seeds), survey(ctx));
        move || {
            // This server cannot answer while its main thread runs the check.
            others.retain(|seed| !is_same(seed, &own_address));
            let answers = ask(others);
            check_init(&own, &answers)?;
            for failure in answers.values().filter_map(|answer| answer.as_ref().err()) {
                log::warn!("RAFT.CLUSTER INIT cannot tell whether a seed is in a cluster already: {failure}");
            }
            Ok(())
        }
    }

    pub fn note_init(&self) {
        self.watch.borrow_mut().note_init();
    }

    /// Called from the server's cron.
    pub fn look(&self, ctx: &Ctx, state: &Admin) {
        let (settings, status) = (module_settings::current(), state.serving.bridge.status());
        let (mut watch, mut thread) = (self.watch.borrow_mut(), self.survey.borrow_mut());
        if let Some(finished) = thread.take_if(|it| it.is_finished()) {
            watch.surveyed(&settings, &status, &finished.join().expect("a panic ends the process"));
        }
        if let Some(missing) =
            thread.is_none().then(|| watch.look(&settings, &status, clock::now_us())).flatten()
        {
            let ask = survey(ctx);
            // If no thread can start, the next survey makes up for this one.
            *thread = redisraft_threads::spawn("raft-seeds", move || ask(missing)).ok();
        }
    }

    pub fn verdict(&self) -> Result<(), String> {
        self.watch.borrow().verdict()
    }
}

/// Returns a function that asks these seeds, and blocks.
fn survey(ctx: &Ctx) -> impl FnOnce(Vec<String>) -> Answers + Send + 'static {
    let client = seeds::client(ctx);
    move |seeds| match client() {
        Ok(client) => bootstrap::ask_all(seeds, &client),
        Err(reason) => seeds.into_iter().map(|seed| (seed, Err(reason.clone()))).collect(),
    }
}

fn is_same(one: &str, other: &str) -> bool {
    let resolve =
        |address: &str| address.to_socket_addrs().map_or(Vec::<SocketAddr>::new(), Iterator::collect);
    let port = |address: &str| address::HostPort::parse(address).ok().map(|it| it.port);
    one == other
        || port(one) == port(other) && {
            let others = resolve(other);
            resolve(one).iter().any(|address| others.contains(address))
        }
}
