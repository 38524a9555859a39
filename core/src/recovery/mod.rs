//! Recovery from what Raft cannot repair: a lost quorum, a lost store, and damaged files.

pub mod lost_store;
pub mod promotion_vote;
pub mod quorum_loss;
pub mod salvage;
