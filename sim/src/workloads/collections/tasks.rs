//! The tasks of the workload, as a node runs them. Each changes a collection and its model, and compares them.

use bytes::{Buf, Bytes};
use drey_core::collection::stream::{Delivery, Group, Id};
use drey_core::collection::{Collection, Failure, Kind};
use drey_core::executor::internal::TaskView;
use drey_core::executor::overlay::Unread;
use drey_core::executor::{Outcome, Overlay, Task, ViewPages, Waiter};
use drey_core::limits::VALUE_BYTES_MAX;
use drey_core::name::Key;
use drey_core::operation::Owner;

use super::{bucket, queue, random_key};
use crate::checkers::collections::{Blocked, Item, agrees, decode, element, encode, model_key, string};
use crate::rng::Rng;

/// A program is one of these bytes, and a number: a seed, an element, or the place of a waiter.
pub(super) const CHANGE: u8 = 0;
pub(super) const PUSH: u8 = 1;
pub(super) const POP: u8 = 2;
/// Changes, of which some meet a limit halfway, and are taken back.
pub(super) const REFUSED: u8 = 3;

/// The beginning of the reply to a task that has found a difference.
pub(super) const DIFFERS: &[u8] = b"differs: ";
/// Only the refused parts of tasks write this key.
const REFUSED_KEY: &[u8] = b"refused";
const NAMES: u64 = 200;

enum Stop {
    Unread,
    Failed(Failure),
    Differs(String),
    /// The task ends like a script that is stopped.
    AtLimit,
}

