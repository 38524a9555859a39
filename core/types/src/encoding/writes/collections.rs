//! The limits of the writes of collections. `machine::collections` applies them.

use crate::collection::Edits;
use crate::collection::parts::Parts;
use crate::collection::write::Step;
use crate::encoding::writes::{batch_op, limits};
use crate::error::Error;
use crate::limits::EDITS_MAX;

pub fn validate_edits(edits: &Edits) -> Result<(), Error> {
    if edits.compare.len() + edits.steps.len() > EDITS_MAX {
        return Err(Error::invalid(format!("the commands make more than {EDITS_MAX} reads and changes of keys")));
    }
    edits.steps.iter().try_for_each(|step| match step {
        Step::Op(op) => batch_op::validate(op),
        Step::Edit { .. } | Step::Rename { .. } => Ok(()),
    })
}

pub fn validate_load(parts: &Parts) -> Result<(), Error> {
    parts.decode()?.iter().try_for_each(|part| limits::check_ttl(part.ttl_ms))
}
