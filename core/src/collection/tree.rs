//! The B+tree of a table. Pages split when they are full, and go when they are empty.
//!
//! Replicas compare their pages, so a change of these rules needs a new format of the cluster.

use std::mem;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;

use super::page::{Cell, Link, Page, Subtree};
use super::{Pages, Result};

/// A change rewrites one page of each level, so pages are small. A larger cell gets its own.
const PAGE_BYTES_MAX: usize = 1_024;

/// The place for a cell.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// That of its key.
    Key,
    /// A new one, with this rank.
    Before(u64),
    /// That of the cell with this rank.
    At(u64),
}

/// The result of a put.
struct Put {
    replaced: Option<Bytes>,
    /// The position of the cell in its leaf.
    position: usize,
}

impl Page {
    /// Returns the number of cells with lower keys, and the value of the key.
    pub(super) fn find(&self, pages: &dyn Pages, key: &[u8]) -> Result<(u64, Option<&Bytes>)> {
        let (mut page, mut rank) = (self, 0);
        while page.height > 0 {
            let at = page.link_for_key(key);
            rank += page.links[..at].iter().map(|link| link.totals.count).sum::<u64>();
            page = page.links[at].load(pages, page.height)?;
        }
        Ok(match page.search(key) {
            Ok(at) => (rank + at as u64, Some(&page.cells[at].value)),
            Err(at) => (rank + at as u64, None),
        })
    }

