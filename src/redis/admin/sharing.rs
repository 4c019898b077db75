//! Joins `server/sharing/` to the server and to the raft thread.

use crate::machine::saved_files::GRANTED;
use crate::node::bridge::ToNode;
use crate::node::shared::profile::{Values, COMPARED};
use crate::node::shared::{Change, Edit, FromServer, Scope, ToServer, Word, SETTINGS};
use crate::redis::acl;
use crate::redis::admin::tickets::{self, Form};
use crate::redis::admin::Admin;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, info, Ctx, Done, How, Str};
use crate::server::sharing::{self, Local, Server};
use std::cell::{Cell, RefCell};
use std::ffi::CStr;
use std::time::Instant;

/// A client is told after this long that its request goes on.
const TIMEOUT_MS: u64 = 60_000;
/// Reading all users takes at most one part in this many of the main thread's time.
const RESTS: u32 = 20;

pub struct Sharing {
    local: RefCell<Local>,
    /// What the log held at the start, until the server has it.
    at_start: RefCell<Option<Option<Change>>>,
    values_of_users: RefCell<Values>,
    values_of_settings: RefCell<Values>,
    /// The server has changed its users or settings by itself, or is about to.
    are_users_stale: Cell<bool>,
    are_settings_stale: Cell<bool>,
    /// Clients with such a change in their transaction.
    queuing: RefCell<Vec<u64>>,
    rests_until: Cell<Instant>,
}

impl Server for Ctx {
    fn call(&self, words: &[&[u8]]) -> Result<Vec<Word>, String> {
        match self.call_words(How::PLAIN, words) {
            None => Err(std::io::Error::last_os_error().to_string()),
            Some(reply) if reply.is_error() => Err(reply.text().trim_start_matches("ERR ").into()),
            Some(reply) => Ok(reply.strings()),
        }
    }
}

fn bytes<'w>(command: &[&'w Str]) -> Vec<&'w [u8]> {
    command.iter().map(|word| word.bytes()).collect()
}

fn unshared() -> Local {
    Local::new(&GRANTED, &module_settings::current().local_user)
}

impl Sharing {
    pub fn new(at_start: Option<Change>) -> Sharing {
        Sharing {
            local: RefCell::new(unshared()),
            at_start: RefCell::new(Some(at_start)),
            values_of_users: RefCell::default(),
            values_of_settings: RefCell::default(),
            are_users_stale: Cell::new(false),
            are_settings_stale: Cell::new(false),
            queuing: RefCell::default(),
            rests_until: Cell::new(Instant::now()),
        }
    }

    /// In the first turn, replaces what the server has read from its files. It has served no client yet.
    pub fn begin(&self, ctx: &Ctx, state: &Admin) {
        let Some(at_start) = self.at_start.take() else { return };
        at_start.iter().for_each(|whole| self.local.borrow_mut().apply(ctx, whole));
        self.read_values(ctx, state, true);
    }

    /// The version that has created a shared user; 0 for any other.
    pub fn born(&self, user: &[u8]) -> u64 {
        self.local.borrow().state().users.get(user).map_or(0, |user| user.born)
    }

    /// This node was removed. Its server keeps the users and settings that it has.
    pub fn leave(&self) {
        self.local.replace(unshared());
        self.are_users_stale.set(true);
    }

    /// Whether the log holds entries that earlier releases cannot read.
    pub fn is_in_the_log(&self) -> bool {
        self.local.borrow().state().version > 0
    }

    /// Whether the cluster carries this command out.
    pub fn takes(&self, state: &Admin, command: &[&Str]) -> bool {
        let is_on = self.local.borrow().state().is_on();
        let is_wished = || module_settings::current().share_config && state.serving.roles.is_member();
        (is_on || is_wished()) && sharing::is_shared(&bytes(command), is_on)
    }

    /// As [`Sharing::takes`], for the filter. Notes a change of users that is left to the server, which has no event for it.
    pub fn sees(&self, state: &Admin, command: &[&Str], client: Option<u64>) -> bool {
        let is_taken = self.takes(state, command);
        if !is_taken && sharing::is_about_users(&bytes(command)) {
            self.are_users_stale.set(true);
            let mut queuing = self.queuing.borrow_mut();
            let is_new = |id: &u64| api::is_in_transaction(*id) && !queuing.contains(id);
            client.filter(is_new).into_iter().for_each(|id| queuing.push(id));
        }
        is_taken
    }

