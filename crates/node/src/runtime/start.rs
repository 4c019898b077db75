//! Starts a node: from an existing log, by `INIT`, or by `JOIN`.

use super::first_contact::FirstContact;
use super::invitation::{Invitation, Joiner, ask};
use super::leftovers::half_written_dumps;
use super::retire::put_away;
use super::snapshots::{OnDisk, Worker};
use super::world::random_hex;
use super::{Runtime, founder_mark, server_record, snapshots, takeover};
use crate::frames::entry_meta;
use crate::limits::{EXACT_ENTRIES, MEMORY_SEGMENT_MAX_BYTES};
use crate::membership::random_id;
use crate::snapshots::dump_name;
use crate::{Fatal, Node, Start, StoredEntries, World, versions};
use bytes::Bytes;
use mio::Waker;
use redisraft_consensus::{EntryMeta, NodeId, Position};
use redisraft_model::bridge::{Answer, RequestId, Restored, ToMain};
use redisraft_model::cluster::members::{Member, Members};
use redisraft_model::secret_label::Label;
use redisraft_model::server::capabilities::Capabilities;
use redisraft_model::settings::ShareConfig;
use redisraft_model::shared_config::{self, ToServer};
use redisraft_model::startup::setup::Setup;
use redisraft_model::status::State;
use redisraft_net::client::Client;
use redisraft_net::{Links, PeerIdentity};
use redisraft_storage::limits::SECRET_BYTES;
use redisraft_storage::log::{
    CorruptEntry, Entry, HardState, Identity, Kind, Log, LogError, Options, WriteRequest,
};
use redisraft_storage::snapshot::{About, Done, Draft, Job, Store};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// `RAFT.CLUSTER JOIN` is asking these addresses.
pub(super) struct Joining {
    request_id: RequestId,
    addresses: Vec<String>,
    client: Client,
}

/// A cluster that waits for the dump of the server's data.
pub(super) struct Founding {
    request_id: RequestId,
    identity: Identity,
    members: Members,
    /// The replication id and offset of the dataset that is dumped.
    position: (String, u64),
}

pub(super) fn open(setup: &Setup, links: &Links) -> Result<Log, LogError> {
    let (disk, directory) = (setup.disk.clone(), &setup.log_directory);
    // The core of a node with a dataset must be told every length. Its index is made sparse after that.
    let exact_entries = if setup.settings.witness { EXACT_ENTRIES } else { usize::MAX };
    let (log, recovery) = Log::open_sparse_on(disk, directory, options(setup), notify(links), exact_entries)?;
    log::info!("{}: {recovery}", setup.log_directory.display());
    Ok(log)
}

/// Moves the log of an unfinished `JOIN` or `INIT` aside. Its node has promised nothing and answered no client, so the
/// server may begin again under a new id.
pub(super) fn set_aside(setup: &Setup) -> Result<(), String> {
    let done = put_away(setup, "incomplete").map_err(|error| {
        let directory = setup.log_directory.display();
        format!("cannot move the log of an unfinished JOIN or INIT aside, {directory}: {error}")
    })?;
    log::info!("an unfinished join or INIT left a log; it was {done}");
    Ok(())
}

/// Refuses `raft.persist no` if a log exists on disk, because the node would forget its promises.
pub(super) fn refuse_persistent_log(directory: &Path) -> Result<(), String> {
    match Log::exists(directory) {
        false => Ok(()),
        true => Err(format!(
            "raft.persist is no, and {} holds the log of a node, which would be forgotten. Remove that node \
             from its cluster with RAFT.NODE REMOVE, move its directory away, and join anew; or leave \
             raft.persist at yes",
            directory.display()
        )),
    }
}

pub(super) fn options(setup: &Setup) -> Options {
    let defaults = Options::default();
    let (segment_bytes, fsync) = (setup.settings.log_segment_bytes, setup.settings.log_fsync);
    match setup.settings.persist {
        true => Options { segment_bytes, fsync, ..defaults },
        // Segments prepared in advance take memory, so keep them small.
        false => {
            let segment_bytes = segment_bytes.min(MEMORY_SEGMENT_MAX_BYTES);
            Options { segment_bytes, fsync, direct_io: false, ..defaults }
        }
    }
}

/// Replaces the log with an empty one that starts after `base`, and opens it.
pub(super) fn replace_log(setup: &Setup, links: &Links, base: (u64, u64)) -> Result<Log, LogError> {
    let [index, term] = <[u64; 2]>::from(base);
    replacer(setup, links)(Position { index, term })
}

