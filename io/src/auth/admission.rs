//! Decides which server certificates are those of members, in a cluster without a secret.
//!
//! By default all of them are. A node that requires an admission accepts three kinds of names: that of its own
//! certificate, those that the cluster has admitted, and those that it has met at the addresses of members. The last
//! kind lets founders reach each other before they can store anything, and lets a new node accept the leader that sends
//! it the admissions. A node then stores these names, so that they outlast a lost disk.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drey_core::NodeId;
use drey_core::internal::sorted::SortedMap;
use drey_core::system::Members;
use drey_tls::Certificates;

use crate::NodeHandle;

/// What a node that requires an admission knows beside the admissions of its cluster.
#[derive(Debug)]
pub(crate) struct KnownCertificates {
    own: Arc<Certificates>,
    met: Mutex<SortedMap<NodeId, Met>>,
}

/// The certificate that has last answered at the address of a member.
#[derive(Debug)]
struct Met {
    name: String,
    /// Whether its holder has also passed the handshake as that member.
    is_linked: bool,
}

impl KnownCertificates {
    pub(crate) fn new(own: Arc<Certificates>) -> KnownCertificates {
        KnownCertificates { own, met: Mutex::default() }
    }

    /// Notes the name of the certificate that has answered at a member's address.
    pub(crate) fn meet(&self, member: NodeId, name: String, is_linked: bool) {
        self.locked().insert(member, Met { name, is_linked });
    }

    /// Returns whether a certificate with this name has the rights of a member.
    pub(crate) fn admits(&self, members: &Members, name: &str) -> bool {
        members.identities().is_admitted(name)
            || self.own.admission_name().is_some_and(|own| own == name)
            || self.locked().iter().any(|(member, met)| met.name == name && !members.is_gone(*member))
    }

    fn locked(&self) -> MutexGuard<'_, SortedMap<NodeId, Met>> {
        self.met.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the names of the certificates of members that a node knows, and its cluster has not stored yet.
pub fn unstored_admissions(node: &NodeHandle) -> Vec<String> {
    let Some(known) = &node.shared.trust.known_certificates else { return Vec::new() };
    let members = node.shared.roster.members();
    let mut met = known.locked();
    met.retain(|member, _| !members.is_gone(*member));
    let linked = met.iter().filter(|(member, met)| met.is_linked && members.stays(**member));
    let mut names: Vec<String> = known.own.admission_name().into_iter().collect();
    for (_, Met { name, .. }) in linked {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    names.retain(|name| !members.identities().is_admitted(name));
    names
}

/// Returns whether every server certificate of a node's authority has the rights of a member.
pub fn trusts_all_server_certificates(node: &NodeHandle) -> bool {
    node.shared.trust.trusts_all_server_certificates()
}
