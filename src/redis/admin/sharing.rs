//! Joins `frontend/shared_config/` to the server and to the raft thread.

use crate::redis::acl;
use crate::redis::admin::file_users::{Files, user_lines};
use crate::redis::admin::kills::{self, Kills};
use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, group_users, logins, replies, requests};
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{self, Ctx, Done, OwnedStr, Str, client_list, info, timers};
use redisraft_config::saved_files::GRANTED;
use redisraft_frontend::keyspace::Commands;
use redisraft_frontend::shared_config::kills::{BY_FORMER_LEADER, Kill, ONLY_HERE};
use redisraft_frontend::shared_config::owner::{Owner, Situation};
use redisraft_frontend::shared_config::{
    self, AclScan, Circumstances, Local, Survey, mistakes, opens_channels, spreading,
};
use redisraft_model::bridge::{AdminRequest, Answer, RequestId, ToNode};
use redisraft_model::server::version::Server as Release;
use redisraft_model::settings::ShareConfig;
use redisraft_model::shared_config::{
    Asker, Change, CheckedRights, Edit, FromServer, SWITCH, Scope, ToServer, Word, roles,
};
use redisraft_model::time::clock;
use redisraft_resp::Reply;
use std::cell::{Ref, RefCell};
use std::ffi::CStr;
use std::time::Duration;

pub struct Sharing {
    local: RefCell<Local>,
    /// What the log held at the start, until the server has it.
    at_start: RefCell<Option<Option<Change>>>,
    survey: RefCell<Survey>,
    files: Option<Files>,
    pub awaiting: logins::Awaiting,
    pub kills: Kills,
}

impl Circumstances for ThisServer<'_> {
    fn is_paused(&self) -> bool {
        api::is_paused()
    }

    fn is_in_transaction(&self, client: u64) -> bool {
        api::is_in_transaction(client)
    }

    fn release(&self) -> Option<Release> {
        info::release(self.ctx)
    }

    fn new_acl_scan(&self) -> AclScan {
        AclScan::new(self, &GRANTED, &user_lines(self))
    }
}

fn bytes<'w>(command: &[&'w Str]) -> Vec<&'w [u8]> {
    command.iter().map(|word| word.bytes()).collect()
}

fn unshared() -> Local {
    Local::new(&GRANTED, &module_settings::current().local_user)
}

impl Sharing {
    pub fn new(at_start: Option<Change>, files: Option<Files>) -> Sharing {
        Sharing {
            local: RefCell::new(unshared()),
            at_start: RefCell::new(Some(at_start)),
            survey: RefCell::default(),
            files,
            awaiting: Default::default(),
            kills: Kills::default(),
        }
    }

    /// Replaces what the server has read from its files by what the log holds. Called before it serves a client, which it
    /// does while it loads a dump.
    pub fn begin(&self, ctx: &Ctx, state: &'static Admin) {
        let Some(at_start) = self.at_start.take() else { return };
        // `MODULE LOAD` finds clients that are connected already.
        client_list::all(ctx).iter().for_each(|client| logins::connected(state.serving, client.id));
        self.files.iter().for_each(|files| files.begin(&ThisServer { ctx, state }, at_start.as_ref()));
        at_start.iter().for_each(|whole| self.apply(ctx, state, whole));
        self.read_values(ctx, state);
    }

    fn apply(&self, ctx: &Ctx, state: &'static Admin, change: &Change) {
        self.files.iter().for_each(|files| files.before_change(self.local().state(), change));
        logins::apply(ctx, state, &self.local, change);
        self.kills.apply(ctx, state, &self.local(), change);
        self.preview_files(&ThisServer { ctx, state });
        state.serving.shares_users.set(self.is_on());
    }

    fn preview_files(&self, server: &ThisServer) {
        self.files.iter().for_each(|files| files.after_change(server, &mut self.local.borrow_mut()));
    }