/// Replaces the log with an empty one that starts after the given entry.
pub(super) type Replace = Box<dyn Fn(Position) -> Result<Log, LogError> + Send>;

/// Returns a function that replaces and opens the log. The log must be closed when it is called.
pub(super) fn replacer(setup: &Setup, links: &Links) -> Replace {
    let (directory, options, waker) = (setup.log_directory.clone(), options(setup), links.waker());
    let disk = setup.disk.clone();
    Box::new(move |base| {
        redisraft_storage::log::replace(
            disk.as_ref(),
            &directory,
            (base.index, base.term),
            options.segment_bytes,
        )?;
        let opened = Log::open_on(disk.clone(), &directory, options.clone(), waking(waker.clone()));
        let (log, recovery) = opened?;
        log::info!("{}: {recovery}", directory.display());
        Ok(log)
    })
}

pub(super) fn notify(links: &Links) -> Box<dyn Fn() + Send + Sync> {
    waking(links.waker())
}

fn waking(waker: Arc<Waker>) -> Box<dyn Fn() + Send + Sync> {
    Box::new(move || {
        if let Err(error) = waker.wake() {
            log::error!("cannot wake the raft thread: {error}");
        }
    })
}

/// The snapshot of entry 1, with which a cluster begins that has data.
pub(super) fn first_draft(identity: &Identity, members: &Members) -> Draft {
    Draft { index: 1, term: 1, members: members.encode().into(), used_ids: vec![identity.node_id] }
}

impl Runtime {
    /// Starts a node on a log that was just made. With a `position` the server holds all its data.
    fn start_new_node(&mut self, log: Log, position: Option<(String, u64)>) -> Result<(), Fatal> {
        let last_index = log.last_index();
        let on_disk = snapshots::open_beside(&self.setup, &self.world.links, log)?;
        self.start_node(on_disk)?;
        let Some((replid, offset)) = position else {
            let port = self.world.links.feed_port();
            self.world.bridge.tell_main(ToMain::Follow { port });
            return Ok(());
        };
        self.world.snapshot(Job::Proven); // the store has read all of it a moment ago
        let node = self.node.as_mut().expect("just started");
        node.server_holds(last_index, replid, offset);
        node.snapshots.loaded();
        if let Some((replid, offset)) = self.early_psync.take() {
            node.on_feed_psync(&mut self.world, &replid, offset);
        }
        Ok(())
    }

    /// Starts the node that the log describes.
    pub(super) fn start_node(&mut self, on_disk: OnDisk) -> Result<(), Fatal> {
        let OnDisk { log, store, snapshot } = on_disk;
        let (identity, secrets) = (log.identity().clone(), log.secrets()?);
        let (entries, members) = read_back(&log, snapshot.as_ref())?;
        let (index, term) = log.base();
        if !log.is_trusted() {
            log::warn!(
                "the end of this log was cut off, or an older log was put in its place: entries that were acknowledged may \
                 be missing, so this node does not vote until it has caught up with a leader"
            );
        }
        let start = Start {
            id: identity.node_id,
            cluster_id: identity.cluster_id.clone(),
            secret: identity.secret.to_vec(),
            settings: self.setup.settings.clone(),
            seed: u64::from_str_radix(&random_hex(8), 16).expect("hex"),
            hard_state: log.hard_state(),
            promise_us: log.promise_us(),
            trusted: log.is_trusted(),
            base: Position { index, term },
            entries,
            snapshot,
            members,
            addresses: self.setup.addresses.clone(),
            feed_token: self.setup.feed_token.clone(),
            notes: match self.setup.settings.persist {
                true => super::notes::read(&self.setup.log_directory).map_err(Fatal::Start)?,
                false => Vec::new(),
            },
        };
        (self.world.log, self.world.storing) = (Some(log), None);
        let past_loads = store.past_loads().clone();
        let worker = Worker::start(store, self.world.links.waker());
        self.world.snapshots = Some(worker.map_err(|error| Fatal::Start(error.to_string()))?);
        let waker = self.world.links.waker();
        let aside = super::aside::start(self.world.bridge.clone(), move || _ = waker.wake());
        self.world.aside = Some(aside.map_err(|error| Fatal::Start(error.to_string()))?);
        self.world.configure(&self.setup.settings);
        let Identity { cluster_id, node_id, secret } = identity;
        let identity = PeerIdentity { cluster_id, node_id, secret, other_secret: secrets.other() };
        self.world.bridge.set_identity(Some(identity.clone()));
        self.world.links.set_identity(identity);
        self.durable = 0;
        let mut node = Node::new(start, &mut self.world);
        node.resume_rotation(secrets);
        if founder_mark::exists(self.setup.disk.as_ref(), &self.setup.log_directory) {
            node.await_second_voter();
        }
        node.resume_loads(&self.world, past_loads);
        let dump = PathBuf::from(dump_name(node.cluster_id(), node.id()));
        let is_dump_taken = self.resume_versions(&mut node, &dump)?;
        node.report_now(&mut self.world); // before any client learns of the cluster

        // Remove the dumps that a killed process has left in the working directory, which its path may no longer name.
        if !is_dump_taken {
            self.world.snapshot(Job::Discard { file: dump });
        }
        for file in half_written_dumps(Path::new(".")) {
            log::info!(
                "removing {}: the process that was writing this dump did not finish it",
                file.display()
            );
            self.world.snapshot(Job::Discard { file });
        }
        self.node = Some(node);
        Ok(())
    }

