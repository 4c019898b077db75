//! Loading the module: everything is checked before anything is started, and a load that fails says why in one line.

use crate::redis::admin::file_users::Files;
use crate::redis::admin::groups::{Groups, OWN_USER};
use crate::redis::admin::{
    Admin, existing_data, founding::Founding, import::Import, second_cluster::SecondCluster, seeds::Seeds,
    sharing::Sharing,
};
use crate::redis::clients::gateway::Subscribers;
use crate::redis::clients::{Serving, fieldsets, quirks, reserved_connections, scans, self_test, slots};
use crate::redis::config::{
    command_table, config_file, mistakes, module_settings, removed, server_settings, tls,
};
use crate::redis::dataset::digest::Digester;
use crate::redis::dataset::snapshot::Saver;
use crate::redis::filter::{self, Filter};
use crate::redis::introspection::{Views, fields};
use crate::redis::main_thread::{self, MainThread};
use crate::redis::sys::api::users::ModuleUser;
use crate::redis::sys::api::{Ctx, Str, info, logger};
use crate::redis::sys::callbacks::{self, events};
use crate::redis::sys::internals::{client_flags, interception, marks, symbols};
use crate::redis::sys::output;
use crate::redis::sys::process::{self, child, crash, crash_note, forks, signals};
use crate::redis::{commands, event_loop};
use nix::sys::eventfd::{EfdFlags, EventFd};
use redisraft_admin::bootstrap::{Traces, VoteFile};
use redisraft_admin::membership;
use redisraft_backup::LocalNode;
use redisraft_config::options::Arguments;
use redisraft_config::{config_lines, output_limit};
use redisraft_frontend::command_table::CommandTable;
use redisraft_frontend::gate::self_test::Tester;
use redisraft_frontend::gate::{self, Limits};
use redisraft_gateway::Gateway;
use redisraft_groups::workers::GroupWorkers;
use redisraft_introspection::info::Field;
use redisraft_introspection::sentinel::port::SentinelPort;
use redisraft_machine::addresses::{self, Binds};
use redisraft_machine::checker::Checker;
use redisraft_machine::disks;
use redisraft_machine::lookout::Lookout;
use redisraft_model::bridge::{Bridge, ToMain};
use redisraft_model::cluster::address::{Addresses, HostPort};
use redisraft_model::server::defects;
use redisraft_model::server::version::Server;
use redisraft_model::settings::{Settings, foreign_is_ignored};
use redisraft_model::startup::log_disk::LogDisk;
use redisraft_model::startup::setup::Setup;
use redisraft_model::time::clock;
use redisraft_net::{LinkConfig, Links};
use redisraft_node::runtime::{Found, Runtime, find_log};
use redisraft_restore::Restorer;
use redisraft_text::random_hex;
use std::cell::{Cell, RefCell};
use std::net::TcpListener;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

crate::redis::sys::callbacks::load::export!(load);

