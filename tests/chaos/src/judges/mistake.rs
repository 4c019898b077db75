//! Checks that `RAFT.RESTORE .. KEEP-LATER` under load reverts a mistake and loses no later write.
//!
//! The mistake is a script that deletes, overwrites and creates keys. From then until the restore ends, a client writes
//! these keys one by one. Each such write has the same result before and after the restore, so the model needs no
//! timestamps. Each attempt has its own keys. With `BESIDE`, each key that was written before the restore must also have its
//! former value beside it.

use std::time::Duration;

use super::restore::Outcome;
use crate::roster::Roster;
use crate::session::Session;
use crate::threads::{Worker, within};
use crate::violation::{Result, Violation};
use cluster::{PATIENCE, Value};

/// The options of `RAFT.RESTORE` between which the attempts alternate.
pub const OPTIONS: [&str; 2] = ["KEEP-LATER", "KEEP-LATER BESIDE former:"];
const KEYS: usize = 600;
/// The number of keys at the start of the list that no client writes after the mistake.
const UNWRITTEN: usize = 30;
const PAUSE: Duration = Duration::from_millis(2);
const NIL: &str = "(nil)";
/// `PAST` has the values before the mistake, and `WRONG` the values after it. The index is the key's number modulo 3.
const PAST: [&str; 3] = ["past", "past", NIL];
const WRONG: [&str; 3] = [NIL, "wrong", "wrong"];
/// The value after a later write, by the key's number modulo 2.
const LATER: [&str; 2] = ["later", NIL];
/// Assigns the values in `ARGV` to the keys in rotation. A deletion sets its key first, so that it is a write even if
/// the key was missing.
const WRITE: &str = "for i, key in ipairs(KEYS) do local value = ARGV[(i - 1) % #ARGV + 1] redis.call('SET', key, value) \
                     if value == '(nil)' then redis.call('DEL', key) end end return 1";

/// Returns whether the write was answered.
fn write(session: &mut Session, keys: &[String], values: &[&str]) -> bool {
    let (count, keys): (_, Vec<_>) = (keys.len().to_string(), keys.iter().map(String::as_str).collect());
    session.call(&[&["EVAL", WRITE, &count], &keys[..], values].concat()) == Some(Value::Integer(1))
}

/// Makes a mistake on keys that begin with `prefix`, and asks the node at `port` to revert it. `option` is one of
/// [`OPTIONS`], except in the test that makes this judge fail.
///
/// # Errors
/// When a key contradicts the model.
pub fn attempt(
    roster: &Roster,
    mut session: Session,
    port: u16,
    prefix: &str,
    option: &str,
) -> Result<Outcome> {
    let keys: Vec<String> = (0..KEYS).map(|number| format!("{prefix}:{number}")).collect();
    if !write(&mut session, &keys, &PAST) || !write(&mut session, &keys, &WRONG) {
        return Ok(Outcome::Failed);
    }
    let own = keys.clone();
    let write_later = move |session: &mut Session, at: usize| write(session, &own[at..=at], &[LATER[at % 2]]);
    let mut answered = vec![write_later(&mut session, UNWRITTEN)];
    let writer = Worker::start(move |goes_on| {
        for at in (UNWRITTEN + 1..KEYS).take_while(|_| goes_on()) {
            answered.push(write_later(&mut session, at));
            std::thread::sleep(PAUSE);
        }
        (session, answered)
    });
    let reply = match roster.ask(port, &format!("RAFT.RESTORE BEFORE-WRITE {} {option}", keys[0]), PATIENCE) {
        Some(Value::Array(plan)) => {
            roster.ask(port, &plan.last().map(Value::text).unwrap_or_default(), PATIENCE)
        }
        refusal => refusal,
    };
    let (reply, (mut session, answered)) = (reply.map(|it| it.text()).unwrap_or_default(), writer.stop());
    let copies: Vec<String> = keys.iter().map(|key| format!("former:{{{key}}}")).collect();
    let read: Vec<&str> =
        ["MGET"].into_iter().chain(keys.iter().chain(&copies).map(String::as_str)).collect();
    let found =
        within(PATIENCE, || if roster.is_closed() { Some(None) } else { session.call(&read).map(Some) });
    // Delete the keys, because many attempts would otherwise fill `maxmemory`.
    session.call(&[&["DEL"], &read[1..]].concat());
    let Some(Some(Value::Array(found))) = found else { return Ok(Outcome::of_refusal(&reply)) };
    let (found, copies) = found.split_at(KEYS);
    let is_restored = judge(&reply, &answered, found)?;
    judge_copies(&reply, is_restored && option.contains("BESIDE"), &answered, copies)?;
    Ok(if reply.starts_with("restored:") { Outcome::Restored } else { Outcome::of_refusal(&reply) })
}

/// Compares the values in `found` with the model. `answered` has one item for each later write that was sent. Returns
/// whether the restore has happened.
fn judge(reply: &str, answered: &[bool], found: &[Value]) -> Result<bool> {
    let is_restored = reply.starts_with("restored:")
        || !reply.contains("ERR nothing was restored") && found[0].text() == PAST[0];
    for (at, value) in found.iter().map(Value::text).enumerate() {
        let unwritten = if is_restored { PAST[at % 3] } else { WRONG[at % 3] };
        let allowed = match at.checked_sub(UNWRITTEN).and_then(|write| answered.get(write)) {
            None => vec![unwritten],
            Some(true) => vec![LATER[at % 2]],
            Some(false) => vec![unwritten, LATER[at % 2]],
        };
        if !allowed.contains(&value.as_str()) {
            let found = format!("{value} in key {at}, instead of {}", allowed.join(" or "));
            return Err(Violation::Restore { reply: reply.to_owned(), found });
        }
    }
    Ok(is_restored)
}

/// Checks the values under the names of `BESIDE`. The later writes follow each other, and the first one is before the
/// plan. So the answered writes have a copy up to the moment of the restore, and no key has one from there on.
fn judge_copies(reply: &str, has_copies: bool, answered: &[bool], copies: &[Value]) -> Result<()> {
    let mut is_after_restore = !has_copies;
    for (at, value) in copies.iter().map(Value::text).enumerate() {
        let is_answered = at.checked_sub(UNWRITTEN).and_then(|write| answered.get(write));
        let allowed = match is_answered {
            None => vec![NIL],
            Some(_) if is_after_restore => vec![NIL],
            Some(true) if at == UNWRITTEN => vec![PAST[at % 3]],
            Some(_) => vec![PAST[at % 3], NIL],
        };
        if !allowed.contains(&value.as_str()) {
            let found = format!("{value} beside key {at}, instead of {}", allowed.join(" or "));
            return Err(Violation::Restore { reply: reply.to_owned(), found });
        }
        is_after_restore |= is_answered == Some(&true) && value != PAST[at % 3];
    }
    Ok(())
}
