//! Requests of administrators. Each blocks its client until the raft thread answers.

use crate::model::bridge::{Answer, Bridge, Ticket, ToNode, ToRaft};
use crate::model::errors::{LOADING, NO_LEADER};
use crate::model::tree::Tree;
use crate::redis::admin::Admin;
use crate::redis::clients::wait;
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{timers, Ctx, Done, Str};
use crate::resp::Part;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::Duration;

/// Added to a request's own time limit, so that the client gets an error even if a defect loses the answer.
pub const GRACE_MS: u64 = 10_000;
/// The timeout of requests whose duration depends on the size of the dataset.
pub const LONG_MS: u64 = 3_600_000;

pub const SUBSCRIBED: &str = "not allowed here: this connection has subscribed to messages";

#[derive(Clone, Copy)]
pub enum Form {
    /// `+OK`, `+OK <id>`.
    Status,
    /// `+OK`, even if the answer has a text.
    Ok,
    /// The text as a bulk string.
    Bulk,
    /// `+OK`, for a request that only the leader can answer.
    Done,
    /// `:<number of users that were deleted>`.
    Count,
    /// `*2 :id +cluster-id`.
    Added,
    /// `[id, cluster id, secret, members]`, for a node that joins.
    Invitation,
    /// `+OK` once the dataset is reloaded from the snapshot that was asked for.
    Reloaded,
    /// An array with the lines of the text, for `RAFT.RESTORE`.
    Lines,
    /// The same, for `RAFT.SLOTS`.
    Moves,
}

type Step = Box<dyn FnOnce(&Ctx, Answer)>;

#[derive(Default)]
pub struct Tickets {
    next: Cell<Ticket>,
    /// A request stays until the server has finished with its client.
    issued: RefCell<HashMap<Ticket, (Blocked, Form)>>,
    /// The requests whose next answer is not for the client.
    steps: RefCell<HashMap<Ticket, Step>>,
    /// The requests that have no client.
    own: RefCell<HashMap<Ticket, Step>>,
}

impl Tickets {
    /// Returns a new, unique ticket.
    pub fn number(&self) -> Ticket {
        self.next.set(self.next.get() + 1);
        self.next.get()
    }

    /// Whether the client of this request still waits for it.
    pub fn is_awaited(&self, ticket: Ticket) -> bool {
        self.issued.borrow().get(&ticket).is_some_and(|(client, _)| client.is_waiting())
    }

    /// Whether any client is still blocked on a request.
    pub fn are_waiting(&self) -> bool {
        self.issued.borrow().values().any(|(client, _)| client.is_blocked())
    }

    /// Gives the next answer to `step` and not to the client. If the client waits no longer, the request ends there.
    pub fn intercept(&self, ticket: Ticket, step: impl FnOnce(&Ctx, Answer) + 'static) {
        self.steps.borrow_mut().insert(ticket, Box::new(step));
    }

    /// Gives `step` the answer to a request of the module itself.
    pub fn expect(&self, ticket: Ticket, step: impl FnOnce(&Ctx, Answer) + 'static) {
        self.own.borrow_mut().insert(ticket, Box::new(step));
    }

    /// Lets `reply` answer the client, with the words of its command.
    pub fn resume(&self, ticket: Ticket, reply: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static) {
        let Some((client, _)) = self.issued.borrow().get(&ticket).copied() else { return };
        client.wake(reply);
    }

    fn forget_finished(&self) {
        self.issued.borrow_mut().retain(|_, (client, _)| client.is_blocked());
    }
}

/// Blocks the client and sends the request that `request` makes of its ticket.
pub fn issue<M: Into<ToRaft>>(
    ctx: &Ctx,
    state: &'static Admin,
    form: Form,
    timeout_ms: u64,
    request: impl FnOnce(Ticket) -> M,
) -> Done {
    block(ctx, state, form, timeout_ms, |ticket| state.serving.bridge.tell_raft(request(ticket)))
}

/// Blocks the client, and calls `begin` with the ticket by which any thread can answer it.
pub fn block(
    ctx: &Ctx,
    state: &'static Admin,
    form: Form,
    timeout_ms: u64,
    begin: impl FnOnce(Ticket),
) -> Done {
    if !ctx.can_block() {
        return ctx.reply_error("ERR not allowed inside a transaction or a script");
    }
    if wait::is_loading(ctx, &state.serving.roles) {
        return refuse_while_loading(ctx, &state.serving.bridge, form);
    }
    let Some(client) = Blocked::new(ctx) else { return ctx.reply_error(&format!("ERR {SUBSCRIBED}")) };
    let ticket = state.tickets.number();
    state.tickets.forget_finished();
    state.tickets.issued.borrow_mut().insert(ticket, (client, form));
    timers::after(ctx, Duration::from_millis(timeout_ms), move |_| answer(state, ticket, None));
    begin(ticket);
    Done
}

