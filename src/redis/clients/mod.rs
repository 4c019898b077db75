//! Carries out the verdicts of `frontend/dispatch/` and `frontend/forwarding/` on clients' commands.

pub mod blocking;
pub mod calls;
pub mod data;
pub mod description;
pub mod effect;
pub mod expiries;
mod facts;
pub mod fieldsets;
pub mod follower_reads;
pub mod foreign;
pub mod forwarding;
pub mod gate;
pub mod gateway;
pub mod gateway_logins;
pub mod idle;
pub mod keys;
pub mod late_subscriptions;
pub mod listeners;
pub mod lone_multi;
pub mod long_replies;
pub mod module_writes;
pub mod once;
pub mod pause;
pub mod quirks;
pub mod readers;
pub mod redirect;
pub mod registry;
pub mod replays;
pub mod reserved_connections;
pub mod results;
pub mod scans;
pub mod self_test;
pub mod send_away;
pub mod slots;
pub mod tickets;
pub mod tracking;
pub mod transactions;
pub mod wait;
pub mod watchers;
pub mod wind_down;
mod workers;

use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, Ctx, Done, OwnedStr, Str, info, users};
use crate::redis::sys::output;
use redisraft_frontend::clients::Clients;
use redisraft_frontend::clients::listeners::Watch;
use redisraft_frontend::clients::reserved_connections::ReservedConnections;
use redisraft_frontend::command_table::{CommandTable, Known};
use redisraft_frontend::forwarding::Forwarding;
use redisraft_frontend::gate::Admits;
use redisraft_frontend::once::seal::{LastSeal, Sweep};
use redisraft_frontend::replay::fieldsets::Fieldsets;
use redisraft_frontend::roles::Roles;
use redisraft_frontend::shared_config::kills::Births;
use redisraft_frontend::shared_config::logins::Logins;
use redisraft_model::bridge::Bridge;
use redisraft_model::server::version::Server;
use redisraft_model::settings::ShareConfig;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::sync::Arc;

/// All that a client's command needs. It lives as long as the process, so timers and blocked clients may refer to it.
pub struct Serving {
    /// The context for callbacks that receive none.
    pub context: &'static Ctx,
    pub bridge: Arc<Bridge>,
    pub gate: gate::Gate,
    pub roles: Roles,
    pub table: &'static RefCell<CommandTable>,
    pub quirks: quirks::Quirks,
    pub clients: Clients,
    pub reserved_connections: ReservedConnections,
    pub logins: RefCell<Logins>,
    pub gateway_logins: gateway_logins::State,
    pub tickets: tickets::Tickets,
    /// The server has the cluster's users, or knows that they will come.
    pub shares_users: Cell<bool>,
    pub births: RefCell<Births>,
    pub waiters: wait::Waiters,
    pub wind_down: wind_down::WindDown,
    pub follower_reads: follower_reads::FollowerReads,
    pub transactions: transactions::Transactions,
    pub forwarding: Forwarding<forwarding::Real>,
    /// `None` unless this server is a gateway.
    pub gateway: Option<gateway::Subscribers>,
    pub reports: registry::Reports,
    pub late_subscriptions: late_subscriptions::LateSubscriptions,
    pub description: description::Description,
    pub mirror: forwarding::mirror::Mirror,
    pub blocking: blocking::Blocking,
    idle: idle::Idle,
    pub pause: pause::Pause,
    pub fieldsets: RefCell<Fieldsets>,
    pub foreign: foreign::Foreign,
    pub module_writes: module_writes::ModuleWrites,
    pub long_replies: long_replies::LongReplies,
    pub readers: readers::Readers,
    pub replays: replays::Replays,
    pub watched: expiries::Watched,
    pub tracking: tracking::Tracking,
    pub flushed: once::Flushed,
    pub last_seal: RefCell<LastSeal>,
    pub sweep: RefCell<Sweep>,
    pub slots: slots::Group,
    /// The server is a plain replica of another one: see `admin/import.rs`.
    pub is_importing: Cell<bool>,
    /// A data command is running inside the module. If it is a slow script, the server serves other clients meanwhile.
    pub executing: Cell<bool>,
    /// The innermost of these commands is no script, so the commands that the filter sees are not a script's.
    pub in_plain_call: Cell<bool>,
    /// The module has called the server for its own work, which knows that a cursor is valid at one server only.
    pub in_own_call: Cell<bool>,
    /// Clients may have subscribed or begun to track keys without the gate knowing.
    pub has_unknown_listeners: Cell<bool>,
    /// `data::run_again`. The files that block a client lie below `data.rs`, and re-enter it only by this.
    run_again: fn(&Ctx, &'static Serving, &[&Str]) -> Done,
    listeners: RefCell<Watch>,
    /// The clients that are disconnected once their replies are written.
    leaving: RefCell<HashSet<u64>>,
    /// See `effect.rs`.
    replaced: Cell<Option<[OwnedStr; 2]>>,
    nothread: OwnedStr,
}

impl Serving {
    pub fn new(
        ctx: &Ctx,
        bridge: Arc<Bridge>,
        table: CommandTable,
        server: Option<Server>,
        gateway: Option<gateway::Subscribers>,
    ) -> &'static Serving {
        let table = &*Box::leak(Box::new(RefCell::new(table)));
        Box::leak(Box::new(Serving {
            context: ctx.make_lasting(),
            bridge,
            gate: gate::Gate::new(server.is_some_and(Server::is_checked)),
            table,
            quirks: quirks::Quirks::of(server, table),
            has_unknown_listeners: Cell::new(!info::is_starting(ctx)),
            nothread: OwnedStr::new("NOTHREAD"),
            run_again: data::run_again,
            roles: Default::default(),
            clients: Default::default(),
            reserved_connections: Default::default(),
            logins: Default::default(),
            gateway_logins: gateway_logins::State::new(),
            tickets: Default::default(),
            shares_users: Default::default(),
            births: Default::default(),
            waiters: Default::default(),
            wind_down: Default::default(),
            follower_reads: follower_reads::FollowerReads::new(server),
            transactions: Default::default(),
            forwarding: Default::default(),
            gateway,
            reports: registry::Reports::new(server),
            late_subscriptions: Default::default(),
            description: Default::default(),
            mirror: Default::default(),
            blocking: Default::default(),
            idle: Default::default(),
            pause: Default::default(),
            fieldsets: Default::default(),
            foreign: Default::default(),
            module_writes: Default::default(),
            long_replies: Default::default(),
            readers: Default::default(),
            replays: Default::default(),
            watched: Default::default(),
            tracking: Default::default(),
            flushed: Default::default(),
            last_seal: Default::default(),
            sweep: Default::default(),
            slots: Default::default(),
            is_importing: Default::default(),
            executing: Default::default(),
            in_plain_call: Default::default(),
            in_own_call: Default::default(),
            listeners: Default::default(),
            leaving: Default::default(),
            replaced: Default::default(),
        }))
    }

