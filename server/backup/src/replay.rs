//! Brings one group of a backup to a moment, in a scratch store.

use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::placement::SYSTEM_GROUP;
use drey_core::shipping::{
    Located, ObjectError, Objects, Plan, Replay, ReplayError, Span, Unreachable, Until, is_base_before,
};
use drey_core::{GroupId, Version};
use tempfile::TempDir;

use crate::format_time;
use crate::restore::{Output, interrupted, refused};
use crate::scratch_store::ScratchStore;
use crate::source::Source;

/// How many unreadable objects a restore tries to go around.
const UNREADABLE_MAX: usize = 16;
/// The part of the spare memory that a scratch store takes. It leaves the disk to a node on the same machine.
const SPARE_MEMORY_ONE_IN: u64 = 8;

/// Replays groups of one fork to one moment.
pub(crate) struct Replayer<'a> {
    source: &'a Source,
    until: Until,
    scratch: &'a Path,
    /// All groups that are to reach the moment.
    groups: &'a [GroupId],
    /// The objects that were found to be damaged or missing, and the last such error.
    unreadable: Vec<String>,
    damage: Option<ObjectError>,
}

/// A group at the moment. Its store is closed before its directory goes.
pub(crate) struct Replayed {
    pub replay: Replay<ScratchStore>,
    /// It has all writes before this time.
    pub time_ms: u64,
    _directory: TempDir,
}

