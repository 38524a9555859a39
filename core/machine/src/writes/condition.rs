//! The condition of a write.

use drey_types::operation::Condition;

use crate::record::ValueRecord;

/// Returns whether a condition depends on more than the version of its key.
pub(crate) fn needs_value(condition: Option<&Condition>) -> bool {
    matches!(condition, Some(Condition::ValueIs(_)))
}

/// Returns whether a write may be applied to a key with this value.
pub(crate) fn holds(condition: Option<&Condition>, existing: Option<&ValueRecord>) -> bool {
    match condition {
        None => true,
        Some(Condition::VersionIs(version)) => existing.map(|record| record.version).unwrap_or_default() == *version,
        Some(Condition::ValueIs(value)) => existing.is_some_and(|record| !record.is_head && record.value == *value),
        Some(Condition::Exists(exists)) => existing.is_some() == *exists,
    }
}
