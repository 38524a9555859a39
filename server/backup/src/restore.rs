//! Turns a continuous backup into the archive that `backup save` would have written at an earlier moment.
//!
//! It replays one group after the other in a scratch store, so it needs the disk space of the largest group.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::archive::{self, Writer, is_unfinished};
use drey_core::internal::shipping::{
    ObjectError, Objects, Plan, Progress, Replay, ReplayError, Span, Unreachable, Until, is_base_before,
};
use drey_core::name::BucketName;
use drey_core::placement::{SYSTEM_GROUP, all_groups, group_of};
use drey_core::{GroupId, Version};
use drey_io::store::{LsmOptions, LsmStore};
use tempfile::TempDir;

use crate::source::Source;
use crate::{format_time, now_ms};

/// How long a restore waits for writes that are on their way to the store.
const ARRIVES_WITHIN: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How many unreadable objects a restore tries to go around.
const UNREADABLE_MAX: usize = 16;

/// The moment to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The last one that has arrived.
    Latest,
    /// A wall time.
    TimeMs(u64),
    /// A version of one bucket.
    Version(Version),
}

/// What to read from a backup.
pub struct Request<'a> {
    /// Without any, all buckets.
    pub buckets: &'a [BucketName],
    /// The moment of the buckets.
    pub at: At,
    /// Whether to add the identities. They are the latest ones, so that none comes back that was revoked since.
    pub with_identities: bool,
    /// Whether the cluster is known to run, so that its last writes are still to come.
    pub is_running: bool,
    /// A directory for the scratch stores.
    pub scratch: &'a Path,
}

/// Takes the parts of an archive, and empty ones while there is nothing to take. Breaks if it wants no more.
pub type Output<'a> = &'a mut dyn FnMut(Bytes) -> ControlFlow<()>;

struct Restore<'a> {
    source: &'a Source,
    request: &'a Request<'a>,
    /// The groups with the buckets.
    groups: Vec<GroupId>,
    /// The objects that were found to be damaged or missing, and the first such error.
    unreadable: Vec<String>,
    damage: Option<ObjectError>,
}

/// A group at the moment. Its store is closed before its directory goes.
struct Replayed {
    replay: Replay<LsmStore>,
    time_ms: u64,
    _directory: TempDir,
}

fn refused(why: String) -> ObjectError {
    ObjectError::Failed(why)
}

fn interrupted() -> ObjectError {
    refused("nobody takes the archive".to_owned())
}

impl Source {
    /// Writes an archive. Returns the time before which it has all writes to its buckets.
    pub fn restore(&mut self, request: &Request<'_>, output: Output<'_>) -> Result<u64, ObjectError> {
        let groups: BTreeSet<GroupId> = match request.buckets {
            [] => all_groups(self.groups).filter(|group| *group != SYSTEM_GROUP).collect(),
            buckets => buckets.iter().map(|name| group_of(name, self.groups)).collect(),
        };
        let groups = Vec::from_iter(groups);
        match request.at {
            At::Version(_) if request.buckets.len() != 1 => {
                return Err(refused("a version belongs to one bucket: name it".to_owned()));
            }
            At::TimeMs(time_ms) if time_ms > now_ms().max(self.progress.written_ms) => {
                return Err(refused(format!("{} is in the future", format_time(time_ms))));
            }
            At::TimeMs(time_ms) => self.wait_for(&groups, time_ms)?,
            At::Latest | At::Version(_) if request.is_running => self.wait_for(&groups, now_ms())?,
            At::Latest | At::Version(_) => {}
        }
        Restore { source: self, request, groups, unreadable: Vec::new(), damage: None }.write(output)
    }

    /// Waits until the groups have shipped all writes up to a time, if that is likely to happen soon.
    fn wait_for(&mut self, groups: &[GroupId], time_ms: u64) -> Result<(), ObjectError> {
        let until = Instant::now() + ARRIVES_WITHIN;
        let is_recent = |time_ms: u64| now_ms().saturating_sub(time_ms) < ARRIVES_WITHIN.as_millis() as u64;
        loop {
            let has_arrived =
                |group: &GroupId| self.progress.of(*group).and_then(Progress::complete_ms) >= Some(time_ms);
            let is_expected = is_recent(time_ms) && is_recent(self.progress.written_ms);
            if !is_expected || Instant::now() >= until || groups.iter().all(has_arrived) {
                return Ok(());
            }
            thread::sleep(ASK_EVERY);
            self.read_progress()?;
        }
    }
}

