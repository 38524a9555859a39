//! Addresses at which other members may be, in addition to those in the list of members.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use drey_core::NodeId;

use crate::net::resolve::resolve;

/// The additional addresses that a node knows.
#[derive(Debug, Default)]
pub(crate) struct PeerAddresses {
    /// The addresses in the settings. Any member may be at any of them.
    configured: Vec<String>,
    /// The addresses that members reported when they connected.
    reported: Mutex<BTreeMap<NodeId, String>>,
}

impl PeerAddresses {
    pub(crate) fn new(configured: Vec<String>) -> PeerAddresses {
        PeerAddresses { configured, reported: Mutex::default() }
    }

    /// Records the address that an authenticated member reports as its own.
    pub(crate) fn report(&self, member: NodeId, address: &str) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if !address.is_empty() && reported.get(&member).is_none_or(|known| known != address) {
            reported.insert(member, address.to_owned());
        }
    }

    /// Returns the addresses at which this member may be. A configured name may have the addresses
    /// of several members.
    pub(crate) async fn of(&self, member: NodeId) -> Vec<String> {
        let reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner).get(&member).cloned();
        let mut all: Vec<String> = reported.into_iter().collect();
        for configured in &self.configured {
            let resolved = resolve(configured).await.unwrap_or_default();
            all.extend(resolved.iter().map(ToString::to_string));
        }
        all
    }
}
