//! A page of a table, and its bytes.
//!
//! ```text
//! page    height u8 | count number | count x (cell, or link if the height is above 0)
//! cell    key | value
//! link    separator | id number | cells number | bytes number
//! key, value, separator    length number | bytes
//! number  seven bits in each byte, the lowest first; the highest bit says that more follow
//! ```

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::Pages;
use crate::machine::{Cursor, DecodeError};
use crate::store::StoreError;

/// The size of a cell includes this overhead once, and that of a link twice.
const OVERHEAD_BYTES: usize = 8;
/// No real table reaches these. They keep recursion and sums small.
const HEIGHT_MAX: u8 = 64;
const TOTAL_MAX: u64 = 1 << 50;
const COUNT_MAX: u64 = 1 << 10;

/// An item of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cell {
    /// A field or a member. It is empty in a list.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
}

/// A leaf with cells, or an inner page with links. Copies share their unchanged subtrees.
#[derive(Clone, Debug, Default)]
pub(crate) struct Page {
    pub(super) height: u8,
    pub(super) cells: Vec<Cell>,
    pub(super) links: Vec<Link>,
    /// Whether it differs from the stored page.
    pub(super) is_changed: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    /// No key below the link is lower. It is empty in the first link.
    pub separator: Bytes,
    /// 0 until the page is stored.
    pub id: u64,
    pub totals: Totals,
    pub page: OnceLock<Arc<Page>>,
}

/// The number and the size of cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub count: u64,
    pub bytes: u64,
}

/// A stored page, with or without the pages below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Subtree {
    pub id: u64,
    pub has_links: bool,
}

impl Cell {
    pub(super) fn size(&self) -> usize {
        self.key.len() + self.value.len() + OVERHEAD_BYTES
    }
}

impl Link {
    pub fn to(separator: Bytes, page: Page) -> Link {
        Link { separator, id: 0, totals: page.totals(), page: Arc::new(Page { is_changed: true, ..page }).into() }
    }

    /// Returns the page, which is below one of `height`.
    pub fn load(&self, pages: &dyn Pages, height: u8) -> super::Result<&Arc<Page>> {
        if let Some(page) = self.page.get() {
            return Ok(page);
        }
        let page = Page::load(pages, self.id)?;
        if page.height + 1 != height || page.totals() != self.totals {
            return Err(damaged(self.id, DecodeError("its link describes another page")).into());
        }
        Ok(self.page.get_or_init(|| Arc::new(page)))
    }

    pub fn load_mut(&mut self, pages: &dyn Pages, height: u8) -> super::Result<&mut Page> {
        self.load(pages, height)?;
        Ok(Arc::make_mut(self.page.get_mut().expect("it was loaded")))
    }

    /// Lists all stored pages of this link, without a read.
    pub fn list(&self, height: u8, out: &mut Vec<Subtree>) {
        let has_links = height > 1 && self.page.get().is_none();
        out.extend((self.id != 0).then_some(Subtree { id: self.id, has_links }));
        self.page.get().into_iter().for_each(|page| page.list_below(out));
    }
}

impl Page {
    pub fn load(pages: &dyn Pages, id: u64) -> super::Result<Page> {
        Ok(Page::decode(&mut Cursor::new(pages.read(id)?)).map_err(|error| damaged(id, error))?)
    }

    pub fn list_below(&self, out: &mut Vec<Subtree>) {
        self.links.iter().for_each(|link| link.list(self.height, out));
    }

    pub(super) fn totals(&self) -> Totals {
        let own =
            Totals { count: self.cells.len() as u64, bytes: self.cells.iter().map(Cell::size).sum::<usize>() as u64 };
        let add = |sum: Totals, link: &Link| Totals {
            count: sum.count + link.totals.count,
            bytes: sum.bytes + link.totals.bytes,
        };
        self.links.iter().fold(own, add)
    }

    /// Returns about the length of its bytes.
    pub(super) fn size(&self) -> usize {
        self.cells
            .iter()
            .map(Cell::size)
            .chain(self.links.iter().map(|link| link.separator.len() + 2 * OVERHEAD_BYTES))
            .sum()
    }

    /// Passes on the changed pages below this one. New ones get the ids after `last_id`.
    pub(super) fn store_below(&mut self, last_id: &mut u64, store: &mut dyn FnMut(u64, Bytes)) {
        for link in &mut self.links {
            let Some(page) = link.page.get_mut().map(Arc::make_mut) else { continue };
            page.store_below(last_id, store);
            if link.id == 0 {
                *last_id += 1;
                link.id = *last_id;
            }
            if std::mem::take(&mut page.is_changed) {
                let mut bytes = Vec::with_capacity(page.size());
                page.encode(&mut bytes);
                store(link.id, bytes.into_boxed_slice().into());
            }
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.height);
        put_number((self.cells.len() + self.links.len()) as u64, out);
        for Cell { key, value } in &self.cells {
            put_bytes(key, out);
            put_bytes(value, out);
        }
        for Link { separator, id, totals, .. } in &self.links {
            put_bytes(separator, out);
            [*id, totals.count, totals.bytes].into_iter().for_each(|number| put_number(number, out));
        }
    }

    pub fn decode(input: &mut Cursor) -> Result<Page, DecodeError> {
        const IMPOSSIBLE: DecodeError = DecodeError("a page that is not possible");
        let (height, count) = (input.u8()?, take_number(input)?);
        let mut page = Page { height, ..Page::default() };
        match (height, count) {
            (0, 0..=COUNT_MAX) => page.cells.reserve(count as usize + 1),
            (1..=HEIGHT_MAX, 1..=COUNT_MAX) => page.links.reserve(count as usize + 1),
            _ => return Err(IMPOSSIBLE),
        }
        for _ in 0..count {
            let key = take_bytes(input)?;
            if height == 0 {
                page.cells.push(Cell { key, value: take_bytes(input)? });
                continue;
            }
            let (id, count, bytes) = (take_number(input)?, take_number(input)?, take_number(input)?);
            if id == 0 || count == 0 || count.max(bytes) > TOTAL_MAX {
                return Err(IMPOSSIBLE);
            }
            page.links.push(Link { separator: key, id, totals: Totals { count, bytes }, page: OnceLock::new() });
        }
        Ok(page)
    }
}

pub(crate) fn damaged(id: u64, error: DecodeError) -> StoreError {
    StoreError::Damaged(format!("page {id} of a collection: {error}"))
}

pub(super) fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(super) fn take_number(input: &mut Cursor) -> Result<u64, DecodeError> {
    let mut number = 0;
    for position in 0..9 {
        let byte = input.u8()?;
        number |= u64::from(byte & 0x7f) << (7 * position);
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(DecodeError("a number is too long"))
}

pub(super) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

#[inline]
pub(super) fn take_bytes(input: &mut Cursor) -> Result<Bytes, DecodeError> {
    take_number(input).and_then(|len| input.take(usize::try_from(len).unwrap_or(usize::MAX)))
}
