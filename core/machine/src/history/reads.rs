//! The reads of a history that have a single reply.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use drey_types::Version;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::knobs::Knob;
use drey_types::limits::{BUCKETS_PER_GROUP_MAX, KEY_VERSIONS_MAX, SCAN_PAGE_BYTES_MAX};
use drey_types::name::{BucketName, Key};
use drey_types::operation::replay::Kind;
use drey_types::operation::{ChangeKind, Changes, ChangesRead, HistoryInfo, KeyHistory, KeyVersion, Moment, Reply};
use drey_types::store::{Read, StoreError};

use super::records::HistoryKeys;
use super::state::{State, visit_records};
use super::{History, Position};
use crate::Catalog;
use crate::applier::Outcome;
use crate::keys::Generation;
use crate::read::{Wanted, read_entries};

/// How far a client's clock may be ahead. Such a time means the current state.
const CLOCK_ERROR_MS_MAX: u64 = 5_000;

/// A history with all that is needed to read it.
pub struct Past<'a> {
    pub reader: &'a dyn Read,
    pub history: &'a History,
    pub generation: Generation,
    /// That of the current keys.
    pub data_version: Version,
    /// An estimate of the group's clock.
    pub clock_ms: u64,
    pub walls_ahead_ms: i64,
    /// See [`State::has_chains`].
    pub has_chains: bool,
}

impl Catalog {
    pub fn has_history(&self, name: &BucketName) -> bool {
        self.buckets.histories.contains_key(name)
    }

    pub(crate) fn past<'a>(
        &'a self,
        reader: &'a dyn Read,
        name: &BucketName,
        clock_ms: u64,
    ) -> Result<Past<'a>, Error> {
        Ok(Past {
            reader,
            data_version: self.bucket(name)?.data_version(),
            history: self.buckets.histories.get(name).ok_or_else(|| Error::no_history(name))?,
            generation: self.generation,
            clock_ms: clock_ms.max(self.clock_ms),
            walls_ahead_ms: self.walls_ahead_ms,
            has_chains: true,
        })
    }

    /// Reads keys of a past state.
    pub fn get_at(&self, reader: &dyn Read, name: &BucketName, keys: Wanted, at: Moment, clock_ms: u64) -> Outcome {
        self.past(reader, name, clock_ms)?.get_at(keys, at)
    }

    /// Reads the versions of a key before one, up to a limit.
    pub fn key_history(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        key: &Key,
        (before, limit): (Option<Version>, u64),
        clock_ms: u64,
    ) -> Outcome {
        Ok(Reply::KeyHistory(self.past(reader, name, clock_ms)?.key_history(key, before, limit)?))
    }

    /// Describes the histories of buckets.
    pub fn describe_histories(&self, buckets: &[BucketName]) -> Outcome {
        if buckets.len() > BUCKETS_PER_GROUP_MAX {
            return Err(Error::invalid("a group does not have so many buckets").into());
        }
        let describe = |history: &History| history.describe(self.walls_ahead_ms, &self.sizes);
        Ok(Reply::Histories(buckets.iter().map(|name| self.buckets.histories.get(name).map(describe)).collect()))
    }

    /// Reads the changes of a history from the store.
    pub fn stored_changes(&self, reader: &dyn Read, read: &ChangesRead, clock_ms: u64) -> Outcome {
        let Ok(past) = self.past(reader, &read.bucket, clock_ms) else {
            // The history has just ended. The watcher's next read finds out how.
            return Ok(Reply::Changes(Changes { changes: Vec::new(), next: read.from.unwrap_or_default() }));
        };
        past.history.check_complete()?;
        Ok(past.stored_changes(read)?)
    }
}

impl History {
    /// `sizes` has the known sizes of data versions.
    pub(crate) fn describe(&self, walls_ahead_ms: i64, sizes: &BTreeMap<Version, u64>) -> HistoryInfo {
        let emptied_bytes = self.former_data_versions().filter_map(|data_version| sizes.get(&data_version)).sum();
        HistoryInfo {
            keep_ms: self.keep_ms,
            first_version: self.first,
            first_ms: self.first_ms.saturating_add_signed(walls_ahead_ms),
            first_watchable: self.first_watchable(Version(0)),
            version: self.version(),
            bytes: self.bytes.saturating_add(emptied_bytes),
        }
    }
}

impl<'a> Past<'a> {
    pub fn keys(&self) -> HistoryKeys {
        HistoryKeys::new(self.generation, self.history.id)
    }

