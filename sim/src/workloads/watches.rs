//! A workload that watches buckets. Each client keeps a copy of a part of a bucket: it scans the
//! keys once, and then applies the changes that it reads from one node after the other. From time
//! to time, it scans the keys again.
//!
//! The changes up to the version of a scan must turn the copy into what the scan shows. All nodes
//! must report the same changes of a version. A node that lacks some changes must say so.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::collection::Summary;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Change, ChangeKind, Changes, ChangesRead, Entry, Operation, Page, ReadMode, ReadOp, Reply};
use drey_core::placement::group_of;
use drey_core::{Error, GroupId, Version};

use super::{
    Answer, Context, ReplyOrigin, Request, Workload, backups, collections, history, owned_buckets, unexpected_reply,
};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::keyspace::Keyspace;

/// The invariant that this workload checks.
pub const INVARIANT: &str = "a watch returns every change once, in order";

/// The workload.
pub struct Watches {
    rng: Rng,
    groups: u32,
    nodes: usize,
    /// Buckets of other workloads, which are emptied, dropped, or restored from archives.
    others: Vec<BucketName>,
    watchers: Vec<Watcher>,
    /// The changes of each version that a watcher of a whole bucket has received.
    reported: BTreeMap<(BucketName, Version), Vec<Reported>>,
}

/// The key of a change, and its new value.
type Reported = (Option<Bytes>, Option<Bytes>);

/// A client with its copy of the keys.
struct Watcher {
    bucket: BucketName,
    range: KeyRange,
    /// The host that it asks.
    host: usize,
    copy: BTreeMap<Bytes, Entry>,
    /// The first version that the copy lacks. None: there is no copy.
    next: Option<Version>,
    /// A scan to which the copy will be compared once it has the same version.
    scanned: Option<Page>,
    /// Whether the client is waiting for a scan.
    is_scanning: bool,
}

impl Watches {
    /// Creates the workload.
    pub fn new(plan: &Plan, keyspace: &Keyspace) -> Watches {
        let mut workload = Watches {
            rng: Rng::stream(plan.seed, "watches", 0),
            groups: plan.groups,
            nodes: plan.nodes,
            others: (0..plan.workloads.owned_buckets)
                .map(|client| owned_buckets::bucket(client, 0))
                .chain((1..plan.workloads.backups).map(|client| backups::restored(client - 1)))
                .chain(plan.mix().history.then(history::changing_bucket))
                .chain(plan.mix().collections.then(collections::bucket))
                .collect(),
            watchers: Vec::new(),
            reported: BTreeMap::new(),
        };
        workload.watchers = (0..plan.workloads.watches).map(|_| workload.start(keyspace)).collect();
        workload
    }

    /// Starts a watch of another part of a bucket. Some buckets are emptied and dropped meanwhile.
    fn start(&mut self, keyspace: &Keyspace) -> Watcher {
        let mut buckets: Vec<&BucketName> = keyspace.buckets.iter().collect();
        buckets.extend(keyspace.latest_own_buckets().take(buckets.len()));
        if !self.others.is_empty() && self.rng.chance(500) {
            buckets = self.others.iter().collect();
        }
        let bucket = self.rng.pick(&buckets).to_owned().clone();
        let prefixes = ["", "", "key-", "key-1"];
        let prefix = Bytes::from_static(self.rng.pick(&prefixes).as_bytes());
        let range = if prefix.is_empty() { Ok(KeyRange::default()) } else { KeyRange::prefix(prefix) };
        Watcher {
            bucket,
            range: range.expect("a good prefix"),
            host: self.rng.between(1, self.nodes as u64) as usize,
            copy: BTreeMap::new(),
            next: None,
            scanned: None,
            is_scanning: false,
        }
    }

    fn compare_reported(&mut self, client: usize, changes: &[Change]) -> Result<(), Violation> {
        let watcher = &self.watchers[client];
        if watcher.range != KeyRange::default() {
            return Ok(());
        }
        for of_version in changes.chunk_by(|one, next| one.version == next.version) {
            let reported = of_version.iter().map(|change| {
                let value = match &change.kind {
                    ChangeKind::Put(entry) => Some(entry.value.clone()),
                    _ => None,
                };
                (change.key().cloned(), value)
            });
            let reported: Vec<_> = reported.collect();
            let version = (watcher.bucket.clone(), of_version[0].version);
            let before = self.reported.entry(version).or_insert_with(|| reported.clone());
            if *before != reported {
                return Err(Violation::new(
                    INVARIANT,
                    format!("{before:?} became {reported:?} in {:?}", watcher.bucket),
                ));
            }
        }
        Ok(())
    }
}

impl Watcher {
    fn group(&self, groups: u32) -> GroupId {
        group_of(&self.bucket, groups)
    }

