//! A task that sets a score needs only the table of scores. So it defers the edits of the other table
//! until a command uses that. Often the round ends first, and only the replicas make them.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::head::Head;
use super::page::Page;
use super::{ELEMENTS, Pages, Result};

/// Further edits would copy these, and delay the command that has to make them.
const DEFERRED_BYTES_MAX: usize = 8 << 10;

/// Edits that the root of [`ELEMENTS`] lacks. A head with these is never stored.
#[derive(Debug)]
pub(super) struct Deferred {
    edits: Bytes,
    /// The root after them.
    root: OnceLock<Arc<Page>>,
}

impl Head {
    pub(super) fn defer(&mut self, pages: &dyn Pages, edits: &[u8]) -> Result<()> {
        if self
            .deferred
            .as_ref()
            .is_some_and(|earlier| earlier.root.get().is_some() || earlier.edits.len() > DEFERRED_BYTES_MAX)
        {
            self.catch_up(pages)?;
        }
        let edits = [self.deferred.as_ref().map_or(&[][..], |earlier| &earlier.edits), edits].concat().into();
        self.deferred = Some(Arc::new(Deferred { edits, root: OnceLock::new() }));
        Ok(())
    }

    /// Makes the deferred edits.
    pub(super) fn catch_up(&mut self, pages: &dyn Pages) -> Result<()> {
        if self.deferred.is_some() {
            (self.tables[ELEMENTS], self.deferred) = (Arc::clone(self.root(pages, ELEMENTS)?), None);
        }
        Ok(())
    }

    /// Returns the root of a table, with all its edits.
    pub(super) fn root(&self, pages: &dyn Pages, table: usize) -> Result<&Arc<Page>> {
        let Some(deferred) = self.deferred.as_ref().filter(|_| table == ELEMENTS) else {
            return Ok(&self.tables[table]);
        };
        if let Some(root) = deferred.root.get() {
            return Ok(root);
        }
        let mut head = Head { deferred: None, ..self.clone() };
        head.repeat(pages, deferred.edits.clone(), &mut Vec::new())?;
        Ok(deferred.root.get_or_init(|| head.tables.swap_remove(ELEMENTS)))
    }
}
