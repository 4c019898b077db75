//! Reading segments and judging what they hold, for recovery, the scrubber and `raftlog-tool`. Nothing here writes.
//!
//! `window` reads a file, `scan` finds records in it, and `sequence` checks their order. `walk` and `reader` decide whether a
//! log is clean, torn or damaged. `identify` works out which records a damaged range held, and `lost` checks a replacement.

pub mod identify;
pub mod lost;
pub mod reader;
pub mod scan;
pub mod sequence;
mod walk;
pub mod window;
