//! The replies to an administrator's [`Answer`] that several commands share. A command with a reply of its own matches
//! that answer, and leaves the others to [`plain`].

use crate::redis::sys::api::{Ctx, Done};
use redisraft_model::bridge::Answer;
use redisraft_model::replies::errors::{LOADING, NO_LEADER, moved};
use redisraft_model::replies::tree::Tree;
use redisraft_resp::Part;

/// Writes an answer to the client.
pub trait Reply: Fn(&Ctx, Answer) -> Done + 'static {}

impl<F: Fn(&Ctx, Answer) -> Done + 'static> Reply for F {}

/// `+OK`, the answer's text as a status, or an error.
pub fn plain(ctx: &Ctx, answer: Answer) -> Done {
    match answer {
        Answer::Ok | Answer::Count(_) => ctx.reply_status("OK"),
        Answer::Text(text) => ctx.reply_status(&text),
        Answer::Created { cluster_id } => ctx.reply_status(&format!("OK {cluster_id}")),
        Answer::Added { id, cluster_id, .. } => {
            ctx.reply_part(Part::Array(2));
            ctx.reply_part(Part::Integer(id as i64));
            ctx.reply_status(&cluster_id)
        }
        Answer::Moved { address } => ctx.reply_error(&moved(0, &address)),
        Answer::NoLeader => ctx.reply_error(NO_LEADER),
        Answer::Refused(reason) => ctx.reply_error(&format!("ERR {reason}")),
        Answer::Outdated => ctx.reply_error("NOPERM this user has lost the right to this command meanwhile"),
        Answer::Unknown { id } => ctx.reply_error(&format!(
            "ERR leadership was lost meanwhile: the change of node {id} may have been made or not, see RAFT.INFO"
        )),
        Answer::Loading { .. } => ctx.reply_error(LOADING),
        Answer::TimedOut => no_answer_yet(ctx, "RAFT.INFO"),
    }
}

/// For a request that only the leader carries out. A server that loads sends the client there.
pub fn of_leader(ctx: &Ctx, answer: Answer) -> Done {
    match answer {
        Answer::Loading { leader: Some(address) } => plain(ctx, Answer::Moved { address }),
        other => plain(ctx, other),
    }
}

/// A count as an integer.
pub fn count(ctx: &Ctx, answer: Answer) -> Done {
    match answer {
        Answer::Count(count) => ctx.reply_part(Part::Integer(count as i64)),
        other => plain(ctx, other),
    }
}

/// A text as an array of its lines. After a timeout the client is told to see the command `progress`.
pub fn report(progress: &'static str) -> impl Reply {
    move |ctx: &Ctx, answer| match answer {
        Answer::Text(text) => lines(ctx, &text),
        Answer::TimedOut => no_answer_yet(ctx, progress),
        other => plain(ctx, other),
    }
}

pub fn lines(ctx: &Ctx, text: &str) -> Done {
    ctx.reply_tree(&Tree::Array(text.lines().map(|line| Tree::Status(line.into())).collect()))
}

pub fn no_answer_yet(ctx: &Ctx, progress: &str) -> Done {
    ctx.reply_error(&format!("ERR no answer yet; the request goes on, see {progress}"))
}
