//! A workload that backs up a bucket and restores it, as `drey backup` does. The first client
//! writes all keys of a bucket in one batch, again and again, each time with another number. The
//! others archive the bucket, and restore it as another bucket some time later, which replaces the
//! one that they restored before.
//!
//! An archive shows the bucket at one moment: all its keys have the same number. A restored bucket
//! has exactly these keys, with higher versions, and they expire when the archived ones would
//! have.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::archive::{ArchivedBucket, Reader, Record, Source, Writer, last_possible_version, restoring_batches};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, Command, Entry, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;
use drey_core::unfinished_buckets::unfinished_names;
use drey_core::{GroupId, Version};

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::checkers::expiry::LATE_AFTER_FAULTS_MS_MAX;
use crate::plan::Plan;
use crate::rng::Rng;

const INVARIANT: &str = "a restored bucket is the archived one";
const KEYS: usize = 24;
/// One in this many keys has a TTL.
const TIMED_EVERY: usize = 3;
const TTL_MS: u64 = 120_000;
/// How long an archive is kept before it is restored: longer than an expiry may be late.
const KEPT_MS: u64 = LATE_AFTER_FAULTS_MS_MAX + 5_000;
/// How many writes a busy cluster could have made in that time.
const WRITES_SINCE: u64 = 100 * KEPT_MS;
/// How often a client restores an archive.
const RESTORES: usize = 3;
/// The writer writes in one of this many turns, on average.
const WRITES_EVERY: u64 = 4;

/// The workload.
pub struct Backups {
    rng: Rng,
    groups: u32,
    source: BucketName,
    /// The number that was written last.
    written: u64,
    /// Whether TTLs can be compared, because all wall clocks are right.
    is_timed: bool,
    readers: Vec<Backup>,
}

/// A client with its archive.
#[derive(Default)]
struct Backup {
    restores: usize,
    step: Step,
    called_ms: u64,
}

#[derive(Default)]
enum Step {
    #[default]
    Read,
    SkipVersions(Archive),
    Create(Archive),
    /// The remaining batches in reverse order.
    Write(Archive, Vec<Vec<BatchOp>>),
    Rename(Archive),
    Compare(Archive),
}

struct Archive {
    bytes: Vec<u8>,
    /// The highest version of its keys.
    version: Version,
    read_ms: u64,
    /// How long the keys were in transit from the old bucket and to the new one. Their TTLs may not
    /// have counted meanwhile.
    in_transit_ms: u64,
    /// When the restoring writes were created.
    restored_ms: u64,
    /// The version of the write that created the restored bucket.
    created_version: Version,
}

impl Backups {
    /// Creates the workload.
    pub fn new(plan: &Plan) -> Backups {
        Backups {
            rng: Rng::stream(plan.seed, "backups", 0),
            groups: plan.groups,
            source: BucketName::new("backed-up").expect("a good name"),
            written: 0,
            is_timed: plan.wall_clocks_every_ms == 0,
            readers: (1..plan.workloads.backups).map(|_| Backup::default()).collect(),
        }
    }

    fn write(&mut self) -> Option<Request> {
        if !self.rng.chance(1_000 / WRITES_EVERY as u32) {
            return None;
        }
        if self.written == 0 {
            return Some(write_to(&self.source, create()));
        }
        let value = Bytes::copy_from_slice(&self.written.to_le_bytes());
        let put = |number: usize| BatchOp::Put {
            key: key(number),
            value: value.clone(),
            ttl_ms: number.is_multiple_of(TIMED_EVERY).then_some(TTL_MS),
        };
        Some(write_to(&self.source, Write::Batch { ops: (0..KEYS).map(put).collect() }))
    }

    /// Returns the name that a restored bucket has until it is complete.
    fn unfinished(&self, client: usize) -> BucketName {
        let mut names = unfinished_names(&restored(client), self.groups);
        names.nth(self.readers[client].restores).expect("there are many")
    }

    fn read(&self, bucket: BucketName) -> Request {
        let group: GroupId = group_of(&bucket, self.groups);
        let (range, limit, reverse, keys_only) = (KeyRange::default(), 0, false, false);
        let scan = ReadOp::Scan { bucket, range, limit, reverse, keys_only };
        Request::any(Operation::Read(group, ReadMode::Linearizable, scan))
    }

    /// Creates an archive of these entries.
    fn archive(&self, entries: &[Entry], context: &Context<'_>, called_ms: u64) -> Result<Archive, Violation> {
        let number = |entry: &Entry| entry.value.clone();
        if entries.iter().any(|entry| number(entry) != number(&entries[0])) {
            return Err(Violation::new(INVARIANT, format!("these entries are of more than one moment: {entries:?}")));
        }
        let (mut writer, start) = Writer::start(&Source::default());
        let bucket = ArchivedBucket {
            name: self.source.clone(),
            created_ms: 0,
            version: Default::default(),
            default_ttl_ms: None,
            max_bytes: None,
        };
        let blocks = [start, writer.bucket(&bucket), writer.page(context.ms, entries), writer.end_bucket()];
        let bytes = [blocks.concat(), writer.end().to_vec()].concat();
        Ok(Archive {
            bytes,
            version: entries.iter().map(|entry| entry.version).max().unwrap_or_default(),
            read_ms: context.ms,
            in_transit_ms: context.ms - called_ms,
            restored_ms: 0,
            created_version: Version(0),
        })
    }

