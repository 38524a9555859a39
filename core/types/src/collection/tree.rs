//! The B+tree of a table. Pages split when they are full, and go when they are empty.
//!
//! A small [`Change`] waits in the buffer of a link until that is full, or until another edit passes.
//! So several changes at random places share the read and the write of each page.
//!
//! Assertions check what this code maintains. What a page or a change says is checked with an error,
//! because its bytes can come from a faulty peer.
//!
//! Replicas compare their pages, so a change of these rules needs a new format of the cluster.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::mem;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;

use super::change::Change;
use super::fields::{compare, put_string};
use super::lean_reads::steps_for;
use super::page::{Cell, Finger, Growth, Item, Page, Place, Subtree, Totals};
use super::{Pages, Result};
use crate::error::Error;
use crate::knobs::Knob;
use crate::mutation::{Mutation, is_on};

/// A change rewrites one page of each level, so pages are small. A larger cell gets its own.
const PAGE_BYTES_MAX: usize = 1_024;
/// A task has the same limit as the applier, so the limit of its reads also bounds the work of the applier.
const BUFFER_BYTES_MAX: usize = 192;
/// Visiting so many items counts as a step of work.
const ITEMS_PER_STEP: u64 = 8;

/// The place for a cell.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    /// That of its key.
    Key,
    /// A new one, with this rank.
    Before(u64),
    /// That of the cell with this rank.
    At(u64),
}

/// The pages around an edit.
pub(super) struct Editor<'a> {
    pages: &'a dyn Pages,
    /// Those that the table no longer uses.
    unused: &'a mut Vec<Subtree>,
    buffer_bytes_max: usize,
}

impl<'a> Editor<'a> {
    pub(super) fn new(pages: &'a dyn Pages, unused: &'a mut Vec<Subtree>) -> Editor<'a> {
        Editor { pages, unused, buffer_bytes_max: Knob::TreeBufferBytes.or(BUFFER_BYTES_MAX) }
    }
}

/// New pages, each with its separator.
type Siblings = Vec<(Bytes, Page)>;

impl Page {
    /// Returns the number of cells with lower keys, and the value of the key.
    pub(super) fn find(&self, pages: &dyn Pages, key: &[u8]) -> Result<(u64, Option<Bytes>)> {
        pages.spend(steps_for(key.len()))?;
        if self.height == 0 {
            let (place, found) = self.cell_for(Target::Key, key)?;
            return Ok((place.rank, found.map(|cell| self.record.slice_ref(cell.value))));
        }
        let link = self.link_for(Target::Key, key)?;
        let (mut rank, mut value) = self.below(pages, &link)?.find(pages, key)?;
        for change in self.changes(link.value) {
            let change = change?;
            match compare(change.key, key) {
                Ordering::Less => rank = (rank + change.added().count).saturating_sub(change.removed().count),
                Ordering::Equal => value = change.value.map(|value| self.record.slice_ref(value)),
                Ordering::Greater => {}
            }
        }
        Ok((link.place.rank + rank.min(link.totals.count), value))
    }