    /// See [`Files::reread`].
    pub fn reread_files(&self, server: &ThisServer) {
        self.files.iter().for_each(|files| files.reread(server));
    }

    fn propose_files(ctx: &Ctx, state: &'static Admin) {
        state.sharing.files.iter().for_each(|files| files.propose(ctx, state));
    }

    pub fn delete_spared(&self, server: &ThisServer) {
        self.local.borrow_mut().delete_spared(server);
    }

    /// This node was removed. Its server keeps the users and settings that it has.
    pub fn leave(&self, state: &Admin) {
        state.serving.shares_users.set(false);
        state.serving.logins.borrow_mut().start_over();
        self.local.replace(unshared());
        state.serving.births.take();
        self.survey.borrow_mut().start_over();
        self.files.iter().for_each(Files::leave);
    }

    /// Whether the log holds users or settings.
    pub fn is_in_the_log(&self) -> bool {
        self.local.borrow().state().version > 0
    }

    pub fn local(&self) -> Ref<'_, Local> {
        self.local.borrow()
    }

    pub fn is_on(&self) -> bool {
        self.local.borrow().state().is_on()
    }

    /// Also returns `false` while the users are being changed, because another module may call `INFO` at that moment.
    pub fn refuses_any_user(&self) -> bool {
        self.local.try_borrow().is_ok_and(|local| local.refuses_any_user())
    }

    pub fn rules_of(&self, user: &[u8]) -> Option<Vec<Word>> {
        self.survey.borrow().rules_of(&self.local.borrow(), user)
    }

    pub fn checked_rights(&self, user: &[u8]) -> Option<CheckedRights> {
        self.local.borrow().checked_rights(user)
    }

    fn owner(&self, state: &Admin) -> Owner {
        let settings = module_settings::current();
        Owner::of(Situation {
            state: state.serving.bridge.status().state,
            is_shared: state.serving.shares_users.get(),
            wish: settings.share_config,
            seeks_cluster: !settings.seeds.is_empty() && !state.seeds.awaits_init(),
        })
    }

    /// Whether the cluster carries this command out, or it must be refused: it would not last, or the scan would crash
    /// the server.
    pub fn takes(&self, state: &Admin, command: &[&Str]) -> bool {
        let words = bytes(command);
        if let Some(Kill { user, .. }) = Kill::parse(&words) {
            let is_shared = |local: Ref<Local>| {
                local.state().users.contains_key(user)
                    && !local.is_own_user(user)
                    && roles::role_of(user).is_none()
            };
            return self.local.try_borrow().is_ok_and(is_shared);
        }
        // Most commands need no look at the node's status.
        let is_shared = shared_config::is_shared(&words, true) && self.owner(state).takes(&words);
        is_shared || api::is_since_7_2() && shared_config::breaks_listing(&words)
    }

    /// Whether the cluster must confirm the rights to this `CONFIG SET`.
    pub fn guards(&self, command: &[&Str]) -> bool {
        self.is_on() && shared_config::opens_data(&bytes(command))
    }

    /// Whether the filter wraps the command. Notes a change of users that is left to the server, which has no event for it.
    pub fn sees(&self, state: &Admin, command: &[&Str], client: Option<u64>) -> bool {
        let is_taken = self.takes(state, command) || self.guards(command);
        if !is_taken && shared_config::is_about_users(&bytes(command)) {
            let queuing = client.filter(|id| api::is_in_transaction(*id));
            self.survey.borrow_mut().note_command(&bytes(command), queuing);
        }
        is_taken
    }

    /// Returns `false` if the change is the cluster's.
    pub fn settings_changed(&self, names: &[&CStr]) -> bool {
        // The state is borrowed while the module itself changes settings.
        let is_local = self.local.try_borrow_mut().is_ok();
        if is_local {
            names.iter().for_each(|name| self.survey.borrow_mut().note_setting(&name.to_string_lossy()));
        }
        is_local
    }

    /// Called several times a second.
    pub fn look(&'static self, ctx: &Ctx, state: &'static Admin) {
        if !state.serving.is_in_command() {
            Sharing::propose_files(ctx, state);
        }
        let began_us = clock::now_us();
        if !self.survey.borrow().is_due(began_us) || ctx.is_loading() || state.serving.is_in_command() {
            return;
        }
        if self.is_on() {
            self.local.borrow_mut().enforce(&ThisServer { ctx, state });
            self.preview_files(&ThisServer { ctx, state });
        }
        self.read_values(ctx, state);
        if let Some(rest_us) = self.survey.borrow_mut().rest(began_us, clock::now_us()) {
            timers::after(ctx, Duration::from_micros(rest_us), move |ctx| self.look(ctx, state));
        }
    }

    fn read_values(&self, ctx: &Ctx, state: &Admin) {
        let described = self.survey.borrow_mut().read(&ThisServer { ctx, state }, &self.local.borrow());
        self.tell_values(state);
        if let Some(edit) = described {
            state.serving.bridge.tell_raft(ToNode::Sharing(FromServer::Begin(edit)));
        }
    }

    /// A node that has just joined or founded a cluster knows neither the server's values nor its question. The logins of
    /// a founder are confirmed before its users become those of the cluster.
    pub fn leader_changed(&self, state: &Admin) {
        state.serving.logins.borrow_mut().ask_again();
        logins::ask(state.serving);
        self.tell_values(state);
    }

    fn tell_values(&self, state: &Admin) {
        state.serving.bridge.tell_raft(ToNode::Sharing(FromServer::Values(self.survey.borrow().values())));
    }

    pub fn handle(&self, ctx: &Ctx, state: &'static Admin, message: ToServer) {
        let reply = match message {
            ToServer::Apply(change) => {
                self.apply(ctx, state, &change);
                if change.is_whole || !change.items.users.is_empty() {
                    state.serving.bridge.note_user_change();
                }
                self.read_values(ctx, state);
                FromServer::Applied
            }
            ToServer::Check(check, items, asker) => {
                let server = ThisServer { ctx, state };
                let result = self.local.borrow().check(&server, &items, &module_settings::current());
                let result = result.and_then(|()| match asker {
                    Asker::Witness => {
                        mistakes::check_from_witness(&items.settings, &server, state.serving.gate.leads())
                    }
                    Asker::Other => Ok(()),
                });
                FromServer::Checked(check, result.err())
            }
            ToServer::Confirmed(question) => {
                state.serving.shares_users.set(self.is_on()); // an expected change may never be committed
                self.warn_if_unshared(state);
                logins::confirm(ctx, state, question);
                return Sharing::propose_files(ctx, state);
            }
            ToServer::Expect => return state.serving.shares_users.set(true),
            ToServer::Founded => {
                if module_settings::current().share_config == ShareConfig::Auto {
                    let words = ["CONFIG", "SET", SWITCH, "yes"].map(str::as_bytes);
                    if let Err(error) = (ThisServer { ctx, state }).call(0, &words) {
                        log::error!(
                            "the new cluster does not share its users, as {SWITCH} cannot be set: {error}"
                        );
                    }
                }
                return;
            }
            ToServer::Describe => {
                self.survey.borrow_mut().must_describe = true;
                return self.read_values(ctx, state);
            }
        };
        state.serving.bridge.tell_raft(ToNode::Sharing(reply));
    }

    /// Called before each confirmation. The first one shows whether the cluster shares its users.
    fn warn_if_unshared(&self, state: &Admin) {
        let is_first = !state.serving.logins.borrow().has_heard() && state.serving.gateway.is_none();
        if is_first && !self.is_on() && module_settings::current().share_config == ShareConfig::Auto {
            log::warn!(
                "each node of this cluster has its own users, so a login that you revoke works on at the others: set \
                 {SWITCH} to yes, or to no if you want that. See docs/users.md#turn-sharing-on"
            );
        }
    }

    /// Asks the cluster to carry out a command that it [takes](Sharing::takes).
    pub fn run(&self, ctx: &Ctx, state: &'static Admin, command: &[&Str]) -> Done {
        let refusal = acl::refusal(ctx, command).or_else(|| match self.owner(state) {
            Owner::Nobody(reason) => Some(format!("ERR {reason}")),
            _ => None,
        });
        let edit = refusal.map_or_else(
            || self.edit(&ThisServer { ctx, state }, command).map_err(|reason| format!("ERR {reason}")),
            Err,
        );
        let reply = if ["deluser", "delrole", "kill"].iter().any(|it| command[1].is(it)) {
            replies::count
        } else {
            replies::plain
        };
        let user = ctx.user_name().map(|name| name.bytes().to_vec());
        let words = command.iter().map(|word| OwnedStr::new(word.bytes())).collect();
        (3..=command.len()).for_each(|position| ctx.redact(position));
        match edit {
            Ok(edit) => requests::block(ctx, state, reply, requests::SHORT_MS, |request_id| {
                let until_us = clock::now_us() + 2 * module_settings::current().server_timeout_us();
                // A kill works at this server even without a leader.
                let (client, killed) = (ctx.client_id(), edit.killed_user().map(std::slice::from_ref));
                let closed = killed.map(|names| kills::close_here(ctx, state, names, |it, _| it == client));
                let request = Request { client, user, words, edit, closed };
                logins::when_confirmed(ctx, state, request_id, move |ctx| {
                    match request.user.is_none() || request.is_allowed(ctx, state) {
                        true => request.begin(ctx, state, request_id, until_us),
                        false => state.pending_requests.answer(request_id, Answer::Outdated),
                    }
                })
            }),
            Err(error) => ctx.reply_error(&error),
        }
    }

    /// Runs a command on this server alone, after it was taken for a cluster that turns out to share nothing. The
    /// caller has checked the client's rights.
    fn give_back(&self, server: &ThisServer, command: &[&Str]) -> Answer {
        let words = bytes(command);
        if shared_config::is_about_users(&words) {
            self.survey.borrow_mut().note_command(&words, None);
        }
        // `self.local` stays unborrowed, so that `settings_changed` notes the change as that of a client.
        unshared().run_unshared(server, &words)
    }

    fn edit(&self, server: &ThisServer, command: &[&Str]) -> Result<Edit, String> {
        if let Some(kill) = Kill::parse(&bytes(command)) {
            return Ok(Edit::killing(kill.user));
        }
        if !command[1].is("load") {
            let is_new = |name: &[u8]| match roles::role_of(name) {
                Some(role) => server.call(0, &[b"ACL", b"GETROLE", role]) == Ok(Reply::Nil),
                None => User::named(OwnedStr::new(name)).is_none(),
            };
            let edit = shared_config::edit(&bytes(command), opens_channels(server), is_new)?;
            let shared = |name: &str| self.local.borrow().state().settings.get(name).cloned();
            mistakes::check(&edit.items.settings, |name| shared(name).or_else(|| server.setting(name)))?;
            return Ok(edit);
        }
        let path =
            server.setting("aclfile").filter(|path| !path.is_empty()).ok_or("this server has no aclfile")?;
        let text = std::fs::read(&path)
            .map_err(|error| format!("Error loading ACLs, opening file '{path}': {error}"))?;
        let users = shared_config::users_of_file(text.split(|byte| *byte == b'\n'), opens_channels(server));
        let users = users.map_err(|error| format!("{path}:{error}"))?;
        Ok(Edit::of_users(Scope::AllUsers, users.into_iter().map(|(name, rules)| (name, Some(rules)))))
    }
}

