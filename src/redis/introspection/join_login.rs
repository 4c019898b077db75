//! Runs the check of `frontend/shared_config/join_login.rs`, and lists its result among the node's hazards.

use crate::redis::acl;
use crate::redis::admin::Admin;
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, OwnedStr};
use redisraft_admin::past::INVITE;
use redisraft_frontend::shared_config::join_login::{Account, restart_risk};
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::settings::Settings;
use std::cell::Cell;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// A user and a password, if a password is set.
type Credentials = Option<(String, String)>;

pub struct JoinLogin {
    channel: (SyncSender<Credentials>, Receiver<Credentials>),
    /// One failed check is not reported: the credentials may have been read just before they were changed.
    has_failed: Cell<bool>,
}

impl Default for JoinLogin {
    fn default() -> JoinLogin {
        JoinLogin { channel: sync_channel(1), has_failed: Cell::new(false) }
    }
}

impl JoinLogin {
    /// Returns the function that starts a check. That function may read a file, so it must not run on the main thread.
    pub fn trigger(&self) -> impl Fn(&Settings) + Send + 'static {
        let sender = self.channel.0.clone();
        move |settings: &Settings| {
            if let Ok(credentials) = settings.credentials() {
                let _ = sender.try_send(credentials); // if the channel is full, a check is due already
            }
        }
    }

    /// Called from the server's cron.
    pub fn look(&self, ctx: &Ctx, state: &Admin) {
        let Ok(credentials) = self.channel.1.try_recv() else { return };
        let (settings, bridge) = (module_settings::current(), &state.serving.bridge);
        // A node with neither a password nor seeds is not set up to join by itself.
        let is_used =
            (credentials.is_some() || !settings.seeds.is_empty()) && !bridge.status().members.is_empty();
        let check = || {
            let (user, password) = credentials.unzip();
            let user = user.unwrap_or_else(|| "default".into());
            let rules = state.sharing.rules_of(user.as_bytes());
            let account = User::named(OwnedStr::new(&user)).map(|found| Account {
                rules: rules.as_deref(),
                may_join: OwnedStr::with(&Vec::from_iter(INVITE.split(' ')), |words| {
                    found.may_run(ctx, words)
                }) && acl::refusal_of_past(ctx, user.as_bytes(), INVITE).is_none(),
            });
            restart_risk(&user, password.as_deref(), &settings.cluster_password_file, account)
        };
        let line = is_used.then(check).flatten();
        let has_failed_before = self.has_failed.replace(line.is_some());
        bridge.findings.set_restart_risk(RestartRisk::JoinLogin, line.filter(|_| has_failed_before));
    }
}
