//! A workload in which each client has a bucket to itself. No one else writes to it, so its owner
//! knows every key, and when it expires. Keys with a TTL are overwritten, renewed, incremented,
//! appended to, replaced and deleted. The bucket may have a default TTL, and is emptied, dropped
//! and created again. Every reply is checked as it arrives, without a search.
//!
//! If the outcome of a write is unknown, the owner knows nothing about its key or bucket any more,
//! and uses another one instead.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, Command, Entry, OpResult, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::checkers::expiry::{BACK, EARLY, LATE, LATE_AFTER_FAULTS_MS_MAX, WALL_CLOCK_SKEW_MS_MAX};
use crate::plan::Plan;
use crate::rng::Rng;

/// The invariant that this workload checks.
const OWNED: &str = "an owner finds what it wrote";
/// The number of keys in a bucket.
const KEYS: usize = 5;
/// The shortest and the longest TTL.
const TTL_MS: (u64, u64) = (200, 4_000);
/// Longer values are not appended to, because all values must stay numbers.
const DIGITS_MAX: usize = 12;

/// The workload.
pub struct OwnedBuckets {
    rng: Rng,
    groups: u32,
    owners: Vec<Owner>,
}

struct Owner {
    bucket: BucketName,
    /// The number of buckets so far.
    buckets: usize,
    /// The bucket's default TTL. `None`: the bucket does not exist.
    made: Option<Option<u64>>,
    /// The current names of the keys.
    keys: [usize; KEYS],
    /// The number of names so far.
    names: usize,
    /// The existing keys by name.
    known: BTreeMap<usize, KeyState>,
    asked: Option<(Step, u64)>,
}

/// The state of a key. Reports of failures contain the `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyState {
    value: String,
    version: u64,
    /// When it expires. `None`: never.
    lifetime: Option<Lifetime>,
}

/// The TTL of a key. It cannot expire before `from_ms`, and must have expired by `until_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lifetime {
    ttl_ms: u64,
    from_ms: u64,
    until_ms: u64,
}

#[derive(Clone, Debug)]
enum Step {
    Create(Option<u64>),
    Drop,
    Clear,
    /// A put by itself.
    Put(usize, String),
    /// A change in a batch, between two reads of the same key.
    Change(usize, Change),
    Read(usize),
    Scan,
}

#[derive(Clone, Debug)]
enum Change {
    Put(String, Option<u64>),
    Increment(i64),
    Append(String),
    Replace(String),
    Expire(Option<u64>),
    Delete,
    /// Deletes a range that contains only the key.
    DeleteRange,
}

impl OwnedBuckets {
    /// Creates the workload.
    pub fn new(plan: &Plan) -> OwnedBuckets {
        let owners = (0..plan.workloads.owned_buckets).map(Owner::new).collect();
        OwnedBuckets { rng: Rng::stream(plan.seed, "owners", 0), groups: plan.groups, owners }
    }

    fn draw(&mut self, client: usize) -> Step {
        let (rng, owner) = (&mut self.rng, &self.owners[client]);
        if owner.made.is_none() {
            return Step::Create(rng.chance(400).then(|| rng.between(TTL_MS.0, TTL_MS.1)));
        }
        let key = *rng.pick(&owner.keys);
        match rng.below(100) {
            0 | 1 => Step::Drop,
            2..=4 => Step::Clear,
            5..=14 => Step::Scan,
            15..=34 => Step::Read(key),
            35..=44 => Step::Put(key, number(rng)),
            _ => Step::Change(key, draw_change(owner.known.get(&key), rng)),
        }
    }

    fn operation(&self, client: usize, step: &Step) -> Operation {
        let bucket = self.owners[client].bucket.clone();
        let read = |read| Operation::Read(group_of(&bucket, self.groups), ReadMode::Linearizable, read);
        let range = KeyRange::default();
        let write = match step {
            Step::Read(key) => return read(ReadOp::get(bucket.clone(), named(*key))),
            Step::Scan => {
                let scan = ReadOp::Scan { bucket: bucket.clone(), range, limit: 0, reverse: false, keys_only: false };
                return read(scan);
            }
            Step::Create(default_ttl_ms) => Write::CreateBucket {
                default_ttl_ms: *default_ttl_ms,
                max_bytes: None,
                if_not_exists: false,
                created_ms: 1,
            },
            Step::Drop => Write::DropBucket { created_version: None },
            Step::Clear => Write::DeleteRange { range, return_keys: false, in_steps: false },
            Step::Put(key, value) => Write::Put {
                key: named(*key),
                value: value.clone().into(),
                ttl_ms: None,
                condition: None,
                return_previous: false,
            },
            Step::Change(key, change) => {
                let look = BatchOp::Get { key: named(*key) };
                Write::Batch { ops: vec![look.clone(), change.op(named(*key)), look] }
            }
        };
        Operation::Write(Command { bucket, id: None, write })
    }
}