/// A client's command, kept until it is answered.
struct Request {
    client: u64,
    user: Option<Word>,
    words: Vec<OwnedStr>,
    edit: Edit,
    /// For a kill: the connections that it has closed at this server.
    closed: Option<u64>,
}

impl Request {
    /// A group that has just joined waits for the users of the deployment, who may lack the right to this.
    fn begin(self, ctx: &Ctx, state: &'static Admin, request_id: RequestId, until_us: u64) {
        // A new gateway assumes that the cluster shares its users and settings, until the first login is confirmed.
        if state.sharing.owner(state) == Owner::Server {
            let command = OwnedStr::borrow_all(&self.words);
            return state
                .pending_requests
                .answer(request_id, state.sharing.give_back(&ThisServer { ctx, state }, &command));
        }
        if !spreading::is_too_early(
            &self.edit,
            state.sharing.local().state(),
            group_users::map(state).as_deref(),
        ) {
            return self.send(state, request_id);
        }
        timers::after(ctx, Duration::from_millis(20), move |ctx| {
            if !state.pending_requests.is_awaited(request_id) {
                return;
            }
            if !self.is_allowed(ctx, state) {
                state.pending_requests.answer(request_id, Answer::Outdated)
            } else if clock::now_us() < until_us {
                self.begin(ctx, state, request_id, until_us)
            } else {
                state.pending_requests.answer(request_id, Answer::Refused(spreading::TOO_EARLY.into()))
            }
        });
    }

