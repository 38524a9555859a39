//! The effects of a round that is committing, on which the next round can run.
//!
//! A collection keeps its edited pages from round to round, and the view that has its other pages: the
//! stored pages of a later view may have another shape. So a chain of such rounds must end, to free both.

use std::collections::BTreeMap;

use drey_types::name::Key;
use drey_types::operation::Entry;

use super::source::ViewHead;

/// The most rounds of a chain, and the most that all but the last may have read and written.
const CHAIN_ROUNDS_MAX: usize = 32;
const CHAIN_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub struct Predecessor {
    /// The number of the round's [`Link`](crate::rounds::links::Link).
    pub number: u64,
    /// When it began to run, on the clock of its group. The times to live of its entries count from then.
    pub began_ms: u64,
    pub(super) written: BTreeMap<Key, Option<Entry>>,
    pub(super) heads: BTreeMap<Key, ViewHead>,
    pub(super) chain: Chain,
}

/// Rounds of which each has run on the one before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Chain {
    rounds: usize,
    bytes: usize,
}

impl Chain {
    /// Returns the chain with one more round, if yet another may follow.
    pub(super) fn extended(self, bytes: usize) -> Option<Chain> {
        let chain = Chain { rounds: self.rounds + 1, bytes: self.bytes + bytes };
        (chain.rounds < CHAIN_ROUNDS_MAX && chain.bytes <= CHAIN_BYTES_MAX).then_some(chain)
    }
}