    pub fn look_up(&self, command: &[&Str]) -> Known {
        self.table.borrow().look_up(
            command[0].bytes(),
            || command.get(1).map(|word| word.bytes()),
            command.len(),
        )
    }

    /// Whether the module may write to the dataset now.
    pub fn can_write(&self) -> bool {
        self.gate.admits() == Admits::All && !api::is_paused() && !self.is_in_command()
    }

    /// Whether the server loads a dataset, or is about to. It runs no timer and unblocks no client then, so a waiter would
    /// wait for the whole load.
    pub fn is_loading(&self, ctx: &Ctx) -> bool {
        self.roles.awaits_dataset() || ctx.is_loading()
    }

    /// Whether a command is running, so that another client's command would arrive in the middle of it.
    pub fn is_in_command(&self) -> bool {
        self.executing.get() || output::is_yielding() && !self.context.is_loading()
    }

    /// Whether the client uses `CLIENT TRACKING`. It would get no invalidations for keys that it reads inside the
    /// module.
    pub fn tracks(&self, client: u64) -> bool {
        self.tracking.trackers.borrow().tracks(client, || api::is_tracking(client))
    }

    pub fn may_share_users(&self) -> bool {
        self.shares_users.get() || module_settings::current().share_config == ShareConfig::Yes
    }

    /// Whether nothing may be sent to the leader in this client's name yet: see `frontend/shared_config/logins.rs`.
    pub fn awaits_login(&self, client: u64) -> bool {
        let logins = self.logins.borrow();
        let is_unknown =
            || !logins.has_heard() && module_settings::current().share_config == ShareConfig::Auto;
        !logins.is_confirmed(client) && (self.may_share_users() || is_unknown())
    }

    /// Ends `READONLY` and forwarding when the calling client next changes its user. That is also how `RESET` is detected,
    /// for which the server has no event.
    pub fn watch_user(&'static self, ctx: &Ctx) {
        let id = ctx.client_id();
        // Only once: a second authentication would trigger the callback although nothing has changed.
        let Some(name) = (!self.clients.get(id).is_user_watched).then(|| users::name_of(id)).flatten() else {
            return;
        };
        self.clients.change(id, |client| client.is_user_watched = true);
        // If this fails because the user was disabled meanwhile, a later `RESET` merely goes unnoticed.
        ctx.become_user(name.bytes(), move || {
            self.clients.change(id, |client| (client.is_user_watched, client.is_readonly) = (false, false));
            self.forwarding.sender().user_changed(&mut forwarding::host(self), id);
        });
    }

    /// The client has disconnected.
    pub fn forget(&'static self, client: u64) {
        self.clients.forget(client);
        self.reserved_connections.forget(client);
        self.description.forget(client);
        self.fieldsets.borrow_mut().forget(client);
        self.gateway.iter().for_each(|subscribers| subscribers.forget(client));
        self.logins.borrow_mut().forget(client);
        self.gateway_logins.forget(client);
        self.tickets.forget(client);
        self.reports.forget(client);
        self.pause.forget(client);
        self.wind_down.workers.forget(client);
        self.tracking.trackers.borrow_mut().forget(client);
        self.forwarding.forget(&mut forwarding::host(self), client);
    }
}
