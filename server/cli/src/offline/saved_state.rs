//! The lines that tell which keys a node did not have, in the files of `drey recover --save`.
//!
//! The files of several nodes are merged with `sort`. A key of a node that lagged must not return if another node had
//! applied its deletion. So each key names the log position of its node, and each node adds a line for each group,
//! which sorts before all keys.

use std::collections::BTreeMap;

use drey_core::name::BucketName;
use drey_core::placement::group_of;
use drey_core::recovery::salvage::Gap;
use drey_node::SalvageReport;
use drey_service::json::{self, JsonBytes};
use serde::{Deserialize, Serialize};

/// The beginning of such a line.
pub(super) const LINE_START: &[u8] = b"{\"applied\":";
/// The most lines that a merged file may have: those of a hundred nodes with 1,024 groups.
const STATES_MAX: usize = 100 << 10;

/// The state of one group on one node. `K` is a key.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedState<K> {
    /// The last log entry that it has applied.
    applied: u64,
    group: u32,
    groups: u32,
    /// Each of its buckets, with the keys between which some could not be read.
    gaps: BTreeMap<String, Vec<[Option<K>; 2]>>,
}

/// Returns the line of each group that a node has read.
pub(super) fn states_of(report: &SalvageReport) -> impl Iterator<Item = SavedState<JsonBytes<'_>>> {
    fn bounds(gap: &Gap) -> [Option<JsonBytes<'_>>; 2] {
        [&gap.after, &gap.before].map(|key| key.as_deref().map(JsonBytes))
    }
    let groups = report.groups;
    report.applied.iter().map(move |(group, applied)| {
        let buckets = report.buckets.iter().filter(|(name, _)| group_of(name, groups) == *group);
        let gaps = buckets.map(|(name, read)| (name.to_string(), read.gaps.iter().map(bounds).collect())).collect();
        SavedState { applied: applied.0, group: group.0, groups, gaps }
    })
}

/// The states of all merged files.
#[derive(Default)]
pub(super) struct SavedStates {
    all: Vec<SavedState<json::Bytes>>,
    /// The positions in `all` of the states of the present bucket's group.
    of_bucket: Option<(String, Vec<usize>)>,
}

impl SavedStates {
    pub(super) fn add(&mut self, line: &[u8]) -> Result<(), String> {
        let state: SavedState<json::Bytes> = json::parse(line)?;
        if state.groups == 0 || self.all.len() >= STATES_MAX {
            return Err("this is not the state of a group of one cluster".to_owned());
        }
        self.all.push(state);
        self.of_bucket = None;
        Ok(())
    }

    /// Returns whether a node that had applied more than `applied` could read the place of a key. Its own file then has
    /// the key, unless that was deleted.
    pub(super) fn know_better(&mut self, bucket: &str, key: &[u8], applied: u64) -> bool {
        let SavedStates { all, of_bucket } = self;
        of_bucket.take_if(|(name, _)| name != bucket);
        let (_, places) = of_bucket.get_or_insert_with(|| {
            let name = BucketName::new(bucket.to_owned()).ok();
            let has_bucket = |place: &usize| {
                name.as_ref().is_some_and(|name| group_of(name, all[*place].groups).0 == all[*place].group)
            };
            (bucket.to_owned(), (0..all.len()).filter(has_bucket).collect())
        });
        let has_key = |[after, before]: &[Option<json::Bytes>; 2]| {
            after.as_ref().is_none_or(|after| &after.0[..] < key)
                && before.as_ref().is_none_or(|before| key < &before.0[..])
        };
        let mut later = places.iter().map(|place| &all[*place]).filter(|state| state.applied > applied);
        later.any(|state| !state.gaps.get(bucket).is_some_and(|gaps| gaps.iter().any(has_key)))
    }
}