    /// Visits the cells with these ranks. The page begins at the rank `first`.
    pub fn visit(
        &self,
        pages: &dyn Pages,
        first: u64,
        ranks: &Range<u64>,
        reverse: bool,
        visit: &mut dyn FnMut(u64, &Cell) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>> {
        let mut items = self.items(&self.own_ranks(ranks, first))?.into_iter();
        pages.spend(1 + items.len() as u64 / ITEMS_PER_STEP)?;
        while let Some(item) = if reverse { items.next_back() } else { items.next() } {
            let rank = first + item.place.rank;
            let flow = match self.height {
                0 => visit(
                    rank,
                    &Cell { key: self.record.slice_ref(item.key), value: self.record.slice_ref(item.value) },
                ),
                _ => self.current_below(pages, &item)?.visit(pages, rank, ranks, reverse, visit)?,
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Puts a cell in or below this page. Returns the value that it replaces.
    pub(super) fn put(&mut self, editor: &mut Editor, mut target: Target, cell: &Cell) -> Result<Option<Bytes>> {
        if self.height == 0 {
            let (place, found) = self.cell_for(target, &cell.key)?;
            let replaced = found.map(|found| self.record.slice_ref(found.value));
            self.set_cell(place, found.map(|found| found.totals), &cell.key, Some(&cell.value));
            return Ok(replaced);
        }
        let link = self.link_for(target, &cell.key)?.place;
        if let Target::Before(rank) | Target::At(rank) = &mut target {
            *rank -= link.rank;
        }
        self.edit_below(editor, link, |below, editor| below.put(editor, target, cell))
    }

    /// Makes a change in a leaf, or adds it to the buffer of a link.
    pub(super) fn change(&mut self, editor: &mut Editor, change: Change) -> Result<()> {
        // Only a faulty leader can have written such a change, and it must stop no replica.
        let mismatch = || Err(Error::DataLoss("a change does not match the elements of its collection".into()).into());
        if self.height == 0 {
            let (place, found) = self.cell_for(Target::Key, change.key)?;
            if found.map(|found| found.value.len()) != change.former {
                return mismatch();
            }
            self.set_cell(place, found.map(|found| found.totals), change.key, change.value);
            return Ok(());
        }
        let link = self.link_for(Target::Key, change.key)?;
        let (Item { place, id, .. }, totals) = (link, link.totals + change.added() - change.removed());
        if link.totals.bytes < change.removed().bytes || (totals.count == 0 && totals.bytes > 0) {
            return mismatch();
        }
        if totals.count == 0 {
            return self.remove_items(&[detached(&link)], editor);
        }
        let mut buffer = Vec::with_capacity(link.value.len() + BUFFER_BYTES_MAX);
        buffer.extend_from_slice(link.value);
        change.encode(&mut buffer);
        if buffer.len() > editor.buffer_bytes_max {
            return self.edit_below(editor, place, |below, editor| below.change(editor, change));
        }
        self.totals = self.totals + change.added() - change.removed();
        self.point_at(place);
        self.update_link(place, id, &buffer, totals);
        Ok(())
    }

    /// Removes cells. It reads only the pages at both ends of the range, and those of their buffers.
    pub(super) fn remove(&mut self, editor: &mut Editor, mut ranks: Range<u64>) -> Result<()> {
        // From the end, so that the ranks of the others stay.
        while !ranks.is_empty() {
            let items: Vec<_> = self.items(&ranks)?.into_iter().map(|item| detached(&item)).collect();
            let is_within = |item: &Item| ranks.start <= item.place.rank && item.ranks().end <= ranks.end;
            let Some(run) = items.chunk_by(|one, next| is_within(one) && is_within(next)).next_back() else { break };
            match run {
                [link] if !is_within(link) => self.edit_below(editor, link.place, |below, editor| {
                    below.remove(editor, below.own_ranks(&ranks, link.place.rank))
                })?,
                _ => self.remove_items(run, editor)?,
            }
            ranks.end = run[0].place.rank;
        }
        Ok(())
    }

    /// Adds levels above a root that is too large.
    pub(super) fn grow(&mut self) -> Result<()> {
        // The head stays small, also with one large cell or separator.
        while let Some(growth) = self.growth.take()
            && self.size()? > page_bytes_max()
        {
            let mut former = mem::replace(self, Page::new(self.height + 1));
            (self.totals, self.growth) = (former.totals, Some(Growth::Other));
            let siblings = former.split(growth)?;
            for (separator, page) in [(Bytes::new(), former)].into_iter().chain(siblings) {
                self.insert_link(self.len, self.record.len(), &separator, page);
            }
        }
        Ok(())
    }

    /// Replaces a root that has one link with the page of that link.
    pub(super) fn shrink(&mut self, editor: &mut Editor) -> Result<()> {
        while self.len == 1
            && (self.height > 1 || (self.height == 1 && self.totals.bytes <= page_bytes_max() as u64))
            && let link @ Item { value: [], .. } = self.item(Finger::FIRST, |_| true)?
            && let mut below = self.below(editor.pages, &link)?.into_owned()
            && below.size()? <= page_bytes_max()
        {
            let id = mem::take(&mut below.id);
            editor.unused.extend((id != 0).then_some(Subtree { id, has_links: false }));
            *self = below;
        }
        if self.len == 0 {
            *self = Page::new(0);
        }
        Ok(())
    }

    /// Passes the buffer of a link on to its page, and edits that. It must keep a cell.
    fn edit_below<T>(
        &mut self,
        editor: &mut Editor,
        place: Place,
        edit: impl FnOnce(&mut Page, &mut Editor) -> Result<T>,
    ) -> Result<T> {
        assert!(self.height > 0, "a leaf has no links");
        self.make_room(editor.pages, Some(place.position));
        let (finger, found) = (self.point_at(place), self.find_edited(place.position));
        let (link, Ok(at) | Err(at)) = (self.item(finger, |_| true)?, found);
        let (former, buffer) = (link.totals, link.value.to_vec());
        if found.is_err() {
            let page = Arc::new(self.load_below(editor.pages, &link)?);
            editor.pages.hand_over(page.id);
            self.edited.insert(at, (place.position, page));
        } else if Arc::strong_count(&self.edited[at].1) > 1 {
            editor.pages.count_copy(self.edited[at].1.record.len())?;
        }
        let (mut changes, below) = (self.changes(&buffer), Arc::make_mut(&mut self.edited[at].1));
        if (found.is_err() || below.reload(editor.pages)?)
            && let Some(space) = editor.pages.spill_space()
        {
            below.held_bytes = below.record.len();
            space.hold(below.held_bytes);
        }
        editor.pages.spend(steps_for(below.record.len()))?;
        changes.try_for_each(|change| below.change(editor, change?))?;
        let result = edit(below, editor)?;
        self.totals = self.totals + below.totals - former;
        let siblings = below.growth.take().map_or(Ok(Vec::new()), |growth| below.split(growth))?;
        let Page { id, totals, .. } = *below;
        let mut offset = self.update_link(place, id, &[], totals);
        for (position, (separator, page)) in (place.position + 1..).zip(siblings) {
            (offset, self.growth) = (self.insert_link(position, offset, &separator, page), Some(Growth::Other));
        }
        Ok(result)
    }

    /// Removes the `former` cell from a place of a leaf, and adds a cell if there is a value.
    fn set_cell(&mut self, place: Place, former: Option<Totals>, key: &[u8], value: Option<&[u8]>) {
        assert!(self.height == 0 && place.position <= self.len, "a cell is in a leaf");
        let (Place { position, start, end, .. }, mut item) = (place, Vec::new());
        let (next, end) = if former.is_some() { (position + 1, end) } else { (position, start) };
        self.totals = self.totals - former.unwrap_or_default();
        if let Some(value) = value {
            let added = Totals::of_cell(key.len() + value.len());
            item.reserve_exact(added.bytes as usize);
            put_string(key, &mut item);
            put_string(value, &mut item);
            self.totals = self.totals + added;
            self.growth = Some(match position {
                0 => Growth::FirstCell,
                _ if next == self.len => Growth::LastCell,
                _ => Growth::Other,
            });
        }
        self.point_at(place);
        self.replace(position..next, start..end, value.is_some().into(), &item);
    }

    /// Returns new pages with the end of this one, if it is too large. A leaf that grows at one end
    /// stays full at the other, so that a queue leaves full pages behind.
    fn split(&mut self, growth: Growth) -> Result<Siblings> {
        let is_leaf = self.height == 0;
        if self.len < (if is_leaf { 2 } else { 4 }) || self.size()? <= page_bytes_max() {
            return Ok(Vec::new());
        }
        let (items, mut bytes) = (self.items(&(0..u64::MAX))?, 0);
        let fits = |item: &&Item| {
            bytes += item.totals.bytes;
            bytes <= page_bytes_max() as u64
        };
        let at = match growth {
            Growth::FirstCell => self.len - items.iter().rev().take_while(fits).count(),
            Growth::LastCell => items.iter().take_while(fits).count(),
            Growth::Other => self.len / 2,
        };
        let at = at.clamp(1, self.len - 1);
        let Item { key, place, .. } = items[at];
        let separator = if is_leaf { separator(items[at - 1].key, key) } else { Bytes::copy_from_slice(key) };
        let mut right = Page::new(self.height);
        right.replace(0..0, right.record.len()..right.record.len(), self.len - at, &self.record[place.start..]);
        right.clear_first_separator()?;
        (self.totals, right.totals) = (sum(&items[..at]), sum(&items[at..]));
        let moved = self.edited.extract_if(.., |(position, _)| *position >= at);
        right.edited = moved.map(|(position, page)| (position - at, page)).collect();
        self.replace(at..self.len, place.start..self.record.len(), 0, &[]);
        assert!(self.len > 0 && right.len > 0, "a split leaves no empty page");
        let (before, after) = (self.split(Growth::Other)?, right.split(Growth::Other)?);
        Ok(before.into_iter().chain([(separator, right)]).chain(after).collect())
    }

    /// Removes consecutive items, with all that is below them.
    fn remove_items(&mut self, items: &[Item], editor: &mut Editor) -> Result<()> {
        let Some((first, last)) = items.first().zip(items.last()) else { return Ok(()) };
        items.iter().try_for_each(|item| self.list(editor.pages, item, editor.unused))?;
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
            Target::Key => self.search(self.near_key(key), |cell| compare(cell.key, key).is_ge())?,
            Target::Before(rank) if rank >= self.totals.count => None,
            Target::Before(rank) | Target::At(rank) => {
                self.search(self.near_rank(rank), |cell| cell.place.rank == rank)?
            }
        };
        let is_replaced =
            |cell: &Item| matches!(target, Target::At(_)) || (matches!(target, Target::Key) && cell.key == key);
        Ok((found.map_or(self.end(), |cell| cell.place), found.filter(is_replaced)))
    }

    fn link_for(&self, target: Target, key: &[u8]) -> Result<Item<'_>> {
        match target {
            Target::Key => self.item(self.near_key(key), |link| {
                self.key_at(link.place.end).is_none_or(|next| compare(key, next).is_lt())
            }),
            Target::Before(rank) | Target::At(rank) => {
                self.item(self.near_rank(rank), |link| rank < link.ranks().end || link.place.position + 1 == self.len)
            }
        }
    }

    /// Returns the page of a link, without the changes in its buffer.
    fn below(&self, pages: &dyn Pages, link: &Item) -> Result<Cow<'_, Page>> {
        match self.find_edited(link.place.position) {
            Ok(at) => self.edited[at].1.loaded(pages),
            Err(_) => self.load_below(pages, link).map(Cow::Owned),
        }
    }

    /// Returns the page of a link, with the changes in its buffer.
    fn current_below(&self, pages: &dyn Pages, link: &Item) -> Result<Cow<'_, Page>> {
        let mut below = self.below(pages, link)?;
        if is_on(Mutation::BufferNotRead) {
            return Ok(below);
        }
        if !link.value.is_empty() {
            pages.spend(steps_for(below.record.len()))?;
        }
        let editor = &mut Editor { pages, unused: &mut Vec::new(), buffer_bytes_max: usize::MAX };
        self.changes(link.value).try_for_each(|change| below.to_mut().change(editor, change?))?;
        Ok(below)
    }
}

fn page_bytes_max() -> usize {
    Knob::TreePageBytes.or(PAGE_BYTES_MAX)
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