impl<'a> Replayer<'a> {
    pub(crate) fn new(source: &'a Source, until: Until, scratch: &'a Path, groups: &'a [GroupId]) -> Replayer<'a> {
        Replayer { source, until, scratch, groups, unreadable: Vec::new(), damage: None }
    }

    /// Returns None for a group without writes whose base is gone. Earlier versions never renewed such a base, so
    /// a lifecycle rule may have taken it.
    pub(crate) fn plan(&self, group: GroupId) -> Result<Option<Located>, ObjectError> {
        let inventory = self.source.inventory(group, &self.unreadable)?;
        let objects = self.source.objects();
        let direct = |plan| Located { plan, until: self.until.clone(), step: None };
        let located = match &self.until {
            Until::TimeMs(time_ms) => inventory.locate(&objects, *time_ms)?,
            Until::Version(bucket, version) => {
                let mut oldest = None;
                for plan in inventory.plans() {
                    if is_base_before(objects.get(&plan.objects[0])?, bucket, *version) {
                        return Ok(Some(direct(plan)));
                    }
                    oldest = Some(direct(plan));
                }
                // A keyspace that was created after this base begins with low versions.
                oldest.ok_or(Unreachable::NotCovered)
            }
            _ => inventory.plan_latest().map(direct),
        };
        match located {
            Err(Unreachable::Missing(_)) if self.groups.len() > 1 && inventory.was_never_written() => Ok(None),
            located => located.map(Some).map_err(|why| self.unreachable(group, why)),
        }
    }

    /// Replays a group. If an object cannot be read, another base or segment may do.
    pub(crate) fn replay(
        &mut self,
        group: GroupId,
        mut plan: Option<Located>,
        output: Output<'_>,
    ) -> Result<Option<Replayed>, ObjectError> {
        self.unreadable.clear();
        while let Some(located) = plan {
            let error = match self.follow(group, &located, output) {
                Ok(replayed) => return Ok(Some(replayed)),
                Err(error) => error,
            };
            match &error {
                ObjectError::Missing(name) | ObjectError::Damaged { name, .. }
                    if self.unreadable.len() < UNREADABLE_MAX =>
                {
                    self.unreadable.push(name.clone());
                }
                _ => return Err(error),
            }
            self.damage = Some(error);
            plan = self.plan(group)?;
            self.damage = None;
        }
        Ok(None)
    }

    fn follow(
        &self,
        group: GroupId,
        Located { plan, until, .. }: &Located,
        output: Output<'_>,
    ) -> Result<Replayed, ObjectError> {
        let directory = TempDir::new_in(self.scratch).map_err(|error| self.scratch_failed(&error))?;
        let store = ScratchStore::create(directory.path(), drey_node::memory::spare_memory() / SPARE_MEMORY_ONE_IN);
        let replay = store.and_then(|store| Replay::new(store, self.source.folder(group), until.clone()));
        let mut replay = replay.map_err(|error| self.scratch_failed(&error))?;
        let ended = self.source.fetch(&plan.objects, |name, content| {
            match content.map_err(ReplayError::from).and_then(|content| replay.add(name, content)) {
                Ok(ControlFlow::Continue(())) => output(Bytes::new()).map_break(|()| Err(interrupted())),
                Ok(ControlFlow::Break(())) => ControlFlow::Break(Ok(())),
                Err(ReplayError::Object(error)) => ControlFlow::Break(Err(error)),
                Err(ReplayError::Store(error)) => ControlFlow::Break(Err(self.scratch_failed(&error))),
            }
        });
        let has_arrived = ended.break_value().transpose()?.is_some();
        let time_ms = match (&self.until, &plan.missing) {
            (Until::Version(bucket, version), _) => self.check_version(&replay, plan, bucket, *version)?,
            (_, Some(missing)) if !has_arrived => {
                return Err(self.unreachable(group, Unreachable::Missing(missing.clone())));
            }
            (Until::TimeMs(time_ms), _) => *time_ms,
            _ => plan.until_ms,
        };
        Ok(Replayed { replay, time_ms, _directory: directory })
    }

    /// Returns the time of a version, if a replay has arrived there.
    fn check_version(
        &self,
        replay: &Replay<ScratchStore>,
        plan: &Plan,
        bucket: &BucketName,
        version: Version,
    ) -> Result<u64, ObjectError> {
        let machine = replay.machine();
        let time_ms = replay.position().time_ms;
        let found = machine.version_of(bucket);
        let time = format_time(time_ms);
        let why = match (&plan.missing, machine.buckets().contains_key(bucket)) {
            (_, true) if found == version => return Ok(time_ms),
            (Some(missing), _) if found < version => format!("{missing} is missing"),
            (_, true) => format!("the backup does not have version {version} of {:?}", bucket.as_str()),
            (_, false) => {
                return Err(refused(format!("there was no bucket {:?} at version {version}", bucket.as_str())));
            }
        };
        let side = if found < version { "last" } else { "next" };
        Err(refused(format!("{why}; the {side} version that it has is {found}, of {time}")))
    }

    /// Says why a moment cannot be reached, and which ones near it can.
    fn unreachable(&self, group: GroupId, why: Unreachable) -> ObjectError {
        let wanted_ms = if let Until::TimeMs(time_ms) = self.until { time_ms } else { u64::MAX };
        let why = match (&self.damage, why) {
            (Some(damage), _) => damage.to_string(),
            (None, Unreachable::Missing(what)) => format!("{what} is missing"),
            (None, Unreachable::NotCovered) if wanted_ms == u64::MAX || group == SYSTEM_GROUP => {
                format!("no full backup of group {group} is complete yet")
            }
            (None, Unreachable::NotCovered) => format!("the backup does not have {}", format_time(wanted_ms)),
        };
        if group == SYSTEM_GROUP {
            return refused(format!("{why}; --no-identities restores the buckets without it"));
        }
        match self.source.spans(self.groups, &self.unreadable) {
            Ok(spans) => refused(format!("{why}; {}", nearest(&spans, wanted_ms, self.groups.len()))),
            Err(error) => error,
        }
    }

    pub(crate) fn scratch_failed(&self, error: &dyn std::fmt::Display) -> ObjectError {
        refused(format!("cannot replay the backup in {} (see --scratch): {error}", self.scratch.display()))
    }
}

fn nearest(spans: &[Span], time_ms: u64, groups: usize) -> String {
    let before = spans.iter().filter(|span| span.from_ms <= time_ms).map(|span| span.until_ms.min(time_ms)).max();
    let after = spans.iter().map(|span| span.from_ms).filter(|from_ms| *from_ms > time_ms).min();
    match *before.into_iter().chain(after).map(format_time).collect::<Vec<_>>() {
        [ref one] => format!("the nearest time that it can reach is {one}"),
        [ref before, ref after] => format!("the nearest times that it can reach are {before} and {after}"),
        _ if groups > 1 => "it can reach no time for all these buckets, but perhaps for some".to_owned(),
        _ => "it can reach no time".to_owned(),
    }
}
