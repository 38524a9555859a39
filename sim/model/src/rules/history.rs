//! The history of a bucket: a list of its changes, from which each kept state follows.

use bytes::Bytes;
use drey_types::Version;
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::limits::{HISTORY_MS_MAX, HISTORY_PER_BOUND};
use drey_types::name::BucketName;
use drey_types::operation::keyspace::FIRST_VERSION;
use drey_types::operation::{HistoryInfo, Moment, Reply};
use drey_types::unfinished_buckets::is_unfinished;
use imbl::OrdMap;

use super::Model;
use crate::inspection::origin_of;
use crate::refusal::{Why, require};
use crate::state::{Answer, Bucket, Change, ChangeKind, History, Note, Value};

/// A time that is this little in the future counts as now, because clocks differ.
const CLOCK_ERROR_MS: u64 = 5_000;

impl Change {
    pub(super) fn bytes(&self) -> u64 {
        self.key.len() as u64 + self.previous.as_ref().map_or(0, Value::bytes)
    }
}

impl Bucket {
    /// Returns whether its history may give up changes early. Each emptying counts with the maximum size.
    pub(super) fn has_history_to_yield(&self) -> bool {
        let (Some(history), Some(max_bytes)) = (&self.history, self.max_bytes) else { return false };
        history.yields() && history.bytes + history.emptyings() as u64 * max_bytes > HISTORY_PER_BOUND * max_bytes
    }

    /// Returns the keys as they were at a version, by undoing all later changes.
    pub(crate) fn keys_at(&self, version: Version) -> OrdMap<Bytes, Value> {
        let mut keys = self.keys.clone();
        let changes = self.history.iter().flat_map(|history| history.changes.iter().rev());
        for change in changes.take_while(|change| change.version > version) {
            match &change.previous {
                _ if change.kind == ChangeKind::Clear => keys = change.cleared.0.clone(),
                Some(previous) => _ = keys.insert(change.key.clone(), previous.clone()),
                None => _ = keys.remove(&change.key),
            }
        }
        keys
    }
}

impl History {
    pub(crate) fn yields(&self) -> bool {
        self.keyspace.as_ref().is_some_and(|keyspace| keyspace.yields)
    }

    /// Continues after a higher version.
    pub(super) fn skip_to(&mut self, version: Version) {
        self.gaps.push((self.version, version));
        self.version = version;
        self.ordinal = u32::MAX;
    }

    /// Returns how often the bucket was emptied within the kept changes.
    pub(super) fn emptyings(&self) -> usize {
        self.changes
            .iter()
            .filter(|change| change.kind == ChangeKind::Clear && change.version >= self.first_change)
            .count()
    }

    pub(crate) fn check_readable(&self, version: Version) -> Result<(), Why> {
        require(version <= self.version, Why::FutureVersion)?;
        let is_skipped = self.gaps.iter().any(|(after, before)| *after < version && version < *before);
        require(version >= self.first && !is_skipped, Why::Compacted)
    }

    /// The clients of a keyspace see nothing before their own last compaction.
    pub(crate) fn check_visible(&self, version: Version) -> Result<(), Why> {
        self.check_readable(version)?;
        require(self.keyspace.as_ref().is_none_or(|keyspace| version >= keyspace.compacted), Why::Compacted)
    }

    /// Makes a version the first that can be read.
    pub(super) fn begin_at(&mut self, first: Version, first_ms: u64, first_change: Version) {
        self.first = first;
        self.first_ms = first_ms;
        self.first_change = self.first_change.max(first_change);
        let first_change = self.first_change;
        self.changes.iter_mut().take_while(|change| change.version < first_change).for_each(|change| change.new = None);
        self.gaps.retain(|(_, before)| *before >= first_change);
    }
}

impl Model {
    pub(crate) fn history(&self, name: &BucketName) -> Result<&History, Why> {
        self.bucket(name)?.history.as_ref().ok_or(Why::NoHistory)
    }

    pub(super) fn history_mut(&mut self, name: &BucketName) -> Result<&mut History, Why> {
        self.bucket_mut(name)?.history.as_mut().ok_or(Why::NoHistory)
    }

