//! The union of some ranges of keys.

use bytes::Bytes;

use crate::codec::codec;
use crate::name::KeyRange;

/// The lowest key. No key is empty.
const LOWEST: &[u8] = &[0];

/// A set of keys. Its ranges are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeySet(Vec<KeyRange>);

codec! { struct KeySet { 0 } }

fn start_of(range: &KeyRange) -> &[u8] {
    range.start.as_deref().unwrap_or_default().max(LOWEST)
}

impl FromIterator<KeyRange> for KeySet {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> KeySet {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges.dedup_by(|next, merged| {
            let touches = merged.end.as_deref().is_none_or(|end| start_of(next) <= end);
            if touches {
                merged.end = merged.end.take().zip(next.end.take()).map(|(one, other)| one.max(other));
            }
            touches
        });
        KeySet(ranges)
    }
}

impl KeySet {
    /// Returns the parts of a range that it has.
    pub fn within(&self, range: &KeyRange) -> Vec<KeyRange> {
        let common = |own: &KeyRange| KeyRange {
            start: own.start.clone().max(range.start.clone()),
            end: own.end.iter().chain(&range.end).min().cloned(),
        };
        self.ranges().iter().map(common).filter(|part| part.end.is_none() || part.start < part.end).collect()
    }

    /// Returns its ranges in order.
    pub fn ranges(&self) -> &[KeyRange] {
        &self.0
    }

    /// Returns whether it has no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether it has all keys.
    pub fn is_everything(&self) -> bool {
        self.covers(&KeyRange::default())
    }

    /// Returns whether it has a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.range_around(key.max(LOWEST)).is_some()
    }

    /// Returns whether it has all keys of a range. An empty range counts as its start.
    pub fn covers(&self, range: &KeyRange) -> bool {
        let reaches = |end: &Bytes| range.end.as_ref().is_some_and(|wanted| wanted <= end);
        self.range_around(start_of(range)).is_some_and(|own| own.end.as_ref().is_none_or(reaches))
    }

    /// Returns the range that has a key.
    pub fn range_around(&self, key: &[u8]) -> Option<&KeyRange> {
        let last = self.0[..self.0.partition_point(|range| start_of(range) <= key)].last();
        last.filter(|range| range.end.as_deref().is_none_or(|end| key < end))
    }
}