fn draw_change(known: Option<&KeyState>, rng: &mut Rng) -> Change {
    let mut ttl_ms = |of: u32| rng.chance(of).then(|| rng.between(TTL_MS.0, TTL_MS.1));
    let (put_ms, expire_ms) = (ttl_ms(800), ttl_ms(850));
    let is_long = known.is_some_and(|known| known.value.len() > DIGITS_MAX);
    match rng.below(11) {
        0..=2 => Change::Put(number(rng), put_ms),
        _ if is_long => Change::Put(number(rng), put_ms),
        3 | 4 => Change::Increment(rng.between(1, 99) as i64),
        5 | 6 => Change::Append(number(rng)),
        7 => Change::Replace(number(rng)),
        8 => Change::Expire(expire_ms),
        9 => Change::DeleteRange,
        _ => Change::Delete,
    }
}

/// Returns the name of a client's bucket. Its first one has number 0.
pub fn bucket(client: usize, number: usize) -> BucketName {
    BucketName::new(format!("owned-{client}-{number}")).expect("a good name")
}

fn number(rng: &mut Rng) -> String {
    rng.between(1, 999).to_string()
}

fn named(key: usize) -> Key {
    Key::new(format!("{key:06}")).expect("a good key")
}

impl Change {
    fn op(&self, key: Key) -> BatchOp {
        match self.clone() {
            Change::Put(value, ttl_ms) => BatchOp::Put { key, value: value.into(), ttl_ms },
            Change::Increment(by) => BatchOp::Increment { key, by },
            Change::Append(value) => BatchOp::Append { key, value: value.into() },
            Change::Replace(value) => BatchOp::Replace { key, value: value.into() },
            Change::Expire(ttl_ms) => BatchOp::Expire { key, ttl_ms },
            Change::Delete => BatchOp::Delete { key },
            Change::DeleteRange => {
                let end = Bytes::from([key.as_bytes(), &b"\0"[..]].concat());
                let range = KeyRange::new(Some(key.as_bytes().clone()), Some(end)).expect("in order");
                BatchOp::DeleteRange { range, return_keys: true }
            }
        }
    }

    /// Returns the value after the change and its TTL from now on. `default_ms` is the bucket's
    /// default TTL.
    fn of(&self, before: Option<&Entry>, default_ms: Option<u64>) -> Option<(String, Option<u64>)> {
        let value = before.map(|entry| String::from_utf8_lossy(&entry.value).into_owned());
        let kept_ms = before.map_or(default_ms, |entry| entry.ttl_ms);
        match self {
            Change::Put(value, ttl_ms) => Some((value.clone(), ttl_ms.or(default_ms))),
            Change::Increment(by) => {
                let sum = value.map_or(Some(0), |value| value.parse::<i64>().ok())? + by;
                Some((sum.to_string(), kept_ms))
            }
            Change::Append(more) => Some((value.unwrap_or_default() + more, kept_ms)),
            Change::Replace(value) => Some((value.clone(), kept_ms)),
            Change::Expire(ttl_ms) => Some((value?, *ttl_ms)),
            Change::Delete | Change::DeleteRange => None,
        }
    }
}

impl Owner {
    fn new(client: usize) -> Owner {
        let mut owner = Owner {
            bucket: BucketName::DEFAULT,
            buckets: 0,
            made: None,
            keys: [0; KEYS],
            names: 0,
            known: BTreeMap::new(),
            asked: None,
        };
        owner.move_out(client);
        owner
    }

    /// Replaces the bucket, whose state is unknown.
    fn move_out(&mut self, client: usize) {
        self.bucket = bucket(client, self.buckets);
        self.buckets += 1;
        self.made = None;
        self.known.clear();
        self.keys = std::array::from_fn(|_| self.new_name());
    }

    fn new_name(&mut self) -> usize {
        self.names += 1;
        self.names
    }

    /// Replaces a key whose state is unknown.
    fn give_up(&mut self, key: usize) {
        self.known.remove(&key);
        let name = self.new_name();
        self.keys.iter_mut().filter(|known| **known == key).for_each(|known| *known = name);
    }

