//! The tasks of the workload, as a node runs them. Each changes keys and their models, and compares them.

use bytes::Bytes;
use drey_core::collection::Kind;
use drey_core::error::failure::Failure;
use drey_core::executor::{Overlay, TaskView};
use drey_core::name::{Key, KeyRange};
use drey_core::operation::Entry;

use super::pair::{Edit, NAMES, Pair, same};
use super::{KEYS, PREFIX, key_of, random_key};
use crate::checkers::collections::{KINDS, Model, model_key, string};
use crate::rng::Rng;
use crate::workloads::invalid_requests::TOO_LARGE;
use crate::workloads::programs::{Program, Stop, Verb, key};
use crate::workloads::subset::{Subset, actions};

/// Only the refused parts of tasks write this key.
const REFUSED_KEY: &[u8] = b"refused";

actions! {
    /// A command of a task.
    enum Command {
        Edit = 40,
        Read = 8,
        Delete = 1,
        Put = 1,
        Replace = 1,
        Expire = 2,
        Rename = 3,
        ScanKeys = 2,
    }
}

/// The programs of one seed.
pub(crate) struct Interpreter {
    commands: Subset<Command>,
    edits: Subset<Edit>,
    kinds: Subset<Kind>,
}

/// A key as a task finds it.
struct Found {
    key: Key,
    model: Model,
    ttl_ms: Option<u64>,
    /// None unless it has a collection.
    pair: Option<Pair>,
}

impl Found {
    /// Reads a key, and compares it with its model.
    fn at(view: &mut Overlay, key: Key) -> Result<Found, Stop> {
        let (entry, noted) = (view.entry(&key)?.cloned(), view.entry(&model_key(&key))?.cloned());
        let mut model = noted.as_ref().map(|noted| Model::decode(&noted.value)).unwrap_or_default();
        let ttl_ms = entry.as_ref().and_then(|entry| entry.ttl_ms);
        if model.expires_alone && entry.is_none() {
            model = Model::default();
        }
        same("whether a key exists", (&key, entry.is_some()), (&key, model.exists()))?;
        match model.expires_alone {
            true => same("whether a key expires", ttl_ms.is_some(), true)?,
            false if model.exists() => same("a time to live", ttl_ms, noted.and_then(|noted| noted.ttl_ms))?,
            false => {}
        }
        let (summary, real) = (entry.as_ref().and_then(Entry::collection), view.collection(&key)?);
        same("a type", real.as_ref().map(|real| real.kind()), model.kind)?;
        let pair = real.map(|real| Pair { kind: real.kind(), real, model: model.clone() });
        match (&pair, summary) {
            (Some(pair), Some(summary)) => {
                let expected = (pair.kind, pair.real.len(), pair.bytes().unwrap_or(summary.bytes));
                same("a summary", (summary.kind, summary.len, summary.bytes), expected)?;
            }
            _ => same("a value", entry.map(|entry| entry.value), model.items.first().map(|item| string(item[0])))?,
        }
        Ok(Found { key, model, ttl_ms, pair })
    }

    /// Gives the key and its model the same time to live again. Until then, they could not be replaced alike.
    fn join(&mut self, view: &mut Overlay) -> Result<(), Stop> {
        if !self.model.exists() {
            view.delete(&model_key(&self.key))?;
        } else if self.model.expires_alone {
            self.model.expires_alone = false;
            self.pair.iter_mut().for_each(|pair| pair.model.expires_alone = false);
            view.replace(&model_key(&self.key), self.model.encode())?;
            expire(view, &self.key, self.ttl_ms)?;
        }
        Ok(())
    }
}

fn expire(view: &mut Overlay, key: &Key, ttl_ms: Option<u64>) -> Result<(), Stop> {
    same("whether a key and its model exist", view.expire(key, ttl_ms)?, view.expire(&model_key(key), ttl_ms)?)
}

fn delete(view: &mut Overlay, key: &Key) -> Result<bool, Stop> {
    view.delete(&model_key(key))?;
    Ok(view.delete(key)?)
}

