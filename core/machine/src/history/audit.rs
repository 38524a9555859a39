//! The rules of the [audit](crate::audit) for the records of a history.

use std::ops::ControlFlow;

use drey_types::store::StoreError;

use super::{Past, Position, visit_changes};
use crate::audit::Audit;

impl Past<'_> {
    /// Each replaced value belongs to a listed change, and the history counts exactly these.
    pub(crate) fn audit_changes(&self, audit: &mut Audit) -> Result<(), StoreError> {
        let (keys, history) = (self.keys(), self.history);
        let (mut bytes, mut oldest) = (0, None);
        visit_changes(self.reader, keys, Position::default(), &mut |last, changes| {
            oldest.get_or_insert(last);
            audit.require(&keys.changes(last.position), "a list of changes");
            for change in changes {
                bytes += change.bytes();
                change.replaced_bytes.iter().for_each(|_| audit.require(&keys.replaced(&change), "a change"));
            }
            ControlFlow::Continue(())
        })?;
        let is_counted = (bytes, oldest) == (history.bytes, history.oldest);
        audit.ensure(is_counted, || format!("changes of {bytes} bytes begin with {oldest:?} in {history:?}"));
        let keeps_compacted = oldest.is_some_and(|oldest| oldest.position.version < history.first_change)
            || history.emptyings.iter().any(|emptying| emptying.version < history.first_change);
        audit.ensure(!keeps_compacted, || format!("no read needs a part of {history:?}"));
        Ok(())
    }
}
