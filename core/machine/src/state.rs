//! A group's state in memory: its position, its buckets, sessions and members, and what is left to
//! purge. All of it is loaded from the store at the start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drey_types::codec::DecodeError;
use drey_types::error::Error;
use drey_types::format::FORMAT;
use drey_types::name::BucketName;
use drey_types::placement::{SYSTEM_GROUP, group_of};
use drey_types::store::{Read, Store, StoreError, WriteSet};
use drey_types::system::{Founder, Members};
use drey_types::{GroupId, LogIndex, Term, Version};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::absent_keys::AbsentKeys;
use crate::apply::AppliedClock;
use crate::buckets::tallies::Tallies;
use crate::buckets::{Aspect, Buckets};
use crate::collections::{Heap, Prepared};
use crate::deletions::{Deletions, LastRounds};
use crate::entry::{Position, wall_time_ms};
use crate::feed::RecentChanges;
use crate::history::{Histories, History, Schedule};
use crate::keys::{
    self, Generation, KIND_CHANGES, KIND_DATA, KIND_DROPPED, KIND_EXPIRY, KIND_FORMER_NAMES, KIND_HEAP, KIND_LEASES,
    KIND_LEDGER, KIND_PIECE, KIND_REPLACED, KIND_ROUND, KIND_SESSION, StoreRange,
};
use crate::keyspace::KeyCounts;
use crate::next_expiry::NextExpiries;
use crate::pending::UndoLog;
use crate::pieces::StagedPieces;
use crate::quotas::sizes::Sizes;
use crate::record::{Bucket, Meta, damaged, read_kind};
use crate::sessions::idempotency::IdempotencyKeys;
use crate::sessions::{self, Sessions};

/// The state machine of one replica. All that it holds is also in the store, and changes there in
/// the same write sets as the data. [`Machine::load`] restores it. Only the recent changes and
/// deletions are nowhere else.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(crate) group: GroupId,
    pub(crate) groups: u32,
    /// The newest format of a cluster that this program can read.
    pub(crate) format: u16,
    pub(crate) meta: Meta,
    pub buckets: Buckets,
    pub(crate) schedule: Schedule,
    /// The number of histories that have ended since the start. One that has just begun leaves no other trace.
    pub ended_histories: u64,
    /// The data versions of dropped and emptied buckets whose keys are still in the store.
    pub(crate) dropped: BTreeSet<Version>,
    pub(crate) purge: PurgePosition,
    pub sessions: Sessions,
    pub(crate) idempotency: IdempotencyKeys,
    /// Whether the store has a ledger of idempotency keys.
    pub(crate) has_ledger: bool,
    /// The members of the cluster. Only in the system group, after the cluster was founded.
    pub members: Option<Arc<Members>>,
    pub(crate) due: NextExpiries,
    pub(crate) sizes: Sizes,
    /// By data version.
    pub(crate) heaps: BTreeMap<Version, Heap>,
    pub(crate) prepared: Vec<Prepared>,
    pub(crate) deletions: Deletions,
    pub(crate) absent_keys: AbsentKeys,
    pub(crate) last_rounds: LastRounds,
    /// Those of the buckets without history.
    pub recent_changes: RecentChanges,
    /// The recent changes of each history that was watched here, under its own versions. They end
    /// when the history ends or skips versions.
    pub watched_histories: BTreeMap<BucketName, RecentChanges>,
    pub(crate) key_counts: KeyCounts,
    pub(crate) tallies: Tallies,
    /// The record with the names of former keyspaces.
    pub(crate) former_names: Option<Bytes>,
    /// A restore applies no further command once this bucket has this version. No replica has one.
    pub halt: Option<(BucketName, Version)>,
    pub(crate) pieces: StagedPieces,
    /// Whether the store has a record of [`links`](super::rounds::links).
    pub(crate) has_rounds: bool,
    /// The work of the long writes since the last report. It changes no result.
    pub long_work: usize,
}

