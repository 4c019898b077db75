//! The calls by which the groups of a deployment reach each other, as clients of their Redis ports.

pub mod users;
