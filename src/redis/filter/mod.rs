//! The command filter, which sees every command before the server executes it. The filter cannot answer a command, so
//! it rewrites the command into one that the module handles.
//!
//! | command | becomes |
//! |---|---|
//! | from the feed: `<token> SET k v` | `SET k v`, native: the log is never intercepted again |
//! | from the feed: a correction | `RAFT.EFFECT TRY RESTORE ..`: see `model/effects/corrections.rs` |
//! | from the feed: `PING` or `SELECT 0`, if `rename-command` has removed it | `REPLCONF`, which does nothing |
//! | from a forwarding node: `<tag> SET k v` | `SET k v`, and then as any other: see `model/records/receipts.rs` |
//! | from a forwarding node: `<switch> SET k v` | `SET k v`, in the database of the switch: see `model/links/tag.rs` |
//! | a data command during an import | the same: the server is a plain replica, see `import.rs` |
//! | a data command, on a leader whose server identifies the sender | the same, and its reply is held: see `frontend/dispatch/mod.rs` |
//! | any other data command | `RAFT <command>`, which executes, waits, or redirects |
//! | one that the server refuses when the memory is full | `RAFT.DENYOOM <command>`, which it refuses as well |
//! | `MULTI`, `WATCH` where this node does not lead | `RAFT MULTI`: see `transactions.rs` |
//! | a command of a transaction that was redirected | `RAFT <command>`, which does not execute it |
//! | `PUBLISH` where this node does not lead, and any other command that `Forwarding::claim` takes | `RAFT PUBLISH ..`, which forwards |
//! | a write other than a script, during `CLIENT PAUSE` | `RAFT <command>`, which the server postpones: see `pause.rs` |
//! | a write of a shared batch during `CLIENT PAUSE`, and the rest of that batch | `RAFT.DENIED`, which sends it back |
//! | a pop just before a hand-over | `RAFT <command>`, which waits for its end: see `wind_down.rs` |
//! | `REPLICAOF`, `PSYNC`, `DEBUG RELOAD`, .. | `RAFT.DENIED REPLICAOF ..` |
//! | a script of a client that has asked for the debugger | `SCRIPT DEBUG YES`, which is refused |
//! | `SHUTDOWN` of a leader | `RAFT.SHUTDOWN SHUTDOWN ..`, which hands leadership over first |
//! | `ACL SETUSER ..` | the same, with the rights to the module's wrapper commands added |
//! | `ACL LOAD` | `RAFT.ACL ACL LOAD`, which gives those rights to every user again |
//! | a change of users or settings that are shared, `CLIENT KILL USER` | `RAFT.ACL ACL SETUSER ..`, which asks the cluster |
//! | `ACL SAVE`, `CONFIG REWRITE` | `RAFT.ACL ACL SAVE`, which keeps shared users and settings out of the file |
//! | `CLUSTER`, `READONLY`, `ROLE`, `INFO`, ..; `PUBSUB` and `CLIENT LIST` on a plain server | `RAFT.TOPOLOGY CLUSTER ..` |
//! | on a group: `CLUSTER MIGRATESLOTS` and its like | `RAFT.SLOTS CLUSTER ..` |
//! | `RAFT.PSYNC <secret> ..` of the capture link | `PSYNC ..` |
//! | of a client beyond `maxclients`, unless it is a probe | `RAFT.FULL ..`: see `frontend/clients/reserved_connections.rs` |
//! | a login at a gateway | the same with an alias for its password, or `RAFT.FULL ..`, which asks a member: see `frontend/gateways/logins.rs` |
//! | on a gateway: `SHUTDOWN SAVE` | `SHUTDOWN NOSAVE` |
//! | `ACL DRYRUN <user> RAFT.TAP`, if the module would refuse that | the same for `ACL SETUSER` |
//! | of a client whose login has ended | a name that the server refuses: see `frontend/shared_config/logins.rs` |
//! | one that the check of its slot does not let pass | `RAFT <command>`, which waits, redirects or refuses |
//! | the same in a script or another module | `RAFT.CHECKED ..`, by [`see_all`] |
//! | `SUBSCRIBE` and its like behind a forwarded command | `RAFT.SUBSCRIBE ..`, which waits for that one, by [`see_all`] |
//! | a name with a zero byte in it | `RAFT.DENIED ..`, by [`see_all`] |
//! | in a script: a command that the server replicates wrongly | `RAFT.EFFECT ..`, which corrects that, by [`see_all`] |
//! | `PUBLISH` on a leader whose disk is far behind | `RAFT PUBLISH ..`, whose reply waits for the disk |
//! | `PUBLISH` whose count includes subscribers at other servers | `RAFT PUBLISH ..`, which adds them: see `frontend/registry/` |
//! | `CLIENT UNBLOCK <id>` of a client with a forwarded blocking command | `RAFT CLIENT UNBLOCK ..`, which withdraws that command |
//! | `CLIENT UNBLOCK <id>` of a client that was just served | `CLIENT UNBLOCK 0`, which matches no client |
//! | `COMMAND GETKEYS RAFT.ONCE ..`, if the server cannot ask the module | the same for the inner command |
//! | any other command, and one that the server will refuse itself | untouched |
//!
//! A transaction is all or nothing. A command that would be refused in the middle of `EXEC` is therefore refused when
//! it is queued, and by the server itself, which then discards the transaction.

