//! Decides which objects can go. A base and its segments go only if a newer, complete base is older than the
//! time to keep. So the last state always stays, however old it is.

use drey_types::mutation::{Mutation, is_on};

use super::Inventory;
use super::inventory::Timeline;
use super::names::Content;

/// An unfinished base is abandoned if another one was begun so much later and is complete.
const OVERTAKEN_MS: u64 = 600_000;
/// Or if it is so old.
const ABANDONED_MS: u64 = 7 * 24 * 3_600_000;

impl Inventory {
    /// Takes out the objects that no time since `keep_ms` ago needs, and returns their names. They are in an
    /// order in which an interrupted deletion leaves no hole.
    pub(super) fn remove_expired(&mut self, now_ms: u64, keep_ms: u64, current: u64) -> Vec<String> {
        let earliest_ms = if is_on(Mutation::RetentionIgnoresKeep) { now_ms } else { now_ms.saturating_sub(keep_ms) };
        // A base from a clock that was behind only seems old. The objects before it show that, unless they are
        // from a clock that was ahead.
        let is_kept = |time_ms: u64| earliest_ms < time_ms && time_ms <= now_ms.saturating_add(keep_ms);
        let oldest_needed = |id, timeline: &Timeline| {
            let first_kept = timeline.segments.iter().map(|segment| segment.last).find(|last| is_kept(last.time_ms));
            let bases = timeline.complete_bases().take_while(|base| {
                !is_kept(base.first_ms(id)) && first_kept.is_none_or(|kept| base.position.index < kept.index)
            });
            bases.filter(|base| base.first_ms(id) <= earliest_ms).last()
        };
        let starts = self.timelines.iter().filter_map(|(&id, it)| Some((oldest_needed(id, it)?.first_ms(id), id)));
        let successor = starts.max();
        let bases = self.timelines.values().flat_map(Timeline::complete_bases);
        let newest_ms = bases.map(|base| base.written_ms).max().unwrap_or_default();
        let abandoned_ms = newest_ms.saturating_sub(OVERTAKEN_MS).max(now_ms.saturating_sub(ABANDONED_MS));

        let mut expired = Vec::new();
        for id in self.timelines.keys().copied().collect::<Vec<_>>() {
            let end_ms = self.end_ms(id);
            let Some(mut timeline) = self.timelines.remove(&id) else { continue };
            let is_replaced = successor.is_some_and(|(from_ms, by)| by != id && end_ms <= from_ms);
            let is_useless = timeline.bases.is_empty() && end_ms <= earliest_ms;
            let has_ended = id != current && (is_replaced || is_useless);
            let first = oldest_needed(id, &timeline);
            let bases = timeline
                .bases
                .extract_if(.., |base, parts| {
                    has_ended
                        || first.is_some_and(|first| *base < first)
                        || (parts.last.is_none() && base.written_ms < abandoned_ms)
                })
                .collect::<Vec<_>>();
            for (base, parts) in bases {
                expired.extend(self.names_of_base(id, base, &parts).rev());
            }
            let segments = timeline
                .segments
                .extract_if(.., |segment| {
                    has_ended || first.is_some_and(|first| segment.last.index < first.position.index)
                })
                .collect::<Vec<_>>();
            expired.extend(segments.into_iter().map(|segment| self.name(id, Content::Segment(segment))));
            if !has_ended {
                self.timelines.insert(id, timeline);
            }
        }
        expired
    }
}