fn load(ctx: &Ctx, words: &[&Str]) -> Result<(), String> {
    if let Some(reason) = info::release(ctx).and_then(Server::refusal) {
        return Err(reason);
    }
    removed::check(ctx, quirks::may_lack_ping_and_select(info::release(ctx)))?;
    let arguments: Vec<&[u8]> = words.iter().map(|word| word.bytes()).collect();
    let arguments = Arguments::parse(&arguments).map_err(|error| error.to_string())?;
    for name in &arguments.foreign {
        log::info!("{}", foreign_is_ignored(name));
    }
    let lines = config_file::path(ctx).map_or(Vec::new(), |file| config_file::lines(&file));
    config_lines::check_names(&lines)?;
    symbols::find()?;
    client_flags::find()?;
    server_settings::check(ctx)?;
    marks::find()?;
    output::find(info::release(ctx), &info::replication_position(ctx)?.0)?;
    quirks::protect_pipelines(info::release(ctx))?;
    existing_data::note(ctx)?;
    module_settings::register(ctx, &arguments)?;
    let (settings, mistakes) = module_settings::load(ctx, &lines)?;
    logger::configure(&settings);
    quirks::protect_tls_clients(ctx, info::release(ctx))?;
    let is_checked = info::release(ctx).is_some_and(Server::is_checked);
    server_settings::report_unreviewed(is_checked, lines.iter().map(|line| line.name.as_str()));
    config_file::path(ctx).inspect(|file| config_file::warn_of_overridden(file, &lines));
    let binds = Binds::of(&ctx.config_get("bind")?);
    let setup = setup(ctx, &settings, &binds)?;
    let links = Links::new(LinkConfig {
        peer_listen: match settings.gateway {
            true => Vec::new(),
            false => addresses::for_peers(&binds, &settings, &setup.addresses.peers)?,
        },
        resolve: if settings.gateway {
            redisraft_net::last_addresses::resolve
        } else {
            redisraft_net::by_the_system
        },
        encryption: tls::encryption(ctx, &settings)?,
        connect_timeout: Duration::from_millis(settings.connection_timeout_ms),
        reconnect_interval: Duration::from_millis(settings.reconnect_interval_ms),
    })
    .map_err(|error| error.to_string())?;
    let listen_on = |port| addresses::for_port(&binds, port, &setup.addresses.clients);
    let sentinel_port = match settings.sentinel_port {
        0 => None,
        port => Some(SentinelPort::bind(&listen_on(port)?)?),
    };
    let replica_listeners = redisraft_replicas::bind(&listen_on(settings.replication_port)?)?;
    match settings.gateway {
        true => check_gateway(ctx, &setup)?,
        false if settings.persist => check_directory(&setup.log_directory)?,
        false => {}
    }
    let found = if settings.gateway { None } else { find_log(&setup, &links)? };
    if let Some(found) = &found {
        found.remove_half_loaded(Path::new(&ctx.config_get("dbfilename")?))?;
    }
    server_settings::drop_master(ctx, found.is_some())?;
    commands::register(ctx)?;
    interception::find(ctx)?;
    let table = command_table::read(ctx, &settings)?; // with the module's own: `RAFT RAFT ..` is none that is unknown
    mistakes::at_load(ctx, mistakes, &settings, found.is_some())?;
    start(ctx, setup, links, found, table, replica_listeners)?;
    sentinel_port.map_or(Ok(()), |port| {
        port.start(main_thread::get().serving.bridge.clone(), module_settings::current)
    })
}

/// Determines the node's addresses, log directory and local secrets.
fn setup(ctx: &Ctx, settings: &Arc<Settings>, binds: &Binds) -> Result<Setup, String> {
    let (plain, in_tls) =
        (server_port(ctx, "port"), server_port(ctx, "tls-port").filter(|_| settings.tls_enabled));
    // A gateway is never named to anybody, and does not call its own server. A Unix socket is enough for it.
    let port = plain.or(in_tls).or(settings.gateway.then_some(0)).ok_or(NO_PORT)?;
    let addresses = match settings.gateway {
        true => Addresses::new("", ""),
        false => own_addresses(settings, binds, port, (plain, in_tls))?,
    };
    let directory = std::env::current_dir()
        .map_err(|error| format!("cannot find the server's working directory: {error}"))?
        .join(&settings.log_filename);
    let disk = Arc::new(LogDisk::new(&directory, settings.persist));
    Ok(Setup {
        settings: settings.clone(),
        log_directory: directory,
        disk,
        loader: Arc::new(Checker::of_this_server(symbols::code_address(), info::release(ctx))?),
        addresses,
        server: binds.server(port)?,
        server_release: info::release(ctx),
        restored_config: existing_data::shared_config(ctx)?,
        server_in_tls: plain.is_none(),
        capture_secret: random_hex(20)?,
        // With its span the token is still short enough for the server to keep it in one allocation.
        feed_token: random_hex(12)?.as_bytes().into(),
    })
}

