//! The server's side of `frontend/gate/self_test.rs`: where it listens, and the reply to each step.

use crate::redis::clients::gate;
use crate::redis::config::tls;
use crate::redis::sys::api::{Ctx, Done, client_list};
use crate::redis::sys::internals::{error_count, io_jobs, symbols};
use crate::redis::sys::output::{self, yielding};
use redisraft_frontend::gate::self_test::{Step, TestOutcome};
use redisraft_machine::addresses::Binds;
use redisraft_net::Entrance;
use redisraft_resp::Part;

/// One of each type, beginning with that of the capture link.
pub fn entrances(ctx: &Ctx, binds: &Binds) -> Result<Vec<Entrance>, String> {
    let setting = |name| ctx.config_get(name).ok().filter(|text| !text.is_empty() && text != "0");
    let address =
        |name| setting(name).and_then(|port| port.parse().ok()).map(|port| binds.server(port)).transpose();
    let tls = address("tls-port")?.map(|address| Entrance::Tls(address, tls::files(ctx).unwrap_or_default()));
    let unix = setting("unixsocket").map(|path| Entrance::Unix(path.into()));
    Ok([address("port")?.map(Entrance::Tcp), tls, unix].into_iter().flatten().collect())
}

pub fn answer(ctx: &Ctx, gate: &gate::Gate, step: Step) -> Done {
    gate.detain_caller(ctx);
    ctx.reply_part(Part::Array(2));
    if step == Step::Kill {
        // Nobody reads this reply, so it can be the error that shows where the server counts errors.
        error_count::learn(ctx, || ctx.reply_error("SELFTEST this reply is never sent"));
        output::cut_off(ctx.client_id());
    } else {
        ctx.reply_bulk(&step.text());
    }
    let outcome = if step == Step::Yield { enter_event_loop(ctx) } else { TestOutcome::Done };
    ctx.reply_part(Part::Integer(outcome as i64))
}

/// A replica would neither load a dataset safely in there, nor execute what its master sends.
fn enter_event_loop(ctx: &Ctx) -> TestOutcome {
    if ctx.awaits_master() || ctx.is_loading() {
        return TestOutcome::Later;
    }
    let master = client_list::of_type(ctx, "master").pop().map_or(0, |master| master.id);
    if io_jobs::has_unseen_input(master) {
        return TestOutcome::Later;
    }
    match symbols::shield(master, || yielding::is_seen(ctx)) {
        true => TestOutcome::Done,
        false => TestOutcome::Unseen,
    }
}
