//! Turns a continuous backup into the archive that `backup save` would have written at an earlier moment.
//!
//! It replays one group after the other in a scratch store, so it needs the disk space of the largest group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::archive;
use drey_core::archive::Writer;
use drey_core::name::BucketName;
use drey_core::placement::{SYSTEM_GROUP, all_groups, group_of};
use drey_core::shipping::{ClockStep, Located, ObjectError, Progress, Unreachable, Until};
use drey_core::system::Identities;
use drey_core::unfinished_buckets::is_unfinished;
use drey_core::{GroupId, Version};

use crate::replay::{Replayed, Replayer};
use crate::source::Source;
use crate::{format_time, now_ms};

/// How long a restore waits for writes that are on their way to the store.
const ARRIVES_WITHIN: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_millis(500);
/// The identities lag if the data is newer by two intervals and this time. Less is usual after a sudden loss.
const IDENTITIES_MARGIN_MS: u64 = 1_000;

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
    /// By default, a restore of all buckets has them, unless they lag behind the data.
    pub identities: Option<bool>,
    /// When the cluster was known to run, so that its writes up to then are still to come.
    pub running_at_ms: Option<u64>,
    /// A directory for the scratch stores.
    pub scratch: &'a Path,
}

/// Takes the parts of an archive, and empty ones while there is nothing to take. Breaks if it wants no more.
pub type Output<'a> = &'a mut dyn FnMut(Bytes) -> ControlFlow<()>;

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The archive has all writes to its buckets before this time.
    pub time_ms: u64,
    /// What the operator must know about it.
    pub warnings: Vec<String>,
    /// Whether the later state, with the highest versions, could be read.
    pub knows_versions: bool,
}

struct Restore<'a> {
    /// The fork with the latest state.
    head: &'a Source,
    request: &'a Request<'a>,
    /// The groups with the buckets.
    groups: &'a [GroupId],
    warnings: Vec<String>,
    knows_versions: bool,
}

/// The versions in a later state of a group.
struct Versions {
    of_group: Version,
    of_buckets: BTreeMap<BucketName, Version>,
}

pub(crate) fn refused(why: String) -> ObjectError {
    ObjectError::Failed(why)
}

pub(crate) fn interrupted() -> ObjectError {
    refused("nobody takes the archive".to_owned())
}

impl Source {
    /// Writes an archive.
    pub fn restore(&mut self, request: &Request<'_>, output: Output<'_>) -> Result<Restored, ObjectError> {
        let groups: BTreeSet<GroupId> = match request.buckets {
            [] => all_groups(self.groups).filter(|group| *group != SYSTEM_GROUP).collect(),
            buckets => buckets.iter().map(|name| group_of(name, self.groups)).collect(),
        };
        let groups = Vec::from_iter(groups);
        if request.running_at_ms.is_some() {
            self.read_manifest()?;
        }
        match request.at {
            At::Version(_) if request.buckets.len() != 1 => {
                return Err(refused("a version belongs to one bucket: name it".to_owned()));
            }
            At::TimeMs(time_ms) if time_ms > now_ms().max(self.manifest.written_ms) => {
                return Err(refused(format!("{} is in the future", format_time(time_ms))));
            }
            At::TimeMs(time_ms) => self.wait_for(&groups, time_ms)?,
            At::Latest | At::Version(_) => request.running_at_ms.map_or(Ok(()), |ms| self.wait_for(&groups, ms))?,
        }
        Restore { head: self, request, groups: &groups, warnings: Vec::new(), knows_versions: true }.write(output)
    }

    /// Waits until the groups have shipped all writes up to a time, if that is likely to happen soon.
    fn wait_for(&mut self, groups: &[GroupId], time_ms: u64) -> Result<(), ObjectError> {
        let until = Instant::now() + ARRIVES_WITHIN;
        let is_recent = |time_ms: u64| now_ms().saturating_sub(time_ms) < ARRIVES_WITHIN.as_millis() as u64;
        loop {
            let has_arrived =
                |group: &GroupId| self.manifest.of(*group).and_then(Progress::complete_ms) >= Some(time_ms);
            let is_expected = is_recent(time_ms) && is_recent(self.manifest.written_ms);
            if !is_expected || Instant::now() >= until || groups.iter().all(has_arrived) {
                return Ok(());
            }
            thread::sleep(ASK_EVERY);
            self.read_manifest()?;
        }
    }
}