/// The addresses that a node announces. `port` is the first of its plain port and its port for TLS.
fn own_addresses(
    settings: &Settings,
    binds: &Binds,
    port: u16,
    (plain, in_tls): (Option<u16>, Option<u16>),
) -> Result<Addresses, String> {
    if settings.tls_enabled && in_tls.is_none() {
        log::warn!("raft.tls-enabled is yes, but tls-port is 0: no other node can join through this one");
    }
    // Joining nodes and redirected clients must find TLS at the announced port.
    let announced = in_tls.unwrap_or(port);
    let address = addresses::announced(binds, settings, announced)?;
    let parsed = HostPort::parse(&address).map_err(|error| format!("addr '{address}': {error}"))?;
    if let (Some(in_tls), true) = (in_tls, plain == Some(parsed.port)) {
        log::warn!(
            "raft.addr names port {}, where this server does not talk TLS: a node that joins is sent there, and refused, as are \
             forwarded commands; name the tls-port, {in_tls}",
            parsed.port
        );
    }
    let peer_address = match settings.peer_addr.is_empty() {
        true => membership::default_peer_address(&HostPort { host: parsed.host, port })?,
        false => settings.peer_addr.clone(),
    };
    Ok(Addresses { clients: address, peers: peer_address })
}

/// A server with data of its own was probably not meant to be a gateway, which would hide that data.
fn check_gateway(ctx: &Ctx, setup: &Setup) -> Result<(), String> {
    let dump = Path::new(&ctx.config_get("dir")?).join(ctx.config_get("dbfilename")?);
    let found = [&setup.log_directory, &dump].into_iter().find(|path| path.exists());
    let found = found.map(|path| format!("{} exists", path.display()));
    found.or_else(|| existing_data::has_none(ctx).err()).map_or(Ok(()), |data| {
        Err(format!("raft.gateway is yes, but {data}: a gateway has no data, so start it with an empty dir"))
    })
}

const NO_PORT: &str = "port is 0: raft reads the server's replication stream over a port of its own; set port, or tls-port \
                       with raft.tls-enabled yes";

/// The port in `setting`, or `None` if it is 0 or the server has no such setting.
fn server_port(ctx: &Ctx, setting: &str) -> Option<u16> {
    ctx.config_get(setting).ok()?.parse().ok().filter(|port| *port != 0)
}

/// Checks that the log's directory can be created and written to.
fn check_directory(directory: &Path) -> Result<(), String> {
    let parent = if directory.exists() { directory } else { directory.parent().unwrap_or(Path::new("/")) };
    let probe = parent.join(format!(".raft-probe-{}", std::process::id()));
    let failed = |error: std::io::Error| {
        format!(
            "cannot write to {}, where the log {} belongs: {error}",
            parent.display(),
            directory.display()
        )
    };
    std::fs::File::create(&probe).map_err(failed)?;
    std::fs::remove_file(&probe).map_err(failed)
}

