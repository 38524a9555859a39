//! How a node becomes a member of a running cluster, and its other requests to members. They use
//! the gRPC client, so this whole folder needs the feature `join`.
//!
//! | module | who asks whom |
//! | --- | --- |
//! | [`join`], [`add_member`] | a new node asks the members to accept it |
//! | [`inviter`], [`invitee`] | a member asks a running node without data to join |
//! | [`rejoin`] | a member with damaged files asks to be removed, and joins with a new id |
//! | [`replacement`] | a node that lost its disk does the same |
//! | [`fenced`] | a node that a forced promotion has replaced finds the promoted region, and does the same |
//! | [`initial_members`] | nobody: a founder whose cluster never began starts anew |
//! | [`liveness_probe`] | a stopped node asks which other members still run |
//! | [`startup_client`] | the client for a node that does not run yet |
//! | [`forwarding`] | a running node passes a client's request to another member |

pub(crate) mod add_member;
pub(crate) mod fenced;
pub(crate) mod forwarding;
pub(crate) mod initial_members;
pub(crate) mod invitee;
pub(crate) mod inviter;
pub(crate) mod join;
pub(crate) mod liveness_probe;
pub(crate) mod rejoin;
pub(crate) mod replacement;
pub(crate) mod startup_client;