    /// Returns the state at a version, which must be readable.
    pub fn state(&self, version: Version) -> State<'a> {
        let emptying = self.history.emptyings.iter().find(|emptying| emptying.version > version);
        State {
            reader: self.reader,
            data: self.generation.data(emptying.map_or(self.data_version, |emptying| emptying.data_version)),
            history: (version < self.history.version()).then(|| self.keys()),
            version,
            hidden_ms: self.history.hidden_ms,
            has_chains: self.has_chains,
        }
    }

    /// Returns a time of the group's clock as milliseconds since 1970.
    pub(super) fn wall_ms(&self, clock_ms: u64) -> u64 {
        clock_ms.saturating_add_signed(self.walls_ahead_ms)
    }

    /// Returns the version of a moment, if that can be read.
    pub(crate) fn resolve(&self, moment: Moment) -> Result<Version, Failure> {
        match moment {
            Moment::Version(version) => self.history.check_complete_at(version.min(self.history.version()))?,
            _ => self.history.check_complete()?,
        }
        let (first, last) = (self.history.first, self.history.version());
        let clock_ms = match moment {
            Moment::Now => return Ok(last),
            Moment::Version(version) => return Ok(self.history.check_readable(version).map(|()| version)?),
            Moment::TimeMs(time_ms) => time_ms.saturating_sub_signed(self.walls_ahead_ms),
            Moment::AgoMs(ago_ms) => self.clock_ms.saturating_sub(ago_ms),
        };
        if clock_ms > self.clock_ms.saturating_add(CLOCK_ERROR_MS_MAX) {
            return Err(Error::future_version("that time", last).into());
        }
        let is_gone = || format!("the history does not reach back to that time: the first kept version is {first}");
        Ok(self.version_at(clock_ms)?.ok_or_else(|| Error::Compacted(is_gone()))?)
    }

    fn get_at(&self, keys: Wanted, at: Moment) -> Outcome {
        let version = self.resolve(at)?;
        let state = self.state(version);
        let entries = read_entries(keys, &|key| {
            Ok(state.get(key.as_bytes())?.map(|record| record.entry(key.as_bytes().clone(), self.clock_ms)))
        })?;
        Ok(Reply::EntriesAt { version, entries })
    }

    fn key_history(&self, key: &Key, before: Option<Version>, limit: u64) -> Result<KeyHistory, StoreError> {
        let limit_max = Knob::KeyVersions.or(KEY_VERSIONS_MAX as usize) as u64;
        let limit = if limit == 0 { limit_max } else { limit.min(limit_max) };
        let mut before = before.unwrap_or(Version(u64::MAX)).min(self.history.version().next());
        let (mut page, mut bytes) = (KeyHistory::default(), 0);
        while before > self.history.first
            && let Some((version, kind)) = self.last_change(key, before.previous())?
        {
            if page.versions.len() as u64 >= limit || bytes >= SCAN_PAGE_BYTES_MAX {
                page.more = true;
                break;
            }
            bytes += key.as_bytes().len() + if let ChangeKind::Put(entry) = &kind { entry.value.len() } else { 0 };
            let time_ms = self.clock_of(version)?.map(|clock_ms| self.wall_ms(clock_ms));
            page.versions.push(KeyVersion { version, time_ms, kind });
            before = version;
        }
        Ok(page)
    }

    /// Returns the last known change of a key up to a version.
    fn last_change(&self, key: &Key, version: Version) -> Result<Option<(Version, ChangeKind)>, StoreError> {
        let (key, keys) = (key.as_bytes(), self.keys());
        if let Some(record) = self.state(version).get(key)? {
            return Ok(Some((record.header.version, ChangeKind::Put(record.entry(key.clone(), self.clock_ms)))));
        }
        let first = Position::first_of(self.history.first_change);
        let range = (keys.replaced_from(key, first), keys.replaced_from(key, Position::end_of(version)));
        let mut removal = None;
        visit_records(self.reader, range, true, |store_key, _| {
            let replaced = keys.parse_replaced(store_key)?;
            removal = Some((replaced.position.version, replaced.kind));
            Ok(ControlFlow::Break(()))
        })?;
        let later = removal.map_or(Version(0), |(version, _)| version)..=version;
        for emptying in self.history.emptyings.iter().rev().filter(|emptying| later.contains(&emptying.version)) {
            if self.state(emptying.version.previous()).unchanged(key)?.is_some() {
                removal = Some((emptying.version, Kind::Clear));
                break;
            }
        }
        Ok(removal.map(|(version, kind)| (version, kind.removal_of(key.clone()))))
    }
}
