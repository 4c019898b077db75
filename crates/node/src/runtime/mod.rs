//! The raft thread: one mio loop around one node.
//!
//! Before `INIT` or `JOIN` there is no log and no node, only the bridge and the sockets. After that, each turn
//! collects the events of the sockets, the disk and the main thread, passes them to the [`Node`], and flushes the
//! output.

mod aside;
mod busy_poll;
mod first_contact;
mod founder_mark;
mod invitation;
mod keyring;
mod leftovers;
mod notes;
pub mod replicas;
mod retire;
mod server_record;
mod snapshots;
mod start;
pub mod takeover;
mod world;

use crate::frames::Payload;
use crate::limits::DELIVERED_CACHE_BYTES;
use crate::requests::without_node;
use crate::shared_config::Ledger;
pub use crate::snapshots::dump_name;
use crate::{Fatal, Node, World};
use busy_poll::BusyPoll;
use first_contact::FirstContact;
use invitation::JoinResult;
#[doc(hidden)]
pub use invitation::invitation_of;
use redisraft_consensus::Role;
use redisraft_gateway::{ENDORSING_CONNECTION, Endorser, Gateway};
use redisraft_model::bridge::{
    Answer, Bridge, REPORT_CONNECTION, Replies, ToLinks, ToMain, ToNode, ToRaft, ToRuntime,
};
use redisraft_model::links::PROBE_CONNECTION;
use redisraft_model::shared_config::Change;
use redisraft_model::startup::setup::Setup;
use redisraft_model::status::{LogStatus, State, Status};
use redisraft_net::{Event, Forwarded, Links};
use redisraft_storage::halt::AtWork;
use redisraft_storage::log::{Kind, Log};
pub use snapshots::beside;
use snapshots::{OnDisk, Worker};
use start::{Founding, Joining};
pub use start::{check, read_back};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use world::RealWorld;

/// An existing log. It is opened while the module loads, so that damage makes the load fail.
pub struct Found(OnDisk);

impl Found {
    /// Removes the server's own dump if that is a copy of the snapshot which may have ended the last process. A server
    /// that cannot load from a socket makes such a copy, and would load it at its start, before the node can act.
    pub fn remove_half_loaded(&self, dump: &std::path::Path) -> Result<(), String> {
        if !self.0.store.is_half_loaded(dump) {
            return Ok(());
        }
        log::warn!(
            "removing {}: it is the server's copy of a snapshot that it has not loaded",
            dump.display()
        );
        std::fs::remove_file(dump).map_err(|error| format!("cannot remove {}: {error}", dump.display()))
    }

    /// The shared users and settings at the end of the log, if it has any.
    pub fn shared_config(&self) -> Result<Option<Change>, String> {
        let Found(OnDisk { log, snapshot, .. }) = self;
        let is_membership = |index: &u64| log.info(*index).is_some_and(|info| info.kind == Kind::Membership);
        let entries =
            (log.first_index()..=log.last_index()).filter(is_membership).map(|index| log.read(index));
        let entries: Vec<_> = entries.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        Ok(Ledger::new(snapshot.as_ref(), entries.into_iter()).latest())
    }
}

/// Opens the existing log, or returns `None` if there is none.
pub fn find_log(setup: &Setup, links: &Links) -> Result<Option<Found>, String> {
    if !setup.settings.persist {
        return start::refuse_persistent_log(&setup.log_directory).map(|()| None);
    }
    if !Log::exists(&setup.log_directory) {
        return retire::check_vacant(setup).map(|()| None);
    }
    setup.disk.hold()?;
    let log = start::open(setup, links).map_err(|error| error.to_string())?;
    if log.last_index() > 0 && !takeover::is_unfinished(setup) {
        let on_disk = snapshots::open_beside(setup, links, log).map_err(|error| error.to_string())?;
        let OnDisk { log, snapshot, .. } = &on_disk;
        start::check(&setup.log_directory, log, snapshot.as_ref(), &log.holes())
            .map_err(|error| error.to_string())?;
        if setup.settings.witness {
            start::check_witness(log, snapshot.as_ref())?;
        }
        return Ok(Some(Found(on_disk)));
    }
    drop(log);
    start::set_aside(setup).map(|()| None)
}

pub struct Runtime {
    setup: Setup,
    world: RealWorld,
    found: Option<Found>,
    node: Option<Node>,
    /// A gateway never has a node. It needs this thread for its forwarding links.
    gateway: Option<Arc<Gateway>>,
    /// A gateway's messages for those links pass through it.
    endorser: Endorser,
    /// INIT waits for the dump of the server's data.
    founding: Option<Founding>,
    takeover: Option<takeover::Takeover>,
    /// The local server's `PSYNC`, if it came before there was a node.
    early_psync: Option<(String, i64)>,
    replicas: replicas::Replicas,
    /// The state to report while there is no node: uninitialized or removed.
    without_cluster: State,
    /// JOIN asks for an invitation, on its own thread.
    joining: Option<Joining>,
    /// JOIN has an invitation, and waits for contact with a leader.
    first_contact: Option<FirstContact>,
    joins: (Sender<JoinResult>, Receiver<JoinResult>),
    /// The last write id that was reported durable to the node.
    durable: u64,
    busy_poll: BusyPoll,
    stop: bool,
}

