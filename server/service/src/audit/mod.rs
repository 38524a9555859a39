//! The audit log: logins, denials, changes of the cluster, exports and large deletes. Its lines have the target
//! `audit`, so that they can be selected (`RUST_LOG=audit=info`).
//!
//! The limit of the log on lines per cause does not apply to them. Instead, [`repeats`] merges the lines that a caller
//! can cause without changing anything. No other line is ever merged.

mod deletes;
mod reads;
mod repeats;
mod writes;

use std::sync::Arc;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::{BucketName, KeyRange};
use drey_core::system::access::User;
use drey_node::AccessRules;

use crate::live::records::printable_key;
use crate::logging::VALUE_CHARS_MAX;
use crate::{Call, Caller};
pub(crate) use deletes::RangeDelete;
pub(crate) use repeats::report_repeats;
use repeats::{Account, Event};
pub use writes::AuditedWrite;

/// The target of log lines about actions of administrators.
pub(crate) const ADMINISTERED: &str = "audit::administered";

/// The target of the lines about deletes and exports on a node that serves everybody. Anybody could fill the node's log
/// with them, so its limit applies there.
pub(crate) const ANONYMOUS: &str = "audit::anonymous";

fn account_of(caller: &Caller, rules: &AccessRules) -> Account {
    if caller.is_identified(rules) { Account::Identity(caller.name(rules)) } else { Account::Strangers }
}

/// Lists keys and ranges, in parts that the log does not cut off.
fn key_lines(ranges: &[KeyRange]) -> Vec<String> {
    let bound = |key: &Option<Bytes>| format!("{:?}", printable_key(key.as_deref().unwrap_or_default()));
    let mut lines: Vec<String> = Vec::new();
    for range in ranges {
        let shown = match range.only_key() {
            Some(_) => bound(&range.start),
            None => format!("{}..{}", bound(&range.start), bound(&range.end)),
        };
        match lines.last_mut() {
            // The text format escapes each quote, which can double the length.
            Some(line) if line.len() + shown.len() < VALUE_CHARS_MAX / 2 - 1 => line.extend([" ", &shown]),
            _ => lines.push(shown),
        }
    }
    lines
}

/// Logs that a caller was denied an action.
pub(crate) fn denied(caller: &Caller, rules: &AccessRules, action: &str, error: &Error) {
    let event = Event::Denied { action: action.to_owned(), why: error.to_string() };
    repeats::log(caller.name(rules), account_of(caller, rules), caller.address(), event);
}

/// Logs an action of an administrator, whether it succeeded or not.
pub(crate) fn administered<T>(identity: &str, caller: &Caller, action: &str, outcome: &Result<T, Error>) {
    let from = caller.address();
    match outcome {
        Ok(_) => tracing::info!(target: ADMINISTERED, identity, %from, action, "audit: done"),
        Err(error) => tracing::warn!(target: ADMINISTERED, identity, %from, action, why = %error, "audit: failed"),
    }
}

/// Logs an attempt to log in, perhaps under a name.
pub(crate) fn login(call: &Call, name: Option<&[u8]>, outcome: &Result<Arc<User>, Error>) {
    let rules = call.backend().access();
    let caller = call.caller();
    match outcome {
        Ok(user) => {
            let event = Event::LoggedIn { protocol: call.protocol.name() };
            repeats::log(user.name.clone(), Account::Identity(user.name.clone()), caller.address(), event);
        }
        // An unknown name may be a password in the wrong place, so it is not logged.
        Err(error) => match name.and_then(|name| rules.identities().user(str::from_utf8(name).ok()?)) {
            Some(user) => {
                let event = Event::Denied { action: format!("log in as {}", user.name), why: error.to_string() };
                repeats::log(caller.name(&rules), Account::AttemptsOn(user.name.clone()), caller.address(), event);
            }
            None => denied(caller, &rules, "log in", error),
        },
    }
}

impl Call {
    /// Logs that the caller begins to read a bucket in bulk.
    pub fn audit_export(&self, action: &str, bucket: &BucketName) {
        let rules = self.backend().access();
        let identity = self.caller().name(&rules);
        let from = self.caller().address();
        if rules.is_open() {
            tracing::info!(target: ANONYMOUS, identity, %from, action, %bucket, "audit: exported");
        } else {
            tracing::info!(target: "audit", identity, %from, action, %bucket, "audit: exported");
        }
    }

    /// Logs a denial that a protocol has decided on.
    pub fn audit_denial(&self, action: &str, why: String) {
        denied(self.caller(), &self.backend().access(), action, &Error::PermissionDenied(why));
    }
}
