//! Starts the module's threads. docs/internals/architecture.md lists them.

use std::io;
use std::thread::{Builder, JoinHandle, Scope, ScopedJoinHandle};

/// `name` is what `top -H` shows, of which the kernel keeps 15 bytes.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, CannotStart> {
    Builder::new().name(name.into()).spawn(work).map_err(CannotStart)
}

/// Like [`spawn`], for work that borrows.
pub fn spawn_scoped<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'scope,
) -> Result<ScopedJoinHandle<'scope, T>, CannotStart> {
    Builder::new().name(name.into()).spawn_scoped(scope, work).map_err(CannotStart)
}

#[derive(Debug, thiserror::Error)]
#[error("cannot start a thread: {0}")]
pub struct CannotStart(pub io::Error);

impl From<CannotStart> for String {
    fn from(error: CannotStart) -> String {
        error.to_string()
    }
}

impl From<CannotStart> for io::Error {
    fn from(CannotStart(error): CannotStart) -> io::Error {
        error
    }
}