/// Starts the module after all checks have passed. Nothing here is expected to fail.
fn start(
    ctx: &Ctx,
    setup: Setup,
    links: Links,
    found: Option<Found>,
    table: CommandTable,
    replica_listeners: Vec<TcpListener>,
) -> Result<(), String> {
    let votes = setup.settings.persist && found.is_none() && !setup.settings.gateway;
    let vote = votes.then(|| VoteFile::beside(&setup.log_directory));
    let directory = ctx.config_get("dir")?;
    let traces = Traces::new(Path::new(&directory), setup.server.port(), &setup.log_directory);
    let seeds = Seeds::new(random_hex(20)?, vote, setup.settings.persist.then_some(traces))?;
    let waker = EventFd::from_flags(EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC);
    let waker = &*Box::leak(Box::new(waker.map_err(|error| format!("cannot make an eventfd: {error}"))?));
    // A full counter means that the main thread is awake already.
    let wake_main = || waker.write(1).map_or((), drop);
    let raft_waker = links.waker();
    let wake_raft =
        move || raft_waker.wake().unwrap_or_else(|error| log::error!("cannot wake the raft thread: {error}"));
    let bridge = Arc::new(Bridge::new(Box::new(wake_raft), Box::new(wake_main)));
    let room_fd = output::start(gate::Gate::new(bridge.clone(), Limits::USUAL), Box::new(wake_main))?;
    bridge.touched.add_foreign(table.foreign_names());
    let gateway = setup
        .settings
        .gateway
        .then(|| Gateway::start(bridge.clone(), module_settings::current))
        .transpose()?;
    let subscribers = gateway.clone().map(Subscribers::new);
    let serving = Serving::new(ctx, bridge.clone(), table, setup.server_release, subscribers);
    slots::configure(serving, &setup.settings);
    let is_checked = serving.gate.is_checked;
    if !is_checked {
        log::warn!(
            "this server is newer than any that the module was checked against: reads and messages wait for all earlier \
             writes, see docs/compatibility.md"
        );
    }
    if let Some(warning) = setup.server_release.and_then(defects::warning) {
        log::warn!("{warning}");
    }
    if found.is_some() {
        // Follow before any client can block, because becoming a replica fails all blocked clients.
        bridge.tell_main(ToMain::Follow { port: links.feed_port() });
    }
    let admin = &*Box::leak(Box::new(Admin {
        serving,
        saver: Box::leak(Box::new(Saver::new(bridge.clone()))),
        pending_requests: Default::default(),
        seeds,
        group_users: Default::default(),
        sharing: Sharing::new(found.as_ref().map_or(Ok(None), Found::shared_config)?, Files::open(&setup)?),
        import: Import::new(&serving.is_importing),
        second_cluster: SecondCluster::new(setup.addresses.clients.clone()),
        takeover: Default::default(),
        founding: Founding::new(links.feed_port()),
        groups: Groups::new(GroupWorkers::new(&setup, bridge.clone(), module_settings::current)),
        reload: Default::default(),
        restorer: Restorer::new(&setup, bridge.clone(), Path::new(&directory), child::tie),
        restoring: Default::default(),
        shutdown: Default::default(),
        tls_enabled: Cell::new(setup.settings.tls_enabled),
        log_directory: setup.log_directory.clone(),
    }));
    let state = main_thread::set(MainThread {
        serving,
        admin,
        views: Views {
            admin,
            replicas: Arc::default(),
            dataset: Default::default(),
            latency: Default::default(),
            failure_tolerance: Default::default(),
            outage: Default::default(),
            join_login: Default::default(),
            ineligibilities: Default::default(),
            usage: Default::default(),
            sentinel: Default::default(),
        },
        digester: Digester::new(bridge.clone(), serving.quirks.digests_by_clock, setup.server_release),
        state_reader: Default::default(),
        filter: Filter::new(admin, &setup),
        capture_user: ModuleUser::new(OWN_USER, &[c"on", c"allcommands", c"allkeys", c"allchannels"])?,
        address: setup.addresses.clients.clone(),
        waker,
        recording: Default::default(),
        woken: Cell::new(true),
        has_begun: Cell::new(false),
        raft_thread: RefCell::new(None),
    });
    subscribe(ctx, waker.as_fd().as_raw_fd(), room_fd)?;
    scans::start(ctx, serving)?;
    fieldsets::start(serving);
    signals::install(waker.as_fd());
    child::install()?;
    forks::install(bridge.clone());
    crash::install();
    if setup.settings.persist {
        crash_note::install(&setup.log_directory, bridge.clone());
    }
    module_settings::set_on_change(event_loop::on_settings);
    server_settings::take_at_load(ctx);
    admin.seeds.start(ctx, admin, &module_settings::current());
    tls::note_for_clients(ctx);
    if gateway.is_some() {
        serving.roles.stand_by();
    } else {
        start_helpers(ctx, state, &setup, replica_listeners)?;
    }
    let plain_port = (!setup.server_in_tls).then_some(setup.server.port());
    let (mut lookout, told) = (Lookout::new(setup.addresses.clients.clone(), plain_port), bridge.clone());
    let runtime = Runtime::new(setup, links, bridge, found, gateway);
    let thread = redisraft_threads::spawn("raft", move || run(runtime))
        .map_err(|redisraft_threads::CannotStart(error)| format!("cannot start the raft thread: {error}"))?;
    *state.raft_thread.borrow_mut() = Some(thread);
    config_file::explain_unknown_settings();
    let mut renewal = tls::Renewal::default();
    let check_login = state.views.join_login.trigger();
    let watch = move || loop {
        renewal.look(&told);
        let settings = module_settings::current();
        if !settings.gateway {
            lookout.look(&told, &settings);
            check_login(&settings);
        }
        std::thread::sleep(Duration::from_secs(2));
    };
    redisraft_threads::spawn("raft-certs", watch)?;
    Ok(())
}

