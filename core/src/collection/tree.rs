//! The B+tree of a table. Pages split when they are full, and go when they are empty.
//!
//! Replicas compare their pages, so a change of these rules needs a new format of the cluster.

use std::borrow::Cow;
use std::mem;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;

use super::fields::put_string;
use super::page::{Cell, Item, Page, Place, Subtree, Totals};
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
    /// Whether the page is a leaf, or has got links.
    may_be_full: bool,
}

/// New pages, each with its separator.
type Siblings = Vec<(Bytes, Page)>;

impl Page {
    /// Returns the number of cells with lower keys, and the value of the key.
    pub(super) fn find(&self, pages: &dyn Pages, key: &[u8]) -> Result<(u64, Option<Bytes>)> {
        if self.height == 0 {
            let (place, found) = self.cell_for(Target::Key, key)?;
            return Ok((place.rank, found.map(|cell| self.record.slice_ref(cell.value))));
        }
        let link = self.link_for(Target::Key, key)?;
        self.below(pages, &link)?.find(pages, key).map(|(rank, value)| (link.place.rank.saturating_add(rank), value))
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
        let mut items = self.items(&self.own_ranks(ranks, first))?.into_iter();
        while let Some(item) = if reverse { items.next_back() } else { items.next() } {
            let rank = first + item.place.rank;
            let flow = match self.height {
                0 => visit(
                    rank,
                    &Cell { key: self.record.slice_ref(item.key), value: self.record.slice_ref(item.value) },
                ),
                _ => self.below(pages, &item)?.visit(pages, rank, ranks, reverse, visit)?,
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Puts a cell into the table with this root. Returns the value that it replaces.
    pub(super) fn put(&mut self, pages: &dyn Pages, target: Target, cell: &Cell) -> Result<Option<Bytes>> {
        let Put { replaced, position, may_be_full } = self.put_below(pages, target, cell)?;
        // The head stays small, also with one large cell or separator.
        while may_be_full && self.size()? > PAGE_BYTES_MAX {
            let mut former = mem::replace(self, Page::new(self.height + 1));
            self.totals = former.totals;
            let siblings = former.split(Some(position))?;
            for (separator, page) in [(Bytes::new(), former)].into_iter().chain(siblings) {
                self.insert_link(self.len, self.record.len(), &separator, page);
            }
        }
        Ok(replaced)
    }

    fn put_below(&mut self, pages: &dyn Pages, mut target: Target, cell: &Cell) -> Result<Put> {
        if self.height == 0 {
            return self.put_into_leaf(target, cell);
        }
        let link = detached(&self.link_for(target, &cell.key)?);
        if let Target::Before(rank) | Target::At(rank) = &mut target {
            *rank -= link.place.rank;
        }
        let (at, below) = self.edit_below(pages, &link)?;
        let (put, totals) = (below.put_below(pages, target, cell)?, below.totals);
        let siblings = if put.may_be_full { below.split(Some(put.position))? } else { Vec::new() };
        self.totals = self.totals + totals - link.totals;
        let (mut offset, may_be_full) = (self.update_link(link.place, at), !siblings.is_empty());
        for (position, (separator, page)) in (link.place.position + 1..).zip(siblings) {
            offset = self.insert_link(position, offset, &separator, page);
        }
        Ok(Put { may_be_full, ..put })
    }

    fn put_into_leaf(&mut self, target: Target, cell: &Cell) -> Result<Put> {
        let (Place { position, start, .. }, found) = self.cell_for(target, &cell.key)?;
        let replaced = found.map(|found| self.record.slice_ref(found.value));
        let (end, former) = found.map_or((start, Totals::default()), |found| (found.place.end, found.totals));
        let mut item = Vec::with_capacity(cell.size());
        put_string(&cell.key, &mut item);
        put_string(&cell.value, &mut item);
        self.replace(position..position + former.count as usize, start..end, 1, &item);
        self.totals = self.totals + Totals { count: 1, bytes: cell.size() as u64 } - former;
        Ok(Put { replaced, position, may_be_full: true })
    }

    /// Returns new pages with the end of this one, if it is too large. A cell that was `put` at an end
    /// of a leaf begins a page, so that a queue leaves full pages behind.
    fn split(&mut self, put: Option<usize>) -> Result<Siblings> {
        let is_leaf = self.height == 0;
        if self.len < (if is_leaf { 2 } else { 4 }) || self.size()? <= PAGE_BYTES_MAX {
            return Ok(Vec::new());
        }
        let at = put.filter(|at| is_leaf && [0, self.len - 1].contains(at)).unwrap_or(self.len / 2).max(1);
        let items = self.items(&(0..u64::MAX))?;
        let Item { key, place, .. } = items[at];
        let separator = if is_leaf { separator(items[at - 1].key, key) } else { Bytes::copy_from_slice(key) };
        let mut right = Page::new(self.height);
        right.replace(0..0, right.record.len()..right.record.len(), self.len - at, &self.record[place.start..]);
        right.clear_first_separator()?;
        (self.totals, right.totals) = (sum(&items[..at]), sum(&items[at..]));
        let moved = self.edited.extract_if(.., |(position, _)| *position >= at);
        right.edited = moved.map(|(position, page)| (position - at, page)).collect();
        self.replace(at..self.len, place.start..self.record.len(), 0, &[]);
        let (before, after) = (self.split(None)?, right.split(None)?);
        Ok(before.into_iter().chain([(separator, right)]).chain(after).collect())
    }

    /// Removes cells from the table with this root. It reads only the pages at both ends of the range.
    pub(super) fn remove(&mut self, pages: &dyn Pages, ranks: Range<u64>, unused: &mut Vec<Subtree>) -> Result<()> {
        self.remove_below(pages, &ranks, unused)?;
        self.shrink(pages, unused)
    }

    /// Removes the cell with a key from the table with this root.
    pub(super) fn remove_key(&mut self, pages: &dyn Pages, key: &[u8], unused: &mut Vec<Subtree>) -> Result<()> {
        self.remove_key_below(pages, key, unused)?;
        self.shrink(pages, unused)
    }

    /// Replaces a root that has one link with the page of that link.
    fn shrink(&mut self, pages: &dyn Pages, unused: &mut Vec<Subtree>) -> Result<()> {
        while self.len == 1
            && (self.height > 1 || (self.height == 1 && self.totals.bytes <= PAGE_BYTES_MAX as u64))
            && let mut below = self.below(pages, &self.item(|_| true)?)?.into_owned()
            && below.size()? <= PAGE_BYTES_MAX
        {
            let id = mem::take(&mut below.id);
            unused.extend((id != 0).then_some(Subtree { id, has_links: false }));
            *self = below;
        }
        if self.len == 0 {
            *self = Page::new(0);
        }
        Ok(())
    }

    fn remove_below(&mut self, pages: &dyn Pages, ranks: &Range<u64>, unused: &mut Vec<Subtree>) -> Result<()> {
        let items: Vec<_> = self.items(ranks)?.into_iter().map(|item| detached(&item)).collect();
        let is_within = |item: &Item| ranks.start <= item.place.rank && item.ranks().end <= ranks.end;
        // From the end, so that the places of the others stay.
        for run in items.chunk_by(|one, next| is_within(one) && is_within(next)).rev() {
            match run {
                [link] if !is_within(link) => self.remove_at(pages, link, unused, |below, unused| {
                    below.remove_below(pages, &below.own_ranks(ranks, link.place.rank), unused)
                })?,
                _ => self.remove_items(run, unused)?,
            }
        }
        Ok(())
    }

    fn remove_key_below(&mut self, pages: &dyn Pages, key: &[u8], unused: &mut Vec<Subtree>) -> Result<()> {
        if self.height == 0 {
            let found = self.cell_for(Target::Key, key)?.1.as_ref().map(detached);
            return self.remove_items(found.as_slice(), unused);
        }
        let link = detached(&self.link_for(Target::Key, key)?);
        self.remove_at(pages, &link, unused, |below, unused| below.remove_key_below(pages, key, unused))
    }

    /// Removes cells from the page of a link, and the link if none is left.
    fn remove_at(
        &mut self,
        pages: &dyn Pages,
        link: &Item,
        unused: &mut Vec<Subtree>,
        remove: impl FnOnce(&mut Page, &mut Vec<Subtree>) -> Result<()>,
    ) -> Result<()> {
        let (at, below) = self.edit_below(pages, link)?;
        remove(below, unused)?;
        if below.len == 0 {
            return self.remove_items(&[*link], unused);
        }
        self.totals = below.totals + self.totals - link.totals;
        self.update_link(link.place, at);
        Ok(())
    }

    /// Removes consecutive items, with all that is below them.
    fn remove_items(&mut self, items: &[Item], unused: &mut Vec<Subtree>) -> Result<()> {
        let Some((first, last)) = items.first().zip(items.last()) else { return Ok(()) };
        items.iter().for_each(|item| self.list(item, unused));
        self.totals = self.totals - sum(items);
        self.replace(first.place.position..last.place.position + 1, first.place.start..last.place.end, 0, &[]);
        if first.place.position == 0 { self.clear_first_separator() } else { Ok(()) }
    }

    /// Returns its share of these ranks, counted from its `first` cell.
    fn own_ranks(&self, ranks: &Range<u64>, first: u64) -> Range<u64> {
        ranks.start.saturating_sub(first)..ranks.end.saturating_sub(first).min(self.totals.count)
    }

    /// Returns the place for a cell in a leaf, and the cell that it would replace.
    fn cell_for(&self, target: Target, key: &[u8]) -> Result<(Place, Option<Item<'_>>)> {
        let found = match target {
            Target::Key => self.search(|cell| cell.key >= key)?,
            Target::Before(rank) if rank >= self.totals.count => None,
            Target::Before(rank) | Target::At(rank) => self.search(|cell| cell.place.rank == rank)?,
        };
        let is_replaced =
            |cell: &Item| matches!(target, Target::At(_)) || (matches!(target, Target::Key) && cell.key == key);
        Ok((found.map_or(self.end(), |cell| cell.place), found.filter(is_replaced)))
    }

    fn link_for(&self, target: Target, key: &[u8]) -> Result<Item<'_>> {
        match target {
            Target::Key => self.item(|link| self.key_after(&link.place).is_none_or(|next| key < next)),
            Target::Before(rank) | Target::At(rank) => {
                self.item(|link| rank < link.ranks().end || link.place.position + 1 == self.len)
            }
        }
    }

    fn below(&self, pages: &dyn Pages, link: &Item) -> Result<Cow<'_, Page>> {
        match self.find_edited(link.place.position) {
            Ok(at) => Ok(Cow::Borrowed(&self.edited[at].1)),
            Err(_) => self.load_below(pages, link).map(Cow::Owned),
        }
    }

    /// Returns the page of a link, with its index in [`Page::edited`].
    fn edit_below(&mut self, pages: &dyn Pages, link: &Item) -> Result<(usize, &mut Page)> {
        let found = self.find_edited(link.place.position);
        let (Ok(at) | Err(at)) = found;
        if found.is_err() {
            self.edited.insert(at, (link.place.position, Arc::new(self.load_below(pages, link)?)));
        }
        Ok((at, Arc::make_mut(&mut self.edited[at].1)))
    }
}

/// Returns an item without its strings, so that its page can change.
fn detached(item: &Item) -> Item<'static> {
    Item { place: item.place, key: &[], value: &[], id: item.id, totals: item.totals }
}

fn sum(items: &[Item]) -> Totals {
    items.iter().fold(Totals::default(), |sum, item| sum + item.totals)
}

/// Returns the shortest beginning of a key that is above a lower one.
pub(super) fn separator(lower: &[u8], higher: &[u8]) -> Bytes {
    let common = lower.iter().zip(higher).take_while(|(one, other)| one == other).count();
    Bytes::copy_from_slice(&higher[..higher.len().min(common + 1)])
}