    /// Visits the cells with these ranks. The page begins at the rank `first`.
    pub(super) fn visit(
        &self,
        pages: &dyn Pages,
        first: u64,
        ranks: &Range<u64>,
        reverse: bool,
        visit: &mut dyn FnMut(u64, &Cell) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>> {
        if self.height == 0 {
            let mut own = ranks.start.max(first)..ranks.end.min(first + self.cells.len() as u64);
            let visit = |rank| visit(rank, &self.cells[(rank - first) as usize]);
            return Ok(if reverse { own.rev().try_for_each(visit) } else { own.try_for_each(visit) });
        }
        let (mut links, mut edge) = (self.links.iter(), if reverse { first + self.totals().count } else { first });
        while let Some(link) = if reverse { links.next_back() } else { links.next() } {
            let own = if reverse { edge - link.totals.count..edge } else { edge..edge + link.totals.count };
            edge = if reverse { own.start } else { own.end };
            if own.start.max(ranks.start) < own.end.min(ranks.end)
                && link.load(pages, self.height)?.visit(pages, own.start, ranks, reverse, visit)?.is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Puts a cell into the table with this root. Returns the value that it replaces.
    pub(super) fn put(&mut self, pages: &dyn Pages, target: Target, cell: Cell) -> Result<Option<Bytes>> {
        let Put { replaced, position } = self.put_below(pages, target, cell)?;
        // The head stays small, also with one large cell or separator.
        while self.size() > PAGE_BYTES_MAX {
            let mut former = mem::take(self);
            let siblings = former.split(Some(position));
            self.height = former.height + 1;
            self.links = [Link::to(Bytes::new(), former)].into_iter().chain(siblings).collect();
        }
        Ok(replaced)
    }

    fn put_below(&mut self, pages: &dyn Pages, mut target: Target, cell: Cell) -> Result<Put> {
        if self.height == 0 {
            return Ok(self.put_into_leaf(target, cell));
        }
        let at = match &mut target {
            Target::Key => self.link_for_key(&cell.key),
            Target::Before(rank) | Target::At(rank) => self.link_for_rank(rank),
        };
        let below = self.links[at].load_mut(pages, self.height)?;
        let put = below.put_below(pages, target, cell)?;
        let (siblings, totals) = (below.split(Some(put.position)), below.totals());
        self.is_changed |= mem::replace(&mut self.links[at].totals, totals) != totals;
        if !siblings.is_empty() {
            self.is_changed = true;
            self.links.splice(at + 1..at + 1, siblings);
        }
        Ok(put)
    }

    fn put_into_leaf(&mut self, target: Target, cell: Cell) -> Put {
        self.is_changed = true;
        let found = match target {
            Target::Key => self.search(&cell.key),
            Target::At(rank) => Ok(rank as usize),
            Target::Before(rank) => Err(rank as usize),
        };
        match found {
            Ok(position) => Put { replaced: Some(mem::replace(&mut self.cells[position], cell).value), position },
            Err(position) => {
                self.cells.insert(position, cell);
                Put { replaced: None, position }
            }
        }
    }

    /// Returns new pages with the end of this one, if it is too large. A cell that was `put` at an end
    /// of a leaf begins a page, so that a queue leaves full pages behind.
    fn split(&mut self, put: Option<usize>) -> Vec<Link> {
        if (self.cells.len() < 2 && self.links.len() < 4) || self.size() <= PAGE_BYTES_MAX {
            return Vec::new();
        }
        self.is_changed = true;
        let mut right = Page { height: self.height, ..Page::default() };
        let separator = if self.height == 0 {
            let at = put.filter(|at| [0, self.cells.len() - 1].contains(at)).unwrap_or(self.cells.len() / 2).max(1);
            right.cells = self.cells.split_off(at);
            separator(&self.cells[at - 1].key, &right.cells[0].key)
        } else {
            right.links = self.links.split_off(self.links.len() / 2);
            mem::take(&mut right.links[0].separator)
        };
        let (before, after) = (self.split(None), right.split(None));
        before.into_iter().chain([Link::to(separator, right)]).chain(after).collect()
    }

    /// Removes cells from the table with this root. It reads only the pages at both ends of the range.
    pub(super) fn remove(&mut self, pages: &dyn Pages, ranks: Range<u64>, unused: &mut Vec<Subtree>) -> Result<()> {
        self.remove_below(pages, ranks, unused)?;
        while let [only] = &self.links[..]
            && (self.height > 1 || only.totals.bytes <= PAGE_BYTES_MAX as u64)
            && let below = Arc::clone(only.load(pages, self.height)?)
            && below.size() <= PAGE_BYTES_MAX
        {
            unused.extend((only.id != 0).then_some(Subtree { id: only.id, has_links: false }));
            self.links.clear();
            *self = Arc::unwrap_or_clone(below);
        }
        if self.links.is_empty() {
            self.height = 0;
        }
        Ok(())
    }

    fn remove_below(&mut self, pages: &dyn Pages, ranks: Range<u64>, unused: &mut Vec<Subtree>) -> Result<()> {
        self.is_changed = true;
        if self.height == 0 {
            self.cells.drain(ranks.start as usize..ranks.end as usize);
            return Ok(());
        }
        let mut first = 0;
        for link in &mut self.links {
            let count = link.totals.count;
            let own = ranks.start.saturating_sub(first)..ranks.end.saturating_sub(first).min(count);
            first += count;
            if own == (0..count) {
                link.list(self.height, unused);
                link.totals.count = 0;
            } else if !own.is_empty() {
                let below = link.load_mut(pages, self.height)?;
                below.remove_below(pages, own, unused)?;
                link.totals = below.totals();
            }
        }
        self.links.retain(|link| link.totals.count > 0);
        self.links.iter_mut().take(1).for_each(|link| link.separator.clear());
        Ok(())
    }

    fn search(&self, key: &[u8]) -> std::result::Result<usize, usize> {
        self.cells.binary_search_by(|cell| cell.key[..].cmp(key))
    }

    fn link_for_key(&self, key: &[u8]) -> usize {
        self.links[1..].partition_point(|link| &link.separator[..] <= key)
    }

    /// Also makes the rank relative to that link.
    fn link_for_rank(&self, rank: &mut u64) -> usize {
        let mut at = 0;
        while at + 1 < self.links.len() && *rank >= self.links[at].totals.count {
            *rank -= self.links[at].totals.count;
            at += 1;
        }
        at
    }
}

/// Returns the shortest beginning of a key that is above a lower one.
pub(super) fn separator(lower: &[u8], higher: &Bytes) -> Bytes {
    let common = lower.iter().zip(higher).take_while(|(one, other)| one == other).count();
    higher.slice(..higher.len().min(common + 1))
}
