//! Finds or counts the keys of a range that match a [`Pattern`].
//!
//! Each step filters one page of a [scan](mod@crate::keys::scan), so it takes a bounded time, however few
//! keys match.

use bytes::Bytes;
use drey_core::limits::KEY_BYTES_MAX;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Entry, Moment};
use drey_core::{Error, Version, ViewId};
use futures_lite::StreamExt;

use crate::keys::scan::{Pages, Scan, scan_at};
use crate::pattern::{Matcher, Pattern};
use crate::{Call, TimeSlice};

/// A search in progress.
pub struct Search {
    /// `None` after the last step.
    pages: Option<Pages>,
    matcher: Option<Matcher>,
    /// How many more entries are wanted.
    wanted: u64,
}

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
        mut wanted: Scan,
        glob: Option<Bytes>,
        at: Option<Moment>,
    ) -> Result<Search, Error> {
        if glob.as_ref().is_some_and(|glob| glob.len() > KEY_BYTES_MAX) {
            return Err(Error::invalid(format!("a pattern has at most {KEY_BYTES_MAX} bytes")));
        }
        let pattern = glob.map(Pattern::new);
        let of_prefix = KeyRange::prefix(pattern.as_ref().map(Pattern::prefix).unwrap_or_default())?;
        let range = &mut wanted.range;
        range.start = range.start.take().max(of_prefix.start);
        range.end = range.end.take().into_iter().chain(of_prefix.end).min();
        // The prefix may be outside of the range.
        if range.end.is_some() && range.end < range.start {
            range.end.clone_from(&range.start);
        }
        let limit = std::mem::take(&mut wanted.limit);
        Ok(Search {
            pages: Some(scan_at(call, bucket, wanted, at).await?),
            matcher: pattern.map(|pattern| pattern.matcher(KEY_BYTES_MAX)),
            wanted: if limit == 0 { u64::MAX } else { limit },
        })
    }

    /// Takes the next step. Returns `None` at the end.
    pub async fn step(&mut self) -> Result<Option<Step>, Error> {
        let Some(pages) = &mut self.pages else { return Ok(None) };
        let Some((page, call)) = pages.next().await.transpose()? else { return Ok(None) };
        let (mut entries, mut searched_to, mut slice) = (Vec::new(), None, TimeSlice::begin());
        let mut has_rest = page.next.is_some();
        let examined = page.entries.len();
        for entry in page.entries {
            let matches = self.matcher.as_ref().is_none_or(|matcher| matcher.matches(&entry.key));
            if matches && self.wanted == 0 {
                has_rest = true;
                break;
            }
            searched_to = Some(entry.key.clone());
            self.wanted -= u64::from(matches);
            entries.extend(matches.then_some(entry));
            slice.yield_if_used().await;
        }
        // The entries of a page share one buffer, which a single key would keep beyond the page's reservation.
        let searched_to = searched_to.map(|key| Bytes::copy_from_slice(&key));
        if entries.len() < examined {
            for entry in &mut entries {
                entry.key = Bytes::copy_from_slice(&entry.key);
                entry.value = Bytes::copy_from_slice(&entry.value);
            }
        }
        let is_at_limit = self.pages.take_if(|_| self.wanted == 0).is_some();
        let is_resumable = page.next.is_some_and(ViewId::is_of_history);
        Ok(Some(Step { is_resumable, entries, searched_to, version: page.version, has_rest, is_at_limit, call }))
    }
}