    /// Sends it again whenever the user has got other rights meanwhile that still suffice.
    fn send(self, state: &'static Admin, request_id: RequestId) {
        let checked_rights = self.user.as_ref().and_then(|user| state.sharing.checked_rights(user));
        let request = AdminRequest::Edit(Edit { checked_rights, ..self.edit.clone() });
        state.serving.bridge.tell_raft(ToNode::Admin { request_id, request });
        let since = state.sharing.local().state().version;
        state.sharing.kills.begin(self.client, &self.edit);
        state.pending_requests.intercept(request_id, move |ctx, answer| match answer {
            _ if state.sharing.kills.end(state, self.client, &answer) => {}
            Answer::Count(_) if let Some(closed) = self.closed => {
                self.killed(ctx, state, request_id, since, closed)
            }
            Answer::Count(deleted) => {
                if self.edit.scope == Scope::AllUsers {
                    state.sharing.reread_files(&ThisServer { ctx, state });
                }
                group_users::spread(state, request_id, &self.edit, since, deleted)
            }
            Answer::Outdated if self.is_allowed(ctx, state) => self.send(state, request_id),
            Answer::Refused(reason) if self.closed.is_some() => {
                state.pending_requests.answer(request_id, Answer::Refused(format!("{ONLY_HERE}: {reason}")))
            }
            answer => state.pending_requests.answer(request_id, answer),
        });
    }

