//! The bytes of the log's files: records, segment headers, index files and META. docs/internals/log-format.md has the tables.

mod checksum;
pub mod index_file;
pub mod meta;
pub mod record;
pub mod rotation;
pub mod segment;
