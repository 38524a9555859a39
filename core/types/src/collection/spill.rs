//! Keeps the edited pages of a collection out of memory until they are stored.
//!
//! A small edit can reach a page of many megabytes, and one entry can have any number of edits. The pages cannot be
//! stored early, because the ids of new pages depend on the final shape of the tree. So only their bytes are
//! spilled, and the tree keeps its shape.

use std::borrow::Cow;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::head::Head;
use super::page::Page;
use super::{Pages, Result};

/// Counts the edited pages that are in memory, and stores others for a while.
pub trait SpillSpace {
    /// Counts a page that an edit keeps.
    fn hold(&self, bytes: usize);

    /// Returns whether the counted pages take too much memory.
    fn is_over_limit(&self) -> bool;

    /// Ends what [`SpillSpace::hold`] has begun.
    fn release(&self, bytes: usize);

    /// Stores the bytes of a page, in place of its `former` ones. Returns their number.
    fn write(&self, record: Bytes, former: Option<u64>) -> u64;

    /// Returns the bytes with this number.
    fn read(&self, number: u64) -> Result<Bytes>;
}

impl Page {
    /// If memory is short, spills the edited pages below this one, except for those of one link.
    pub(super) fn make_room(&mut self, pages: &dyn Pages, kept_position: Option<usize>) {
        if let Some(space) = pages.spill_space().filter(|space| space.is_over_limit()) {
            self.spill_below(space, kept_position);
        }
    }

    fn spill_below(&mut self, space: &dyn SpillSpace, kept_position: Option<usize>) {
        for (position, page) in &mut self.edited {
            // All pages below a spilled one are spilled, too.
            if !page.record.is_empty() && Some(*position) != kept_position {
                let page = Arc::make_mut(page);
                page.spill_below(space, None);
                space.release(mem::take(&mut page.held_bytes));
                page.spilled = Some(space.write(mem::take(&mut page.record), page.spilled));
            }
        }
    }

    /// Reads the bytes of this page back. Returns whether they were spilled.
    pub(super) fn reload(&mut self, pages: &dyn Pages) -> Result<bool> {
        if !self.record.is_empty() {
            return Ok(false);
        }
        let number = self.spilled.expect("only a spilled page has no header");
        self.record = pages.spill_space().expect("the same pages have spilled it").read(number)?;
        Ok(true)
    }

    /// Returns this page with its bytes.
    pub(super) fn loaded(&self, pages: &dyn Pages) -> Result<Cow<'_, Page>> {
        let mut page = Cow::Borrowed(self);
        if self.record.is_empty() {
            page.to_mut().reload(pages)?;
        }
        Ok(page)
    }
}

impl Head {
    /// If memory is short, spills all edited pages, except for those of one table.
    pub fn make_room(&mut self, pages: &dyn Pages, kept_table: Option<usize>) {
        let Some(space) = pages.spill_space().filter(|space| space.is_over_limit()) else { return };
        for (_, root) in self.tables.iter_mut().enumerate().filter(|(table, _)| Some(*table) != kept_table) {
            Arc::make_mut(root).spill_below(space, None);
        }
    }
}
