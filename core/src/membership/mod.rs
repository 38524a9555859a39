//! The decisions of leaders that bring the voters of each group in line with the list of members.

pub(crate) mod pending_members;
pub(crate) mod reconcile;