impl Runtime {
    /// `found`: the log of an earlier start.
    pub fn new(
        setup: Setup,
        links: Links,
        bridge: Arc<Bridge>,
        found: Option<Found>,
        gateway: Option<Arc<Gateway>>,
    ) -> Runtime {
        let world = RealWorld::new(&setup, links, bridge);
        let without_cluster = match retire::was_removed(&setup.log_directory) {
            true => State::Removed,
            false => State::Uninitialized,
        };
        let node_role = setup.settings.node_role();
        let none = || Status { state: without_cluster, node_role, ..Status::default() };
        let status = found.as_ref().map_or_else(none, |Found(OnDisk { log, .. })| Status {
            state: State::Loading,
            cluster_id: log.identity().cluster_id.clone(),
            node_id: log.identity().node_id,
            node_role,
            log: LogStatus { recovering: !log.is_trusted(), ..LogStatus::default() },
            ..Status::default()
        });
        if gateway.is_none() {
            world.bridge.publish(Arc::new(status));
        }
        Runtime {
            setup,
            world,
            found,
            node: None,
            gateway,
            endorser: Endorser::default(),
            founding: None,
            takeover: None,
            early_psync: None,
            replicas: Default::default(),
            without_cluster,
            joining: None,
            first_contact: None,
            joins: channel(),
            durable: 0,
            busy_poll: BusyPoll::default(),
            stop: false,
        }
    }

    /// Runs until `Shutdown`, or until the node cannot trust its state. `send_replies` sends the replies that the node
    /// has released. `report_poison_command` tells a forwarding node that its command has stalled the server.
    pub fn run(
        mut self,
        send_replies: impl Fn() -> Replies,
        report_poison_command: fn(),
    ) -> Result<(), Fatal> {
        if let Some(Found(on_disk)) = self.found.take() {
            self.start_node(on_disk)?;
        }
        let (mut events, mut messages, mut look_again) = (Vec::new(), Vec::new(), false);
        let mut replies = Replies::Sent;
        while !self.stop {
            if let Err(error) = self.wait(look_again, &mut events) {
                log::error!("waiting for events failed: {error}");
                std::thread::sleep(Duration::from_millis(10)); // avoids a busy loop when out of memory or descriptors
            }
            let _work = AtWork::begin();
            if self.world.bridge.is_crash_untold() {
                self.node.iter().for_each(|node| node.announce_crash(&mut self.world));
                self.world.flush();
                self.world.bridge.crash_was_told();
            }
            for event in events.drain(..) {
                self.on_event(event)?;
            }
            self.world.bridge.clone().take_for_raft(&mut messages);
            for message in messages.drain(..) {
                self.on_message(message)?;
            }
            self.on_joined()?;
            self.pump_takeover();
            self.turn()?;
            self.pump_first_contact();
            self.retire_if_removed();
            // Before the flush, so that the poison report arrives before a successor is elected.
            if self.node.as_ref().is_some_and(Node::is_leaving_stalled_server) {
                report_poison_command();
            }
            self.world.flush();
            // After the flush, so that the next commit is under way meanwhile.
            if self.world.bridge.take_has_released() || replies != Replies::Sent {
                replies = send_replies();
            }
            self.replicas.pump(self.node.as_mut(), &mut self.world)?;
            let reads_wait = self.node.as_ref().is_some_and(Node::reads_wait_for_peers);
            look_again = self.world.bridge.set_reads_wait(reads_wait) || replies == Replies::Unsent;
            look_again |= self.replicas.is_behind();
        }
        Ok(())
    }

    /// Collects the events for the next turn. With `look_again` that turn is due at once.
    fn wait(&mut self, look_again: bool, events: &mut Vec<Event>) -> std::io::Result<()> {
        let until_us = match self.node.as_ref().filter(|_| self.setup.settings.busy_poll) {
            Some(node) => self.busy_poll.until_us(node.held_batches(), self.world.now_us()),
            None => 0,
        };
        if look_again || self.world.now_us() >= until_us {
            let timeout = if look_again { Some(Duration::ZERO) } else { self.timeout() };
            return self.world.links.poll(Instant::now(), timeout, events);
        }
        while events.is_empty() && self.world.now_us() < until_us {
            // The thread that is waited for may need this core.
            std::thread::yield_now();
            self.world.links.poll(Instant::now(), Some(Duration::ZERO), events)?;
        }
        Ok(())
    }

