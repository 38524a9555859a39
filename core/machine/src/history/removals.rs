//! Finds the last removal of a key in a range. Consul keeps tombstones for that, and a history has them anyway.

use std::ops::ControlFlow;

use drey_types::Version;
use drey_types::knobs::Knob;
use drey_types::name::KeyRange;
use drey_types::operation::replay::Kind;
use drey_types::store::StoreError;

use super::records::HistoryKeys;
use super::{Past, visit_records};

/// The most that a search reads. Each record and each range counts with some bytes on top of its size.
const COST_MAX: usize = 1 << 20;
const RECORD_COST: usize = 256;

impl Past<'_> {
    /// Returns the version of the last kept removal up to `until`, or 0. Returns None if the search takes too long.
    pub(crate) fn last_removal(&self, ranges: &[KeyRange], until: Version) -> Result<Option<Version>, StoreError> {
        let keys = HistoryKeys::new(self.generation, self.history.id);
        let emptied = self.history.emptyings.iter().map(|emptying| emptying.version);
        let mut last = emptied.filter(|version| *version <= until).max().unwrap_or_default();
        let mut left = Knob::QueryCost.or(COST_MAX);
        for range in ranges {
            left = left.saturating_sub(RECORD_COST);
            visit_records(self.reader, keys.replaced_in(range), false, |key, record| {
                let replaced = keys.parse_replaced(key)?;
                if replaced.kind != Kind::Put && replaced.position.version <= until {
                    last = last.max(replaced.position.version);
                }
                left = left.saturating_sub(RECORD_COST + key.len() + record.len());
                Ok(if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            if left == 0 {
                return Ok(None);
            }
        }
        Ok(Some(last))
    }
}
