//! Reads a page of the feed from the store. Only a view does that, because it can wait for the disk.

use bytes::Bytes;
use drey_types::Version;
use drey_types::limits::SCAN_PAGE_ENTRIES_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::Content;
use drey_types::operation::replay::Kind;
use drey_types::store::StoreError;

use super::page::{End, Gatherer, Item, Page};
use super::{FeedRead, RecentChange, RecentKind};
use crate::history::{Listed, Order, Past, Position};
use crate::record::{Lineage, StoredRecord};

impl Past<'_> {
    pub(super) fn read_feed<T: Item>(&self, read: FeedRead) -> Result<Page<T>, StoreError> {
        if let Some(end) = read.obstacle_in::<T>(self.history) {
            return Ok(Page::empty(read.from, end));
        }
        let mut page = Gatherer::new(read, self.history.version());
        let mut fetched = self.fetch_changes(Position::first_of(read.from))?;
        while let Some(last) = fetched.last() {
            for listed in &fetched {
                let version = listed.mark.position.version;
                if !page.enter(version) {
                    return Ok(page.finish(End::More));
                }
                if listed.kind == Kind::Clear && T::NEEDS_HISTORY {
                    self.add_emptying(&mut page, &read, version)?;
                } else if listed.kind == Kind::Clear || read.range.contains(&listed.key) {
                    page.add(&self.load_change(&read, listed)?);
                }
            }
            fetched = self.fetch_changes(last.mark.position.next())?;
        }
        Ok(page.finish(End::Current))
    }

    fn load_change(&self, read: &FeedRead, listed: &Listed) -> Result<RecentChange, StoreError> {
        // The key shares the buffer of its record.
        let key = Bytes::copy_from_slice(&listed.key);
        let (kind, lineage) = match listed.kind {
            Kind::Put => {
                let StoredRecord { header, value } = self.written_by(listed)?;
                (RecentKind::put(key, value, header.expiry_ms, Content::Value, None), header.lineage)
            }
            Kind::Delete => (RecentKind::Delete(key), Lineage::default()),
            Kind::Expire => (RecentKind::Expire(key), Lineage::default()),
            Kind::Clear => (RecentKind::Clear, Lineage::default()),
        };
        let with_previous = read.with_previous && !is_on(Mutation::StoredEventsLackPrevious);
        let previous = if with_previous { self.replaced_by(listed)? } else { None };
        Ok(RecentChange::of_history(read.bucket, listed.mark.position.version, kind, lineage, previous))
    }

    /// Adds a removal for each key that the bucket has lost at once.
    fn add_emptying<T: Item>(
        &self,
        page: &mut Gatherer<T>,
        read: &FeedRead,
        version: Version,
    ) -> Result<(), StoreError> {
        let order = Order { reverse: false, keys_only: !read.with_previous };
        let mut rest = Some(read.range.clone());
        while let Some(range) = rest
            && page.enter(version)
        {
            let span = self.state(version.previous()).span(&range, order, SCAN_PAGE_ENTRIES_MAX)?;
            for (key, old) in span.records {
                let kind = RecentKind::Delete(key);
                page.add(&RecentChange::of_history(read.bucket, version, kind, Lineage::default(), Some(old)));
            }
            rest = span.rest;
        }
        Ok(())
    }
}
