//! Who belongs to the cluster, where each node is, and how that changes.

pub(super) mod address_book;
pub(super) mod announcements;
pub(super) mod changes;
pub(super) mod learners;
pub(super) mod removal;
pub(super) mod removed;
