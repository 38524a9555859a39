//! `Replay`: rebuilds a history from an archive, with its versions and times.
//!
//! Replayed keys get no entries in the expiry index: the restore then writes or deletes each key
//! that is left. A refused part may be half applied, and the restore drops its bucket.

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::encoding::writes::limits::check_keep;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::limits::{EMPTYINGS_KEPT_MAX, LEASE_MS_MAX};
use drey_types::name::{BucketName, Key};
use drey_types::operation::Reply;
use drey_types::operation::keyspace::Lease;
use drey_types::operation::keyspace::locks::Attributes;
use drey_types::operation::replay::{Beginning, Kind, Step};

use crate::applier::{Applier, NewValue, Outcome};
use crate::history::{History, Mark, Position};
use crate::record::{Bucket, Lineage, ValueHeader, ValueRecord};

/// More versions than a restore writes, and than the bucket that it replaces gets meanwhile.
const RESTORE_VERSIONS: u64 = 1 << 32;
/// Each restore and each recovery leaves gaps until the compaction passes them.
const GAPS_MAX: usize = 16_384;

fn ensure(holds: bool, what: &str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error::invalid(format!("the history cannot be restored: {what}"))) }
}

/// What the steps of a part tell the later ones.
struct Context {
    lease: u64,
    attributes: Attributes,
    walls_ahead_ms: i64,
}

impl Context {
    /// Returns a time since 1970 on the group's clock. It is above [`History::hidden_ms`].
    fn clock_of_wall(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_sub_signed(self.walls_ahead_ms).max(1)
    }
}

