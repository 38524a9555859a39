//! The limits of the writes of collections. `machine::collections` applies them.

use crate::codec::ITEMS_MAX;
use crate::collection::write::Step;
use crate::collection::{Edits, Part};
use crate::error::Error;
use crate::limits::EDITS_MAX;
use crate::machine::writes::{batch_op, limits};

pub(super) fn validate_edits(edits: &Edits) -> Result<(), Error> {
    if edits.compare.len() + edits.steps.len() > EDITS_MAX {
        return Err(Error::invalid(format!("the commands make more than {EDITS_MAX} reads and changes of keys")));
    }
    edits.steps.iter().try_for_each(|step| match step {
        Step::Op(op) => batch_op::validate(op),
        Step::Edit { .. } | Step::Rename { .. } => Ok(()),
    })
}

/// No replica could read a longer list.
pub(super) fn validate_load(parts: &[Part]) -> Result<(), Error> {
    let lengths = parts.iter().flat_map(|part| part.elements.iter().map(Vec::len).chain([part.elements.len()]));
    if lengths.chain([parts.len()]).any(|len| len > ITEMS_MAX) {
        return Err(Error::invalid(format!("a list of parts, elements or strings may have {ITEMS_MAX} items")));
    }
    parts.iter().try_for_each(|part| limits::check_ttl(part.ttl_ms))
}