fn some_ttl_ms(rng: &mut Rng) -> Option<u64> {
    rng.chance(600).then(|| *rng.pick(&[20, 300, 3_000, 8_000]))
}

impl Interpreter {
    pub(crate) fn new(seed: u64) -> Interpreter {
        let mut kinds = KINDS.map(|kind| (kind, if kind == Kind::Bitmap { 1 } else { 2 }));
        let rng = &mut Rng::stream(seed, "kinds of collections", 0);
        rng.shuffle(&mut kinds);
        Interpreter { commands: Command::subset(seed), edits: Edit::subset(seed), kinds: Subset::draw(rng, &kinds) }
    }

    pub(crate) fn run(&self, Program { verb, number }: Program, view: &mut Overlay) -> Result<Bytes, Stop> {
        same("a write of a refused transaction", view.entry(&key(REFUSED_KEY))?, None)?;
        let rng = &mut Rng::new(number);
        match verb {
            Verb::Refuse => self.refuse(view, rng)?,
            _ => self.commands(view, rng.between(1, 4), rng)?,
        }
        Ok(Bytes::new())
    }

    /// Runs commands. Several in a row often have the same key.
    fn commands(&self, view: &mut Overlay, count: u64, rng: &mut Rng) -> Result<(), Stop> {
        let mut key = random_key(rng);
        for _ in 0..count {
            view.begin_command(|| Ok(()));
            self.command(view, key.clone(), rng)?;
            key = if rng.chance(500) { key } else { random_key(rng) };
        }
        Ok(())
    }

    fn command(&self, view: &mut Overlay, key: Key, rng: &mut Rng) -> Result<(), Stop> {
        let (command, model) = (self.commands.pick(rng), model_key(&key));
        let plain = Model::plain(rng.below(NAMES) as u32);
        if command == Command::Put {
            // It does not read what it replaces.
            let ttl_ms = some_ttl_ms(rng);
            view.put(&key, string(plain.items[0][0]), ttl_ms);
            view.put(&model, plain.encode(), ttl_ms);
            return Ok(());
        }
        let mut found = Found::at(view, key.clone())?;
        if !matches!(command, Command::Read | Command::ScanKeys) {
            found.join(view)?;
        }
        match command {
            Command::Edit => self.edit(view, found, rng),
            Command::Read | Command::Put => {
                found.pair.iter().try_for_each(|pair| pair.ask(rng).and(pair.compare_all(rng)))
            }
            Command::Delete => same("whether a deleted key existed", delete(view, &key)?, found.model.exists()),
            Command::Replace => {
                view.replace(&key, string(plain.items[0][0]))?;
                view.replace(&model, plain.encode())?;
                let ttl_ms = view.entry(&key)?.and_then(|entry| entry.ttl_ms);
                same("whether a time to live stays", ttl_ms == found.ttl_ms || !found.model.exists(), true)
            }
            Command::Expire => {
                let ttl_ms = some_ttl_ms(rng);
                expire(view, &key, ttl_ms)?;
                let expected = found.model.exists().then_some(ttl_ms);
                same("a new time to live", view.entry(&key)?.map(|entry| entry.ttl_ms), expected)
            }
            Command::Rename => {
                let to = random_key(rng);
                if rng.chance(500) {
                    return rename(view, found, &to);
                }
                // The task knows what the rename replaces, and continues with the new name.
                Found::at(view, to.clone())?;
                rename(view, found, &to)?;
                let mut moved = Found::at(view, to)?;
                moved.join(view)?;
                self.edit(view, moved, rng)
            }
            Command::ScanKeys => scan_keys(view, rng),
        }
    }