    /// The cluster has answered the kill that was asked for at version `since`.
    fn killed(&self, ctx: &Ctx, state: &'static Admin, request_id: RequestId, since: u64, closed: u64) {
        let words = OwnedStr::borrow_all(&self.words);
        let Kill { user, skips_caller } =
            Kill::parse(&bytes(&words)).expect("its edit was made of these words");
        let ends_caller = !skips_caller && self.user.as_deref() == Some(user);
        let is_missed = {
            let local = state.sharing.local();
            local.state().version > since && local.state().users.get(user).is_some_and(|it| it.born <= since)
        };
        match is_missed {
            true => state.pending_requests.answer(request_id, Answer::Refused(BY_FORMER_LEADER.into())),
            false => {
                group_users::spread(state, request_id, &self.edit, since, closed + u64::from(ends_caller))
            }
        }
        if ends_caller {
            logins::close_when_answered(ctx, state, vec![self.client]);
        }
    }

    fn is_allowed(&self, ctx: &Ctx, state: &Admin) -> bool {
        let user = self.user.as_ref().and_then(|name| User::named(OwnedStr::new(name)));
        user.is_some_and(|user| user.may_run(ctx, &OwnedStr::borrow_all(&self.words)))
            && !state.serving.logins.borrow().has_ended(self.client)
            && !state.serving.clients.get(self.client).is_closing
    }
}