impl From<Unread> for Stop {
    fn from(_: Unread) -> Stop {
        Stop::Unread
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

/// A collection with its model.
struct Pair {
    key: Key,
    real: Collection<ViewPages>,
    model: Vec<Item>,
}

impl Pair {
    /// If the key has a plain value, a new collection replaces it.
    fn open(view: &mut Overlay, (key, kind): (Key, Kind)) -> Result<Pair, Stop> {
        let real = view.collection(&key)?.map_or_else(|| view.new_collection(kind), Ok).map_err(Failure::from)?;
        let model = view.get(&model_key(&key))?.map(|entry| decode(&entry.value)).unwrap_or_default();
        match agrees(kind, &real.elements(0, usize::MAX)?.0, &model) {
            true => Ok(Pair { key, real, model }),
            false => Err(Stop::Differs(format!("{key:?} has {} elements, and its model {model:?}", real.len()))),
        }
    }

    fn save(mut self, view: &mut Overlay) -> Result<(), Unread> {
        view.save(&self.key, &mut self.real, "change")?;
        match self.real.is_new() {
            true => view.delete(&model_key(&self.key)).map(drop),
            false => view.replace(&model_key(&self.key), encode(&self.model)),
        }
    }

    fn insert(&mut self, rank: u64, item: Item) -> Result<(), Failure> {
        self.model.insert(rank as usize, item);
        self.real.insert(rank, string(item[0]))
    }

    fn add(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        let (kind, item) = (self.real.kind(), [rng.below(NAMES) as u32, rng.below(8) as u32]);
        if kind == Kind::List {
            return self.insert(rng.between(0, self.real.len()), item);
        }
        if kind == Kind::Stream {
            let delivery = Delivery { consumer: string(item[1] % 3), ..Delivery::default() };
            self.real.set_group(&string(0), Group::default())?;
            self.real.deliver(&string(0), Id::new(item[0].into(), 1), &delivery)?;
        }
        self.model.retain(|other| other[0] != item[0]);
        self.model.push(item);
        self.model.sort_by_key(|[name, score]| ((kind == Kind::SortedSet).then_some(*score), *name));
        self.real.load(0, &[element(kind, item)])
    }

    fn remove(&mut self, first: u64, count: u64) -> Result<Vec<Item>, Failure> {
        let end = (first + count).min(self.real.len());
        self.real.remove_ranks(first..end).map(|()| self.model.drain(first as usize..end as usize).collect())
    }
}

fn change(view: &mut Overlay, rng: &mut Rng) -> Result<(), Stop> {
    let (key, kind) = random_key(rng);
    let mut pair = Pair::open(view, (key.clone(), kind))?;
    match rng.below(20) {
        0 => return Ok([model_key(&key), key].iter().try_for_each(|key| view.delete(key).map(drop))?),
        1..4 => {
            let (other, other_kind) = random_key(rng);
            if other != key && other_kind == kind && view.rename_collection(&key, &other)? {
                view.expire(&other, None)?;
                view.delete(&model_key(&key))?;
                view.put(&model_key(&other), encode(&pair.model), None);
            }
            return Ok(());
        }
        4 if kind == Kind::Stream => drop(pair.real.remove_group(&string(0))?),
        4..10 => drop(pair.remove(rng.between(0, pair.real.len()), *rng.pick(&[1, 1, 4, 12, 30, 30]))?),
        _ => (0..*rng.pick(&[1, 1, 3, 10, 30])).try_for_each(|_| pair.add(rng))?,
    }
    Ok(pair.save(view)?)
}

/// Makes changes, takes the first job, and then meets a limit. It leaves the models wrong.
fn change_until_refused(view: &mut Overlay, rng: &mut Rng) -> Result<Failure, Stop> {
    view.put(&Key::new(REFUSED_KEY).expect("a good key"), Bytes::new(), None);
    (0..rng.below(3)).try_for_each(|_| change(view, rng))?;
    let mut jobs = Pair::open(view, (queue(), Kind::List))?;
    jobs.remove(0, 1)?;
    view.save(&jobs.key, &mut jobs.real, "change")?;
    let too_large = Bytes::from(vec![0; VALUE_BYTES_MAX + 1]);
    let accepted = || Stop::Differs("an element above the limit was accepted".to_owned());
    jobs.real.insert(0, too_large).err().ok_or_else(accepted)
}

/// Runs a transaction that is refused as a whole, or a pipeline of which only that part is.
fn refuse(view: &mut Overlay, rng: &mut Rng) -> Result<Bytes, Stop> {
    (0..rng.below(3)).try_for_each(|_| change(view, rng))?;
    view.set_savepoint();
    let failure = change_until_refused(view, rng)?;
    match rng.below(4) {
        _ if matches!(failure, Failure::Store(_)) => Err(failure.into()),
        0 => Err(failure.into()),
        1 => Err(Stop::AtLimit),
        _ => {
            view.roll_back();
            (0..rng.below(3)).try_for_each(|_| change(view, rng)).map(|()| Bytes::new())
        }
    }
}

fn interpret(task: &Task, view: &mut Overlay, blocked: &mut Blocked) -> Result<Bytes, Stop> {
    let number = (&task.program[1..]).get_u64();
    if view.get(&Key::new(REFUSED_KEY).expect("a good key"))?.is_some() {
        return Err(Stop::Differs("a refused transaction has left one of its writes".to_owned()));
    }
    if task.program[0] == REFUSED {
        return refuse(view, &mut Rng::new(number));
    }
    if task.program[0] == CHANGE {
        let mut rng = Rng::new(number);
        return (0..rng.between(1, 3)).try_for_each(|_| change(view, &mut rng)).map(|()| Bytes::new());
    }
    let (mut pair, mut taken) = (Pair::open(view, (queue(), Kind::List))?, Vec::new());
    if task.program[0] == PUSH {
        pair.insert(pair.real.len(), [number as u32, 0])?;
        blocked.has_pushed = true;
    } else if !pair.real.is_empty() && view.may_take(&pair.key, &pair.real) {
        match task.waiter {
            Some(waiter) => blocked.takes(waiter, pair.real.len()),
            None => blocked.has_pushed = false,
        }
        taken = pair.remove(0, 1)?;
    } else {
        view.wait_for(&[pair.key], Kind::List);
        task.waiter.into_iter().for_each(|waiter| blocked.waits(waiter));
        return Ok(Bytes::new());
    }
    Ok(pair.save(view).map(|()| encode(&taken))?)
}

pub(crate) fn task_of(program: &Bytes) -> Task {
    let mut task = Task::new(bucket(), Owner::ANONYMOUS, program.clone());
    task.waiter = (program[0] == POP).then(|| Waiter { since_us: (&program[1..]).get_u64(), number: 0 });
    task
}

pub(crate) fn run(task: &Task, view: &mut Overlay, blocked: &mut Blocked) -> Outcome {
    match interpret(task, view, blocked) {
        Ok(reply) => Outcome::Replied(reply),
        Err(Stop::Differs(seen)) => Outcome::Replied([DIFFERS, seen.as_bytes()].concat().into()),
        Err(Stop::AtLimit) => Outcome::Stopped(Bytes::new()),
        Err(Stop::Failed(Failure::Refused(error))) => Outcome::Failed(error),
        // The round knows why a read has failed.
        Err(stop) => {
            if let Stop::Failed(Failure::Store(error)) = stop {
                view.fail(error);
            }
            blocked.has_pushed = false;
            Outcome::Replied(Bytes::new())
        }
    }
}