    /// Compares what a read found with the expected state of the key.
    fn found(&mut self, key: usize, found: Option<&Entry>, (called_ms, now_ms): (u64, u64)) -> Result<(), Violation> {
        let known = self.known.get(&key);
        let broken =
            |invariant| Err(Violation::new(invariant, format!("{}/{key}: {found:?} of {known:?}", self.bucket)));
        match (known, found) {
            (None, None) => Ok(()),
            (None, Some(_)) => broken(BACK),
            (Some(KeyState { lifetime, .. }), None) => {
                if lifetime.is_none_or(|lifetime| now_ms + WALL_CLOCK_SKEW_MS_MAX < lifetime.from_ms) {
                    return broken(EARLY);
                }
                self.known.remove(&key);
                Ok(())
            }
            (Some(KeyState { value, version, lifetime }), Some(entry)) => {
                let left_fits = match (lifetime, entry.ttl_ms) {
                    (Some(lifetime), Some(left_ms)) => left_ms <= lifetime.ttl_ms,
                    (None, None) => true,
                    _ => false,
                };
                if entry.value != value.as_bytes() || entry.version.0 != *version || !left_fits {
                    return broken(OWNED);
                }
                match lifetime.is_some_and(|lifetime| called_ms > lifetime.until_ms + LATE_AFTER_FAULTS_MS_MAX) {
                    true => broken(LATE),
                    false => Ok(()),
                }
            }
        }
    }

    /// Checks the results of a change between two reads.
    fn changed(
        &mut self,
        (key, change): (usize, &Change),
        (version, results): (u64, &[OpResult]),
        (called_ms, now_ms): (u64, u64),
    ) -> Result<(), Violation> {
        let [before, done, after] = results else {
            return Err(Violation::new(OWNED, format!("three steps had these results: {results:?}")));
        };
        self.found(key, before.entry.as_ref(), (called_ms, now_ms))?;
        let due = change.of(before.entry.as_ref(), self.made.flatten());
        let is = after.entry.as_ref().map(|entry| (String::from_utf8_lossy(&entry.value).into_owned(), entry.ttl_ms));
        let has_changed =
            !matches!(change, Change::Delete | Change::DeleteRange | Change::Expire(_)) || before.entry.is_some();
        let is_new = after.entry.as_ref().is_none_or(|entry| !has_changed || entry.version.0 == version);
        let removed = matches!(change, Change::DeleteRange) && before.entry.is_some();
        let keys = if removed { vec![named(key).as_bytes().clone()] } else { Vec::new() };
        if due != is || !is_new || done.affected != u64::from(has_changed) || done.keys != keys {
            let seen = format!("{}/{key}: {change:?} at version {version} made {results:?}, not {due:?}", self.bucket);
            return Err(Violation::new(OWNED, seen));
        }
        if !has_changed {
            return Ok(());
        }
        let keeps = matches!(change, Change::Increment(_) | Change::Append(_) | Change::Replace(_));
        let kept = self.known.remove(&key).filter(|_| keeps).map(|known| known.lifetime);
        if let Some((value, ttl_ms)) = due {
            let lifetime = kept.unwrap_or_else(|| Lifetime::of(ttl_ms, (called_ms, now_ms)));
            self.known.insert(key, KeyState { value, version, lifetime });
        }
        Ok(())
    }

    fn scanned(&mut self, entries: &[Entry], times: (u64, u64)) -> Result<(), Violation> {
        for key in self.keys {
            let found = entries.iter().find(|entry| entry.key == named(key).as_bytes());
            self.found(key, found, times)?;
        }
        Ok(())
    }
}

impl Lifetime {
    /// Returns the lifetime of a key that was written between these times.
    fn of(ttl_ms: Option<u64>, (called_ms, now_ms): (u64, u64)) -> Option<Lifetime> {
        ttl_ms.map(|ttl_ms| Lifetime { ttl_ms, from_ms: called_ms + ttl_ms, until_ms: now_ms + ttl_ms })
    }
}

