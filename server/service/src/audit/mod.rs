//! The audit log: logins, denials, changes of the cluster, exports and large deletes. Its lines have the target
//! `audit`, so that they can be selected (`RUST_LOG=audit=info`).

mod deletes;
mod writes;

use std::sync::Arc;

use drey_core::Error;
use drey_core::internal::access::User;
use drey_core::name::BucketName;
use drey_io::AccessRules;

use crate::{Backend, Call, Caller};
pub(crate) use deletes::RangeDelete;
pub use writes::AuditedWrite;

/// The target of log lines about actions of administrators.
pub(crate) const ADMINISTERED: &str = "audit::administered";

/// Logs that a caller was denied an action.
pub(crate) fn denied(caller: &Caller, rules: &AccessRules, action: &str, error: &Error) {
    let (identity, from) = (caller.name(rules), caller.address());
    tracing::warn!(target: "audit", identity, %from, action, why = %error, "audit: denied");
}

/// Logs an action of an administrator, whether it succeeded or not. The limits of the log do not
/// apply to these lines.
pub(crate) fn administered<T>(identity: &str, caller: &Caller, action: &str, outcome: &Result<T, Error>) {
    let from = caller.address();
    match outcome {
        Ok(_) => tracing::info!(target: ADMINISTERED, identity, %from, action, "audit: done"),
        Err(error) => tracing::warn!(target: ADMINISTERED, identity, %from, action, why = %error, "audit: failed"),
    }
}

/// Logs an attempt to log in, perhaps under a name.
pub(crate) fn login<B: Backend>(call: &Call<B>, name: Option<&[u8]>, outcome: &Result<Arc<User>, Error>) {
    let rules = call.backend().access();
    match outcome {
        Ok(user) => {
            let from = call.caller().address();
            tracing::info!(target: "audit", identity = user.name, %from, protocol = call.protocol.name(), "audit: logged in");
        }
        Err(error) => {
            // An unknown name may be a password in the wrong place.
            let user = name.and_then(|name| rules.identities().user(str::from_utf8(name).ok()?));
            denied(
                call.caller(),
                &rules,
                &user.map_or("log in".to_owned(), |user| format!("log in as {}", user.name)),
                error,
            );
        }
    }
}

#[doc(hidden)]
impl<B: Backend> Call<B> {
    /// Logs that the caller begins to read a bucket in bulk.
    pub fn audit_export(&self, action: &str, bucket: &BucketName) {
        let identity = self.caller().name(&self.backend().access());
        tracing::info!(target: "audit", identity, from = %self.caller().address(), action, %bucket, "audit: exported");
    }

    /// Logs a denial that a protocol has decided on.
    pub fn audit_denial(&self, action: &str, why: String) {
        denied(self.caller(), &self.backend().access(), action, &Error::PermissionDenied(why));
    }
}
