//! The calls that change the cluster itself: its members, its leaders and its configuration.
//!
//! They are methods of [`Administration`], which only administrators can get. So a protocol cannot
//! forget to check the permission.

use std::rc::Rc;
use std::sync::Arc;

use drey_core::limits::MEMBERS_MAX;
use drey_core::operation::{Operation, ReadMode};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::system::{Identities, Identity, Members, check_address, check_name};
use drey_core::{Error, GroupId, NodeId};
use drey_node::calls::members;
use drey_node::calls::requests::{self, Request};
use drey_node::{AccessRules, Invitation};

use crate::access::admissions;
use crate::{Call, Change, audit};

pub use drey_node::calls::members::{Joined, MemberRef, NewMember};

/// A call whose caller may change the cluster.
pub struct Administration<'a> {
    call: &'a Call,
    /// The administrator, for the audit log.
    name: String,
    rules: Rc<AccessRules>,
}

impl Call {
    /// Returns the members and identities, with all changes that were acknowledged before.
    pub(crate) async fn read_members(&self) -> Result<Arc<Members>, Error> {
        let ask = |read| self.ask(Operation::Read(SYSTEM_GROUP, ReadMode::Linearizable, read));
        Ok(requests::Members {}.send(ask).await?.members)
    }

    /// Returns the calls that change the cluster, if the caller is an administrator. The system
    /// group decides this, because this node may not know yet that an administrator was revoked.
    pub async fn administration(&self) -> Result<Administration<'_>, Error> {
        self.backend().check_administration()?;
        self.may_be_administrator()?;
        let caller = self.caller();
        let mut rules = self.backend().access();
        if !caller.belongs_to_cluster(&rules) {
            rules = Rc::new(self.backend().access_with(self.read_members().await?));
            self.require_administrator(&rules)?;
        }
        Ok(Administration { call: self, name: caller.name(&rules), rules })
    }

    /// Like [`Call::administration`], for a call that is needed when there is no quorum. This node's own list decides.
    pub(crate) fn administration_without_quorum(&self) -> Result<Administration<'_>, Error> {
        self.backend().check_administration()?;
        let mut rules = self.backend().access();
        if rules.may_be_open && !rules.is_certain {
            // No quorum can tell whether a first token exists. If one does, it is among the writes that are lost.
            rules = Rc::new(self.backend().access_with(drey_node::node::instruments::members(self.backend().node())));
        }
        self.require_administrator(&rules)?;
        Ok(Administration { call: self, name: self.caller().name(&rules), rules })
    }

    /// Lets any caller store that it has logged out, which is the only change that needs no administrator.
    pub(crate) fn administration_of_own_session(&self) -> Administration<'_> {
        let rules = self.backend().access();
        Administration { call: self, name: self.caller().name(&rules), rules }
    }

    /// Fails if this node knows that the caller is no administrator. A protocol checks this before
    /// it decodes a request whose lists take many times its size.
    pub fn may_be_administrator(&self) -> Result<(), Error> {
        let rules = self.backend().access();
        if rules.is_certain { self.require_administrator(&rules) } else { Ok(()) }
    }

    fn require_administrator(&self, rules: &AccessRules) -> Result<(), Error> {
        let caller = self.caller();
        caller.may_administer(rules).inspect_err(|error| audit::denied(caller, rules, "change the cluster", error))
    }

    /// Adds to the refusal of a node that asks to join how it gets the right to do so.
    pub fn explain_to_node(&self, refusal: Error) -> Error {
        if !matches!(refusal, Error::Unauthenticated(_) | Error::PermissionDenied(_)) {
            return refusal;
        }
        let rules = self.backend().access();
        match self.caller().missing_admission(&rules) {
            Some(name) if !self.caller().has_token() => Error::PermissionDenied(admissions::advice(name)),
            _ if !rules.has_secret && !rules.requires_certificates => {
                let why = format!(
                    "{refusal}. Without a cluster secret, a node joins with the token of an administrator in --token-file"
                );
                Error::Explained { error: Box::new(refusal), why }
            }
            _ => refusal,
        }
    }
}

impl Administration<'_> {
    pub(crate) fn call(&self) -> &Call {
        self.call
    }

    /// Returns the identities as they were at the start of the call.
    pub fn identities(&self) -> impl Iterator<Item = &Identity> {
        self.rules.identities().iter()
    }

    /// Returns the users and roles as they were at the start of the call.
    pub fn users(&self) -> &Identities {
        self.rules.identities()
    }

    /// Writes an action and its outcome to the audit log.
    pub(crate) fn audit<T>(&self, action: &str, outcome: Result<T, Error>) -> Result<T, Error> {
        audit::administered(&self.name, self.call.caller(), action, &outcome);
        outcome
    }

    /// Adds a node to the cluster.
    pub async fn join(&self, node: NewMember) -> Result<Joined, Error> {
        let action = format!("add member {} at {}", node.name, node.address);
        self.audit(&action, members::join(self.call, node).await)
    }

    /// Makes this node join the cluster that made the offer. The node must be empty and standalone.
    pub async fn accept_invitation(&self, offer: Invitation) -> Result<(), Error> {
        check_name(&offer.name)?;
        check_address(&offer.address)?;
        let seeds = &offer.seeds;
        if seeds.is_empty() || seeds.len() > MEMBERS_MAX {
            return Err(Error::invalid(format!("an invitation needs 1 to {MEMBERS_MAX} seeds, not {}", seeds.len())));
        }
        seeds.iter().try_for_each(|seed| check_address(seed))?;
        let action = format!("join cluster {}", offer.cluster);
        self.audit(&action, self.call.accept_invitation(offer).await)
    }

    /// Removes a member. Returns its id and all members. The removal is complete when the member is
    /// not among them.
    pub async fn remove(&self, member: MemberRef) -> Result<(NodeId, Arc<Members>), Error> {
        let action = format!("remove member {member}");
        let removed = async {
            crate::status::check_is_no_relay(self.call, &member).await?;
            members::remove(self.call, member).await
        };
        self.audit(&action, removed.await)
    }

    /// Makes the node read its configuration file again. Returns the settings that have changed.
    pub async fn reload_config(&self) -> Result<Vec<Change>, Error> {
        let outcome = match self.call.backend().reload() {
            Some(reload) => reload().await,
            None => Err(Error::invalid("this node has no configuration file")),
        };
        self.audit("reload the configuration", outcome)
    }

    /// Transfers the leadership of one group, or of all groups, to a member. A transfer can fail
    /// without an error: the status shows the leaders.
    pub async fn transfer_leader(&self, to: NodeId, group: Option<GroupId>) -> Result<(), Error> {
        let action = match group {
            Some(group) => format!("transfer group {group} to member {to}"),
            None => format!("transfer all groups to member {to}"),
        };
        self.audit(&action, members::transfer_leader(self.call, to, group).await)
    }
}
