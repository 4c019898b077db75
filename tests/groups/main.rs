//! The moves of slots between groups, without servers: see "Moves of slots" in docs/internals/testing.md.

mod map;
mod model;
mod orders;
mod search;
mod simulation;
mod stories;
mod survey;
mod wire;

/// The number in this variable of the environment, if it is set.
fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is '{text}', and must be a number")))
}