impl Workload for OwnedBuckets {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let step = self.draw(client);
        let operation = self.operation(client, &step);
        self.owners[client].asked = Some((step, context.ms));
        Some(Request::any(operation))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let owner = &mut self.owners[client];
        let Some((step, called_ms)) = owner.asked.take() else { return Err(unexpected_reply("nothing", answer)) };
        let times = (called_ms, context.ms);
        match (&step, answer) {
            (_, Answer::Refused) | (Step::Read(_) | Step::Scan, Answer::Unknown) => {}
            (Step::Put(key, _) | Step::Change(key, _), Answer::Unknown) => owner.give_up(*key),
            (Step::Create(_) | Step::Drop | Step::Clear, Answer::Unknown) => owner.move_out(client),
            (Step::Create(default_ms), Answer::Reply(Reply::Created { created: true, .. })) => {
                owner.made = Some(*default_ms);
            }
            (Step::Drop, Answer::Reply(Reply::Dropped { existed: true })) => {
                (owner.made, owner.known) = (None, BTreeMap::new());
            }
            (Step::Clear, Answer::Reply(Reply::DeleteRange { more: false, .. })) => owner.known.clear(),
            (Step::Put(key, value), Answer::Reply(Reply::Put { applied: true, version, .. })) => {
                let lifetime = Lifetime::of(owner.made.flatten(), times);
                owner.known.insert(*key, KeyState { value: value.clone(), version: version.0, lifetime });
            }
            (Step::Change(key, change), Answer::Reply(Reply::Batch { version, results })) => {
                owner.changed((*key, change), (version.0, results), times)?;
            }
            (Step::Read(key), Answer::Reply(Reply::Entry(entry))) => owner.found(*key, entry.as_ref(), times)?,
            (Step::Scan, Answer::Reply(Reply::Page(page))) if !page.more => owner.scanned(&page.entries, times)?,
            (step, answer) => return Err(unexpected_reply(step, answer)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use drey_core::Version;

    use super::*;

    fn entry(value: &str, version: u64, ttl_ms: Option<u64>) -> Entry {
        Entry::plain(named(1).as_bytes().clone(), value.to_owned().into(), Version(version), ttl_ms)
    }

    /// It knows of one key, which was written between 0 and 100 ms for a second.
    fn owner() -> Owner {
        let lifetime = Lifetime::of(Some(1_000), (0, 100));
        let mut owner = Owner::new(0);
        owner.known.insert(1, KeyState { value: "7".into(), version: 3, lifetime });
        owner
    }

    fn invariant(result: Result<(), Violation>) -> Option<&'static str> {
        result.err().map(|violation| violation.law)
    }

    #[test]
    fn reads_are_checked_against_writes() {
        let found = |entry: Option<Entry>, at_ms| invariant(owner().found(1, entry.as_ref(), (at_ms, at_ms + 10)));
        assert_eq!(found(Some(entry("7", 3, Some(300))), 700), None);
        assert_eq!(found(Some(entry("8", 3, Some(300))), 700), Some(OWNED));
        assert_eq!(found(Some(entry("7", 4, Some(300))), 700), Some(OWNED));
        assert_eq!(found(Some(entry("7", 3, None)), 700), Some(OWNED), "it has lost its time to live");
        assert_eq!(found(Some(entry("7", 3, Some(1_001))), 10), Some(OWNED), "it got more time");
        assert_eq!(found(None, 700), Some(EARLY));
        assert_eq!(found(None, 1_000), None);
        assert_eq!(found(Some(entry("7", 3, Some(1))), 1_101 + LATE_AFTER_FAULTS_MS_MAX), Some(LATE));
        let mut owner = owner();
        assert_eq!(invariant(owner.found(1, None, (1_000, 1_010))), None);
        assert_eq!(invariant(owner.found(1, Some(&entry("7", 3, Some(1))), (1_020, 1_030))), Some(BACK));
    }

    #[test]
    fn changes_are_checked_against_the_previous_value() {
        let changed = |change: Change, after: Option<Entry>| {
            let look = |entry: Option<Entry>| OpResult { affected: 0, entry, keys: Vec::new() };
            let done = OpResult { affected: 1, ..OpResult::default() };
            let results = [look(Some(entry("7", 3, Some(300)))), done, look(after)];
            invariant(owner().changed((1, &change), (9, &results), (700, 710)))
        };
        assert_eq!(changed(Change::Increment(5), Some(entry("12", 9, Some(300)))), None);
        assert_eq!(changed(Change::Increment(5), Some(entry("12", 9, None))), Some(OWNED));
        assert_eq!(changed(Change::Append("5".into()), Some(entry("75", 9, Some(300)))), None);
        assert_eq!(changed(Change::Append("5".into()), Some(entry("5", 9, Some(300)))), Some(OWNED));
        assert_eq!(changed(Change::Expire(None), Some(entry("7", 9, None))), None);
        assert_eq!(changed(Change::Expire(None), Some(entry("7", 3, None))), Some(OWNED), "it is a write");
        assert_eq!(changed(Change::Delete, None), None);
        assert_eq!(changed(Change::Delete, Some(entry("7", 3, Some(300)))), Some(OWNED));
    }
}
