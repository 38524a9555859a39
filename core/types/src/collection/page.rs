//! A page of a table, and its bytes. [`super::fields`] has the numbers and strings.
//!
//! ```text
//! page    height u8 | count number | count x (cell, or link if the height is above 0)
//! cell    key | value
//! link    separator | id number | buffer, unless it is empty | cells number | bytes number
//! buffer  0 u8 | string of changes
//! ```
//!
//! A command uses one item of each page on its path. So a page is searched and changed in its stored
//! form: decoding all its items would take several times as long.

use std::mem;
use std::ops::{Add, Range, Sub};
use std::sync::Arc;

use bytes::Bytes;

use super::change::Change;
use super::fields::{Fields, compare, put_number, put_string};
use super::{Pages, Result};
use crate::codec::DecodeError;
use crate::store::StoreError;

/// The size of a cell includes this overhead once, and that of a link twice.
const OVERHEAD_BYTES: usize = 8;
/// No real table reaches these. They keep recursion and sums small.
const HEIGHT_MAX: u8 = 64;
const TOTAL_MAX: u64 = 1 << 50;
const CELLS_MAX: u64 = 1 << 10;
const LINKS_MAX: u64 = 100;

const IMPOSSIBLE: DecodeError = DecodeError::Malformed("a page that is not possible");
const MISDESCRIBED: DecodeError = DecodeError::Malformed("its link describes another page");

type Decoded<T> = std::result::Result<T, DecodeError>;

/// An item of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cell {
    /// A field or a member. It is empty in a list.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
}

/// A leaf with cells, or an inner page with links. Copies share their unchanged subtrees.
#[derive(Clone, Debug)]
pub struct Page {
    /// 0 for a root, and until the page is stored.
    pub(super) id: u64,
    pub(super) height: u8,
    /// The number of its items.
    pub(super) len: usize,
    pub(super) totals: Totals,
    pub(super) record: Bytes,
    /// The number of its record in the [spill space](super::spill). `record` is empty until it is read back.
    pub(super) spilled: Option<u64>,
    /// The size with which that space counts it.
    pub(super) held_bytes: usize,
    /// Where its first item begins.
    start: usize,
    /// The pages that edits have reached, by the positions of their links, in order.
    pub(super) edited: Vec<(usize, Arc<Page>)>,
    /// Whether it differs from the stored page.
    is_changed: bool,
    /// Where it has last grown, until its size is checked.
    pub(super) growth: Option<Growth>,
    finger: Finger,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Growth {
    FirstCell,
    LastCell,
    Other,
}

/// An item at which a search can begin. A page keeps that of its last edit, because a queue returns there.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Finger {
    position: usize,
    rank: u64,
    /// From the first item.
    offset: usize,
}

/// A cell or a link in its page.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub place: Place,
    /// In a link: no key below it is lower. It is empty in the first link.
    pub key: &'a [u8],
    /// In a link: its buffer, with the changes that its page lacks. The totals include them.
    pub value: &'a [u8],
    pub id: u64,
    pub totals: Totals,
}

#[derive(Clone, Copy)]
pub(super) struct Place {
    pub position: usize,
    /// The number of cells before it, in and below its page.
    pub rank: u64,
    /// The offsets of its key's length, of what follows its key, and of the next item.
    pub start: usize,
    pub after_key: usize,
    pub end: usize,
}

/// The number and the size of cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub count: u64,
    pub bytes: u64,
}

/// A stored page, with or without the pages below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subtree {
    pub id: u64,
    pub has_links: bool,
}

impl Cell {
    pub(super) fn size(&self) -> usize {
        self.key.len() + self.value.len() + OVERHEAD_BYTES
    }
}

impl Finger {
    pub(super) const FIRST: Finger = Finger { position: 0, rank: 0, offset: 0 };
}

impl Totals {
    /// Returns those of a cell whose key and value have these bytes.
    pub fn of_cell(bytes: usize) -> Totals {
        Totals { count: 1, bytes: (bytes + OVERHEAD_BYTES) as u64 }
    }
}

impl Add for Totals {
    type Output = Totals;

    fn add(self, other: Totals) -> Totals {
        Totals { count: self.count + other.count, bytes: self.bytes + other.bytes }
    }
}

impl Sub for Totals {
    type Output = Totals;