impl Restore<'_> {
    fn write(&mut self, output: Output<'_>) -> Result<u64, ObjectError> {
        // All groups are planned first, so that a gap in the last one fails at once.
        let mut plans = Vec::new();
        for group in self.groups.clone() {
            plans.push((group, self.plan(group)?));
            output(Bytes::new()).continue_value().ok_or_else(interrupted)?;
        }
        let mut members = None;
        if self.request.with_identities {
            let plan = self.plan(SYSTEM_GROUP)?;
            members = self.replay(SYSTEM_GROUP, plan, output)?.replay.machine().members().cloned();
        }
        let mut time_ms = plans.iter().map(|(_, plan)| plan.until_ms).min().unwrap_or_default();
        let mut archive: Option<Writer> = None;
        for (group, plan) in plans {
            let mut replayed = self.replay(group, plan, output)?;
            time_ms = time_ms.min(replayed.time_ms);
            let archive = match &mut archive {
                Some(archive) => archive,
                None => {
                    let (cluster, program) = (self.source.cluster.clone(), env!("CARGO_PKG_VERSION").to_owned());
                    let (mut writer, start) = Writer::start(&archive::Source { written_ms: time_ms, cluster, program });
                    let identities = members.as_ref().map(|members| members.identities()).filter(|it| !it.is_empty());
                    let identities = identities.map(|identities| writer.identities(identities));
                    [start]
                        .into_iter()
                        .chain(identities)
                        .try_for_each(&mut *output)
                        .continue_value()
                        .ok_or_else(interrupted)?;
                    archive.insert(writer)
                }
            };
            for name in self.buckets_of(group, &replayed)? {
                let exported = replayed.replay.export(&name, archive, output);
                exported.map_err(|error| self.scratch_failed(&error))?.continue_value().ok_or_else(interrupted)?;
            }
        }
        archive.map(Writer::end).into_iter().try_for_each(output).continue_value().ok_or_else(interrupted)?;
        Ok(time_ms)
    }

    fn buckets_of(&self, group: GroupId, replayed: &Replayed) -> Result<BTreeSet<BucketName>, ObjectError> {
        let found = replayed.replay.machine().buckets();
        if self.request.buckets.is_empty() {
            return Ok(found.keys().filter(|name| !is_unfinished(name)).cloned().collect());
        }
        let named = self.request.buckets.iter().filter(|name| group_of(name, self.source.groups) == group);
        let check = |name: &BucketName| match found.contains_key(name) {
            true => Ok(name.clone()),
            false => Err(refused(format!(
                "there was no bucket {:?} at {}: if it was dropped, give an earlier time with --at",
                name.as_str(),
                format_time(replayed.time_ms)
            ))),
        };
        named.map(check).collect()
    }

    fn until(&self, group: GroupId) -> Until {
        match (self.request.at, self.request.buckets) {
            _ if group == SYSTEM_GROUP => Until::End,
            (At::TimeMs(time_ms), _) => Until::TimeMs(time_ms),
            (At::Version(version), [bucket]) => Until::Version(bucket.clone(), version),
            _ => Until::End,
        }
    }

    fn plan(&self, group: GroupId) -> Result<Plan, ObjectError> {
        let inventory = self.source.inventory(group, &self.unreadable)?;
        let plan = match self.until(group) {
            Until::TimeMs(time_ms) => inventory.plan_at(time_ms),
            Until::Version(bucket, version) => {
                let mut oldest = None;
                for plan in inventory.plans() {
                    if is_base_before(self.source.objects.get(&plan.objects[0])?, &bucket, version) {
                        return Ok(plan);
                    }
                    oldest = Some(plan);
                }
                // A keyspace that was created after this base begins with low versions.
                oldest.ok_or(Unreachable::NotCovered)
            }
            Until::End | Until::Index(_) => inventory.plan_latest(),
        };
        plan.map_err(|why| self.unreachable(group, why))
    }

    /// Replays a group. If an object cannot be read, another base or segment may do.
    fn replay(&mut self, group: GroupId, mut plan: Plan, output: Output<'_>) -> Result<Replayed, ObjectError> {
        loop {
            let error = match self.follow(group, &plan, output) {
                Ok(replayed) => return Ok(replayed),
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
    }

    fn follow(&self, group: GroupId, plan: &Plan, output: Output<'_>) -> Result<Replayed, ObjectError> {
        let directory = TempDir::new_in(self.request.scratch).map_err(|error| self.scratch_failed(&error))?;
        let store = LsmStore::open(directory.path(), LsmOptions::default());
        let until = self.until(group);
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
        ended.break_value().transpose()?;
        let time_ms = match until {
            Until::TimeMs(time_ms) => time_ms,
            Until::Version(bucket, version) => self.check_version(&replay, plan, &bucket, version)?,
            Until::End | Until::Index(_) => plan.until_ms,
        };
        Ok(Replayed { replay, time_ms, _directory: directory })
    }

    /// Returns the time of a version, if a replay has arrived there.
    fn check_version(
        &self,
        replay: &Replay<LsmStore>,
        plan: &Plan,
        bucket: &BucketName,
        version: Version,
    ) -> Result<u64, ObjectError> {
        let (machine, time_ms) = (replay.machine(), replay.position().time_ms);
        let (found, time) = (machine.version_of(bucket), format_time(time_ms));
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
        let wanted_ms = if let At::TimeMs(time_ms) = self.request.at { time_ms } else { u64::MAX };
        let why = match (&self.damage, why) {
            (Some(damage), _) => damage.to_string(),
            (None, Unreachable::Missing(what)) => format!("{what} is missing"),
            (None, Unreachable::NotCovered) if wanted_ms == u64::MAX || group == SYSTEM_GROUP => {
                format!("the backup has no whole copy of group {group}")
            }
            (None, Unreachable::NotCovered) => format!("the backup does not have {}", format_time(wanted_ms)),
        };
        if group == SYSTEM_GROUP {
            return refused(format!("{why}; --no-identities restores the buckets without it"));
        }
        match self.source.spans(&self.groups, &self.unreadable) {
            Ok(spans) => refused(format!("{why}; {}", nearest(&spans, wanted_ms, self.groups.len()))),
            Err(error) => error,
        }
    }

    fn scratch_failed(&self, error: &dyn std::fmt::Display) -> ObjectError {
        refused(format!("cannot replay the backup in {} (see --scratch): {error}", self.request.scratch.display()))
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
