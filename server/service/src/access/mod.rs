//! Who calls, and how administrators change that. [Core](drey_core::system::access) has the model and its checks.
//!
//! - `caller` is the client of a connection or a request, `rights` finds its user, and `principal` checks what that user
//!   may do;
//! - [`issuers`] accepts the JSON Web Tokens of identity providers;
//! - `passwords` turns a password into its token and limits guesses, and `logins` issues tokens that expire;
//! - `past` hides earlier values that no operator has asked to keep;
//! - `changes` stores new users and roles for all protocols. [`users`] and [`roles`] have drey's own calls on them, and
//!   [`acl`] translates the rules of Redis;
//! - `homes`, [`bound_quotas`] and [`admissions`] have the calls on the other records, and `keeper` is the thread that
//!   stores what a node learns by itself.

pub mod acl;
pub mod admissions;
pub mod bound_quotas;
pub(crate) mod caller;
pub(crate) mod changes;
mod homes;
pub mod issuers;
mod keeper;
pub(crate) mod logins;
mod passwords;
mod past;
mod principal;
mod rights;
pub mod roles;
pub mod users;

use drey_core::system::access::Buckets;

use crate::{Budgets, Client};
pub use keeper::Keeper;

/// The settings of a node for logins, for its audit log, and for the names that it answers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessSettings {
    /// `--login-ttl`.
    pub login_ttl_ms: Option<u64>,
    /// `--audit-writes`.
    pub audited: Vec<Buckets>,
    /// `--audit-reads`.
    pub audited_reads: Vec<Buckets>,
    /// `--listen`, and all addresses that the node advertises.
    pub addresses: Vec<String>,
}

impl AccessSettings {
    pub(crate) fn of(client: &Client) -> Option<&AccessSettings> {
        client.budgets().access.get()
    }

    /// Makes them those of a node that starts.
    pub fn apply_to(&self, budgets: &Budgets) {
        budgets.access.get_or_init(|| self.clone());
    }
}