    fn sub(self, other: Totals) -> Totals {
        Totals { count: self.count.saturating_sub(other.count), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

impl Item<'_> {
    pub(super) fn ranks(&self) -> Range<u64> {
        self.place.rank..self.place.rank + self.totals.count
    }
}

impl Page {
    pub(super) fn new(height: u8) -> Page {
        Page { is_changed: true, ..Page::of_record(vec![height, 0].into(), height, 2) }
    }

    fn of_record(record: Bytes, height: u8, start: usize) -> Page {
        Page {
            id: 0,
            height,
            len: 0,
            totals: Totals::default(),
            record,
            spilled: None,
            held_bytes: 0,
            start,
            edited: Vec::new(),
            is_changed: false,
            growth: None,
            finger: Finger::FIRST,
        }
    }

    /// Reads only the header of a record.
    fn open(record: Bytes, id: u64, totals: Totals) -> Decoded<Page> {
        let mut input = Fields { record: &record, position: 0 };
        let (height, len, start) = (input.byte()?, input.number()?, input.position);
        let is_possible = match height {
            0 => len <= CELLS_MAX,
            _ => height <= HEIGHT_MAX && (1..=LINKS_MAX).contains(&len),
        };
        if !is_possible {
            return Err(IMPOSSIBLE);
        }
        Ok(Page { id, len: len as usize, totals, ..Page::of_record(record, height, start) })
    }

    /// Checks the page at the beginning of these bytes, and takes it from them.
    pub fn take(bytes: &mut Bytes) -> Decoded<Page> {
        let page = Page::open(bytes.clone(), 0, Totals::default())?;
        let (mut totals, mut end) = (Totals::default(), page.start);
        let impossible = page.decode_until(Finger::FIRST, |item| {
            (totals, end) = (totals + item.totals, item.place.end);
            page.height > 0 && item.id == 0
        })?;
        if impossible.is_some() { Err(IMPOSSIBLE) } else { Ok(Page { totals, record: bytes.split_to(end), ..page }) }
    }

    pub fn load(pages: &dyn Pages, id: u64) -> Result<Page> {
        Ok(Page::take(&mut pages.read(id)?).map_err(|error| damaged(id, error))?)
    }

    /// Reads the page of one of its links, without the changes in its buffer.
    pub(super) fn load_below(&self, pages: &dyn Pages, link: &Item) -> Result<Page> {
        let (mut removed, mut added) = <(Totals, Totals)>::default();
        for change in self.changes(link.value) {
            (removed, added) = change.map(|change| (removed + change.removed(), added + change.added()))?;
        }
        let totals = link.totals + removed - added;
        let page = Page::open(pages.read(link.id)?, link.id, totals).map_err(|error| damaged(link.id, error))?;
        if page.height + 1 != self.height || (page.height == 0 && page.len as u64 != totals.count) {
            return Err(damaged(link.id, MISDESCRIBED).into());
        }
        Ok(page)
    }

    /// Decodes the buffer of one of its links.
    pub(super) fn changes<'a>(&self, buffer: &'a [u8]) -> impl Iterator<Item = Result<Change<'a>>> + use<'a> {
        let id = self.id;
        Change::all(buffer).map(move |change| Ok(change.map_err(|error| damaged(id, error))?))
    }

    /// Returns where to begin the search for a rank.
    pub(super) fn near_rank(&self, rank: u64) -> Finger {
        if self.finger.position < self.len && self.finger.rank <= rank { self.finger } else { Finger::FIRST }
    }

    /// Returns where to begin the search for a key.
    pub(super) fn near_key(&self, key: &[u8]) -> Finger {
        let is_before = self.key_at(self.start + self.finger.offset).is_some_and(|found| compare(found, key).is_le());
        if is_before { self.finger } else { Finger::FIRST }
    }

    /// Moves its finger to a place, and returns it.
    pub(super) fn point_at(&mut self, Place { position, rank, start, .. }: Place) -> Finger {
        self.finger = Finger { position, rank, offset: start - self.start };
        self.finger
    }

    /// Searches [`Page::edited`].
    pub(super) fn find_edited(&self, position: usize) -> std::result::Result<usize, usize> {
        self.edited.binary_search_by_key(&position, |(position, _)| *position)
    }

    #[inline(always)]
    fn decode_until<'a>(
        &'a self,
        from: Finger,
        mut is_wanted: impl FnMut(&Item<'a>) -> bool,
    ) -> Decoded<Option<Item<'a>>> {
        let (mut input, mut rank) = (Fields { record: &self.record, position: self.start + from.offset }, from.rank);
        for position in from.position..self.len {
            let (start, key, after_key) = (input.position, input.string()?, input.position);
            let (value, id, count, bytes) = if self.height == 0 {
                let value = input.string()?;
                (value, 0, 1, (key.len() + value.len() + OVERHEAD_BYTES) as u64)
            } else {
                match (input.number()?, input.number()?) {
                    (id, 0) => (input.string()?, id, input.number()?, input.number()?),
                    (id, count) => (&[][..], id, count, input.number()?),
                }
            };
            if count == 0 || count.max(bytes) > TOTAL_MAX {
                return Err(IMPOSSIBLE);
            }
            let place = Place { position, rank, start, after_key, end: input.position };
            let item = Item { place, key, value, id, totals: Totals { count, bytes } };
            if is_wanted(&item) {
                return Ok(Some(item));
            }
            rank += count;
        }
        Ok(None)
    }