impl Restore<'_> {
    fn write(mut self, output: Output<'_>) -> Result<Restored, ObjectError> {
        let (until, wanted_ms) = match (self.request.at, self.request.buckets) {
            (At::TimeMs(time_ms), _) => (Until::TimeMs(time_ms), time_ms),
            (At::Version(version), [bucket]) => (Until::Version(bucket.clone(), version), u64::MAX),
            _ => (Until::End, u64::MAX),
        };
        let had_begun = |source: &Source| source.manifest.origin.is_none_or(|origin| origin.began_ms <= wanted_ms);
        let earlier = if had_begun(self.head) { None } else { self.head.ancestors().find(had_begun) };
        let mut replayer =
            Replayer::new(earlier.as_ref().unwrap_or(self.head), until, self.request.scratch, self.groups);
        // All groups are planned first, so that a gap in the last one fails at once.
        let mut plans = Vec::new();
        for &group in self.groups {
            plans.push((group, replayer.plan(group)?));
            send(output, [Bytes::new()])?;
        }
        let planned = || plans.iter().filter_map(|(_, plan)| plan.as_ref());
        self.warnings.extend(planned().find_map(|located| located.step).map(describe_step));
        let last_write_ms = planned().map(|Located { plan, .. }| plan.end.time_ms).max().unwrap_or(0);
        let identities = self.identities(last_write_ms.min(wanted_ms), output)?;
        let mut time_ms = planned().map(|located| located.plan.until_ms).min().unwrap_or_default();
        let mut archive: Option<Writer> = None;
        for (group, plan) in plans {
            let later = self.later_versions(group, output)?;
            let replayed = replayer.replay(group, plan, output)?;
            let buckets = self.buckets_of(group, replayed.as_ref())?;
            let Some(mut replayed) = replayed else { continue };
            time_ms = time_ms.min(replayed.time_ms);
            let archive = match &mut archive {
                Some(archive) => archive,
                None => archive.insert(self.begin_archive(time_ms, &identities, output)?),
            };
            for name in buckets {
                let seen = later.iter().map(|it| *it.of_buckets.get(&name).unwrap_or(&it.of_group)).max();
                let exported =
                    replayed.replay.export(&name, seen.unwrap_or(Version(0)), replayed.time_ms, archive, output);
                exported.map_err(|error| replayer.scratch_failed(&error))?.continue_value().ok_or_else(interrupted)?;
            }
        }
        send(output, [archive.ok_or_else(|| refused("no group has a full backup yet".to_owned()))?.end()])?;
        Ok(Restored { time_ms, warnings: self.warnings, knows_versions: self.knows_versions })
    }

    fn begin_archive(
        &self,
        written_ms: u64,
        identities: &Identities,
        output: Output<'_>,
    ) -> Result<Writer, ObjectError> {
        let program = env!("CARGO_PKG_VERSION").to_owned();
        let (mut writer, start) =
            Writer::start(&archive::Source { written_ms, cluster: self.head.cluster.clone(), program });
        let identities = identities.has_any().then(|| writer.identities(identities));
        send(output, [start].into_iter().chain(identities)).map(|()| writer)
    }

    fn latest(&self, source: &Source, group: GroupId, output: Output<'_>) -> Result<Option<Replayed>, ObjectError> {
        let groups = if group == SYSTEM_GROUP { &[] } else { self.groups };
        let mut replayer = Replayer::new(source, Until::End, self.request.scratch, groups);
        replayer.replay(group, replayer.plan(group)?, output)
    }

    /// Returns the identities that belong into the archive, given the time of the last write that it has.
    fn identities(&mut self, last_write_ms: u64, output: Output<'_>) -> Result<Identities, ObjectError> {
        let is_demanded = self.request.identities == Some(true);
        if !self.request.identities.unwrap_or(self.request.buckets.is_empty()) {
            return Ok(Identities::default());
        }
        let has_base = self.head.inventory(SYSTEM_GROUP, &[])?.plan_latest() != Err(Unreachable::NotCovered);
        let replayed = if has_base || is_demanded { self.latest(self.head, SYSTEM_GROUP, output)? } else { None };
        let Some(Replayed { replay, time_ms, .. }) = &replayed else {
            self.warnings.push("the backup has the data, but no identities: create the tokens again".to_owned());
            return Ok(Identities::default());
        };
        let identities = replay.machine().members().map(|members| members.identities().clone()).unwrap_or_default();
        let usual_ms = self.head.manifest.interval_ms.saturating_mul(2).saturating_add(IDENTITIES_MARGIN_MS);
        if last_write_ms <= time_ms.saturating_add(usual_ms) {
            return Ok(identities);
        }
        let consequence = match is_demanded {
            _ if identities.is_empty() => "it had none by then, so create any later tokens again",
            true => "revoke again what was revoked since",
            false => "none is restored, because it may have been revoked since; --identities adds them anyway",
        };
        self.warnings.push(format!(
            "the backup has data up to {}, but its identities are certain only up to {}: {consequence}",
            format_time(last_write_ms),
            format_time(*time_ms)
        ));
        Ok(if is_demanded { identities } else { Identities::default() })
    }

    /// Returns the highest versions that clients have seen after the restored moment, or before a disk was rolled
    /// back. They can have jumped, as by an earlier restore. A running cluster knows its own.
    fn later_versions(&mut self, group: GroupId, output: Output<'_>) -> Result<Vec<Versions>, ObjectError> {
        let parent = self.head.ancestors().next();
        let own = (self.request.at != At::Latest && self.request.running_at_ms.is_none()).then_some(self.head);
        let mut later = Vec::new();
        for source in own.into_iter().chain(&parent) {
            match self.latest(source, group, output) {
                Ok(replayed) => later.extend(replayed.map(|replayed| {
                    let machine = replayed.replay.machine();
                    let of_buckets = machine.buckets().keys().map(|name| (name.clone(), machine.version_of(name)));
                    Versions { of_group: machine.version(), of_buckets: of_buckets.collect() }
                })),
                Err(error @ ObjectError::Unavailable(_)) => return Err(error),
                Err(_) => self.knows_versions = false,
            }
        }
        Ok(later)
    }

    fn buckets_of(&self, group: GroupId, replayed: Option<&Replayed>) -> Result<BTreeSet<BucketName>, ObjectError> {
        let found = || replayed.iter().flat_map(|replayed| replayed.replay.machine().buckets().keys());
        if self.request.buckets.is_empty() {
            return Ok(found().filter(|name| !is_unfinished(name)).cloned().collect());
        }
        let named = self.request.buckets.iter().filter(|name| group_of(name, self.head.groups) == group);
        let check = |name: &BucketName| {
            found().find(|found| *found == name).cloned().ok_or_else(|| {
                refused(format!(
                    "there was no bucket {:?} at {}: if it was dropped, give an earlier time with --at",
                    name.as_str(),
                    format_time(replayed.map_or(self.head.manifest.written_ms, |replayed| replayed.time_ms))
                ))
            })
        };
        named.map(check).collect()
    }
}

fn send(output: Output<'_>, parts: impl IntoIterator<Item = Bytes>) -> Result<(), ObjectError> {
    parts.into_iter().try_for_each(output).continue_value().ok_or_else(interrupted)
}

fn describe_step(ClockStep { after_ms, by_ms }: ClockStep) -> String {
    let size = humantime::format_duration(Duration::from_secs((by_ms.unsigned_abs() + 500) / 1_000));
    format!(
        "the cluster's clocks were set {} by {size} after {}, so the restored moment may be off by as much: check the data",
        if by_ms < 0 { "back" } else { "forward" },
        format_time(after_ms)
    )
}
