//! Assembles the results of queries from pages, because etcd's API returns a range in one message.

use drey_core::operation::keyspace::{Found, Header, Query};
use drey_core::operation::{Branch, ReadMode, Transaction, TransactionOp, TransactionResult};
use drey_core::{Error, Version};

use super::{Keyspace, wrong_outcome};

/// The largest result. A message of gRPC has at most twice as much.
const BYTES_MAX: usize = 1 << 30;
/// Nor may it have more than so many times the node's memory for replies.
const BUDGETS_MAX: usize = 4;
/// The memory that is reserved ahead for the next page.
const PAGE_BYTES: usize = 1 << 20;
/// How often a read begins again. After a lack of memory, it reserves twice as much in advance.
const ATTEMPTS_MAX: usize = 10;
/// The most ranges of a transaction that share the read of a page.
const RANGES_PER_PAGE_MAX: usize = 128;
/// A page that adds less to the result has ended because it had read 16 MiB, or a large value.
const SPARSE_PAGE_BYTES: usize = 512 << 10;
/// The most such pages of a transaction, besides those of its longest range. Otherwise, each of
/// thousands of ranges could search the whole keyspace.
const SPARSE_PAGES_MAX: usize = 16;

/// Why a result is not complete.
enum Interruption {
    Failed(Error),
    /// A compaction has passed the state, which was the current one when the read began.
    Overtaken,
    NoMemory(usize),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Interruption {
        Interruption::Failed(error)
    }
}

/// A result that is being assembled.
struct Assembly<'a> {
    keyspace: Keyspace<'a>,
    mode: ReadMode,
    version: Version,
    bytes: usize,
}

/// A range of a transaction, with its result so far.
struct Range<'a> {
    query: &'a Query,
    found: &'a mut Found,
    bytes: usize,
    sparse_pages: usize,
}

impl Keyspace<'_> {
    /// Reads one page of a query.
    pub async fn page(self, mode: ReadMode, query: Query) -> Result<(Header, Found), Error> {
        self.read(mode, query).await
    }

    /// Reads the whole result of a query.
    pub async fn query(self, mode: ReadMode, query: Query) -> Result<(Header, Found), Error> {
        if query.read.range.only_key().is_some() {
            return self.page(mode, query).await;
        }
        let transaction = Transaction::new(Vec::new(), vec![TransactionOp::Query(query)], Vec::new());
        let (header, mut branch) = Box::pin(self.read_transaction(mode, transaction)).await?;
        match branch.results.pop() {
            Some(TransactionResult::Found(found)) => Ok((header, found)),
            _ => Err(wrong_outcome()),
        }
    }

    pub(super) async fn read_transaction(
        self,
        mode: ReadMode,
        transaction: Transaction,
    ) -> Result<(Header, Branch), Error> {
        let mut first = self.read(mode, transaction.clone()).await?;
        for _ in 0..ATTEMPTS_MAX {
            let (header, mut branch) = first;
            let mut assembly = Assembly { keyspace: self, mode, version: header.version, bytes: 0 };
            match assembly.complete_branch(&transaction, &mut branch).await {
                Ok(()) => return Ok((header, branch)),
                Err(Interruption::Failed(error)) => return Err(error),
                Err(Interruption::Overtaken) => {}
                Err(Interruption::NoMemory(bytes)) => {
                    // Calls that waited while they held memory could wait for each other.
                    drop((branch, self.call.reply.take()));
                    let reserved = self.call.client().reserve_assembled(2 * bytes, &mut self.call.left_ms()).await?;
                    self.call.reply.set(Some(reserved));
                }
            }
            first = self.read_unreserved(mode, transaction.clone(), self.call.left_ms()).await?;
        }
        Err(Error::Overloaded("the range cannot be read at once: use a limit".to_owned()))
    }

    /// Extends the memory of the call's reply to this size, and one more page.
    pub(super) fn cover(self, bytes: usize) -> Result<(), Error> {
        let limit = &self.call.client().limits().reply_bytes;
        let bytes_max = BYTES_MAX.min(BUDGETS_MAX.saturating_mul(limit.max() as usize));
        // The result and its encoding exist at once, and only a part of the first has a reservation.
        let bytes_max = (bytes_max as u64).min(self.call.client().budgets().memory.reply_bytes()) as usize;
        if bytes > bytes_max {
            limit.refuse();
            return Err(Error::invalid(format!(
                "the response has more than {} MiB: use a limit, or a longer prefix",
                bytes_max >> 20
            )));
        }
        let mut reserved = self.call.reply.take();
        let covered = self.call.client().cover_assembled(bytes + PAGE_BYTES, &mut reserved);
        self.call.reply.set(reserved);
        covered
    }
}

