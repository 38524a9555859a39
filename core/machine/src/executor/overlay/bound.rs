//! What the tasks of a full bucket may still write.
//!
//! A task that leaves the bucket no larger may always run. A worker has to note the job that it has
//! taken, and nothing else would ever free the space. So it may also use a reserve.

use drey_types::format::FORMAT_WITH_COLLECTIONS;
use drey_types::name::Key;
use drey_types::operation::Entry;

use super::{Overlay, Pending};
use crate::executor::source::ViewHead;
use crate::quotas::bounds::write_bytes_max;

/// A bucket that has reached its maximum size.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor) struct FullBucket {
    pub max_bytes: u64,
    /// The reserve begins here, if the last writes have exceeded the maximum, or if that was lowered.
    pub accepted_bytes: u64,
    /// Its size after the round's tasks so far.
    pub bytes: u64,
}

impl FullBucket {
    fn has_reserve(self) -> bool {
        self.bytes.saturating_sub(self.max_bytes.max(self.accepted_bytes))
            < self.max_bytes / 8 + write_bytes_max(self.max_bytes)
    }
}

impl Overlay {
    /// Returns whether the current task may write to its full bucket. None if the bucket is not full.
    pub(super) fn admit_to_full_bucket(&mut self) -> Option<bool> {
        // Only a write of collections can say that it adds no data. A node that has just started may not
        // know the cluster's format yet, but a task that uses a collection makes such a write anyway.
        let bucket = self.full_bucket.filter(|_| self.format >= FORMAT_WITH_COLLECTIONS || self.uses_collections)?;
        let growth: i64 = self.pending.by_key.iter().map(|(key, pending)| self.growth_of(key, pending)).sum();
        let is_admitted = growth <= 0 || (self.is_worker && bucket.has_reserve());
        if is_admitted {
            self.full_bucket = Some(FullBucket { bytes: bucket.bytes.saturating_add_signed(growth), ..bucket });
        }
        Some(is_admitted)
    }

    /// A key that was written without a read counts as new.
    fn growth_of(&self, key: &Key, pending: &Pending) -> i64 {
        let former = self.written.get(key).or_else(|| self.read.get(key)).and_then(Option::as_ref);
        size(pending.entry.as_ref(), pending.head.as_ref()) - size(former, self.heads.get(key))
    }
}

/// Returns the size of a key as the bound of its bucket counts it.
fn size(entry: Option<&Entry>, head: Option<&ViewHead>) -> i64 {
    let Some(entry) = entry else { return 0 };
    let value_bytes = head.map_or(entry.value.len() as u64, |it| it.head.summary().bytes);
    entry.key.len() as i64 + value_bytes as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_types::format::FORMAT_OLDEST;

    /// Returns whether the note of a worker in a full bucket counts as new data, which the leader refuses.
    fn is_refused(format: u16, uses_collections: bool) -> bool {
        let full_bucket = Some(FullBucket { max_bytes: 100, accepted_bytes: 0, bytes: 100 });
        let mut overlay = Overlay { format, full_bucket, uses_collections, is_worker: true, ..Overlay::default() };
        overlay.put(&Key::new("job").expect("a key"), "taken".into(), None);
        overlay.end_task().adds_data
    }

    #[test]
    fn a_worker_has_its_reserve_at_a_node_that_does_not_know_the_format_yet() {
        assert!(!is_refused(FORMAT_WITH_COLLECTIONS, true));
        assert!(!is_refused(FORMAT_OLDEST, true));
        assert!(is_refused(FORMAT_OLDEST, false), "older members could not read its write");
    }
}
