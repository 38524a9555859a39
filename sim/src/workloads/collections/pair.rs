//! A collection together with its model, and the changes that both get.

use bytes::Bytes;
use drey_core::collection::stream::{Consumer, Delivery, Group, Id};
use drey_core::collection::{Collection, Kind};
use drey_core::executor::ViewPages;

use crate::checkers::collections::{Item, Model, PARTIES, SCORES, party, string};
use crate::rng::Rng;
use crate::workloads::programs::Stop;
use crate::workloads::subset::actions;

pub(super) const NAMES: u64 = 128;
/// A bitmap has a few chunks.
pub(super) const OFFSETS: u64 = 5_000;
/// A longer list loses its end.
const LIST_LEN_MAX: u64 = 150;

actions! {
    /// A change of a collection's elements.
    pub(super) enum Edit {
        Add = 12,
        /// Adds at the end or at the beginning, as a queue does.
        Append = 4,
        Replace = 3,
        RemoveByName = 5,
        RemoveRanks = 3,
        RemoveEach = 2,
    }
}

pub(super) struct Pair {
    pub kind: Kind,
    pub real: Collection<ViewPages>,
    pub model: Model,
}

pub(super) fn id(number: u32) -> Id {
    Id::new(number.into(), 1)
}

/// Fails unless a collection has answered as its model does.
#[track_caller]
pub(super) fn same<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Result<(), Stop> {
    if found == expected { Ok(()) } else { Err(Stop::Differs(format!("{what} is {found:?}, and not {expected:?}"))) }
}

impl Pair {
    pub(super) fn len(&self) -> u64 {
        self.model.items.len() as u64
    }

    pub(super) fn rank_of(&self, name: u32) -> Option<usize> {
        self.model.items.iter().position(|item| item[0] == name)
    }

    /// Returns a name, which mostly exists.
    pub(super) fn some_name(&self, rng: &mut Rng) -> u32 {
        let known = self.model.items.get(rng.below(self.len() + self.len() / 4 + 1) as usize);
        known.map_or_else(|| rng.below(NAMES) as u32, |item| item[0])
    }

    pub(super) fn edit(&mut self, edit: Edit, rng: &mut Rng) -> Result<(), Stop> {
        let count = *rng.pick(&[1, 1, 2, 5, 20]);
        match (edit, self.kind) {
            (_, Kind::Bitmap) => self.write_bytes(rng),
            (_, Kind::Stream) if rng.chance(500) => (0..count).try_for_each(|_| self.edit_groups(rng)),
            (Edit::Add | Edit::Append, Kind::List) if self.len() > LIST_LEN_MAX => self.remove_ranks(NAMES / 2, NAMES),
            (Edit::Add, _) => {
                (0..count).try_for_each(|_| self.add(rng.between(0, self.len()), rng.below(NAMES) as u32, rng))
            }
            (Edit::Append, _) => (0..count).try_for_each(|_| match self.kind == Kind::List && count < 3 {
                true => self.add(0, rng.below(NAMES) as u32, rng),
                false => self.add(self.len(), self.model.items.last().map_or(0, |[last, _]| (last + 1) % 256), rng),
            }),
            (Edit::Replace, Kind::List) if self.len() > 0 => {
                let (rank, name) = (rng.below(self.len()), rng.below(NAMES) as u32);
                self.model.items[rank as usize][0] = name;
                Ok(self.real.replace(rank, string(name))?)
            }
            (Edit::Replace, _) => (0..count).try_for_each(|_| self.add(0, self.some_name(rng), rng)),
            (Edit::RemoveByName, Kind::List) => self.remove_ranks(*rng.pick(&[0, self.len().saturating_sub(1)]), 1),
            (Edit::RemoveByName, _) => (0..count).try_for_each(|_| self.remove(self.some_name(rng))),
            (Edit::RemoveEach, Kind::List | Kind::Set) => {
                let mut ranks: Vec<u64> = (0..self.len()).filter(|_| rng.chance(count as u32 * 25)).collect();
                ranks.iter().rev().for_each(|rank| _ = self.model.items.remove(*rank as usize));
                rng.shuffle(&mut ranks);
                Ok(self.real.remove_each(ranks)?)
            }
            (Edit::RemoveRanks | Edit::RemoveEach, _) if rng.chance(80) => self.remove_ranks(0, self.len()),
            (Edit::RemoveRanks | Edit::RemoveEach, _) => self.remove_ranks(rng.between(0, self.len()), count),
        }
    }