    /// Tells the node what server the last process has run in. Returns whether the node has taken its parting `dump`.
    fn resume_versions(&mut self, node: &mut Node, dump: &Path) -> Result<bool, Fatal> {
        match server_record::read(self.setup.disk.as_ref(), &self.setup.log_directory, dump) {
            Ok(former) => return versions::resume(node, &mut self.world, former),
            Err(reason) if node.raft().last().index > 1 => log::info!(
                "this log is taken to have been written under this version of the server, as that is not recorded: {reason}"
            ),
            Err(_) => {}
        }
        self.world.record_server(None);
        Ok(false)
    }

    /// The identity of a new cluster's first node, which is its only member.
    pub(super) fn new_cluster(&mut self, cluster_id: Option<String>) -> (Identity, Members) {
        let member = Member {
            voting: true,
            address: self.setup.addresses.clients.clone(),
            peer_address: self.setup.addresses.peers.clone(),
            in_memory: !self.setup.settings.persist,
        };
        let mut secret = [0; SECRET_BYTES];
        getrandom::fill(&mut secret).expect("the system has random numbers: the links needed them at load");
        let id = self.own_id();
        let cluster_id = cluster_id.unwrap_or_else(|| random_hex(16));
        let members = Members(BTreeMap::from([(id, member)]));
        (Identity { cluster_id, node_id: id, secret: Label::FIRST.put_on(secret) }, members)
    }

    /// Creates a cluster with this node as its only member. If the server holds data, a dump is made first, and
    /// becomes the snapshot of entry 1.
    pub(super) fn init(
        &mut self,
        request_id: RequestId,
        cluster_id: Option<String>,
        position: Option<(String, u64)>,
    ) -> Result<(), Fatal> {
        let data = if position.is_some() { "the data that this server has loaded" } else { "no data" };
        log::info!("a new cluster begins with {data}");
        let (identity, members) = self.new_cluster(cluster_id);
        if let Some(position) = position {
            let file = dump_name(&identity.cluster_id, identity.node_id);
            self.world.bridge.tell_main(ToMain::Snapshot { epoch: 0, attempt: 0, file });
            self.founding = Some(Founding { request_id, identity, members, position });
            return Ok(());
        }
        let mut entries = vec![Entry::new(1, 1, Kind::Membership, Bytes::from(members.encode()))];
        let restored = self.restored_config();
        if !restored.is_empty() {
            entries.push(Entry::new(2, 1, Kind::Membership, [members.encode(), restored].concat().into()));
        }
        let log = self.create_log(identity, Some(HardState { term: 1, vote: None }), entries);
        self.founded(request_id, self.marked(log), None)
    }

    /// Marks the new log of a founder that has other seeds. A takeover leaves no mark, because its clients must go on.
    fn marked(&self, log: Result<Log, String>) -> Result<Log, String> {
        if log.is_ok() && self.setup.settings.has_several_seeds() {
            founder_mark::write(self.setup.disk.as_ref(), &self.setup.log_directory)?;
        }
        log
    }

