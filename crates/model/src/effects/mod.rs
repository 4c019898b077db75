//! What the effects in the log do to keys.

pub mod access;
pub mod corrections;
pub mod keys;
pub mod sieve;
pub mod stream_options;
pub mod touched;