    pub fn settings_changed(&self, names: &[&CStr]) {
        // The state is borrowed while the module itself changes settings.
        for name in
            names.iter().filter(|_| self.local.try_borrow_mut().is_ok()).map(|name| name.to_string_lossy())
        {
            let is_watched = SETTINGS.contains(&&*name) || COMPARED.contains(&&*name);
            self.are_settings_stale.set(self.are_settings_stale.get() || is_watched);
            self.are_users_stale.set(self.are_users_stale.get() || name == "requirepass");
        }
    }

    /// Called several times a second.
    pub fn look(&self, ctx: &Ctx, state: &Admin) {
        let is_stale = self.are_users_stale.get() || self.are_settings_stale.get();
        if !is_stale
            || Instant::now() < self.rests_until.get()
            || ctx.is_loading()
            || state.serving.is_in_command()
        {
            return;
        }
        let (began, with_users) = (Instant::now(), self.are_users_stale.get());
        self.queuing.borrow_mut().retain(|id| api::is_in_transaction(*id));
        self.are_users_stale.set(with_users && (api::is_paused() || !self.queuing.borrow().is_empty()));
        self.are_settings_stale.set(false);
        if self.local.borrow().state().is_on() {
            self.local.borrow_mut().enforce(ctx);
        }
        self.read_values(ctx, state, with_users);
        self.rests_until.set(began + began.elapsed() * RESTS);
    }

    fn read_values(&self, ctx: &Ctx, state: &Admin, with_users: bool) {
        let local = self.local.borrow();
        if with_users {
            let release = (!local.state().is_on()).then(|| info::release(ctx)).flatten();
            self.values_of_users.replace(local.values_of_users(ctx, release));
        }
        self.values_of_settings.replace(local.values_of_settings(ctx));
        self.tell_values(state);
    }

    /// A node that has just joined or founded a cluster does not know them yet.
    pub fn tell_values(&self, state: &Admin) {
        let mut values = self.values_of_users.borrow().clone();
        values.extend(self.values_of_settings.borrow().clone());
        state.serving.bridge.tell_raft(ToNode::Sharing(FromServer::Values(values)));
    }

    pub fn handle(&self, ctx: &Ctx, state: &Admin, message: ToServer) {
        let reply = match message {
            ToServer::Apply(change) => {
                self.local.borrow_mut().apply(ctx, &change);
                if change.is_whole || !change.items.users.is_empty() {
                    state.serving.bridge.note_user_change();
                }
                self.read_values(ctx, state, true);
                FromServer::Applied
            }
            ToServer::Check(check, items) => {
                let result = self.local.borrow().check(ctx, &items, &module_settings::current());
                FromServer::Checked(check, result.err())
            }
            ToServer::Describe => FromServer::Begin(self.local.borrow().describe(ctx)),
        };
        state.serving.bridge.tell_raft(ToNode::Sharing(reply));
    }

    /// Asks the cluster to carry out a command that it [takes](Sharing::takes).
    pub fn run(&self, ctx: &Ctx, state: &'static Admin, command: &[&Str]) -> Done {
        let refusal = acl::refusal(ctx, command);
        let edit =
            refusal.map_or_else(|| self.edit(ctx, command).map_err(|reason| format!("ERR {reason}")), Err);
        let form = if command[1].is("deluser") { Form::Count } else { Form::Status };
        (3..=command.len()).for_each(|position| ctx.redact(position));
        match edit {
            Ok(edit) => tickets::issue(ctx, state, form, TIMEOUT_MS, |ticket| ToNode::Edit { ticket, edit }),
            Err(error) => ctx.reply_error(&error),
        }
    }

    fn edit(&self, ctx: &Ctx, command: &[&Str]) -> Result<Edit, String> {
        if !command[1].is("load") {
            let is_new = |name: &[u8]| api::users::User::named(api::OwnedStr::new(name)).is_none();
            return sharing::edit(&bytes(command), ctx.opens_channels(), is_new);
        }
        let path =
            ctx.setting("aclfile").filter(|path| !path.is_empty()).ok_or("this server has no aclfile")?;
        let text = std::fs::read(&path)
            .map_err(|error| format!("Error loading ACLs, opening file '{path}': {error}"))?;
        let users = sharing::users_of_file(text.split(|byte| *byte == b'\n'), ctx.opens_channels());
        let users = users.map_err(|error| format!("{path}:{error}"))?;
        Ok(Edit::of_users(Scope::AllUsers, users.into_iter().map(|(name, rules)| (name, Some(rules)))))
    }
}
