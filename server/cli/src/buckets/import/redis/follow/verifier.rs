//! Compares the buckets with the source while the programs still run, and copies the keys again that differ.
//!
//! It compares all keys once, in the background, and each [suspect](super::suspects) soon after its change. So only the
//! keys of the last moment are left for the cutover.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::DeleteOp;
use drey_client::proto::op::Op;
use drey_client::{Bucket, Error, Scan};
use drey_core::name::Key;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::barriers::scan_of;
use super::claims::cannot_import;
use super::replay::Replay;
use super::suspects::Suspect;
use crate::buckets::import::compare::{Comparison, Difference, OF_DREY, Times};
use crate::buckets::import::redis::link::{Link, Server};
use crate::buckets::import::redis::scan::Scanner;
use crate::buckets::import::redis::topology::Topology;
use crate::buckets::import::{BATCH_ROWS_MAX, Losses, copy_with};
use crate::{Context, Failure};

const KEYS_PER_STEP: usize = 2_000;
/// After a step with fewer keys, the source gets a rest: a busy key would otherwise be read all the time.
const REST_MIN: Duration = Duration::from_millis(500);
const REST_PER_WORK: u32 = 4;

#[derive(Default)]
pub(super) struct Verifier {
    /// The databases of which all keys are still to be compared.
    unscanned: VecDeque<u32>,
    scan: Option<Scanning>,
    /// How often it has begun to compare all keys of this copy.
    pub scans: u32,
    /// The suspects of a step, until it has succeeded.
    taken: Vec<Suspect>,
    rests_until: Option<Instant>,
    /// How long the last full step took.
    step_time: Duration,
    /// Keys that still differed after they were copied again, and how.
    unequal: BTreeMap<Suspect, String>,
    pub copied_again: u64,
    /// Those of them that the expiry of fields does not explain.
    pub changed: u64,
    pub losses: Losses,
}

/// The comparison of a whole database.
enum Scanning {
    Running(JoinHandle<Result<Result<Comparison, Error>, Failure>>),
    Done(Comparison),
}

impl Drop for Scanning {
    fn drop(&mut self) {
        if let Scanning::Running(task) = self {
            task.abort();
        }
    }
}

impl Verifier {
    /// Returns whether only the suspects are left.
    pub(super) fn has_scanned(&self, replay: &Replay) -> bool {
        replay.suspects.are_listed && self.unscanned.is_empty()
    }

    /// Returns about how long the suspects would take.
    pub(super) fn backlog(&self, replay: &Replay) -> Duration {
        self.step_time * (replay.suspects.len() / KEYS_PER_STEP) as u32
    }

    /// Returns whether it has found something to do.
    pub(super) async fn step(&mut self, replay: &mut Replay<'_>, source: &Topology) -> Result<bool, Failure> {
        let has_scanned = self.continue_scan(replay, source).await?;
        let began = Instant::now();
        let is_urgent = replay.suspects.is_cutover || replay.suspects.len() >= KEYS_PER_STEP;
        if self.taken.is_empty() && (is_urgent || Some(began) >= self.rests_until) {
            self.taken = replay.suspects.take(KEYS_PER_STEP);
        }
        if self.taken.is_empty() {
            return Ok(has_scanned);
        }
        self.verify_taken(replay, source).await?;
        if std::mem::take(&mut self.taken).len() == KEYS_PER_STEP {
            self.step_time = began.elapsed();
        }
        self.rests_until = Some(Instant::now() + REST_MIN.max(REST_PER_WORK * began.elapsed()));
        Ok(true)
    }

    /// Lets the cutover look again at the keys that would make it fail. They may have been deleted since.
    pub(super) fn doubt_findings(&mut self, replay: &mut Replay) {
        self.unequal.keys().for_each(|suspect| replay.suspects.add(suspect.clone()));
        for key in self.losses.take_keys() {
            replay.claims.targets.keys().for_each(|database| replay.suspects.add((*database, key.clone())));
        }
    }

