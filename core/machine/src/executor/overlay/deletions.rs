//! The deletions of a task, which keep earlier undelivered pops from going back.
//!
//! The log cannot replace these notes. It does not tell whether a deletion came before or after the pops of its
//! round, and it lacks the deletion of a missing key.

use drey_types::collection::operation::TaskPosition;

use super::Overlay;
use super::limits::TaskView;
use crate::deletions::{DELETIONS_MAX, Deleted, RoundDeletions};

impl Overlay {
    /// Remembers a deletion until its task ends or rolls it back.
    pub(super) fn add_deletion(&mut self, deleted: Deleted<'_>) {
        if self.deletions.len() < DELETIONS_MAX
            && let Some((data_version, position)) = self.position()
            && let Some(key) = deleted.identify(data_version)
        {
            self.deletions.push((key, position));
            self.pending.deletions = self.deletions.len();
        }
    }

    /// Notes the deletions of a task that has joined its round.
    ///
    /// A round without effects gets no entry in the log, so the next round starts at the same position. The
    /// deletions are then moved to that start, where they come before all pops of the next round.
    pub(in crate::executor) fn note_deletions(&self, round: &mut RoundDeletions, has_effects: bool) {
        if let Some(source) = &self.source
            && let Some(watched) = source.absent_keys()
        {
            self.passing_keys.iter().for_each(|key| round.note_passing_key(watched, source.fingerprint(key)));
        }
        for &(key, position) in &self.deletions {
            let position = if has_effects { position } else { TaskPosition { writes: 0, ..position } };
            if let Some(source) = &self.source
                && let Some(all) = source.deletions()
            {
                round.note(all, key, position, source.executor_term);
            }
        }
    }
}
