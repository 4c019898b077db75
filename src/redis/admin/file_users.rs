//! Joins `frontend/shared_config/file_users/` to the server's files, to its record on disk, and to the log.

use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, group_users};
use crate::redis::config::{config_file, module_settings};
use crate::redis::sys::api::{Ctx, info};
use redisraft_config::saved_files::GRANTED;
use redisraft_frontend::keyspace::Commands;
use redisraft_frontend::shared_config::file_users::{FileUsers, Reading};
use redisraft_frontend::shared_config::{AclScan, Local, spreading};
use redisraft_machine::users_file::UsersFile;
use redisraft_model::bridge::Answer;
use redisraft_model::shared_config::{Change, State, Word, roles};
use redisraft_model::startup::setup::Setup;
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};

/// The pause after a change that the cluster has not made.
const PAUSE_US: u64 = 1_000_000;

pub struct Files {
    users: RefCell<FileUsers>,
    file: UsersFile,
    /// The record of the former process, until the server has read its files.
    saved: Cell<Option<Vec<u8>>>,
    /// When the next change may be proposed. Never while one is under way.
    propose_at_us: Cell<u64>,
}

/// The words of the users and roles in the server's files. Each line begins with the name of its record.
pub fn user_lines(server: &ThisServer) -> Vec<Vec<Word>> {
    let file = server.setting("aclfile").and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
    let words = |line: &[u8]| line.trim_ascii().split(|byte| *byte == b' ').map(Word::from).collect();
    let configured = config_file::path(server.ctx).map_or(Vec::new(), |path| config_file::lines(&path));
    let configured = configured
        .into_iter()
        .map(|line| [line.name.clone()].into_iter().chain(line.words()).map(Word::from).collect());
    let record = |words: Vec<Word>| match &words[..] {
        [kind, rest @ ..] if kind == b"user" => Some(rest.to_vec()),
        [kind, role, rules @ ..] if kind == b"role" => Some([&[roles::record_of(role)], rules].concat()),
        _ => None,
    };
    file.split(|byte| *byte == b'\n').map(words).chain(configured).filter_map(record).collect()
}

/// The server must have just the users of its files. Only the server knows those of its command line.
fn read(server: &ThisServer) -> Reading {
    let lines = user_lines(server);
    let mut acl_scan = AclScan::new(server, &GRANTED, &lines);
    acl_scan.read(server, usize::MAX);
    let release = info::release(server.ctx).map_or(String::new(), |release| release.to_string());
    Reading::new(&acl_scan, &lines, release, &module_settings::current().local_user)
}

impl Files {
    /// Returns `None` for a gateway, whose files give the cluster no users.
    pub fn open(setup: &Setup) -> Result<Option<Files>, String> {
        if setup.settings.gateway {
            return Ok(None);
        }
        let (file, saved) = UsersFile::open(setup.disk.clone(), setup.log_directory.clone())?;
        Ok(Some(Files {
            users: RefCell::default(),
            file,
            saved: Cell::new(saved),
            propose_at_us: Cell::new(0),
        }))
    }

    /// Reads the server's users before `at_start`, which the log holds, replaces them.
    pub fn begin(&self, server: &ThisServer, at_start: Option<&Change>) {
        let mut state = State::default();
        state.advance(at_start.cloned());
        self.users.replace(FileUsers::start(read(server), self.saved.take().as_deref(), &state));
    }

    /// The server has saved its users in the files that it reads at its start, or has loaded them from there.
    pub fn reread(&self, server: &ThisServer) {
        self.users.borrow_mut().reread(read(server));
        self.save(server.state.sharing.local().state());
    }

    pub fn leave(&self) {
        self.users.borrow_mut().start_over();
    }

    pub fn before_change(&self, state: &State, change: &Change) {
        self.users.borrow_mut().note_revoked(state, change);
    }

    /// The server has been given the cluster's users.
    pub fn after_change(&self, server: &ThisServer, local: &mut Local) {
        self.users.borrow_mut().compare(local.state());
        let amendments = self.users.borrow_mut().preview(local.state());
        local.preview(server, amendments);
        self.save(local.state());
    }

    fn save(&self, state: &State) {
        if let Some(record) = self.users.borrow_mut().take_unsaved(state) {
            self.file.save(record);
        }
    }

    /// Asks the cluster for the next change, if one is due. Other groups get it by their gossip.
    pub fn propose(&'static self, ctx: &Ctx, state: &'static Admin) {
        let is_due = self.users.borrow().has_edits()
            && state.serving.logins.borrow().has_heard()
            && clock::now_us() >= self.propose_at_us.get()
            && !state.serving.is_loading(ctx);
        if !is_due {
            return;
        }
        let local = state.sharing.local();
        let edit = self.users.borrow_mut().next_edit(local.state());
        self.save(local.state());
        let map = group_users::map(state);
        let Some(edit) = edit.filter(|it| !spreading::is_too_early(it, local.state(), map.as_deref())) else {
            return;
        };
        self.propose_at_us.set(u64::MAX);
        group_users::make(state, edit.clone(), move |answer| {
            self.propose_at_us.set(clock::now_us() + PAUSE_US);
            match answer {
                Answer::Count(_) => {
                    self.users.borrow_mut().made(&edit);
                    self.save(state.sharing.local().state());
                    self.propose_at_us.set(0);
                    self.propose(state.serving.context, state);
                }
                Answer::Refused(reason) => self.users.borrow_mut().refused(&reason),
                _ => {}
            }
        });
    }
}
