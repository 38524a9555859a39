//! A workload on what tasks read. Plain writes change a few keys. A task reads one of them, in one of the
//! ways that a task has, and notes its version in a second key, without reading that.
//!
//! Each plain write also reads and deletes the note. A note must have the version of that moment, or
//! else a task was applied although what it had read was outdated. A task that only reads, or that fails,
//! must see each write that was acknowledged before it.
//!
//! A task that notes also counts itself, in a total and in one of its parts. They differ if a round is
//! applied without the one on whose effects it has run.

use bytes::Bytes;
use drey_core::executor::{Overlay, TaskView};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, Command, OpResult, Operation, Reply, Write};
use drey_core::{Error, Version};

use super::programs::{Program, Stop, Verb, key, within_plan};
use super::subset::{Subset, actions};
use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::{Violation, ensure};
use crate::plan::Plan;
use crate::rng::Rng;

pub(super) const CLIENTS: usize = WRITER + 4;
/// The clients after it send tasks.
const WRITER: usize = 0;
const CURRENT: &str = "a task takes effect in the state that it has read";
const FRESH: &str = "a task sees each acknowledged write";
const LINKED: &str = "a round takes effect only after its predecessor";
/// The first key is never deleted, so its versions only grow.
const KEYS: usize = 3;
/// The keys that expire one after the other, so that a slow round loses against them.
const FLEETING_KEYS: u64 = 12;
/// The beginning of the error of a task that fails. The version that it saw follows.
const FAILS: &[u8] = b"it fails at ";

actions! {
    /// How a task reads.
    enum Read {
        Get = 3,
        Version = 3,
        Scan = 1,
        /// A get, and one of each fleeting key.
        AmongFleeting = 1,
        /// A get, and both ways to read a note, which an earlier task of the round may have written.
        WithNote = 2,
    }
}

actions! {
    /// How a task ends.
    enum End {
        Note = 6,
        Reply = 2,
        Fail = 1,
    }
}

actions! {
    /// What a plain write does to its key.
    enum Change {
        Put = 4,
        Delete = 2,
        PutWithTtl = 2,
        PutFleeting = 1,
    }
}

pub(crate) fn bucket() -> BucketName {
    BucketName::new("witnesses").expect("a good name")
}

fn key_of(kind: &str, number: impl std::fmt::Display) -> Key {
    key(format!("{kind}-{number}"))
}

fn number_of(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// The programs of one seed.
pub(crate) struct Interpreter {
    reads: Subset<Read>,
    ends: Subset<End>,
}

impl Interpreter {
    pub(crate) fn new(seed: u64) -> Interpreter {
        Interpreter { reads: Read::subset(seed), ends: End::subset(seed) }
    }

    /// Returns the version that the task has seen.
    pub(crate) fn run(&self, Program { number, .. }: Program, view: &mut Overlay) -> Result<Bytes, Stop> {
        let (rng, seen) = (&mut Rng::new(number), key_of("seen", number as usize % KEYS));
        let read = self.reads.pick(rng);
        if read == Read::AmongFleeting {
            (0..FLEETING_KEYS).try_for_each(|number| view.entry(&key_of("fleeting", number)).map(drop))?;
        }
        if read == Read::WithNote {
            compare_versions(view, &key_of("note", rng.below(KEYS as u64)))?;
        }
        let version = match read {
            Read::Get | Read::AmongFleeting | Read::WithNote => view.entry(&seen)?.map(|entry| entry.version),
            Read::Version => Some(view.current_version(&seen)?),
            Read::Scan => {
                view.entries(&KeyRange::of_key(seen.as_bytes().clone()), 1, true)?.pop().map(|entry| entry.version)
            }
        };
        let text = Bytes::from(version.unwrap_or_default().0.to_string());
        match self.ends.pick(rng) {
            End::Note => {
                count(view, number as usize % KEYS)?;
                let note = key_of("note", number as usize % KEYS);
                view.put(&note, text.clone(), None);
                if view.current_version(&note)? <= version.unwrap_or_default() {
                    return Err(Error::invalid("its own write does not have a later version").into());
                }
            }
            End::Reply => {}
            End::Fail => return Err(Error::invalid(String::from_utf8_lossy(&[FAILS, &text].concat())).into()),
        }
        Ok(text)
    }
}

/// Adds one to the total and to a part of it.
fn count(view: &mut Overlay, part: usize) -> Result<(), Stop> {
    let mut counts = [0; KEYS + 1];
    for (place, count) in counts.iter_mut().enumerate() {
        *count = view.entry(&key_of("count", place))?.and_then(|entry| number_of(&entry.value)).unwrap_or_default();
    }
    if counts[..KEYS].iter().sum::<u64>() != counts[KEYS] {
        return Err(Error::invalid(format!("{LINKED}: {counts:?}")).into());
    }
    for place in [part, KEYS] {
        view.put(&key_of("count", place), (counts[place] + 1).to_string().into(), None);
    }
    Ok(())
}

/// Reads the version of a key twice, and then its entry.
fn compare_versions(view: &mut Overlay, key: &Key) -> Result<(), Stop> {
    let (versions, entry) = ([view.current_version(key)?, view.current_version(key)?], view.entry(key)?);
    match versions == [entry.map_or(Version(0), |entry| entry.version); 2] {
        true => Ok(()),
        false => Err(Error::invalid(format!("{entry:?} does not have the versions {versions:?}")).into()),
    }
}

#[derive(Clone, Copy, Debug, Default)]
enum Asked {
    #[default]
    Unchecked,
    /// A write of a key.
    Write(usize),
    /// A task, with the lowest version that it may see.
    Task(Version),
}

pub(super) struct Witnesses {
    rng: Rng,
    changes: Subset<Change>,
    /// Of all turns of the writer. With few writes, rounds keep winning.
    writes: u32,
    has_bucket: bool,
    /// Of the first key.
    acknowledged: Version,
    asked: [Asked; CLIENTS],
    /// After the faults: the tasks that each client must still complete.
    tasks_left: Option<[u32; CLIENTS]>,
}

impl Witnesses {
    pub(super) fn new(plan: &Plan) -> Witnesses {
        let mut rng = Rng::stream(plan.seed, "witnesses", 0);
        Witnesses {
            writes: *rng.pick(&[30, 200, 1_000]),
            rng,
            changes: Change::subset(plan.seed),
            has_bucket: false,
            acknowledged: Version(0),
            asked: Default::default(),
            tasks_left: None,
        }
    }

    /// In a bucket with history, keys expire in another way, and versions are its own.
    fn creation(&mut self) -> Write {
        let (default_ttl_ms, max_bytes, if_not_exists, created_ms) = (None, None, true, 1);
        if self.rng.chance(700) {
            return Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms };
        }
        let write = Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms: 1_000 };
        write.checked().expect("a valid write")
    }

    fn write(&mut self) -> (Asked, Write) {
        let number = self.rng.below(KEYS as u64) as usize;
        let (seen, note) = (key_of("seen", number), key_of("note", number));
        let put = |key, ttl_ms| BatchOp::Put { key, value: Bytes::new(), ttl_ms };
        let mut ops =
            vec![BatchOp::Get { key: seen.clone() }, BatchOp::Get { key: note.clone() }, BatchOp::Delete { key: note }];
        match self.changes.pick(&mut self.rng) {
            Change::Delete if number > 0 => ops.push(BatchOp::Delete { key: seen }),
            Change::PutWithTtl if number == KEYS - 1 => ops.push(put(seen, Some(self.rng.between(1, 400)))),
            Change::PutFleeting => {
                let step_ms = self.rng.between(10, 150);
                ops.extend(
                    (0..FLEETING_KEYS).map(|number| put(key_of("fleeting", number), Some((number + 1) * step_ms))),
                );
                ops.push(put(seen, None));
            }
            _ => ops.push(put(seen, None)),
        }
        (Asked::Write(number), Write::Batch { ops })
    }
}