mod arrivals;
mod facts;
mod mirror;
mod nested;
mod rewrite;
mod slots;
mod stages;

pub use nested::see_all;

use crate::redis::admin::Admin;
use crate::redis::clients::Serving;
use crate::redis::sys::api::{self, OwnedStr};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::output::Client;
use redisraft_frontend::replay::feed_errors::FeedErrors;
use redisraft_frontend::scripts::Debugging;
use redisraft_model::dataset::failures::Span;
use redisraft_model::startup::setup::Setup;
use stages::{
    carry_out, classify, decide, divert, forward_in_burst, is_tag, note, pass_from_feed, pass_ordinary,
    refuse_debugged, screen, take_tag,
};
use std::cell::Cell;

pub struct Filter {
    serving: &'static Serving,
    admin: &'static Admin,
    /// The start of the first word of every command from the feed. The filter removes it.
    feed_token: Vec<u8>,
    pub feed_errors: FeedErrors,
    /// Authenticates the capture link.
    pub capture_secret: Vec<u8>,
    /// The command that [`run`] has just seen, or 0, and whether it has let a plain one through.
    seen: Cell<(usize, bool)>,
    /// The wrappers of data commands, made once.
    raft: OwnedStr,
    raft_denyoom: OwnedStr,
    pub arrivals: arrivals::Arrivals,
}

impl Filter {
    pub fn new(admin: &'static Admin, setup: &Setup) -> Filter {
        Filter {
            serving: admin.serving,
            admin,
            feed_token: setup.feed_token.clone(),
            feed_errors: FeedErrors::default(),
            capture_secret: setup.capture_secret.clone().into_bytes(),
            seen: Cell::default(),
            raft: OwnedStr::new("RAFT"),
            raft_denyoom: OwnedStr::new("RAFT.DENYOOM"),
            arrivals: Default::default(),
        }
    }

    #[inline(always)]
    fn span_of_token(&self, word: &[u8]) -> Option<Span> {
        Span::after_token(word, &self.feed_token)
    }

    /// Spares the command the checks of [`see_all`].
    #[inline(always)]
    fn settle(&self, command: &Filtered) {
        self.seen.set((command.identity(), true));
    }
}

/// The stages of a command, in their order. Each `return` is a way out.
#[inline(always)]
pub fn run(filter: &Filter, command: &mut Filtered) {
    let state = filter.serving;
    api::replicated_errors::before_command(state.context);
    let Some(mut name) = command.word(0) else { return };
    if let Some(span) = filter.span_of_token(name) {
        return pass_from_feed(filter, command, span);
    }
    let client = command.sender();
    filter.arrivals.begin(state, command, client);
    if is_tag(name) {
        take_tag(state, command);
        name = command.word(0).unwrap_or_default(); // fetched only here, as each word costs two calls of the server
    }
    if let Some(debugging) = Debugging::of(name, |at| command.word(at)) {
        refuse_debugged(state, command, debugging);
        name = command.word(0).unwrap_or_default();
    }
    let count = command.count();
    if let Some(exception) = screen(state, command, name, count) {
        return divert(filter, command, exception);
    }
    // On Redis 7.0, `screen` may just have found out where the server keeps the sender.
    let client = client.or_else(|| command.sender());
    let known = classify(state, command, name, count);
    if state.forwarding.continues_burst(&known, || client.map(Client::id)) {
        return forward_in_burst(filter, command);
    }
    let noted = note(state, command, name, &known, client);
    if let Some(client) = noted.client_if_ordinary(state, command, &known) {
        return pass_ordinary(filter, command, &known, client);
    }
    let verdict = decide(state, command, &known, &noted);
    carry_out(filter, command, &known, noted, verdict);
}