/// Takes an answer of another thread.
pub fn receive(ctx: &Ctx, state: &'static Admin, ticket: Ticket, answered: Answer) {
    let step = state.tickets.steps.borrow_mut().remove(&ticket);
    let own = state.tickets.own.borrow_mut().remove(&ticket);
    match own.or(step.filter(|_| state.tickets.is_awaited(ticket))) {
        Some(step) => step(ctx, answered),
        None => answer(state, ticket, Some(answered)),
    }
}

/// Answers the client, if it still waits. `answer` is `None` if none has come in time.
pub fn answer(state: &'static Admin, ticket: Ticket, answer: Option<Answer>) {
    let Some((client, form)) = state.tickets.issued.borrow().get(&ticket).copied() else { return };
    client.wake(move |ctx, _| match (answer, form) {
        (Some(Answer::Ok), Form::Reloaded) => state.reload.begin(ctx, state.serving),
        (Some(answer), _) => send(ctx, &answer, form),
        (None, Form::Lines) => {
            ctx.reply_error("ERR no answer yet; the request goes on, see RAFT.RESTORE STATUS")
        }
        (None, Form::Moves) => {
            ctx.reply_error("ERR no answer yet; the request goes on, see RAFT.SLOTS MOVES")
        }
        (None, _) => ctx.reply_error("ERR no answer yet; the request goes on, see RAFT.INFO"),
    });
}

/// Replies to every waiting client that there is no answer yet.
pub fn give_up(state: &'static Admin) {
    let tickets: Vec<Ticket> = state.tickets.issued.borrow().keys().copied().collect();
    for ticket in tickets {
        answer(state, ticket, None);
    }
}

/// Refuses a request during a load. The answer would have to wait for its end, and the server's data is not known
/// before.
fn refuse_while_loading(ctx: &Ctx, bridge: &Bridge, form: Form) -> Done {
    let status = bridge.status();
    match (form, crate::server::routing::leader_elsewhere(&status)) {
        (Form::Done | Form::Added | Form::Invitation, Some(address)) => {
            ctx.reply_error(&crate::model::errors::moved(0, address))
        }
        _ => ctx.reply_error(LOADING),
    }
}

fn send(ctx: &Ctx, answer: &Answer, form: Form) -> Done {
    match (answer, form) {
        (Answer::Count(count), Form::Count) => ctx.reply_part(Part::Integer(*count as i64)),
        (Answer::Ok | Answer::Count(_), _) => ctx.reply_status("OK"),
        (Answer::Text(text), Form::Lines | Form::Moves) => reply_lines(ctx, text),
(Answer::Text(_), Form::Ok) => ctx.reply_status("OK"),
(Answer::Text(text), Form::Bulk) => ctx.reply_bulk(text.as_bytes()),
        (Answer::Text(text), _) => ctx.reply_status(text),
        (Answer::Created { cluster_id }, _) => ctx.reply_status(&format!("OK {cluster_id}")),
        (Answer::Added { id, cluster_id, secret, members }, Form::Invitation) => {
            ctx.reply_part(Part::Array(4));
            ctx.reply_part(Part::Integer(*id as i64));
            ctx.reply_bulk(cluster_id.as_bytes());
            ctx.reply_bulk(secret);
            ctx.reply_bulk(members)
        }
        (Answer::Added { id, cluster_id, .. }, _) => {
            ctx.reply_part(Part::Array(2));
            ctx.reply_part(Part::Integer(*id as i64));
            ctx.reply_status(cluster_id)
        }
        (Answer::Moved { address }, _) => ctx.reply_error(&crate::model::errors::moved(0, address)),
        (Answer::NoLeader, _) => ctx.reply_error(NO_LEADER),
        (Answer::Refused(reason), _) => ctx.reply_error(&format!("ERR {reason}")),
        (Answer::Outdated, _) => ctx.reply_error("NOPERM this user has lost the right to this command meanwhile"),
        (Answer::Unknown { id }, _) => ctx.reply_error(&format!(
                "ERR leadership was lost meanwhile: the change of node {id} may have been made or not, see RAFT.INFO"
            )),
    }
}

pub fn reply_lines(ctx: &Ctx, text: &str) -> Done {
    ctx.reply_tree(&Tree::Array(text.lines().map(|line| Tree::Status(line.into())).collect()))
}

/// Blocks the client until the raft thread answers with a status. The timeout is long enough for a large snapshot.
pub fn ask(ctx: &Ctx, state: &'static Admin, request: impl FnOnce(Ticket) -> ToNode) -> Done {
    issue(ctx, state, Form::Status, LONG_MS, request)
}

/// Blocks the client until a snapshot is durable, and then begins its reload.
pub fn snapshot_for_reload(ctx: &Ctx, state: &'static Admin) -> Done {
    issue(ctx, state, Form::Reloaded, LONG_MS, |ticket| ToNode::Compact { ticket, wait: true })
}