    /// Compares all keys that are left.
    pub(super) async fn finish(&mut self, replay: &mut Replay<'_>, source: &Topology) -> Result<(), Failure> {
        while !self.has_scanned(replay) || replay.suspects.len() + self.taken.len() > 0 {
            if !self.step(replay, source).await? {
                tokio::time::sleep(super::IDLE_PAUSE).await;
            }
            // A program that still writes would make this endless.
            replay.quiet.allows_switch(replay.writes, Instant::now())?;
        }
        Ok(())
    }

    /// The two sides of a scan are of different moments, so its differences are only suspects.
    async fn continue_scan(&mut self, replay: &mut Replay<'_>, source: &Topology) -> Result<bool, Failure> {
        if !std::mem::replace(&mut replay.suspects.are_listed, true) {
            self.unscanned = replay.claims.targets.keys().copied().collect();
            self.scan = None;
            self.scans += 1;
            self.losses = Losses::default();
            self.unequal.clear();
        }
        let Some(&database) = self.unscanned.front() else { return Ok(false) };
        let bucket = &replay.claims.targets[&database].bucket;
        let begin = || Scanning::Running(tokio::spawn(scan(source.primaries.clone(), database, bucket.clone())));
        match self.scan.get_or_insert_with(begin) {
            Scanning::Running(task) if task.is_finished() => {
                let scanned = task.await;
                self.scan = None;
                let scanned = scanned.map_err(std::io::Error::from)??;
                let comparison =
                    scanned.map_err(|error| cannot_import(replay.claims.context, bucket.name(), &error))?;
                self.scan = Some(Scanning::Done(comparison));
            }
            Scanning::Done(comparison) if replay.suspects.has_room() => match comparison.next_differences()? {
                Some(differences) => differences.into_iter().for_each(|it| replay.suspects.add((database, it.key))),
                None => {
                    self.losses.merge(std::mem::take(&mut comparison.losses));
                    self.unscanned.pop_front();
                    self.scan = None;
                }
            },
            Scanning::Running(_) | Scanning::Done(_) => return Ok(false),
        }
        Ok(true)
    }

    async fn verify_taken(&mut self, replay: &mut Replay<'_>, source: &Topology) -> Result<(), Failure> {
        let mut by_database = BTreeMap::<u32, Vec<Bytes>>::new();
        for suspect in &self.taken {
            self.unequal.remove(suspect);
            by_database.entry(suspect.0).or_default().push(suspect.1.clone());
        }
        for (database, keys) in by_database {
            let differences = self.differences(replay, source, database, keys).await?;
            if differences.is_empty() {
                continue;
            }
            // A source that has restarted without its data must not take the copy with it.
            source.refreshed()?;
            mend(replay, source, database, &differences).await?;
            self.copied_again += differences.len() as u64;
            // Further fields can expire between any two reads.
            let lasting = differences.into_iter().filter(|difference| !difference.has_expiring_fields);
            let keys: Vec<Bytes> = lasting.map(|difference| difference.key).collect();
            self.changed += keys.len() as u64;
            for difference in self.differences(replay, source, database, keys).await? {
                self.unequal.insert((database, difference.key.clone()), difference.to_string());
            }
        }
        if self.unequal.len() > KEYS_PER_STEP { self.check_equal() } else { Ok(()) }
    }

    pub(super) fn check_equal(&self) -> Result<(), Failure> {
        let Some(first) = self.unequal.values().next() else { return Ok(()) };
        let why = format!("keys that still differ, as when a program writes to Redis: {}", self.unequal.len());
        Err(super::not_switched(&why).and_because(&format!("the first is {first}")))
    }