    /// Begins a history at the group's next version.
    pub(super) fn begin_history(&mut self, name: &BucketName, keep_ms: u64) -> Result<(), Why> {
        let id = self.take_version();
        let now_ms = self.state.clock_ms;
        self.bucket_mut(name)?.history = Some(History {
            id,
            origin: origin_of(name, id, now_ms),
            keep_ms,
            began_ms: now_ms,
            first: id,
            first_ms: now_ms,
            first_change: id,
            version: id,
            ordinal: u32::MAX,
            last_ms: now_ms,
            ..History::default()
        });
        Ok(())
    }

    /// Begins the history of a keyspace at a version of its own. Only clients compact it.
    pub(super) fn begin_keyspace(&mut self, name: &BucketName, first: Version) -> Result<(), Why> {
        self.state.version = self.state.version.max(first);
        self.begin_history(name, HISTORY_MS_MAX)?;
        let history = self.history_mut(name)?;
        history.first = first;
        history.named_since = first;
        history.version = first;
        history.first_change = if first == FIRST_VERSION { first } else { first.next() };
        Ok(())
    }

    /// drey may refuse a history while it still removes the pages of deleted collections.
    pub(super) fn has_collections(&self, name: &BucketName, answer: &Answer) -> Result<bool, Why> {
        let bucket = self.bucket(name)?;
        Ok(bucket.keys.values().any(|value| value.plain().is_none()) || (bucket.had_collections.0 && answer.is_err()))
    }

    pub(super) fn set_history(
        &mut self,
        name: &BucketName,
        keep_ms: Option<u64>,
        answer: &Answer,
    ) -> Result<Reply, Why> {
        match (self.bucket(name)?.history.is_some(), keep_ms) {
            (true, Some(keep_ms)) => {
                let history = self.history_mut(name)?;
                history.keep_ms = keep_ms;
                // A history that an operator has set never yields.
                history.keyspace.iter_mut().for_each(|keyspace| keyspace.yields = false);
            }
            (false, Some(keep_ms)) => {
                require(!self.has_collections(name, answer)?, Why::HistoryWithCollections)?;
                self.begin_history(name, keep_ms)?;
            }
            (_, None) => {
                require(self.keyspace(name).is_none_or(|keyspace| keyspace.leases.is_empty()), Why::HistoryHasLeases)?;
                self.remember_keyspace(name);
                self.bucket_mut(name)?.history = None;
            }
        }
        Ok(self.describe_history(name))
    }

    pub(super) fn describe_history(&self, name: &BucketName) -> Reply {
        let describe = |history: &History| {
            let first = history.first_change.max(history.named_since);
            // A watcher within a gap has seen writes that are lost.
            let gap = history.gaps.iter().find(|(after, before)| after.next() < first && first <= *before);
            HistoryInfo {
                keep_ms: history.keep_ms,
                first_version: history.first,
                first_ms: history.first_ms.saturating_add_signed(self.walls_ahead_ms),
                first_watchable: gap.map_or(first, |(_, before)| before.next()),
                version: history.version,
                bytes: history.bytes,
            }
        };
        Reply::Histories(vec![self.history(name).ok().map(describe)])
    }

