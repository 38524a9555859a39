//! Who calls, and how administrators change that. [Core](drey_core::internal::access) has the model and its checks.
//!
//! - `caller` finds the user of a connection or a request, and `principal` checks what that user may do;
//! - `passwords` turns a password into its token and limits guesses, and `logins` issues tokens that expire;
//! - `changes` stores new users and roles for all protocols. [`users`] and [`roles`] have drey's own calls on them, and
//!   [`acl`] translates the rules of Redis.

pub mod acl;
pub(crate) mod caller;
pub(crate) mod changes;
pub(crate) mod logins;
mod passwords;
mod principal;
pub mod roles;
pub mod users;

use drey_core::internal::access::Buckets;

use crate::{Budgets, Client};

/// The settings of a node for logins and for its audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessSettings {
    /// `--login-ttl`.
    pub login_ttl_ms: Option<u64>,
    /// `--audit-writes`.
    pub audited: Vec<Buckets>,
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