    fn compare(&self, archive: &Archive, found: &[Entry], now_ms: u64) -> Result<(), Violation> {
        let differs = |seen: String| Err(Violation::new(INVARIANT, seen));
        let archived: BTreeMap<Bytes, Entry> =
            read(archive)?.into_iter().map(|entry| (entry.key.clone(), entry)).collect();
        let lasting = archived.values().filter(|entry| entry.ttl_ms.is_none()).count();
        let found_lasting = found.iter().filter(|entry| entry.ttl_ms.is_none()).count();
        if lasting != found_lasting {
            return differs(format!("{found_lasting} keys last, and not {lasting}"));
        }
        for entry in found {
            let Some(before) = archived.get(&entry.key).filter(|before| before.value == entry.value) else {
                return differs(format!("{entry:?} is not in the archive"));
            };
            if entry.version.0 <= before.version.0 + WRITES_SINCE {
                return differs(format!("{entry:?} has a version that may have followed {before:?}"));
            }
            let expires_ms = |entry: &Entry, at_ms: u64| entry.ttl_ms.map(|ttl_ms| at_ms + ttl_ms);
            let latest_ms = expires_ms(before, archive.read_ms + archive.in_transit_ms + LATE_AFTER_FAULTS_MS_MAX);
            if self.is_timed && expires_ms(entry, now_ms) > latest_ms {
                return differs(format!(
                    "at {now_ms} ms, {entry:?} lives for longer than {before:?} of {} ms",
                    archive.read_ms
                ));
            }
        }
        Ok(())
    }
}

impl Workload for Backups {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let Some(client) = client.checked_sub(1) else { return self.write() };
        let now_ms = context.ms;
        let backup = &mut self.readers[client];
        if let Step::SkipVersions(archive) = &backup.step
            && now_ms < archive.read_ms + KEPT_MS
        {
            return None;
        }
        backup.called_ms = now_ms;
        let unfinished = self.unfinished(client);
        Some(match &self.readers[client].step {
            Step::Read => self.read(self.source.clone()),
            Step::SkipVersions(archive) => {
                let last = last_possible_version(archive.version, now_ms - archive.read_ms);
                write_to(&unfinished, Write::SkipVersions { last })
            }
            Step::Create(_) => write_to(&unfinished, create()),
            Step::Write(_, batches) => write_to(&unfinished, Write::Batch { ops: batches.last()?.clone() }),
            Step::Rename(archive) => {
                let (to, created_version) = (restored(client), archive.created_version);
                write_to(&unfinished, Write::RenameBucket { to, created_version, replace: true })
            }
            Step::Compare(_) => self.read(restored(client)),
        })
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let Some(client) = client.checked_sub(1) else {
            return match answer.before_buckets() {
                Answer::Reply(Reply::Created { .. } | Reply::Batch { .. }) | Answer::Unknown => {
                    self.written += 1;
                    Ok(())
                }
                Answer::Refused => Ok(()),
                answer => Err(unexpected_reply("a write to be backed up", answer)),
            };
        };
        let called_ms = self.readers[client].called_ms;
        let step = std::mem::take(&mut self.readers[client].step);
        // Requests without a reply are repeated. All of them only set or read keys.
        self.readers[client].step = match (step, answer.before_buckets()) {
            (step, Answer::Refused | Answer::Unknown) => step,
            (Step::Read, Answer::Reply(Reply::Page(page))) if page.entries.is_empty() => Step::Read,
            (Step::Read, Answer::Reply(Reply::Page(page))) => {
                Step::SkipVersions(self.archive(&page.entries, context, called_ms)?)
            }
            (Step::SkipVersions(archive), Answer::Reply(Reply::Done)) => Step::Create(archive),
            (Step::Create(mut archive), Answer::Reply(Reply::Created { bucket, .. })) => {
                (archive.restored_ms, archive.created_version) = (context.ms, bucket.created_version);
                let batches = restoring_batches(read(&archive)?, context.ms - archive.read_ms, false);
                let batches = batches.map_err(|error| Violation::new(INVARIANT, error.to_string()))?;
                Step::Write(archive, batches.into_iter().map(|batch| batch.ops).rev().collect())
            }
            (Step::Write(mut archive, mut batches), Answer::Reply(Reply::Batch { .. })) => {
                batches.pop();
                if batches.is_empty() {
                    archive.in_transit_ms += context.ms - archive.restored_ms;
                    Step::Rename(archive)
                } else {
                    Step::Write(archive, batches)
                }
            }
            (Step::Rename(archive), Answer::Reply(Reply::Created { .. })) => Step::Compare(archive),
            (Step::Compare(archive), Answer::Reply(Reply::Page(page))) => {
                self.compare(&archive, &page.entries, called_ms)?;
                let backup = &mut self.readers[client];
                backup.restores += 1;
                // The next restore of the same archive replaces the bucket of this one.
                if backup.restores.is_multiple_of(RESTORES) { Step::Read } else { Step::Create(archive) }
            }
            (_, answer) => return Err(unexpected_reply("a step of a backup", answer)),
        };
        Ok(())
    }
}

/// Returns the bucket that a client restores again and again.
pub fn restored(client: usize) -> BucketName {
    BucketName::new(format!("restored-{client}")).expect("a good name")
}

/// Returns the entries of an archive.
fn read(archive: &Archive) -> Result<Vec<Entry>, Violation> {
    let unreadable = |error: drey_core::archive::ArchiveError| Violation::new(INVARIANT, error.to_string());
    let mut reader = Reader::new(&archive.bytes[..]).map_err(unreadable)?;
    let mut found = Vec::new();
    while let Some(record) = reader.next().map_err(unreadable)? {
        if let Record::Entries { entries, .. } = record {
            found.extend(entries);
        }
    }
    Ok(found)
}

fn write_to(bucket: &BucketName, write: Write) -> Request {
    Request::any(Operation::Write(Command { bucket: bucket.clone(), id: None, write }))
}

fn create() -> Write {
    Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 }
}

fn key(number: usize) -> Key {
    Key::new(format!("key-{number:02}")).expect("a good key")
}