    /// Takes the next changes.
    fn apply(&mut self, from: Version, found: &Changes) -> Result<(), Violation> {
        let violation = |seen: String| Err(Violation::new(INVARIANT, seen));
        let mut last = from;
        for change in &found.changes {
            if change.version < last || change.version >= found.next {
                return violation(format!("changes from {from} on are not in order: {found:?}"));
            }
            last = change.version;
        }
        if found.next < from {
            return violation(format!("a watch from {from} goes back: {found:?}"));
        }
        for change in &found.changes {
            self.compare_if_due(change.version)?;
            match &change.kind {
                ChangeKind::Put(entry) => drop(self.copy.insert(entry.key.clone(), entry.clone())),
                ChangeKind::Delete(key) | ChangeKind::Expire(key) => drop(self.copy.remove(key)),
                ChangeKind::Clear | ChangeKind::Drop => self.copy.clear(),
            }
        }
        self.compare_if_due(found.next)?;
        self.next = Some(found.next);
        Ok(())
    }

    /// Compares the copy with the scan if it has all changes that the scan has. `next` is the first
    /// version that the copy lacks.
    fn compare_if_due(&mut self, next: Version) -> Result<(), Violation> {
        let Some(page) = self.scanned.take_if(|page| page.version < next) else { return Ok(()) };
        let known = |entry: &Entry| {
            // Only a watcher learns the event of a collection.
            let summary = entry.collection().map(|summary| Summary::new(summary.kind, summary.len, summary.bytes));
            (entry.key.clone(), entry.version, summary.map_or(entry.value.clone(), |summary| summary.to_value()))
        };
        let scanned: Vec<_> = page.entries.iter().map(known).collect();
        // A scan omits expired keys, which are removed a little later.
        let is_listed = |entry: &&Entry| {
            entry.ttl_ms.is_none() || page.entries.binary_search_by(|listed| listed.key.cmp(&entry.key)).is_ok()
        };
        let copied: Vec<_> = self.copy.values().filter(is_listed).map(known).collect();
        if scanned == copied {
            return Ok(());
        }
        let seen = format!("a scan of {:?} at {} shows {scanned:?}, and a watch {copied:?}", self.bucket, page.version);
        Err(Violation::new(INVARIANT, seen))
    }
}

impl Workload for Watches {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        // A slow watcher.
        if self.rng.chance(200) {
            return None;
        }
        if self.rng.chance(20) {
            self.watchers[client] = self.start(context.keyspace);
        }
        if self.rng.chance(100) {
            self.watchers[client].host = self.rng.between(1, self.nodes as u64) as usize;
        }
        let compares = self.rng.chance(250);
        let bytes_max = *self.rng.pick(&[1, 1_000, 1_000_000]);
        let (waits, with_previous) = (self.rng.chance(900), self.rng.chance(200));
        let watcher = &mut self.watchers[client];
        let group = watcher.group(self.groups);
        let (bucket, range) = (watcher.bucket.clone(), watcher.range.clone());
        watcher.is_scanning = watcher.next.is_none() || (compares && watcher.scanned.is_none());
        if watcher.is_scanning {
            let scan = ReadOp::Scan { bucket, range, limit: 0, reverse: false, keys_only: false };
            return Some(Request::any(Operation::Read(group, ReadMode::Linearizable, scan)));
        }
        let read = ChangesRead { bucket, range, from: watcher.next, waits, with_previous, bytes_max };
        let operation = Operation::Read(group, ReadMode::Local, ReadOp::changes(Box::new(read)));
        Some(Request { operation, host: Some(watcher.host) })
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let watcher = &mut self.watchers[client];
        match (answer, watcher.next) {
            (Answer::Refused | Answer::Unknown, _) => Ok(()),
            (Answer::Error(Error::BucketNotFound(_)), _) => {
                self.watchers[client] = self.start(context.keyspace);
                Ok(())
            }
            (Answer::Reply(Reply::Page(page)), _) if page.next.is_some() => {
                self.watchers[client] = self.start(context.keyspace);
                Ok(())
            }
            (Answer::Reply(Reply::Page(page)), Some(next)) if watcher.is_scanning => {
                watcher.scanned = Some(page.clone());
                if page.version.0 + 1 < next.0 {
                    let seen = format!("a watch was at {next} before a scan had {}", page.version);
                    return Err(Violation::new(INVARIANT, seen));
                }
                watcher.compare_if_due(next)
            }
            (Answer::Reply(Reply::Page(page)), None) if watcher.is_scanning => {
                watcher.copy = page.entries.iter().map(|entry| (entry.key.clone(), entry.clone())).collect();
                watcher.next = Some(Version(page.version.0 + 1));
                Ok(())
            }
            (Answer::Reply(Reply::ChangesForgotten { first }), Some(next)) if *first > next => {
                self.watchers[client] = self.start(context.keyspace);
                Ok(())
            }
            (Answer::Reply(Reply::Changes(changes)), Some(next)) if !watcher.is_scanning => {
                watcher.apply(next, changes)?;
                self.compare_reported(client, &changes.changes)
            }
            (answer, next) => Err(unexpected_reply(format!("a watch from {next:?}"), answer)),
        }
    }
}