    /// Returns the keys that differ, and that no command has changed until the source was read.
    async fn differences(
        &mut self,
        replay: &mut Replay<'_>,
        source: &Topology,
        database: u32,
        mut keys: Vec<Bytes>,
    ) -> Result<Vec<Difference>, Failure> {
        let mut comparison = Comparison::new(Times::Equal);
        for (origin, keys) in source.by_primary(keys.iter().cloned()) {
            let link = source.primaries[usize::from(origin)].connect_to(database)?;
            comparison.add_rows(&mut Scanner::of_keys(link, database, keys), origin, |_| true)?;
        }
        self.losses.merge(std::mem::take(&mut comparison.losses));
        keys.retain(|key| Key::new(key.clone()).is_ok());
        add_copies(&mut comparison, replay.claims.context, &replay.claims.targets[&database].bucket, keys).await?;
        let mut differences = Vec::new();
        while let Some(further) = comparison.next_differences()? {
            differences.extend(further);
        }
        if !differences.is_empty() {
            replay.suspects.doubts = differences.iter().map(|it| (database, it.key.clone())).collect();
            replay.catch_up().await?;
            differences.retain(|it| replay.suspects.doubts.remove(&(database, it.key.clone())));
        }
        Ok(differences)
    }
}

/// Reads all keys of a database and of its bucket. The source is read on a thread, which ends with this future.
async fn scan(primaries: Vec<Server>, database: u32, bucket: Bucket) -> Result<Result<Comparison, Error>, Failure> {
    let (sender, receiver) = oneshot::channel();
    let read = move || {
        let mut comparison = Comparison::new(Times::Equal);
        let read = Scanner::new(&primaries, database)
            .and_then(|mut rows| comparison.add_rows(&mut rows, 0, |_| !sender.is_closed()));
        drop(sender.send(read.map(|()| comparison)));
    };
    let started = std::thread::Builder::new().name("drey-compare".to_owned()).spawn(read);
    started.map_err(|error| Failure::local("cannot start a thread", &error))?;
    let mut comparison = receiver.await.map_err(std::io::Error::other)??;
    Ok(comparison.add_scan(&bucket, Scan::all().elements()).await?.map(|()| comparison))
}

/// Adds drey's side of some keys. Pipelines of Redis commands are fastest. Scans also work with elements of any size,
/// and during a failover.
async fn add_copies(
    comparison: &mut Comparison,
    context: &Context,
    bucket: &Bucket,
    keys: Vec<Bytes>,
) -> Result<(), Failure> {
    let pipelined = context.redis_connection().into_stream(bucket.name()).and_then(|stream| {
        let link = Link { server: Server::default(), stream };
        comparison.add_rows(&mut Scanner::of_keys(link, 0, keys.clone()), OF_DREY, |_| true)
    });
    if pipelined.is_ok() && comparison.losses.count() == 0 {
        return Ok(());
    }
    for key in keys {
        let scanned = comparison.add_scan(bucket, scan_of(&key)).await?;
        scanned.map_err(|error| cannot_import(context, bucket.name(), &error))?;
    }
    Ok(())
}

/// A command that changes one of these keys meanwhile is repeated on its new copy, and makes it a suspect again.
async fn mend(
    replay: &Replay<'_>,
    source: &Topology,
    database: u32,
    differences: &[Difference],
) -> Result<(), Failure> {
    let context = replay.claims.context;
    let writer = replay.claims.targets[&database].writer(false);
    let (present, missing): (Vec<_>, Vec<_>) = differences.iter().partition(|difference| difference.origin.is_some());
    for missing in missing.chunks(BATCH_ROWS_MAX) {
        let deletes = missing.iter().map(|difference| Op::Delete(DeleteOp { key: difference.key.clone() }));
        writer.apply(deletes).await.map_err(|error| cannot_import(context, writer.bucket.name(), &error))?;
    }
    for (origin, keys) in source.by_primary(present.iter().map(|difference| difference.key.clone())) {
        let link = source.primaries[usize::from(origin)].connect_to(database)?;
        copy_with(context, writer.clone(), &mut Scanner::of_keys(link, database, keys), 0).await?;
    }
    Ok(())
}