impl Assembly<'_> {
    async fn complete_branch(&mut self, transaction: &Transaction, branch: &mut Branch) -> Result<(), Interruption> {
        let mut ranges = Vec::new();
        collect_ranges(transaction, branch, &mut ranges)?;
        self.bytes = ranges.iter().map(|range| range.bytes).sum();
        let mut sparse_pages = 0;
        let mut of_longest_range = 0;
        loop {
            ranges.retain(|range| range.found.rest.is_some());
            let count = ranges.len().min(RANGES_PER_PAGE_MAX);
            if count == 0 {
                return Ok(());
            }
            let bytes_before = self.bytes;
            self.read_page(&mut ranges[..count]).await?;
            if self.bytes < bytes_before + SPARSE_PAGE_BYTES {
                sparse_pages += 1;
                ranges[0].sparse_pages += 1;
                of_longest_range = of_longest_range.max(ranges[0].sparse_pages);
            }
            if sparse_pages - of_longest_range > SPARSE_PAGES_MAX {
                return Err(
                    Error::invalid("the ranges of the transaction search too much: read them one by one").into()
                );
            }
        }
    }

    /// Continues the ranges in their order, as far as one read allows.
    async fn read_page(&mut self, ranges: &mut [Range<'_>]) -> Result<(), Interruption> {
        let keyspace = self.keyspace;
        keyspace.cover(self.bytes).map_err(|error| match error {
            Error::Overloaded(_) => Interruption::NoMemory(self.bytes + PAGE_BYTES),
            error => error.into(),
        })?;
        let next = ranges.iter().filter_map(|range| range.query.after(range.found, self.version));
        let next = Transaction::new(Vec::new(), next.map(TransactionOp::Query).collect(), Vec::new());
        let is_current = |range: &Range| range.query.read.at.is_none();
        let page = match keyspace.read_unreserved(self.mode, next, keyspace.call.left_ms()).await {
            Ok((_, page)) => page,
            Err(Error::Compacted(_)) if ranges.iter().any(is_current) => return Err(Interruption::Overtaken),
            Err(error) => return Err(error.into()),
        };
        for (range, result) in ranges.iter_mut().zip(page.results) {
            let TransactionResult::Found(part) = result else { return Err(wrong_outcome().into()) };
            let joined_bytes = range.bytes + part.size();
            range.query.join(range.found, part);
            // The limit has removed entries.
            let bytes = if range.found.more { range.found.size() } else { joined_bytes };
            self.bytes = self.bytes - range.bytes + bytes;
            range.bytes = bytes;
        }
        Ok(())
    }
}

fn collect_ranges<'a>(
    transaction: &'a Transaction,
    branch: &'a mut Branch,
    ranges: &mut Vec<Range<'a>>,
) -> Result<(), Error> {
    let ops = if branch.succeeded { &transaction.success } else { &transaction.failure };
    for pair in ops.iter().zip(&mut branch.results) {
        match pair {
            (TransactionOp::Query(query), TransactionResult::Found(found)) => {
                ranges.push(Range { query, bytes: found.size(), found, sparse_pages: 0 });
            }
            (TransactionOp::Transaction(nested), TransactionResult::Transaction(branch)) => {
                collect_ranges(nested, branch, ranges)?;
            }
            _ => return Err(wrong_outcome()),
        }
    }
    Ok(())
}
