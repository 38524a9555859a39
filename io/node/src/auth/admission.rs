//! Decides which server certificates are those of members, in a cluster without a secret.
//!
//! An authority may also sign other servers. So a node accepts only three kinds of names: that of its own
//! certificate, those that the cluster has admitted, and those that it has met at the addresses of members. The last
//! kind lets founders reach each other before they can store anything, and lets a new node accept the leader that sends
//! it the admissions. Another server could listen at the address of a stopped member, so such a name counts only for a
//! link, on which its holder must prove the member's key. After that, the node stores the name.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drey_core::NodeId;
use drey_core::system::Members;
use drey_tls::Certificates;

use crate::NodeHandle;

/// What a node knows beside the admissions of its cluster.
#[derive(Debug)]
pub(crate) struct KnownCertificates {
    own: Arc<Certificates>,
    met: Mutex<BTreeMap<NodeId, Met>>,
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
        let mut met = self.locked();
        let was_linked = met.get(&member).is_some_and(|former| former.is_linked && former.name == name);
        met.insert(member, Met { name, is_linked: is_linked || was_linked });
    }

    /// Returns whether a certificate with this name has the rights of a member.
    pub(crate) fn admits(&self, members: &Members, name: &str) -> bool {
        self.is_admitted(members, name) || self.has_met(members, name, |met| met.is_linked)
    }

    /// Returns whether the holder of a certificate with this name may try the handshake of a member.
    pub(crate) fn may_link(&self, members: &Members, name: &str) -> bool {
        self.is_admitted(members, name) || self.has_met(members, name, |_| true)
    }

    /// Returns whether the name alone proves a member. An empty one would stand for all certificates that have none.
    pub(crate) fn is_admitted(&self, members: &Members, name: &str) -> bool {
        let is_own = self.own.admission_name().is_some_and(|own| own == name);
        !name.is_empty() && (is_own || members.identities().is_admitted(name))
    }

    fn has_met(&self, members: &Members, name: &str, counts: impl Fn(&Met) -> bool) -> bool {
        let all = self.locked();
        !name.is_empty() && all.iter().any(|(member, met)| met.name == name && counts(met) && !members.is_gone(*member))
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<NodeId, Met>> {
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

/// Returns whether the members of a node's cluster have certificates, and it also accepts members without one.
pub fn waives_admissions(node: &NodeHandle) -> bool {
    node.shared.trust.waives_admissions()
}
