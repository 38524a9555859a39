//! The access rules of a node: which clients must authenticate, and how.

use std::sync::Arc;

use drey_core::system::{Identities, Members};

use super::admission::KnownCertificates;
use super::last_uses::LastUses;
use crate::node::program_state::{ProgramState, state_in};
use crate::node::quorum_error::Reach;

/// Whether clients may call without authenticating.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AnonymousClients {
    /// Allowed if the node listens only on loopback addresses or is `insecure`, and the cluster has
    /// no identities.
    #[default]
    IfLocal,
    /// Allowed on any address, while the cluster has no identities.
    UntilFirstIdentity,
    /// Always allowed.
    Allowed,
    /// Never allowed.
    Refused,
}

/// The access rules of a node at one moment.
#[derive(Clone, Debug)]
pub struct AccessRules {
    /// The version of the list of members that the rules are based on. Grows with each change, also
    /// of the identities.
    pub changes: u64,
    /// Clients without a token or certificate may use all buckets.
    pub allows_anonymous: bool,
    /// Clients must present a certificate, even if they also present a token.
    pub requires_certificates: bool,
    /// Only members, operators and administrators may change the cluster: the caller must prove
    /// that it is one.
    pub requires_proof: bool,
    /// The members have a common secret. Otherwise they prove with certificates that they belong to
    /// the cluster, or not at all.
    pub has_secret: bool,
    /// No client is served until the cluster has its first identity.
    pub awaits_administrator: bool,
    /// The rules follow from the cluster's current state. Otherwise this node has not caught up
    /// with it yet.
    pub is_certain: bool,
    /// The cluster had no identities when this node last knew it, and the node needs none to serve.
    pub knows_no_identity: bool,
    /// Clients without credentials will be served, unless this node learns of an identity when it catches up.
    pub may_be_open: bool,
    /// Whether the operator lets everybody use the buckets, with or without identities.
    pub is_always_open: bool,
    pub(crate) has_caught_up: bool,
    pub(crate) last_uses: Arc<LastUses>,
    pub(crate) known_certificates: Option<Arc<KnownCertificates>>,
    pub(crate) program_state: Arc<ProgramState>,
    pub(crate) members: Arc<Members>,
    pub(crate) reach: Reach,
}

impl AccessRules {
    /// Returns whether the node knows all identities. [`AccessRules::is_certain`] also holds for a
    /// node that always serves anonymous clients, and may have missed the first one.
    pub fn is_current(&self) -> bool {
        self.is_certain && self.has_caught_up
    }

    /// Returns the names and the addresses of the members that the node does not reach now.
    pub fn unreachable_members(&self) -> Vec<String> {
        self.reach.missing(&self.members)
    }

    /// Returns the identities that may use the cluster.
    pub fn identities(&self) -> &Identities {
        self.members.identities()
    }

    /// Returns whether a name has an identity, or had one.
    pub fn has_or_had_identity(&self, name: &str) -> bool {
        self.members.has_or_had_identity(name)
    }

    /// Returns whether a member has this name.
    pub fn has_member(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.name == name)
    }

    /// Returns the data format that the cluster uses.
    pub fn format(&self) -> u16 {
        self.members.format()
    }

    /// Returns whether all clients may use all buckets, so that no call needs a check.
    pub fn is_open(&self) -> bool {
        self.allows_anonymous
            && !self.requires_certificates
            && self.identities().is_empty()
            && !self.identities().has_records()
    }

    /// Returns whether a server certificate with this name can have the rights of a member.
    pub fn admits(&self, certificate_name: &str) -> bool {
        self.known_certificates.as_ref().is_none_or(|known| known.admits(&self.members, certificate_name))
    }

    /// Returns the same value as [`state_of`](crate::node::program_state::state_of) does for the node of these rules.
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        state_in(&self.program_state)
    }

    pub fn last_uses(&self) -> &LastUses {
        &self.last_uses
    }
}
