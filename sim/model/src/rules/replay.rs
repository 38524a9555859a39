//! A restore rebuilds a history in a new bucket, with its versions and times, in numbered parts.

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::limits::{EMPTYINGS_KEPT_MAX, HISTORY_MS_MAX, HISTORY_MS_MIN, LEASE_MS_MAX};
use drey_types::name::BucketName;
use drey_types::operation::Reply;
use drey_types::operation::keyspace::Lease;
use drey_types::operation::keyspace::locks::Attributes;
use drey_types::operation::replay::Beginning;

use super::Model;
use super::keys::{Expiry, Ties};
use crate::inspection::ReplayStep;
use crate::refusal::{Why, require};
use crate::state::{Answer, ChangeKind, Content, History, Note, Value};

/// A restored history continues this far above the group's version, and the group as far above that. So the
/// restore's own writes get versions that no other bucket has.
const RESTORE_VERSIONS: u64 = 1 << 32;

fn fits(holds: bool) -> Result<(), Why> {
    require(holds, Why::BadReplay)
}

/// What the steps of a part say about the later ones.
struct Context {
    lease: u64,
    attributes: Attributes,
    walls_ahead_ms: i64,
}

impl Context {
    /// An archive has the times of wall clocks.
    fn clock_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_sub_signed(self.walls_ahead_ms).max(1)
    }
}

impl Model {
    /// Applies the next part. An earlier part changes nothing.
    pub(super) fn replay(
        &mut self,
        name: &BucketName,
        part: u64,
        steps: &Bytes,
        is_copy: bool,
        answer: &Answer,
    ) -> Result<Reply, Why> {
        fits(*name != BucketName::DEFAULT)?;
        let next = self.history(name).map_or(Some(0), |history| history.replaying);
        if let Some(next) = next.filter(|next| part >= *next) {
            fits(part == next)?;
            let mut context =
                Context { lease: 0, attributes: Attributes::default(), walls_ahead_ms: self.walls_ahead_ms };
            for step in Vec::<ReplayStep>::from_bytes(steps.clone()).map_err(|_| Why::BadReplay)? {
                let replayed = self.replay_step(name, step, is_copy, &mut context, answer);
                self.replayed_ms = None;
                replayed?;
            }
            let replaying = &mut self.history_mut(name)?.replaying;
            *replaying = replaying.map(|part| part + 1);
        }
        self.describe(name, false)
    }

    fn replay_step(
        &mut self,
        name: &BucketName,
        step: ReplayStep,
        is_copy: bool,
        context: &mut Context,
        answer: &Answer,
    ) -> Result<(), Why> {
        if !matches!(step, ReplayStep::Begin(_) | ReplayStep::WallsAhead(_)) {
            fits(self.history(name)?.replaying.is_some())?;
        }
        match step {
            ReplayStep::Begin(beginning) => self.begin_replay(name, beginning, context, answer)?,
            ReplayStep::WallsAhead(ahead_ms) => context.walls_ahead_ms = ahead_ms,
            ReplayStep::Yields => self.keyspace_mut(name)?.yields = true,
            ReplayStep::LeaseOfNext(id) => context.lease = id,
            ReplayStep::AttributesOfNext(attributes) => context.attributes = attributes,
            ReplayStep::Session(session) => self.describe_session(name, session)?,
            ReplayStep::Lease { id, ttl_ms } => {
                fits(id != 0 && ttl_ms <= LEASE_MS_MAX)?;
                self.keyspace_mut(name)?.is_paused = true;
                self.set_lease(name, Lease::new(id, ttl_ms, ttl_ms))?;
            }
            // The keys of the first state come before all changes.
            ReplayStep::Key { key, value, expiry_ms, version, created, puts, lease } => {
                let history = self.history(name)?;
                fits(history.version < history.first_change && (Version(1)..=history.version).contains(&version))?;
                let value = Value::new(Content::Plain(value), version, expiry_ms.map(|ms| context.clock_ms(ms)));
                let attributes = std::mem::take(&mut context.attributes);
                self.bucket_mut(name)?.keys.insert(key.clone(), Value { created, puts, lease, attributes, ..value });
                self.move_between_leases(name, &key, 0, lease)?;
                self.finish_replayed_key(name, &key, lease)?;
            }
            ReplayStep::Change { key, value, expiry_ms, version, time_ms, kind } => {
                let history = self.history(name)?;
                fits((history.version, history.ordinal) < (version, u32::MAX) && version < history.id)?;
                let may_be_emptied = history.version < version && history.emptyings() < EMPTYINGS_KEPT_MAX;
                self.replayed_ms = Some(context.clock_ms(time_ms).min(self.state.clock_ms));
                let attributes = std::mem::take(&mut context.attributes);
                match kind.into() {
                    ChangeKind::Put => {
                        let lease = std::mem::take(&mut context.lease);
                        let expiry = Expiry::At(expiry_ms.map(|ms| context.clock_ms(ms)));
                        self.set(
                            name,
                            &key,
                            Content::Plain(value),
                            (expiry, Ties::Exactly(lease, attributes)),
                            version,
                        )?;
                        self.finish_replayed_key(name, &key, lease)?;
                    }
                    ChangeKind::Clear => fits(may_be_emptied).and_then(|()| self.empty(name, version))?,
                    removal => self.change(name, &key, removal, None, version)?,
                }
            }
            ReplayStep::End(version) => self.end_replay(name, version, is_copy)?,
        }
        Ok(())
    }