    /// The users and settings with which a new cluster begins: those of the backup that the server has loaded.
    fn restored_config(&self) -> Vec<u8> {
        match &self.setup.restored_config {
            Some(whole)
                if self.without_cluster == State::Uninitialized
                    && self.setup.settings.share_config != ShareConfig::No =>
            {
                log::info!("the new cluster has the users and settings of the backup");
                whole.encode()
            }
            _ => Vec::new(),
        }
    }

    /// Continues `INIT` with the finished dump. The cluster exists only once the log starts after the dump; a restart
    /// before that sets the directory aside.
    pub(super) fn found_with_data(&mut self, file: PathBuf) -> Result<(), Fatal> {
        if let Some(takeover) = &mut self.takeover {
            takeover.on_dump(Ok(file));
            return Ok(());
        }
        let Some(Founding { request_id, identity, members, position }) = self.founding.take() else {
            // The dump was made for a node that has since been removed.
            if let Err(error) = std::fs::remove_file(&file) {
                log::error!("cannot remove {}: {error}", file.display());
            }
            return Ok(());
        };
        let log = self.create_log_after(identity, &members, file, &self.restored_config());
        self.founded(request_id, self.marked(log), Some(position))
    }

    /// Creates a cluster whose first snapshot the server has yet to load.
    pub(super) fn init_from(
        &mut self,
        request_id: RequestId,
        cluster_id: Option<String>,
        restored: Restored,
    ) -> Result<(), Fatal> {
        let (identity, members) = self.new_cluster(cluster_id);
        let log = self.create_log_after(identity, &members, restored.dump, &restored.config);
        self.founded(request_id, self.marked(log), None)
    }

    /// Creates a log whose first snapshot has the dump `file`, and the users and settings of `config`.
    fn create_log_after(
        &mut self,
        identity: Identity,
        members: &Members,
        file: PathBuf,
        config: &[u8],
    ) -> Result<Log, String> {
        let (cluster_id, mut draft) = (identity.cluster_id.clone(), first_draft(&identity, members));
        draft.members = [&draft.members[..], config].concat().into();
        let log = self.create_log(identity, Some(HardState { term: 1, vote: None }), Vec::new());
        log.and_then(|log| {
            let opened = Store::open(self.setup.disk.clone(), &self.setup.log_directory, &cluster_id);
            let (mut store, _) = opened.map_err(|error| error.to_string())?;
            store.set_loader(self.setup.loader.clone());
            if let Some(Done::Kept { result: Err(error) }) = store.run(Job::Keep { source: file, draft }) {
                return Err(error.to_string());
            }
            drop(log);
            replace_log(&self.setup, &self.world.links, (1, 1)).map_err(|error| error.to_string())
        })
    }

    /// The server's data could not be dumped: there is no cluster.
    pub(super) fn founding_failed(&mut self, reason: String) {
        let reason = format!("this server's data cannot be saved: {reason}");
        if let Some(takeover) = &mut self.takeover {
            takeover.on_dump(Err(reason));
        } else if let Some(Founding { request_id, .. }) = self.founding.take() {
            self.world.bridge.answer(request_id, Answer::Refused(reason));
        }
    }

    pub(super) fn founded(
        &mut self,
        request_id: RequestId,
        log: Result<Log, String>,
        position: Option<(String, u64)>,
    ) -> Result<(), Fatal> {
        match log {
            Ok(log) => {
                // `Follow` goes before the answer, so that the main thread lets no other client block in between.
                let cluster_id = log.identity().cluster_id.clone();
                self.start_new_node(log, position)?;
                self.world.bridge.tell_main(ToMain::Sharing(ToServer::Founded));
                self.world.bridge.answer(request_id, Answer::Created { cluster_id });
            }
            Err(reason) => {
                self.discard_new_log();
                self.world.bridge.answer(request_id, Answer::Refused(reason));
            }
        }
        Ok(())
    }

    /// Sets an incomplete log aside, so that `INIT` can be tried again. A log that this process has not made stays.
    pub(super) fn discard_new_log(&self) {
        let Setup { disk, log_directory, .. } = &self.setup;
        if disk.is_held()
            && Log::exists_on(disk.as_ref(), log_directory)
            && let Err(error) = set_aside(&self.setup)
        {
            log::error!("{error}");
        }
        disk.release();
    }

    fn own_id(&mut self) -> NodeId {
        match self.setup.settings.id {
            0 => random_id(&mut self.world),
            id => id,
        }
    }