/// Only the last key can expire without a write, which would have deleted its note.
fn check_note(number: usize, results: &[OpResult]) -> Result<(), Violation> {
    let (seen, Some(note)) = (&results[0].entry, &results[1].entry) else { return Ok(()) };
    let is_current = number_of(&note.value) == Some(seen.as_ref().map_or(0, |seen| seen.version.0));
    ensure(is_current || (seen.is_none() && number == KEYS - 1), CURRENT, || format!("{note:?} is about {seen:?}"))
}

impl Workload for Witnesses {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        let plain = |write| Operation::Write(Command { bucket: bucket(), id: None, write });
        let (asked, operation) = match client {
            _ if self.tasks_left.is_some_and(|left| left[client] == 0) => return None,
            _ if !self.has_bucket => (Asked::Unchecked, plain(self.creation())),
            WRITER if self.tasks_left.is_none() && !self.rng.chance(self.writes) => return None,
            WRITER => {
                let (asked, write) = self.write();
                (asked, plain(write))
            }
            _ => {
                let number = self.rng.next_u64() >> 1;
                let lowest = if (number as usize).is_multiple_of(KEYS) { self.acknowledged } else { Version(0) };
                (Asked::Task(lowest), Program { verb: Verb::Witness, number }.request(bucket()))
            }
        };
        self.asked[client] = asked;
        Some(Request::any(operation))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let asked = std::mem::take(&mut self.asked[client]);
        let seen = match (asked, within_plan(answer)) {
            (_, Answer::Refused | Answer::Unknown) => return Ok(()),
            (_, Answer::Reply(Reply::Created { .. })) => {
                self.has_bucket = true;
                return Ok(());
            }
            (Asked::Write(number), Answer::Reply(Reply::Batch { version, results })) => {
                check_note(number, results)?;
                self.acknowledged = if number == 0 { *version } else { self.acknowledged };
                Some(version.0)
            }
            (Asked::Task(_), Answer::Reply(Reply::Task(reply))) => number_of(reply),
            (Asked::Task(_), Answer::Error(Error::InvalidArgument(why))) => {
                ensure(!why.starts_with(LINKED), LINKED, || why.clone())?;
                why.as_bytes().strip_prefix(FAILS).and_then(number_of)
            }
            _ => None,
        };
        let seen = seen.ok_or_else(|| unexpected_reply(asked, answer))?;
        self.tasks_left.iter_mut().for_each(|left| left[client] = left[client].saturating_sub(1));
        let Asked::Task(lowest) = asked else { return Ok(()) };
        ensure(seen >= lowest.0, FRESH, || format!("it saw version {seen} after {lowest}"))
    }

    fn wind_down(&mut self) {
        self.tasks_left = Some([3; CLIENTS]);
    }

    fn unserved(&self) -> Option<String> {
        self.tasks_left.filter(|left| *left != [0; CLIENTS]).map(|left| format!("{left:?} tasks of witnesses"))
    }
}

#[cfg(test)]
mod tests {
    use drey_core::operation::Entry;

    use super::*;

    #[test]
    fn a_note_about_an_earlier_version_is_found() {
        let found = |value: &'static str| OpResult {
            entry: Some(Entry::plain("k".into(), value.into(), Version(7), None)),
            ..OpResult::default()
        };
        assert_eq!(check_note(0, &[found(""), found("7")]), Ok(()));
        assert_eq!(check_note(0, &[found(""), found("6")]).map_err(|violation| violation.law), Err(CURRENT));
    }
}