    /// A replayed key does not expire until the restore writes it again. A lease that has ended does not list it.
    fn finish_replayed_key(&mut self, name: &BucketName, key: &Bytes, lease: u64) -> Result<(), Why> {
        self.bucket_mut(name)?.keys[key].is_unfinished = Note(true);
        let has_ended = self.keyspace(name).is_none_or(|keyspace| !keyspace.leases.contains_key(&lease));
        if has_ended && self.format >= FORMAT_WITH_BOUNDS {
            self.move_between_leases(name, key, lease, 0)
        } else {
            Ok(())
        }
    }

    fn begin_replay(
        &mut self,
        name: &BucketName,
        beginning: Beginning,
        context: &Context,
        answer: &Answer,
    ) -> Result<(), Why> {
        let Beginning { origin, keep_ms, first, first_ms, first_change, named_since, gaps } = beginning;
        let bucket = self.bucket(name)?;
        fits(bucket.history.is_none() && bucket.keys.is_empty() && !self.has_collections(name, answer)?)?;
        let gaps: Vec<(Version, Version)> = gaps.iter().map(|gap| (gap.after, gap.before)).collect();
        let mut versions = gaps.iter().map(|(_, before)| *before).chain([first_change, named_since]);
        fits(versions.all(|version| version <= self.state.version))?;
        fits(first > Version(0) && (first..=first.next()).contains(&first_change))?;
        fits((HISTORY_MS_MIN..=HISTORY_MS_MAX).contains(&keep_ms))?;
        let id = self.take_version();
        let first_ms = context.clock_ms(first_ms).min(self.state.clock_ms);
        self.bucket_mut(name)?.history = Some(History {
            id,
            origin,
            keep_ms,
            first,
            first_ms,
            first_change,
            named_since,
            version: first_change.previous(),
            ordinal: u32::MAX,
            gaps,
            replaying: Some(0),
            ..History::default()
        });
        Ok(())
    }

    fn end_replay(&mut self, name: &BucketName, version: Version, is_copy: bool) -> Result<(), Why> {
        let next = Version(self.state.version.0 + RESTORE_VERSIONS);
        let history = self.history_mut(name)?;
        fits(history.version.max(history.first) <= version && version < history.id)?;
        history.version = version;
        history.replaying = None;
        history.skip_to(next);
        // Watchers of the copy's name have followed another bucket.
        if is_copy {
            history.named_since = next.next();
        }
        self.state.version = Version(next.0 + RESTORE_VERSIONS);
        // The rename that ends the restore would refuse a bucket that was emptied.
        let bucket = self.bucket_mut(name)?;
        bucket.created_version = bucket.data_version();
        bucket.emptied_version = None;
        Ok(())
    }
}