    /// If the key has a plain value, a new collection replaces it.
    fn edit(&self, view: &mut Overlay, Found { key, pair, .. }: Found, rng: &mut Rng) -> Result<(), Stop> {
        let (is_new, kind) = (pair.is_none(), self.kinds.pick(rng));
        let mut pair = match pair {
            Some(pair) => pair,
            None => {
                Pair { kind, real: view.new_collection(kind)?, model: Model { kind: Some(kind), ..Model::default() } }
            }
        };
        if is_new {
            pair.edit(Edit::Add, rng)?;
        }
        for _ in 0..rng.between(1, 2) {
            pair.edit(self.edits.pick(rng), rng)?;
            pair.ask(rng)?;
        }
        if rng.chance(150) {
            pair.compare_all(rng)?;
        }
        view.save(&key, &mut pair.real, "change")?;
        match (pair.model.exists(), is_new) {
            (false, _) => drop(view.delete(&model_key(&key))?),
            (true, true) => view.put(&model_key(&key), pair.model.encode(), None),
            (true, false) => view.replace(&model_key(&key), pair.model.encode())?,
        }
        Ok(())
    }

    /// Makes changes, and then meets a limit. It leaves the models wrong.
    fn change_until_refused(&self, view: &mut Overlay, rng: &mut Rng) -> Result<Failure, Stop> {
        view.put(&key(REFUSED_KEY), Bytes::new(), None);
        self.commands(view, rng.below(3), rng)?;
        let (victim, mut list) = (random_key(rng), view.new_collection(Kind::List)?);
        list.insert(0, string(0))?;
        view.save(&victim, &mut list, "change")?;
        let accepted = || Stop::Differs("an element above the limit was accepted".to_owned());
        list.insert(0, Bytes::from_static(&TOO_LARGE)).err().ok_or_else(accepted)
    }

    /// Runs a transaction that is refused as a whole, or a pipeline of which only that part is.
    fn refuse(&self, view: &mut Overlay, rng: &mut Rng) -> Result<(), Stop> {
        self.commands(view, rng.below(3), rng)?;
        view.set_savepoint();
        let before = view.pending();
        let failure = self.change_until_refused(view, rng)?;
        match rng.below(6) {
            _ if matches!(failure, Failure::Store(_)) => return Err(failure.into()),
            0 => return Err(failure.into()),
            1 => return Err(Stop::AtLimit),
            2 => view.set_pending(before),
            _ => view.roll_back(),
        }
        self.commands(view, rng.below(3), rng)
    }
}

/// The collection takes its time to live along. The model could not expire in the same millisecond.
fn rename(view: &mut Overlay, Found { key, model, ttl_ms, .. }: Found, to: &Key) -> Result<(), Stop> {
    if *to == key {
        return Ok(());
    }
    same("whether a collection is renamed", view.rename_collection(&key, to)?, model.kind.is_some())?;
    if model.kind.is_some() {
        view.delete(&model_key(&key))?;
        view.put(&model_key(to), Model { expires_alone: ttl_ms.is_some(), ..model }.encode(), None);
        view.expire(&model_key(to), None)?;
        same("the time to live after a rename", view.entry(to)?.map(|entry| entry.ttl_ms), Some(ttl_ms))?;
    }
    Ok(())
}

/// A scan lists the keys that exist. One that is about to expire may differ.
fn scan_keys(view: &mut Overlay, rng: &mut Rng) -> Result<(), Stop> {
    let (range, limit) = (KeyRange::prefix(PREFIX.into())?, rng.between(1, KEYS) as usize);
    let [all, first] = [KEYS as usize, limit].map(|limit| view.entries(&range, limit, false));
    let (all, first) = (all?, first?);
    same("a limited scan", &first[..], &all[..limit.min(all.len())])?;
    let mut expected = Vec::new();
    for number in 0..KEYS {
        expected.extend(view.entry(&key_of(number))?.cloned());
    }
    let lasting = |entries: Vec<Entry>| {
        let lasting = entries.into_iter().filter(|entry| entry.ttl_ms.is_none());
        lasting.map(|entry| (entry.key, entry.value)).collect::<Vec<_>>()
    };
    same("a scan of keys", lasting(all), lasting(expected))
}
