//! Reads a whole history for the reference model.

use std::ops::ControlFlow;

use drey_machine::StoredPages;
use drey_machine::history::{History, Past, Position, visit_changes};
use drey_types::error::failure::Failure;
use drey_types::operation::replay::Kind;

use crate::inspection::InspectStoredRecord;
use crate::inspection::keyspace::InspectKeyspace;
use crate::state::{self as plain, Note};

/// What the model reads of [`Past`].
pub(crate) trait InspectHistory {
    fn contents(&self, pages: StoredPages) -> Result<plain::History, Failure>;
}

impl InspectHistory for Past<'_> {
    fn contents(&self, pages: StoredPages) -> Result<plain::History, Failure> {
        let History { id, origin, keep_ms, hidden_ms, first, first_ms, first_change, named_since, last, .. } =
            *self.history;
        let mut listed = Vec::new();
        visit_changes(self.reader, self.keys(), Position::default(), &mut |_, changes| {
            listed.extend(changes);
            ControlFlow::Continue(())
        })?;
        let mut changes = imbl::Vector::new();
        for change in listed {
            let version = change.mark.position.version;
            let has_new = change.kind == Kind::Put && version >= first_change;
            changes.push_back(plain::Change {
                version,
                clock_ms: change.mark.clock_ms,
                kind: change.kind.into(),
                new: has_new.then(|| self.written_by(&change)?.contents(pages)).transpose()?,
                previous: self.replaced_by(&change)?.map(|record| record.contents(pages)).transpose()?,
                key: change.key,
                cleared: Note::default(),
            });
        }
        Ok(plain::History {
            id,
            origin,
            keep_ms,
            began_ms: hidden_ms,
            first,
            first_ms,
            first_change,
            named_since,
            version: last.position.version,
            ordinal: last.position.ordinal,
            last_ms: last.clock_ms,
            changes,
            bytes: self.history.bytes,
            gaps: self.history.gaps.iter().map(|gap| (gap.after, gap.before)).collect(),
            replaying: self.history.replaying,
            keyspace: self.keyspace_contents()?,
        })
    }
}