/// How far the purge has come.
#[derive(Clone, Debug, Default)]
pub(crate) struct PurgePosition {
    /// The key at which the sweep over replaced generations continues. None: there are none.
    pub(crate) sweep: Option<Vec<u8>>,
    /// The data version of the dropped bucket that is being removed, and the key at which its
    /// removal continues. The key is valid only for that bucket: an older one may be dropped
    /// meanwhile.
    pub(crate) bucket: Option<(Version, Vec<u8>)>,
}

impl PurgePosition {
    /// Returns the position of a sweep that has not begun.
    pub(crate) fn at_start() -> PurgePosition {
        PurgePosition { sweep: Some(Vec::new()), bucket: None }
    }
}

impl Machine {
    /// Loads the state of a group from the store. If the group has no meta record, nothing was
    /// applied yet, and its only bucket is `default`, if that belongs to this group (of `groups`).
    pub fn load(reader: &dyn Read, group: GroupId, groups: u32) -> Result<Machine, StoreError> {
        let mut machine = Machine {
            group,
            groups,
            format: FORMAT,
            meta: Meta::read(reader, group)?.unwrap_or_default(),
            buckets: Buckets::default(),
            schedule: Schedule::default(),
            ended_histories: 0,
            watched_histories: BTreeMap::new(),
            key_counts: KeyCounts::default(),
            tallies: Tallies::default(),
            former_names: None,
            halt: None,
            pieces: StagedPieces::default(),
            has_rounds: false,
            dropped: BTreeSet::new(),
            purge: PurgePosition::default(),
            sessions: Sessions::default(),
            idempotency: IdempotencyKeys::default(),
            has_ledger: false,
            members: None,
            due: NextExpiries::default(),
            sizes: Sizes::default(),
            heaps: BTreeMap::new(),
            prepared: Vec::new(),
            deletions: Deletions::default(),
            absent_keys: AbsentKeys::default(),
            last_rounds: LastRounds::default(),
            recent_changes: RecentChanges::default(),
            long_work: 0,
        };
        machine.recent_changes = RecentChanges::after(machine.meta.version);
        machine.last_rounds = LastRounds::after(machine.meta.applied);
        machine.buckets = Buckets::of_records(machine.first_buckets());
        machine.buckets.load(Aspect::Record, reader, machine.generation())?;
        machine.load_dropped(reader)?;
        machine.find_leftovers(reader)?;
        machine.load_rest(reader)?;
        Ok(machine)
    }

    /// Like [`Machine::load`], for a store whose process may have ended in the middle of a large
    /// entry. It first takes the changes of that entry back.
    pub fn recover<S: Store>(store: &mut S, group: GroupId, groups: u32) -> Result<Machine, StoreError> {
        UndoLog::recover(store, group)?;
        Machine::load(store, group, groups)
    }

    /// Returns this machine as a program would have it that reads formats only up to `format`
    /// instead of [`FORMAT`].
    pub fn of_format(mut self, format: u16) -> Result<Machine, StoreError> {
        self.format = format;
        self.check_format(self.members.as_ref().map_or(0, |members| members.format()))?;
        Ok(self)
    }

    /// Returns an error if this program cannot read what a cluster of this format writes.
    fn check_format(&self, needed: u16) -> Result<(), StoreError> {
        if needed <= self.format {
            return Ok(());
        }
        let why = format!("the cluster has format {needed}, this version reads up to {}", self.format);
        Err(StoreError::Unreadable(why))
    }

    /// Puts a new group into its founding state: as if the entries up to `index` had set up its
    /// members with this configuration. A group that has applied an entry stays as it is.
    pub fn bootstrap(&mut self, (index, term): (LogIndex, Term), configuration: Bytes, founders: &[Founder]) {
        if self.group == SYSTEM_GROUP && self.members.is_none() {
            self.members = Some(Arc::new(Members::bootstrap(founders)));
        }
        if self.meta.applied == LogIndex(0) {
            (self.meta.applied, self.meta.term, self.meta.configuration) = (index, term, configuration);
        }
    }

    /// Returns the buckets that exist without a record: `default`, in its group.
    pub(crate) fn first_buckets(&self) -> BTreeMap<BucketName, Bucket> {
        let mut buckets = BTreeMap::new();
        if self.owns(&BucketName::DEFAULT) {
            buckets.insert(BucketName::DEFAULT, Bucket::default());
        }
        buckets
    }