impl Applier<'_> {
    pub(super) fn replay(&mut self, name: &BucketName, part: u64, steps: Bytes, is_copy: bool) -> Outcome {
        ensure(*name != BucketName::DEFAULT, "it needs a new bucket")?;
        let expected = self.machine.buckets.histories.get(name).map_or(Some(0), |history| history.replaying);
        if let Some(expected) = expected.filter(|expected| part >= *expected) {
            ensure(part == expected, "a part is missing")?;
            let steps = Vec::<Step>::from_bytes(steps);
            let steps = steps.map_err(|error| Error::invalid(format!("the history cannot be read: {error}")))?;
            self.machine.watched_histories.remove(name);
            let bytes_before = self.recorder.bytes;
            let mut context = Context {
                lease: 0,
                attributes: Attributes::NONE,
                walls_ahead_ms: self.machine.meta.stamp.walls_ahead_ms,
            };
            let replayed = steps.into_iter().try_for_each(|step| {
                self.recorder.check_growth(bytes_before)?;
                self.replay_step(name, step, is_copy, &mut context)
            });
            self.recorder.replayed_ms = None;
            replayed?;
            self.past(name)?;
            let replaying = &mut self.history_mut(name).replaying;
            *replaying = replaying.map(|part| part.saturating_add(1));
        }
        Ok(Reply::Created { bucket: self.machine.bucket(name)?.describe(name, self.machine.group), created: false })
    }

    fn replay_step(
        &mut self,
        name: &BucketName,
        step: Step,
        is_copy: bool,
        context: &mut Context,
    ) -> Result<(), Failure> {
        match step {
            Step::Begin(beginning) => return self.begin_replay(name, beginning, context),
            Step::WallsAhead(ahead_ms) => {
                context.walls_ahead_ms = ahead_ms;
                return Ok(());
            }
            _ => {}
        }
        let (target, history) = (self.target(name)?, self.past(name)?.history);
        let (last, id, can_be_emptied) =
            (history.last.position, history.id, history.emptyings.len() < EMPTYINGS_KEPT_MAX);
        ensure(history.replaying.is_some(), "it continues after its end")?;
        match step {
            Step::Begin(_) | Step::WallsAhead(_) => {}
            Step::Yields => self.history_mut(name).set_yielding(true),
            Step::LeaseOfNext(id) => context.lease = id,
            Step::AttributesOfNext(attributes) => context.attributes = attributes,
            Step::Session(session) => self.put_session(name, &session)?,
            Step::Lease { id, ttl_ms } => {
                ensure(id != 0 && ttl_ms <= LEASE_MS_MAX, "a lease is not possible")?;
                // The restore still writes their keys. It ends with a rename.
                self.pause_leases(name);
                self.set_lease(name, Lease { id, ttl_ms, left_ms: ttl_ms })?;
            }
            Step::Key { key, value, expiry_ms, version, created, puts, lease } => {
                let lineage = Lineage { created, puts, lease, attributes: std::mem::take(&mut context.attributes) };
                let is_first = last.version < history.first_change && (Version(1)..=last.version).contains(&version);
                ensure(is_first, "a key is out of order")?;
                self.check_value(&value)?;
                let header = ValueHeader {
                    version,
                    expiry_ms: expiry_ms.map(|ms| context.clock_of_wall(ms)),
                    lineage,
                    is_head: false,
                };
                self.put_record(target.store_key(&Key::new(key.clone())?), Some(header.encode(&value)));
                self.move_between_leases(name, &key, 0, lineage.lease);
                self.leave_ended_lease(name, &key, lineage.lease)?;
            }
            Step::Change { key, value, expiry_ms, version, time_ms, kind } => {
                ensure(last < Position::end_of(version) && version < id, "a change is out of order")?;
                self.check_value(&value)?;
                self.recorder.replayed_ms = Some(context.clock_of_wall(time_ms).min(self.machine.clock_ms()));
                let record = ValueRecord::plain(version, expiry_ms.map(|ms| context.clock_of_wall(ms)), value);
                let lease = if kind == Kind::Put { std::mem::take(&mut context.lease) } else { 0 };
                let attributes = std::mem::take(&mut context.attributes);
                let new = match kind {
                    Kind::Put => NewValue::Whole(&record, lease, &attributes),
                    Kind::Delete => NewValue::Delete,
                    Kind::Expire => NewValue::Expire,
                    Kind::Clear => {
                        ensure(last.version < version && can_be_emptied, "the bucket cannot be emptied there")?;
                        return Ok(self.empty_at_once(&target, version)?);
                    }
                };
                self.change(&target, target.store_key(&Key::new(key.clone())?), None, new, version)?;
                self.leave_ended_lease(name, &key, lease)?;
            }
            Step::End(version) => {
                ensure(last.version.max(history.first) <= version && version < id, "its end is out of order")?;
                self.end_replay(name, version, is_copy)?;
            }
        }
        Ok(())
    }

    fn begin_replay(&mut self, name: &BucketName, beginning: Beginning, context: &Context) -> Result<(), Failure> {
        let Beginning { origin, keep_ms, first, first_ms, first_change, named_since, gaps } = beginning;
        let target = self.target(name)?;
        let is_plain = !target.has_history && !self.machine.heaps.contains_key(&target.data_version);
        ensure(is_plain && self.is_empty(target.data_version)?, "it needs a new bucket")?;
        let versions = gaps.iter().map(|gap| gap.before).chain([first_change, named_since]);
        ensure(versions.max() <= Some(self.machine.version()), "its versions are too high")?;
        let is_possible =
            first > Version(0) && (first..=first.next()).contains(&first_change) && gaps.len() <= GAPS_MAX;
        ensure(is_possible, "its beginning is not possible")?;
        check_keep(keep_ms)?;
        let first_ms = context.clock_of_wall(first_ms).min(self.machine.clock_ms());
        let history = History {
            id: self.take_version(),
            origin,
            keep_ms,
            first,
            first_ms,
            first_change,
            named_since,
            last: Mark { position: Position::end_of(first_change.previous()), clock_ms: 0 },
            gaps,
            replaying: Some(0),
            ..History::default()
        };
        self.attach_history(name, history);
        Ok(())
    }

    fn end_replay(&mut self, name: &BucketName, version: Version, is_copy: bool) -> Result<(), Error> {
        // The restored keys get versions that no other bucket of the group gets meanwhile.
        let next = Version(self.machine.version().0 + RESTORE_VERSIONS);
        self.machine.meta.version = Version(next.0 + RESTORE_VERSIONS);
        let history = self.history_mut(name);
        (history.last.position, history.replaying) = (Position::end_of(version), None);
        history.skip_to(next);
        if is_copy {
            history.named_since = next.next();
        }
        // A rename refuses a bucket that was emptied since its creation.
        let bucket = *self.machine.bucket(name)?;
        self.put_bucket(name, Bucket { created_version: bucket.data_version(), emptied_version: None, ..bucket });
        Ok(())
    }
}