    /// Adds the change of a key to the history.
    pub(super) fn record(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        kind: ChangeKind,
        (previous, new): (Option<Value>, Option<Value>),
        version: Version,
    ) -> Result<(), Why> {
        let lease_of = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.lease);
        self.move_between_leases(name, key, lease_of(&previous), lease_of(&new))?;
        self.append(
            name,
            Change { version, clock_ms: 0, key: key.clone(), kind, new, previous, cleared: Note::default() },
        )
    }

    pub(super) fn record_emptying(
        &mut self,
        name: &BucketName,
        cleared: OrdMap<Bytes, Value>,
        version: Version,
    ) -> Result<(), Why> {
        let kind = ChangeKind::Clear;
        self.append(
            name,
            Change { version, clock_ms: 0, key: Bytes::new(), kind, new: None, previous: None, cleared: Note(cleared) },
        )?;
        self.history_mut(name)?.ordinal = u32::MAX;
        Ok(())
    }

    /// Each version of a history also takes one of the group, so a bucket that is created again continues
    /// with higher ones.
    fn append(&mut self, name: &BucketName, change: Change) -> Result<(), Why> {
        let now_ms = self.replayed_ms.unwrap_or(self.state.clock_ms);
        if change.version != self.version_of(name) {
            self.take_version();
        }
        let history = self.history_mut(name)?;
        if change.version == history.version {
            history.ordinal += 1;
        } else {
            history.version = change.version;
            history.ordinal = 0;
            history.last_ms = history.last_ms.max(now_ms);
        }
        history.bytes += change.bytes();
        history.changes.push_back(Change { clock_ms: history.last_ms, ..change });
        Ok(())
    }

    /// A history may have three times the maximum size of its bucket. A write that begins below that may
    /// exceed it by the maximum size, and a restore by any amount.
    pub(super) fn check_history_room(&self, name: &BucketName) -> Result<(), Why> {
        let Bucket { history: Some(history), max_bytes: Some(max_bytes), .. } = self.bucket(name)? else {
            return Ok(());
        };
        let excused = history.bytes.saturating_sub(self.history_bytes_before).min(*max_bytes);
        let has_room = (history.bytes - excused) / HISTORY_PER_BOUND < *max_bytes;
        require(
            has_room || history.yields() || is_unfinished(name) || self.format < FORMAT_WITH_BOUNDS,
            Why::HistoryFull,
        )
    }

    /// Gives up the states before a moment. A moment that is already gone changes nothing.
    pub(super) fn compact(&mut self, name: &BucketName, to: Moment) -> Result<(), Why> {
        let now_ms = self.state.clock_ms;
        let history = self.history(name)?;
        require(history.replaying.is_none(), Why::Restoring)?;
        let at_time = |time_ms: u64| {
            require(time_ms <= now_ms + CLOCK_ERROR_MS, Why::FutureVersion)?;
            let earlier =
                history.changes.iter().filter(|it| it.clock_ms <= time_ms && it.version >= history.first_change);
            Ok(earlier.last().map(|change| change.version).or((time_ms >= history.first_ms).then_some(history.first)))
        };
        let first = match to {
            Moment::Now => Some(history.version),
            Moment::Version(version) if version < history.first => None,
            Moment::Version(version) => history.check_readable(version).map(|()| Some(version))?,
            Moment::TimeMs(time_ms) => at_time(time_ms.saturating_sub_signed(self.walls_ahead_ms))?,
            Moment::AgoMs(ago_ms) => at_time(now_ms.saturating_sub(ago_ms))?,
        };
        let Some(first) = first else { return Ok(()) };
        let written_ms = history.changes.iter().find(|change| change.version == first).map(|change| change.clock_ms);
        let first_ms = if first == history.first { history.first_ms } else { written_ms.unwrap_or(now_ms) };
        // As in etcd, a watch can still begin with the version that the caller has named.
        let first_change = if matches!(to, Moment::Version(_)) { first } else { first.next() };
        self.history_mut(name)?.begin_at(first, first_ms, first_change);
        Ok(())
    }

    /// A client's compaction only hides the past from clients, if an operator has chosen how long to keep it
    /// and the history is not nearly full.
    pub(super) fn compact_for_client(&mut self, name: &BucketName, to: Version) -> Result<(), Why> {
        let history = self.history(name)?;
        history.check_visible(to)?;
        require(history.keyspace.as_ref().is_none_or(|keyspace| keyspace.compacted != to), Why::Compacted)?;
        let has_room =
            self.bucket(name)?.max_bytes.is_none_or(|max_bytes| history.bytes / (HISTORY_PER_BOUND - 1) < max_bytes);
        let is_kept =
            history.keep_ms != HISTORY_MS_MAX && history.replaying.is_none() && self.format >= FORMAT_WITH_BOUNDS;
        if !(is_kept && has_room) {
            self.compact(name, Moment::Version(to))?;
        }
        self.keyspace_mut(name)?.compacted = to;
        Ok(())
    }
}
