//! The head of a collection: the value of its key in the store.
//!
//! ```text
//! type u8 | elements u64 | bytes u64 | the root page of each table | [next sweep u64]
//! ```
//! Only a hash with fields that expire has the last part, and its second and third table. 0 means that no
//! sweep is planned.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::field_expiry::{DEADLINES, SCHEDULE};
use super::page::{Page, Subtree};
use super::summary::FIELDS_BYTES;
use super::{ELEMENTS, Kind, Pages, Summary};
use crate::codec::codec;
use crate::codec::{DecodeError, TRUNCATED};

#[derive(Clone, Debug)]
pub struct Head {
    pub kind: Kind,
    pub tables: Vec<Arc<Page>>,
    /// The time of its entry in the expiry index, at which its expired fields are removed.
    pub sweep_ms: Option<u64>,
}

impl Kind {
    pub fn tables(self) -> usize {
        match self {
            Kind::Hash | Kind::List | Kind::Set | Kind::Bitmap => 1,
            Kind::SortedSet => 2,
            Kind::Stream => 4,
        }
    }
}

impl Head {
    pub fn new(kind: Kind) -> Head {
        Head { kind, tables: (0..kind.tables()).map(|_| Arc::new(Page::new(0))).collect(), sweep_ms: None }
    }

    /// Moves the head out of its place, which must get it back before any other use.
    pub fn take(&mut self) -> Head {
        Head { tables: std::mem::take(&mut self.tables), ..*self }
    }

    /// Gives a hash its further tables at their first edit.
    pub(super) fn provide(&mut self, table: usize) {
        if self.kind == Kind::Hash && (DEADLINES..=SCHEDULE).contains(&table) {
            self.tables.resize_with(SCHEDULE + 1, || Arc::new(Page::new(0)));
        }
    }

    #[expect(clippy::len_without_is_empty, reason = "callers need the number")]
    pub fn len(&self) -> u64 {
        self.tables[ELEMENTS].totals.count
    }

    /// Returns whether its key exists. Only a stream outlives its last element.
    pub fn exists(&self) -> bool {
        self.kind == Kind::Stream || self.len() > 0
    }

    /// Returns its size without a stream's pending entries, which may grow while a full bucket drains.
    pub fn user_bytes(&self) -> u64 {
        self.tables.iter().take(super::stream::PENDING).map(|root| root.totals.bytes).sum()
    }

    pub fn summary(&self) -> Summary {
        Summary::new(self.kind, self.len(), self.tables.iter().map(|root| root.totals.bytes).sum())
    }

    /// Returns all its stored pages.
    pub fn subtrees(&self) -> Vec<Subtree> {
        let mut subtrees = Vec::new();
        self.tables.iter().for_each(|root| root.list_below(&mut subtrees));
        subtrees
    }

    /// Passes on the changed pages, and returns the bytes of the head.
    pub fn store(
        mut self,
        pages: &dyn Pages,
        last_id: &mut u64,
        store: &mut dyn FnMut(u64, Bytes),
    ) -> super::Result<Bytes> {
        let mut out = Vec::with_capacity(64 + self.tables.iter().map(|root| root.record.len()).sum::<usize>());
        self.summary().put_fields(&mut out);
        if self.has_deadlines() && self.tables[DEADLINES..].iter().all(|root| root.totals.count == 0) {
            self.tables.truncate(DEADLINES);
        }
        for root in &mut self.tables {
            Arc::make_mut(root).store_below(pages, last_id, store)?;
            out.extend_from_slice(&root.record);
        }
        if self.has_deadlines() {
            out.put_u64_le(self.sweep_ms.unwrap_or_default());
        }
        Ok(out.into())
    }

    pub fn decode(bytes: Bytes) -> Result<Head, DecodeError> {
        let kind = Summary::of_head(&bytes).ok_or(DecodeError::Malformed("a head without a type and a size"))?.kind;
        let mut input = bytes.slice(FIELDS_BYTES..);
        let tables = (0..kind.tables()).map(|_| Page::take(&mut input).map(Arc::new)).collect::<Result<_, _>>()?;
        let mut head = Head { kind, tables, sweep_ms: None };
        if kind == Kind::Hash && !input.is_empty() {
            head.tables.extend([Page::take(&mut input)?, Page::take(&mut input)?].map(Arc::new));
            head.sweep_ms = Some(input.try_get_u64_le().map_err(|_| TRUNCATED)?).filter(|sweep_ms| *sweep_ms > 0);
        }
        input.is_empty().then_some(head).ok_or(DecodeError::Malformed("bytes follow the head"))
    }
}

codec! { struct Subtree { id, has_links } }
