//! The audit log: denied calls, changes of the cluster, and large deletes. Its lines have the target
//! `audit`, so that they can be selected (`RUST_LOG=audit=info`).

mod deletes;

use drey_core::Error;
use drey_io::AccessRules;

use crate::Caller;
pub(crate) use deletes::RangeDelete;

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
