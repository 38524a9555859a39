//! The limits of the writes of a keyspace.

use crate::encoding::writes::imports::ensure;
use crate::encoding::writes::limits::check_keep;
use crate::encoding::writes::limits::check_value;
use crate::encoding::writes::transaction;
use crate::error::Error;
use crate::limits::LEASE_MS_MAX;
use crate::name::Key;
use crate::operation::KeyValue;
use crate::operation::keyspace::KeyspaceWrite;
use crate::operation::keyspace::{FIRST_VERSION, ImportStep};
use crate::small_limits::BATCH_OPS_MAX;
use crate::types::Version;

/// The group's versions continue above those of an import, and JavaScript must still be able to
/// read them.
pub const VERSION_MAX: Version = Version(1 << 50);

impl ImportStep {
    pub fn validate(&self) -> Result<(), Error> {
        let count = match self {
            ImportStep::Begin { version, .. } => {
                return ensure((FIRST_VERSION..=VERSION_MAX).contains(version), "its version is out of range");
            }
            ImportStep::Keys { version, keys, .. } => {
                for KeyValue { entry, puts, .. } in keys {
                    Key::new(entry.key.clone()).and(check_value(&entry.value))?;
                    ensure(
                        (FIRST_VERSION..=*version).contains(&entry.version) && *puts > 0,
                        "a key has a bad version",
                    )?;
                }
                keys.len()
            }
            ImportStep::Leases(leases) => {
                let is_valid =
                    leases.iter().all(|lease| lease.id != 0 && lease.ttl_ms.max(lease.left_ms) <= LEASE_MS_MAX);
                ensure(is_valid, "a lease has a bad id or time").map(|()| leases.len())?
            }
            ImportStep::Changes(changes) => {
                changes.iter().filter_map(|change| change.value.as_ref()).try_for_each(check_value)?;
                changes.len()
            }
            ImportStep::End => 0,
        };
        ensure(count <= BATCH_OPS_MAX, "a step has too many items")
    }
}

impl KeyspaceWrite {
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            KeyspaceWrite::Import { step, .. } => step.validate(),
            KeyspaceWrite::CreateYielding { keep_ms, .. } => check_keep(*keep_ms),
            KeyspaceWrite::Transaction { transaction, .. } => transaction::validate(transaction, true),
            KeyspaceWrite::GrantSession { session, .. } if !session.is_valid() => {
                Err(Error::invalid("the session's description or its lock delay is too large"))
            }
            KeyspaceWrite::Grant { ttl_ms, .. } | KeyspaceWrite::GrantSession { ttl_ms, .. }
                if !(1..=LEASE_MS_MAX).contains(ttl_ms) =>
            {
                Err(Error::invalid(format!("a lease cannot last {ttl_ms} ms: the limits are 1 and {LEASE_MS_MAX}")))
            }
            KeyspaceWrite::Renew { ids } if ids.len() > BATCH_OPS_MAX => {
                Err(Error::invalid(format!("one write renews at most {BATCH_OPS_MAX} leases")))
            }
            _ => Ok(()),
        }
    }
}