/// Starts the threads that only a node needs.
fn start_helpers(
    ctx: &Ctx,
    state: &MainThread,
    setup: &Setup,
    replica_listeners: Vec<TcpListener>,
) -> Result<(), String> {
    let (bridge, is_checked) = (&state.serving.bridge, state.serving.gate.is_checked);
    let directory = ctx.config_get("dir")?;
    disks::watch(setup.disk.clone(), bridge.clone(), module_settings::current)?;
    let replication_port = redisraft_replicas::Port {
        bridge: bridge.clone(),
        disk: setup.disk.clone(),
        log_directory: setup.log_directory.clone(),
        server: setup.server,
        server_in_tls: setup.server_in_tls,
        counters: state.views.replicas.clone(),
    };
    replication_port.start(replica_listeners)?;
    let (disk, log_directory) = (setup.disk.clone(), setup.log_directory.clone());
    LocalNode { bridge: bridge.clone(), disk, log_directory, loader: setup.loader.clone() }
        .start_backups(directory.into())?;
    let (outlet, secret) = (output::outlet(), setup.capture_secret.clone());
    let entrances = self_test::entrances(ctx, &Binds::of(&ctx.config_get("bind")?))?;
    let output_limit = output_limit::of_normal_clients(&ctx.config_get(output_limit::SETTING)?);
    Tester { outlet, bridge: bridge.clone(), secret, is_checked, output_limit }.start(entrances)
}

/// The main function of the raft thread. A fatal error stops the server, which recovers from disk at its next start.
fn run(runtime: Runtime) {
    if let Err(fatal) =
        runtime.run(|| output::outlet().send_for_a_while(clock::now_us), output::poison::name_running)
    {
        log::error!("stopping the server: {fatal}");
        // Exit without cleanup, as in a crash, because the state can no longer be trusted.
        process::exit_at_once();
    }
}

fn subscribe(ctx: &Ctx, wake_fd: RawFd, room_fd: RawFd) -> Result<(), String> {
    let pairs = |fields: Vec<Field>| fields.into_iter().map(|field| (field.name, field.value)).collect();
    let at_crash =
        move || pairs(main_thread::BRIDGE.get().map_or(Vec::new(), |bridge| fields::at_crash(bridge)));
    events::on_info(ctx, move || pairs(fields::all(&main_thread::get().views)), at_crash)?;
    events::subscribe(ctx, event_loop::on_event)?;
    events::on_readable(wake_fd, event_loop::on_wake)?;
    events::on_readable(room_fd, output::note_room)?;
    let admit = |client| main_thread::get().serving.reserved_connections.admit(client, clock::now_us());
    output::reserved_connections::open(
        || reserved_connections::have_room(main_thread::get().serving),
        admit,
    )?;
    callbacks::filter::register(ctx, false, |command| filter::run(&main_thread::get().filter, command))?;
    callbacks::filter::register(ctx, true, |command| filter::see_all(&main_thread::get().filter, command))
}