    /// Only a list needs the rank.
    fn add(&mut self, rank: u64, name: u32, rng: &mut Rng) -> Result<(), Stop> {
        let (kind, value) = (self.kind, rng.below(SCORES.len() as u64) as u32);
        let is_new = self.rank_of(name).is_none();
        match kind {
            Kind::List => {
                self.model.items.insert(rank as usize, [name, 0]);
                return Ok(self.real.insert(rank, string(name))?);
            }
            Kind::Hash => same("whether a field is new", self.real.set(string(name), string(value))?, is_new)?,
            Kind::Set => same("whether a member is new", self.real.set(string(name), Bytes::new())?, is_new)?,
            Kind::SortedSet => self.real.set_score(string(name), SCORES[value as usize])?,
            _ => {
                self.real.add_entry((id(name), vec![string(name), string(value)]))?;
                let stream = &mut self.model.stream;
                (stream.last, stream.added) = (stream.last.max(name), stream.added + u32::from(is_new));
            }
        }
        self.put([name, value]);
        Ok(())
    }

    fn put(&mut self, item: Item) {
        let (items, is_scored) = (&mut self.model.items, self.kind == Kind::SortedSet);
        let order = |[name, score]: &Item| (is_scored.then_some(*score), *name);
        items.retain(|other| other[0] != item[0]);
        items.insert(items.partition_point(|other| order(other) < order(&item)), item);
    }

    fn remove(&mut self, name: u32) -> Result<(), Stop> {
        let existed = match self.kind {
            Kind::SortedSet => self.real.remove_scored(&string(name))?,
            Kind::Stream => self.real.remove(&id(name).0.to_be_bytes())?,
            _ => self.real.remove(&string(name))?,
        };
        let removed = self.rank_of(name).map(|rank| self.model.items.remove(rank));
        same("whether a removed element existed", existed, removed.is_some())
    }

    pub(super) fn remove_ranks(&mut self, first: u64, count: u64) -> Result<(), Stop> {
        let end = (first + count).min(self.len());
        self.model.items.drain(first as usize..end as usize);
        Ok(self.real.remove_ranks(first..end)?)
    }

    /// Writes a few bytes, often across the end of a chunk, or many zeros before one.
    fn write_bytes(&mut self, rng: &mut Rng) -> Result<(), Stop> {
        let near_end = 960 * rng.between(1, OFFSETS / 960) - rng.below(4);
        let offset = if rng.chance(400) { near_end } else { rng.below(OFFSETS) } as u32;
        let mut bytes = vec![0; *rng.pick(&[0, 0, 0, 0, 2_000])];
        bytes.extend((0..rng.between(1, 5)).map(|_| *rng.pick(&[0, 1, 0x80, 0xff])));
        let end = offset + bytes.len() as u32;
        self.model.items.retain(|[other, _]| !(offset..end).contains(other));
        let kept = (offset..end).zip(&bytes).filter(|(offset, byte)| **byte != 0 || offset + 1 == end);
        kept.for_each(|(offset, byte)| self.put([offset, (*byte).into()]));
        Ok(self.real.write_bytes(offset as usize, &bytes)?)
    }

    fn edit_groups(&mut self, rng: &mut Rng) -> Result<(), Stop> {
        let [group, consumer] = [(); 2].map(|()| rng.below(PARTIES.len() as u64) as u32);
        let (entry, stream, real) = (rng.below(NAMES / 4) as u32, &mut self.model.stream, &mut self.real);
        match rng.below(40) {
            // Without any change, a new stream would not be stored.
            0 if !stream.groups.is_empty() => {
                stream.consumers.retain(|[of, _]| *of != group);
                stream.pending.retain(|[of, _], _| *of != group);
                same(
                    "whether a group existed",
                    real.remove_group(&party(group))?,
                    stream.groups.remove(&group).is_some(),
                )
            }
            _ if !stream.groups.contains_key(&group) || rng.chance(50) => {
                stream.groups.insert(group, entry);
                Ok(real.set_group(&party(group), Group { last_id: id(entry), read: -1 })?)
            }
            1..3 => {
                stream.consumers.remove(&[group, consumer]);
                let held = stream.pending.extract_if(.., |[of, _], holder| [*of, *holder] == [group, consumer]).count();
                same(
                    "the deliveries of a consumer",
                    real.remove_consumer(&party(group), &party(consumer))?,
                    held as u64,
                )
            }
            3..15 => {
                let was_pending = stream.pending.remove(&[group, entry]).is_some();
                same("whether an id was pending", real.acknowledge(&party(group), id(entry))?, was_pending)
            }
            _ => {
                if stream.consumers.insert([group, consumer]) {
                    real.set_consumer(&party(group), &party(consumer), Consumer { seen_ms: 1, active_ms: 2 })?;
                }
                stream.pending.insert([group, entry], consumer);
                Ok(real.deliver(
                    &party(group),
                    id(entry),
                    &Delivery { consumer: party(consumer), time_ms: 3, count: 4 },
                )?)
            }
        }
    }
}