    fn timeout(&self) -> Option<Duration> {
        let of_endorser = || Some(self.endorser.deadline_us()).filter(|at_us| *at_us < u64::MAX);
        let deadline_us = self.node.as_ref().map(Node::deadline_us).or_else(of_endorser)?;
        let timeout = Duration::from_micros(deadline_us.saturating_sub(self.world.now_us()));
        let first_contact =
            self.first_contact_deadline().map(|at| at.saturating_duration_since(Instant::now()));
        Some(first_contact.map_or(timeout, |first_contact| first_contact.min(timeout)))
    }

    fn turn(&mut self) -> Result<(), Fatal> {
        if self.gateway.is_some() {
            self.gateway_turn();
        }
        let Some(node) = &mut self.node else { return Ok(()) };
        self.world.tell_scrub_failure();
        let durable = self.world.durable()?;
        // What a restart would not find is not durable. To the node that is a disk which stands still.
        if durable > self.durable && !node.is_log_displaced() {
            self.durable = durable;
            node.on_durable(&mut self.world, durable)?;
        }
        while let Some(done) = self.world.snapshots.as_ref().and_then(Worker::next) {
            node.on_snapshot_done(&mut self.world, done)?;
        }
        node.turn(&mut self.world)?;
        self.world.links.forward_failures(|id| node.has_failed(id));
        let delivered = node.delivered_index(&self.world);
        self.world.log.iter_mut().for_each(|log| log.evict(delivered, DELIVERED_CACHE_BYTES));
        Ok(())
    }

    fn gateway_turn(&mut self) {
        let (status, mut for_links) = (self.world.bridge.status(), Vec::new());
        let gateway = status.gateway.as_ref().expect("a gateway publishes its status when it starts");
        self.endorser.advance(&gateway.distances, self.world.now_us(), &mut for_links);
        for_links.into_iter().for_each(|request| self.tell_links(request));
        self.world.links.forward_failures(|id| gateway.failed.contains(&id));
    }

    fn on_event(&mut self, event: Event) -> Result<(), Fatal> {
        if let Event::Forwarded(forwarded) = event {
            // The gateway is not told of the registry's connection. A leader that accepts reports may still have no
            // room for clients.
            match self.gateway.as_ref().filter(|_| forwarded.client != REPORT_CONNECTION) {
                Some(_) if forwarded.client == ENDORSING_CONNECTION => {
                    self.endorser.on_report(&forwarded, self.world.now_us())
                }
                Some(gateway) => gateway.on_forwarded(forwarded),
                None => self.on_forwarded(forwarded),
            }
            return Ok(());
        }
        let Some(node) = &mut self.node else {
            match event {
                Event::FeedPsync { replid, offset } => self.early_psync = Some((replid, offset)),
                Event::FeedLost => self.early_psync = None,
                Event::CaptureLost { reason, .. } => {
                    self.takeover.iter_mut().for_each(|it| it.on_stream_lost(&reason))
                }
                _ => {}
            }
            return Ok(());
        };
        let world = &mut self.world;
        match event {
            Event::Peer { from, frame } => {
                let payload = Payload { bytes: &frame.payload, crc: frame.payload_crc };
                node.on_call(world, from, frame.kind, &frame.header, payload)?
            }
            Event::PeerSending { from } => node.on_peer_sending(world, from)?,
            Event::PeerUp { id } => node.on_peer_up(world, id)?,
            Event::PeerDown { id, refused: true } => node.on_peer_unreachable(world, id)?,
            Event::PeerDown { refused: false, .. } => {}
            Event::TurnedAway { by, reason } => node.on_turned_away(world, by, &reason),
            Event::Removed { by } => node.on_farewell(by),
            Event::CaptureUp => {
                log::debug!("reading the replication stream of the local server");
                node.on_capture_up();
            }
            Event::CaptureData | Event::Woken | Event::Forwarded(_) => {}
            Event::CaptureLost { reason, resumable } => node.on_capture_lost(world, &reason, resumable),
            Event::FeedPsync { replid, offset } => node.on_feed_psync(world, &replid, offset),
            Event::FeedAck { offset } => node.on_feed_acknowledged(offset),
            Event::FeedLost => node.on_feed_lost(),
        }
        Ok(())
    }

    fn on_forwarded(&mut self, report: Forwarded) {
        if let Some(node) = self.node.as_mut().filter(|_| report.client != REPORT_CONNECTION) {
            node.on_forwarded(&report, self.world.now_us());
        }
        if report.client != PROBE_CONNECTION {
            self.world.bridge.tell_main(ToMain::Forwarded(report));
        }
    }

