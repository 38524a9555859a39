//! Reads the result of a query in parts, for a stream that holds only one of them at a time.

use drey_core::Error;
use drey_core::operation::keyspace::{Found, Header, Query};
use drey_core::operation::{KeyValue, ReadMode};

use super::Keyspace;
use crate::budgets::in_transit::Reserved;

/// The position of a reader in the result of a query that neither sorts nor filters.
///
/// Clients rely on getting the totals together with the last keys, and on getting keys in each part. But a page can be
/// empty, also the last one. So the reader looks one page ahead before it returns a part.
pub struct RangeParts {
    mode: ReadMode,
    /// The query for the next part, until the last one is returned.
    rest: Option<Query>,
    /// The result of that query with its memory, if there was any to keep it.
    ahead: Option<(Found, Reserved)>,
    /// The position of the keyspace at the first page. All later reads are at its version, unless the query has one.
    header: Option<Header>,
    /// The number of keys that were counted, and of those that were returned.
    counted: u64,
    returned: u64,
}

/// A part of a result. It has no entries only if the whole result has none.
pub struct RangePart {
    /// The entries.
    pub entries: Vec<KeyValue>,
    /// The totals, in the last part.
    pub totals: Option<RangeTotals>,
}

/// What the last part tells about the whole result.
pub struct RangeTotals {
    /// The position of the keyspace when the read began.
    pub header: Header,
    /// The number of keys in the range, regardless of the limit.
    pub count: u64,
    /// Whether the limit has left out keys.
    pub more: bool,
}

impl RangeParts {
    /// Creates a reader at the start of a result.
    pub fn new(mode: ReadMode, query: Query) -> RangeParts {
        RangeParts { mode, rest: Some(query), ahead: None, header: None, counted: 0, returned: 0 }
    }

    /// Reads the next part, whose memory the call then holds. Returns None after the last one.
    pub async fn next(&mut self, keyspace: Keyspace<'_>) -> Result<Option<RangePart>, Error> {
        let Some(query) = self.rest.take() else { return Ok(None) };
        if self.header.is_none() {
            keyspace.may_read_at(self.mode, query.read.at).await?;
        }
        let (header, query, page) = self.page_with_entries(keyspace, query).await?;
        let entries = page.entries.len() as u64;
        self.returned += entries;
        let reaches_limit = entries > 0 && entries == query.read.limit;
        let mut rest = query.after(&page, header.version);
        while let Some(mut next) = rest {
            next.count_only |= reaches_limit;
            let found = self.read_beside_page(keyspace, next.clone()).await?;
            if !found.entries.is_empty() {
                self.ahead = keyspace.call.client().reserve_if_free(found.size()).map(|memory| (found, memory));
                self.rest = Some(next);
                return Ok(Some(RangePart { entries: page.entries, totals: None }));
            }
            self.counted += found.count;
            rest = next.after(&found, header.version);
        }
        let more = reaches_limit && self.returned < self.counted;
        Ok(Some(RangePart { entries: page.entries, totals: Some(RangeTotals { header, count: self.counted, more }) }))
    }

    /// Returns the next page that has entries or else the last one, with its query and the header of the first page.
    async fn page_with_entries(
        &mut self,
        keyspace: Keyspace<'_>,
        mut query: Query,
    ) -> Result<(Header, Query, Found), Error> {
        loop {
            let (header, page) = match self.header.zip(self.ahead.take()) {
                Some((header, (page, memory))) => {
                    keyspace.call.reply.set(Some(memory));
                    // Other reads wait like this for a client that is slow to take its replies.
                    keyspace.call.catch_up().await?;
                    (header, page)
                }
                None => keyspace.page(self.mode, query.clone()).await?,
            };
            let header = *self.header.get_or_insert(header);
            self.counted += page.count;
            match query.after(&page, header.version) {
                Some(next) if page.entries.is_empty() => query = next,
                _ => return Ok((header, query, page)),
            }
            // Otherwise the next read could wait for the memory of this one.
            keyspace.call.reply.take();
        }
    }

    /// Reads without waiting for memory. Streams that waited while they held a page could wait for each other.
    async fn read_beside_page(&self, keyspace: Keyspace<'_>, query: Query) -> Result<Found, Error> {
        Ok(keyspace.read_unreserved(self.mode, query, keyspace.call.left_ms()).await?.1)
    }
}