    fn load_dropped(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        let generation = self.generation();
        for (key, _) in read_kind(reader, generation, KIND_DROPPED)? {
            match keys::take_number(&generation.suffix(&key)[1..]) {
                Some((created, [])) => self.dropped.insert(Version(created)),
                _ => return Err(damaged(&key, DecodeError::Malformed("a bad mark of a dropped bucket"))),
            };
        }
        Ok(())
    }

    /// Loads the histories, the sessions, the members and the next expiry times. This is also the
    /// second step after [`Machine::replace`].
    pub fn load_rest(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        for aspect in Aspect::DEPENDENT {
            self.buckets.load(aspect, reader, self.generation())?;
        }
        self.schedule = Schedule::of(&self.buckets.histories);
        self.former_names = reader.get(&self.generation().key(&[KIND_FORMER_NAMES]))?;
        self.sizes = Sizes::uncounted(self.bounded_data_versions(), self.generation());
        (self.sessions, self.idempotency) = sessions::load(reader, self.generation())?;
        let created = self.buckets.records.values().map(|bucket| bucket.data_version());
        self.due = NextExpiries::load(reader, self.generation(), created)?;
        self.load_heaps(reader)?;
        self.pause_expiry();
        self.load_pieces(reader)?;
        self.has_ledger = reader.get(&self.generation().key(&[KIND_LEDGER]))?.is_some();
        self.has_rounds = !read_kind(reader, self.generation(), KIND_ROUND)?.is_empty();
        self.load_members(reader)
    }

    fn load_members(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        let key = self.generation().members();
        if let Some(bytes) = reader.get(&key)? {
            let mut members = Members::decode(bytes).map_err(|error| damaged(&key, error))?;
            self.check_format(members.format())?;
            for (key, record) in read_kind(reader, self.generation(), keys::KIND_MEMBERS)?.into_iter().skip(1) {
                members
                    .load_record(&self.generation().suffix(&key)[1..], &record)
                    .map_err(|error| damaged(&key, error))?;
            }
            self.members = Some(Arc::new(members));
        }
        Ok(())
    }

    /// Returns whether a bucket of this name belongs to this group.
    pub fn owns(&self, name: &BucketName) -> bool {
        self.group != SYSTEM_GROUP && group_of(name, self.groups) == self.group
    }

    /// Returns a bucket, or the error that it does not exist.
    pub fn bucket(&self, name: &BucketName) -> Result<&Bucket, Error> {
        self.buckets.records.get(name).ok_or_else(|| Error::BucketNotFound(name.to_string()))
    }

    /// Returns the name of the bucket whose keys have this data version.
    pub(crate) fn name_of(&self, data_version: Version) -> Option<BucketName> {
        let found = self.buckets.records.iter().find(|(_, bucket)| bucket.data_version() == data_version);
        found.map(|(name, _)| name.clone())
    }

