//! Finds or counts the keys of a range that match a pattern.

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::operation::{Entry, Moment};
use drey_core::{Error, Version};

use crate::Call;
use crate::keys::scan::Scan;
use crate::keys::search;

/// A search in progress.
pub struct Search(search::Search);

/// The result of a step.
#[non_exhaustive]
pub struct Step {
    /// The entries that match.
    pub entries: Vec<Entry>,
    /// The last key that was examined.
    pub searched_to: Option<Bytes>,
    /// The version of the view.
    pub version: Version,
    /// Whether the range has keys that were not examined yet.
    pub has_rest: bool,
    /// Whether a search at this version can examine them on any node.
    pub is_resumable: bool,
    /// Whether the search has reached its limit.
    pub is_at_limit: bool,
    /// The part of the call that holds the memory of the entries.
    pub call: Call,
}

impl Search {
    /// Starts a search. The limit of the scan counts the keys that match.
    pub async fn start(
        call: &Call,
        bucket: BucketName,
        wanted: Scan,
        glob: Option<Bytes>,
        at: Option<Moment>,
    ) -> Result<Search, Error> {
        search::Search::start(call, bucket, wanted, glob, at).await.map(Search)
    }

    /// Takes the next step. Returns `None` at the end.
    pub async fn step(&mut self) -> Result<Option<Step>, Error> {
        let Some(step) = self.0.step().await? else { return Ok(None) };
        let search::Step { entries, searched_to, version, has_rest, is_resumable, is_at_limit, call } = step;
        let entries = entries.into_iter().map(Entry::from).collect();
        Ok(Some(Step { entries, searched_to, version, has_rest, is_resumable, is_at_limit, call }))
    }
}
