//! Examines and repairs the files of a stopped node, without help from other members. A node that
//! can get its data from them joins its cluster again instead: see `membership::rejoin`.

mod histories;
pub(crate) mod inspect;
pub mod quorum_loss;
pub(crate) mod salvage;
pub(crate) mod store_renewal;
pub(crate) mod survivor;