    /// Returns the group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> LogIndex {
        self.meta.applied
    }

    /// Returns the last applied entry, as a backup names it.
    pub fn position(&self) -> Position {
        Position { index: self.meta.applied, term: self.meta.term, time_ms: wall_time_ms(self.meta.stamp) }
    }

    pub fn has_halted(&self) -> bool {
        let has_arrived = |(name, version): &(BucketName, Version)| {
            self.buckets.records.contains_key(name) && self.version_of(name) >= *version
        };
        self.halt.as_ref().is_some_and(has_arrived)
    }

    /// Returns whether the store lost the state and knows only its position.
    pub fn is_lost(&self) -> bool {
        self.meta.is_lost
    }

    /// Returns the term of the last applied entry.
    pub fn applied_term(&self) -> Term {
        self.meta.term
    }

    /// Returns the configuration at the last applied entry. It is empty if there never was one.
    pub fn configuration(&self) -> &Bytes {
        &self.meta.configuration
    }

    /// Returns the version of the last write that changed something.
    pub fn version(&self) -> Version {
        self.meta.version
    }

    /// Returns the number of recoveries from a lost quorum.
    pub fn epoch(&self) -> u64 {
        self.meta.epoch
    }

    /// Returns the members of the cluster. Only the system group has them.
    pub fn members(&self) -> Option<&Arc<Members>> {
        self.members.as_ref()
    }

    /// Returns the group's clock in milliseconds: the highest stamp of an applied entry. Times to
    /// live are measured on it. It starts near Unix time and never falls.
    pub fn clock_ms(&self) -> u64 {
        self.meta.stamp.clock_ms
    }

    /// Returns the clock, and when the next entry of the expiry index, lease, compaction or garbage is due.
    pub fn clock(&self) -> AppliedClock {
        let of_garbage = self.heaps.values().any(|heap| heap.garbage > 0).then_some(0);
        let next_due_ms = [self.schedule.first_ms(), of_garbage, self.due.first_ms()].into_iter().flatten().min();
        AppliedClock { stamp: self.meta.stamp, next_due_ms, version: self.meta.version }
    }

    /// Returns the version of a bucket: its own if it has history, or else the group's.
    pub fn version_of(&self, name: &BucketName) -> Version {
        self.buckets.histories.get(name).map_or(self.meta.version, History::version)
    }

    pub fn shared_buckets(&self) -> &Arc<BTreeMap<BucketName, Bucket>> {
        &self.buckets.records
    }

    pub fn histories(&self) -> &Arc<Histories> {
        &self.buckets.histories
    }

    /// Keeps the recent changes of a bucket from now on, if it has history.
    pub fn watch_history(&mut self, name: &BucketName) {
        if let Some((name, history)) = self.buckets.histories.get_key_value(name) {
            self.watched_histories.entry(name.clone()).or_insert_with(|| RecentChanges::after(history.version()));
        }
    }

    pub fn watched_history(&self, name: &BucketName) -> Option<&RecentChanges> {
        self.watched_histories.get(name)
    }

    /// Returns the recent changes of the group first, and then those of its histories.
    pub fn all_recent_changes(&mut self) -> impl Iterator<Item = &mut RecentChanges> {
        std::iter::once(&mut self.recent_changes).chain(self.watched_histories.values_mut())
    }

    /// Returns the data versions of a bucket's keys: the current one, and those in its history.
    pub(crate) fn data_versions(&self, name: &BucketName, bucket: &Bucket) -> impl Iterator<Item = Version> + use<'_> {
        let former = self.buckets.histories.get(name).into_iter().flat_map(History::former_data_versions);
        former.chain([bucket.data_version()])
    }

    /// Returns the ranges of the store with all that belongs to buckets: keys, histories, pieces, rounds and the ledger.
    pub(crate) fn bucket_ranges(&self) -> Vec<StoreRange> {
        let (generation, mut ranges) = (self.generation(), Vec::new());
        for data_version in self.buckets.records.iter().flat_map(|(name, bucket)| self.data_versions(name, bucket)) {
            ranges.extend([KIND_DATA, KIND_EXPIRY].map(|kind| generation.numbered_range(kind, data_version)));
        }
        for history in self.buckets.histories.values() {
            ranges.extend([KIND_CHANGES, KIND_REPLACED].map(|kind| generation.numbered_range(kind, history.id)));
            ranges.extend(history.keyspace.0.map(|_| generation.numbered_range(KIND_LEASES, history.id)));
        }
        ranges.extend(self.heaps.keys().map(|data_version| generation.numbered_range(KIND_HEAP, *data_version)));
        // Even an empty range would change where a scrub ends its parts, unlike older versions.
        for aspect in Aspect::DEPENDENT {
            ranges.extend(self.buckets.range_of(aspect, generation));
            if aspect == Aspect::History {
                ranges.extend(self.former_names.as_ref().map(|_| generation.kind_range(KIND_FORMER_NAMES)));
            }
        }
        ranges.extend((!self.pieces.is_empty()).then(|| generation.kind_range(KIND_PIECE)));
        ranges.extend(self.has_rounds.then(|| generation.kind_range(KIND_ROUND)));
        ranges.extend(self.has_ledger.then(|| generation.kind_range(KIND_LEDGER)));
        ranges
    }

    /// Returns the buckets by name.
    pub fn buckets(&self) -> &BTreeMap<BucketName, Bucket> {
        &self.buckets.records
    }

    pub(crate) fn buckets_mut(&mut self) -> &mut BTreeMap<BucketName, Bucket> {
        Arc::make_mut(&mut self.buckets.records)
    }

    /// Returns the generation of the state in the store.
    pub fn generation(&self) -> Generation {
        Generation::new(self.group, self.meta.generation)
    }

    /// Returns the number of [`Machine::generation`].
    pub fn generation_number(&self) -> u32 {
        self.meta.generation
    }

    pub fn recent_changes(&self) -> &RecentChanges {
        &self.recent_changes
    }

    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Replaces the state with another generation, which the store has already. The old generation
    /// is left to the purge. [`Machine::load_rest`] must follow.
    pub fn replace(&mut self, meta: Meta, buckets: BTreeMap<BucketName, Bucket>) -> WriteSet {
        self.meta = meta;
        self.buckets = Buckets::of_records(self.first_buckets());
        self.buckets_mut().extend(buckets);
        self.dropped.clear();
        self.sessions = Sessions::default();
        self.idempotency = IdempotencyKeys::default();
        self.has_ledger = false;
        self.due = NextExpiries::default();
        self.sizes = Sizes::default();
        self.tallies = Tallies::default();
        self.schedule = Schedule::default();
        self.watched_histories.clear();
        self.heaps.clear();
        self.forget_prepared();
        self.key_counts = KeyCounts::default();
        self.former_names = None;
        self.pieces = StagedPieces::default();
        self.purge = PurgePosition::at_start();
        self.recent_changes = RecentChanges::after(self.meta.version);
        self.deletions.forget_endings();
        self.absent_keys.touch_all();
        self.last_rounds = LastRounds::after(self.meta.applied);
        let mut writes = WriteSet::default();
        self.put_meta(&mut writes);
        writes
    }

    /// Resets the group to an empty state in an unused `generation`. For a replica whose snapshot
    /// installation was interrupted.
    pub fn wipe(&mut self, generation: u32) -> WriteSet {
        let meta = Meta { generation, ..Meta::default() };
        self.replace(meta, BTreeMap::new())
    }

    /// Returns whether there are bounded buckets whose size is not fully counted.
    pub fn needs_count(&self) -> bool {
        self.sizes.are_incomplete()
    }

    /// Counts about `bytes_max` more bytes of one bounded bucket.
    pub fn count_some(&mut self, reader: &dyn Read, bytes_max: u64) -> Result<(), StoreError> {
        let generation = self.generation();
        self.sizes.count_some(reader, generation, bytes_max)
    }

    pub(crate) fn put_meta(&self, writes: &mut WriteSet) {
        writes.changes.insert(keys::meta(self.group), Some(self.meta.encode()));
    }

    /// Returns a hash of the state. It is equal on all replicas with the same applied index,
    /// whatever their engines and generations are.
    pub fn state_hash(&self, reader: &dyn Read) -> Result<u64, StoreError> {
        self.hash_with(self.meta.configuration.clone(), reader)
    }

    /// Like [`Machine::state_hash`], but without the voters, which a backup lacks.
    pub fn hash_for_backups(&self, reader: &dyn Read) -> Result<u64, StoreError> {
        self.hash_with(Bytes::new(), reader)
    }

    fn hash_with(&self, configuration: Bytes, reader: &dyn Read) -> Result<u64, StoreError> {
        let mut hash = 0;
        let mut add = |bytes: &[u8]| hash = xxh3_64_with_seed(&xxh3_64(bytes).to_le_bytes(), hash);
        let generation = self.generation();
        add(&Meta { generation: 0, configuration, ..self.meta.clone() }.encode());
        if let Some(members) = &self.members {
            add(&members.encode());
        }
        for (name, bucket) in self.buckets.records.iter() {
            add(name.as_bytes());
            add(&bucket.encode());
        }
        for (start, end) in [generation.kind_range(KIND_SESSION)].into_iter().chain(self.bucket_ranges()) {
            reader.scan(&start, &end, false, &mut |key, value| {
                add(generation.suffix(&key));
                add(&value);
                ControlFlow::Continue(())
            })?;
        }
        Ok(hash)
    }
}