    /// Returns the first item that is wanted.
    #[inline(always)]
    pub(super) fn search<'a>(
        &'a self,
        from: Finger,
        is_wanted: impl FnMut(&Item<'a>) -> bool,
    ) -> Result<Option<Item<'a>>> {
        Ok(self.decode_until(from, is_wanted).map_err(|error| damaged(self.id, error))?)
    }

    /// Like [`Page::search`], for an item that must exist.
    #[inline(always)]
    pub(super) fn item<'a>(&'a self, from: Finger, is_wanted: impl FnMut(&Item<'a>) -> bool) -> Result<Item<'a>> {
        Ok(self.search(from, is_wanted)?.ok_or_else(|| damaged(self.id, MISDESCRIBED))?)
    }

    /// Returns the items that have any of these ranks.
    pub(super) fn items(&self, ranks: &Range<u64>) -> Result<Vec<Item<'_>>> {
        let mut items = Vec::new();
        self.search(self.near_rank(ranks.start), |item| {
            if item.place.rank.max(ranks.start) < item.ranks().end.min(ranks.end) {
                items.push(*item);
            }
            item.ranks().end >= ranks.end
        })?;
        Ok(items)
    }

    /// Returns the key of the item that begins at an offset.
    #[inline(always)]
    pub(super) fn key_at(&self, offset: usize) -> Option<&[u8]> {
        Fields { record: &self.record, position: offset }.string().ok()
    }

    /// Returns the place after the last item.
    pub(super) fn end(&self) -> Place {
        let end = self.record.len();
        Place { position: self.len, rank: self.totals.count, start: end, after_key: end, end }
    }

    /// Returns about the length of its bytes, without buffers.
    pub(super) fn size(&self) -> Result<usize> {
        if self.height == 0 {
            return Ok(self.totals.bytes as usize);
        }
        Ok(self.items(&(0..u64::MAX))?.iter().map(|link| link.key.len() + 2 * OVERHEAD_BYTES).sum())
    }

    /// Replaces the items at these positions, and their bytes, with `count` others. The caller
    /// corrects the totals.
    pub(super) fn replace(&mut self, positions: Range<usize>, bytes: Range<usize>, count: usize, items: &[u8]) {
        assert!(positions.end <= self.len && self.start <= bytes.start, "the items are in the page");
        self.splice(bytes, items);
        self.edited.retain(|(position, _)| !positions.contains(position));
        let later = self.edited.iter_mut().filter(|(position, _)| *position >= positions.end);
        later.for_each(|(position, _)| *position = *position + count - positions.len());
        self.len = self.len + count - positions.len();
        let mut len = Vec::new();
        put_number(self.len as u64, &mut len);
        let finger = self.finger;
        self.splice(1..self.start, &len);
        (self.start, self.finger) = (1 + len.len(), finger);
    }

    /// Adds a link to a new page, at a position and its offset. Returns the offset of the next one.
    pub(super) fn insert_link(&mut self, position: usize, offset: usize, separator: &[u8], page: Page) -> usize {
        assert!(page.height + 1 == self.height, "all leaves have the same depth");
        let mut link = Vec::new();
        put_string(separator, &mut link);
        put_link_fields(page.id, &[], page.totals, &mut link);
        let following = self.record.len() - offset;
        self.replace(position..position, offset..offset, 1, &link);
        self.edited.insert(self.find_edited(position).unwrap_or_else(|at| at), (position, Arc::new(page)));
        self.record.len() - following
    }

    /// Replaces all but the separator of a link. Returns the offset of the next link.
    pub(super) fn update_link(&mut self, link: Place, id: u64, buffer: &[u8], totals: Totals) -> usize {
        let mut fields = Vec::with_capacity(buffer.len() + 3 * OVERHEAD_BYTES);
        put_link_fields(id, buffer, totals, &mut fields);
        self.splice(link.after_key..link.end, &fields);
        link.after_key + fields.len()
    }

    pub(super) fn clear_first_separator(&mut self) -> Result<()> {
        if let Some(Item { place, .. }) = self.search(Finger::FIRST, |_| true)?.filter(|_| self.height > 0) {
            self.splice(place.start..place.after_key, &[0]);
        }
        Ok(())
    }

    fn splice(&mut self, range: Range<usize>, with: &[u8]) {
        if self.record[range.clone()] == *with {
            return;
        }
        self.is_changed = true;
        if range.start < self.start + self.finger.offset {
            self.finger = Finger::FIRST;
        }
        if !self.record.is_unique() {
            self.record = [&self.record[..range.start], with, &self.record[range.end..]].concat().into();
            return;
        }
        let mut record = Vec::from(mem::take(&mut self.record));
        record.reserve_exact(with.len().saturating_sub(range.len()));
        let (former_len, len) = (record.len(), record.len() - range.len() + with.len());
        record.resize(len.max(former_len), 0);
        record.copy_within(range.end..former_len, range.start + with.len());
        record[range.start..][..with.len()].copy_from_slice(with);
        record.truncate(len);
        self.record = record.into_boxed_slice().into();
    }

    /// Lists the stored pages of one of its links, without reading any of them.
    pub(super) fn list(&self, pages: &dyn Pages, link: &Item, out: &mut Vec<Subtree>) -> Result<()> {
        let edited = self.find_edited(link.place.position).ok().map(|at| &self.edited[at].1);
        out.extend((link.id != 0).then_some(Subtree { id: link.id, has_links: self.height > 1 && edited.is_none() }));
        let Some(inner) = edited.filter(|page| page.height > 0) else { return Ok(()) };
        let inner = inner.loaded(pages)?;
        inner.items(&(0..u64::MAX)).iter().flatten().try_for_each(|link| inner.list(pages, link, out))
    }

    /// Lists the pages below one that is not edited.
    pub fn list_below(&self, out: &mut Vec<Subtree>) {
        assert!(self.edited.is_empty(), "the page is as it is stored");
        if self.height > 0 {
            let links = self.items(&(0..u64::MAX)).into_iter().flatten();
            out.extend(links.map(|link| Subtree { id: link.id, has_links: self.height > 1 }));
        }
    }

    /// Passes on the changed pages below this one. New ones get the ids after `last_id`.
    pub(super) fn store_below(
        &mut self,
        pages: &dyn Pages,
        last_id: &mut u64,
        store: &mut dyn FnMut(u64, Bytes),
    ) -> Result<()> {
        for at in 0..self.edited.len() {
            assert!(at == 0 || self.edited[at - 1].0 < self.edited[at].0, "a link has one edited page");
            let (position, page) = (self.edited[at].0, Arc::make_mut(&mut self.edited[at].1));
            page.reload(pages)?;
            page.store_below(pages, last_id, store)?;
            let record = mem::take(&mut page.record);
            let is_new = page.id == 0;
            if is_new {
                *last_id += 1;
                page.id = *last_id;
            }
            if page.is_changed || is_new {
                store(page.id, record);
            }
            if is_new {
                let link = self.item(Finger::FIRST, |link| link.place.position == position);
                let Item { place, value, totals, .. } = link.expect("an edit has read the page up to here");
                let buffer = value.to_vec();
                self.update_link(place, *last_id, &buffer, totals);
            }
        }
        self.edited.clear();
        Ok(())
    }
}

/// Writes what a link has after its separator.
fn put_link_fields(id: u64, buffer: &[u8], totals: Totals, out: &mut Vec<u8>) {
    put_number(id, out);
    if !buffer.is_empty() {
        out.push(0);
        put_string(buffer, out);
    }
    put_number(totals.count, out);
    put_number(totals.bytes, out);
}

pub fn damaged(id: u64, error: DecodeError) -> StoreError {
    StoreError::Damaged(format!("page {id} of a collection: {error}"))
}