    /// Creates the log with its first entries on disk, then opens it the way any later start does.
    pub(super) fn create_log(
        &mut self,
        identity: Identity,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
    ) -> Result<Log, String> {
        self.setup.disk.hold_vacant()?;
        self.write_new_log(identity, hard_state, entries).map_err(|error| {
            // Another process was faster.
            if matches!(error, LogError::InUse { .. } | LogError::AlreadyExists { .. }) {
                self.setup.disk.release();
            }
            error.to_string()
        })
    }

    fn write_new_log(
        &mut self,
        identity: Identity,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
    ) -> Result<Log, LogError> {
        let directory = &self.setup.log_directory;
        let (disk, options) = (self.setup.disk.clone(), options(&self.setup));
        let mut log = Log::create_on(disk, directory, identity, options, notify(&self.world.links))?;
        // If the files of an unfinished takeover were removed by hand, its mark must not apply to this log.
        takeover::clear_unfinished(&self.setup)?;
        if hard_state.is_some() {
            log.submit(WriteRequest { id: 1, hard_state, entries, ..WriteRequest::default() });
            // A second line of defence that no test can reach, because closing the log also waits for the disk.
            while log.durable()? < 1 {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        drop(log);
        open(&self.setup, &self.world.links)
    }

    /// Asks the cluster for an invitation, on a thread of its own.
    pub(super) fn join(
        &mut self,
        request_id: RequestId,
        addresses: Vec<String>,
        capabilities: Option<Capabilities>,
    ) {
        if self.joining.is_some() {
            let text = "this node is joining already".to_string();
            return self.world.bridge.answer(request_id, Answer::Refused(text));
        }
        let settings = self.setup.settings.clone();
        let capabilities = capabilities.filter(|_| !settings.witness); // its server executes nothing
        // Before the cluster is asked, because an invitation may replace the node whose log that is.
        let credentials = match self.setup.disk.check_vacant().and_then(|()| settings.credentials()) {
            Ok(credentials) => credentials,
            Err(reason) => return self.world.bridge.answer(request_id, Answer::Refused(reason)),
        };
        let timeout = Duration::from_millis(settings.connection_timeout_ms + settings.response_timeout_ms);
        let client = Client { tls: self.world.links.required_tls(), credentials, timeout };
        self.joining = Some(Joining { request_id, addresses: addresses.clone(), client: client.clone() });
        self.publish(State::Joining);
        let (sender, waker) = (self.joins.0.clone(), self.world.links.waker());
        // A removed node must not ask for its configured id again, because ids are never reused.
        let id = if self.without_cluster == State::Removed { 0 } else { settings.id };
        // The joining thread may publish the status, because the raft thread publishes none until it has the result.
        let bridge = self.world.bridge.clone();
        let report = move |reasons: String| {
            let mut status = (*bridge.status()).clone();
            status.join_blocker = reasons.replace(char::is_control, " ");
            bridge.publish(status.into());
        };
        let own = Joiner {
            report: Box::new(report),
            id,
            addresses: self.setup.addresses.clone(),
            in_memory: !settings.persist,
            cluster_name: settings.cluster_name.clone(),
            capabilities,
        };
        let whole = Duration::from_millis(settings.join_timeout_ms);
        let work = move || {
            let result = ask(&addresses, &client, &own, whole);
            // The receiver lives as long as the process; a node that is stopping needs no answer.
            let _ = sender.send(result);
            let _ = waker.wake();
        };
        if let Err(error) = redisraft_threads::spawn("raft-join", work) {
            self.join_failed(error.to_string());
        }
    }

    fn join_failed(&mut self, reason: String) {
        let Some(Joining { request_id, .. }) = self.joining.take() else { return };
        self.publish(self.without_cluster);
        self.world.bridge.answer(request_id, Answer::Refused(reason));
    }

    /// Starts the node if the join thread has obtained an invitation.
    pub(super) fn on_joined(&mut self) -> Result<(), Fatal> {
        let Ok(result) = self.joins.1.try_recv() else { return Ok(()) };
        let invitation = match result {
            Ok(invitation) => invitation,
            Err(reason) => {
                self.join_failed(reason);
                return Ok(());
            }
        };
        let Invitation { id, cluster_id, secret, members } = invitation;
        // The leader sends the first entry. Until then the members of the invitation apply.
        match self.create_log(Identity { cluster_id, node_id: id, secret }, None, Vec::new()) {
            Ok(log) => {
                let on_disk = snapshots::open_beside(&self.setup, &self.world.links, log)?;
                self.start_node(on_disk)?;
                let node = self.node.as_mut().expect("just started");
                node.set_known_members(&mut self.world, members);
                let Joining { request_id, addresses, client } =
                    self.joining.take().expect("it was asked for");
                self.first_contact = Some(FirstContact::new(request_id, addresses, client));
            }
            Err(reason) => {
                self.discard_new_log();
                self.join_failed(reason)
            }
        }
        Ok(())
    }
}

/// Refuses a damaged or truncated log that no other node could repair.
pub fn check(
    directory: &Path,
    log: &Log,
    snapshot: Option<&About>,
    corrupt_entries: &[CorruptEntry],
) -> Result<(), Fatal> {
    let refuse = |corrupt_entry: &CorruptEntry, reason| {
        let (corrupt_entry, directory) = (Box::new(corrupt_entry.clone()), directory.to_path_buf());
        Err(Fatal::Unhealable { corrupt_entry, reason, directory })
    };
    if corrupt_entries.is_empty() && log.is_trusted() {
        return Ok(());
    }
    if let Some(corrupt_entry) =
        corrupt_entries.iter().find(|corrupt_entry| corrupt_entry.kind == Kind::Membership)
    {
        return refuse(
            corrupt_entry,
            "it held the list of members, so this node does not know whom to ask for a copy",
        );
    }
    let (_, members) = read_back(log, snapshot)?;
    let (_, members) = members.last().expect("holds at least what is in force without any entry");
    match corrupt_entries.first() {
        _ if has_another_voter(members, log.identity().node_id) => Ok(()),
        Some(first) => refuse(first, "there is no other voter that could have a copy of it"),
        None => Err(Fatal::CutAlone { directory: directory.to_path_buf() }),
    }
}

/// Refuses to make a witness of the only voter.
pub(super) fn check_witness(log: &Log, snapshot: Option<&About>) -> Result<(), String> {
    let is_membership = |index: &u64| log.info(*index).is_some_and(|info| info.kind == Kind::Membership);
    let entry = (log.first_index()..=log.last_index()).rev().find(is_membership).map(|index| log.read(index));
    let entry = entry.transpose().map_err(|error| error.to_string())?;
    let members = entry.as_ref().map(|entry| &entry.payload).or(snapshot.map(|about| &about.members));
    let members = members.and_then(|members| Members::decode(members).ok());
    if members.is_some_and(|members| !has_another_voter(&members, log.identity().node_id)) {
        return Err(
            "raft.witness is yes, and this node is the only voter of its cluster, which would have no \
                    dataset. Start it with raft.witness no, and let other nodes join first"
                .into(),
        );
    }
    Ok(())
}

fn has_another_voter(members: &Members, own: NodeId) -> bool {
    members.0.iter().any(|(id, member)| member.voting && *id != own)
}

/// The metadata of every entry, and the memberships by index.
pub type ReadBack = (StoredEntries, Vec<(u64, Members)>);

pub fn read_back(log: &Log, snapshot: Option<&About>) -> Result<ReadBack, Fatal> {
    let mut entries = StoredEntries::default();
    // The snapshot's members stand in for those at the base. Only committed changes lie in between, and those are not
    // looked up.
    let known = snapshot.map_or(Ok(Members::default()), |about| Members::decode(&about.members));
    let known = known.map_err(|error| Fatal::Start(format!("the newest snapshot: {error}")))?;
    let first = if log.base().0 == 0 { Members::default() } else { known };
    let mut members = vec![(log.base().0, first)];
    for index in log.first_index()..=log.last_index() {
        let info = log.info(index).expect("index is within the log");
        let meta = match info.kind {
            Kind::Membership => {
                let entry = log.read(index)?;
                let meta = entry_meta(&entry)?;
                // An entry with a change of the shared configuration only repeats the members.
                if shared_config::behind_members(&entry.payload).is_empty() {
                    members.push((index, Members::decode(&entry.payload).expect("entry_meta decoded it")));
                }
                meta
            }
            Kind::Normal => EntryMeta {
                term: info.term,
                kind: redisraft_consensus::EntryKind::Normal,
                bytes: info.payload_bytes,
            },
            Kind::NoOp => EntryMeta { term: info.term, kind: redisraft_consensus::EntryKind::NoOp, bytes: 0 },
        };
        entries.push(meta);
    }
    Ok((entries, members))
}