    fn on_message(&mut self, message: ToRaft) -> Result<(), Fatal> {
        match message {
            ToRaft::Node(request) => self.tell_node(request)?,
            ToRaft::Links(request) if self.gateway.is_some() => {
                self.endorser.push(request, self.world.now_us())
            }
            ToRaft::Links(request) => self.tell_links(request),
            ToRaft::Runtime(request) => self.on_request(request)?,
        }
        Ok(())
    }

    fn tell_node(&mut self, request: ToNode) -> Result<(), Fatal> {
        match (&mut self.node, request) {
            (Some(node), request) => node.on_request(&mut self.world, request)?,
            (None, request) if self.gateway.as_ref().is_some_and(|it| it.on_request(&request)) => {}
            (None, ToNode::SnapshotSaved { file, .. }) => self.found_with_data(file)?,
            (None, ToNode::SnapshotFailed { reason, .. }) => self.founding_failed(reason),
            (None, request) => without_node(&self.world.bridge, &request),
        }
        Ok(())
    }

    fn tell_links(&mut self, request: ToLinks) {
        if let (Some(node), ToLinks::Forward(batch)) = (&mut self.node, &request)
            && batch.client != REPORT_CONNECTION
        {
            node.on_forward(batch, self.world.now_us());
        }
        let links = &mut self.world.links;
        // The main thread may have seen a new term in the status before it is told of the leader.
        links.forward_in_term(self.world.bridge.status().term);
        match request {
            ToLinks::Encrypt(encryption) => {
                links.set_encryption(redisraft_net::Encryption::unpack(encryption))
            }
            ToLinks::Prove(credential) => links.forward_as(credential),
            ToLinks::TellEncryption(to) => drop(to.send(links.encryption().clone().pack())),
            ToLinks::Forward(command) => links.forward(command),
            ToLinks::ForwardTo { address } => links.forward_to(address.as_deref()),
            ToLinks::HangUp { client } => links.forward_hang_up(client),
            ToLinks::Resume { client } => links.forward_resume(client),
            ToLinks::Abandon { client } => links.forward_abandon(client),
            ToLinks::EndForward { client } => links.forward_end(client),
        }
    }

    fn on_request(&mut self, request: ToRuntime) -> Result<(), Fatal> {
        let bridge = &self.world.bridge;
        match (&mut self.node, request) {
            (Some(node), ToRuntime::Init { request_id, .. } | ToRuntime::Join { request_id, .. }) => {
                let text = format!("this node is a member of cluster {} already", node.cluster_id());
                bridge.answer(request_id, Answer::Refused(text));
            }
            (None, ToRuntime::Init { request_id, .. } | ToRuntime::Join { request_id, .. })
                if self.founding.is_some() =>
            {
                bridge.answer(request_id, Answer::Refused("this node is creating a cluster".into()))
            }
            (None, ToRuntime::Init { request_id, .. }) if self.joining.is_some() => {
                bridge.answer(request_id, Answer::Refused("this node is joining a cluster".into()))
            }
            (None, ToRuntime::Init { request_id, cluster_id, data, restored }) => {
                match bridge.self_test_failure() {
                    Some(failure) => bridge.answer(request_id, Answer::Refused(failure)),
                    None => match restored {
                        Some(restored) => self.init_from(request_id, cluster_id, restored)?,
                        None => self.init(request_id, cluster_id, data)?,
                    },
                }
            }
            (_, ToRuntime::Takeover(request)) => self.on_takeover(request)?,
            (None, ToRuntime::Join { request_id, addresses, capabilities }) => {
                self.join(request_id, addresses, capabilities)
            }
            (Some(node), ToRuntime::Invite { request_id, peer_address, request })
                if node.raft().role() == Role::Leader =>
            {
                first_contact::check_port_first(bridge, request_id, peer_address, request)
            }
            (_, ToRuntime::Invite { request, .. }) => self.tell_node(request)?,
            (node, ToRuntime::Configure(settings)) => {
                self.setup.settings = settings.clone();
                self.world.configure(&settings);
                if let Some(node) = node {
                    node.on_settings(&mut self.world, settings)?;
                }
            }
            (node, ToRuntime::Replica { replica, request, reply }) => {
                self.replicas.ask(node.as_mut(), replica, request, reply)
            }
            (_, ToRuntime::ReplicaGone { replica }) => self.replicas.forget(replica),
            (Some(node), ToRuntime::Backup(request)) => node.on_backup_request(&mut self.world, request)?,
            (None, ToRuntime::Backup(_)) => {}
            (_, ToRuntime::Shutdown) => self.stop = true,
        }
        Ok(())
    }

    /// Publishes that there is no node yet.
    fn publish(&self, state: State) {
        self.world.bridge.publish(Arc::new(Status {
            state,
            node_role: self.setup.settings.node_role(),
            ..Status::default()
        }));
        self.world.bridge.tell_main(ToMain::LeaderChanged);
    }
}
