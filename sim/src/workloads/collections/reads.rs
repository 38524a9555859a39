//! Asks a collection and its model the same questions.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drey_core::collection::lean_reads::LeanReads;
use drey_core::collection::stream::Id;
use drey_core::collection::{Cell, Kind};

use super::pair::{NAMES, OFFSETS, Pair, id, same};
use crate::checkers::collections::{Item, PARTIES, SCORES, party, string};
use crate::rng::Rng;
use crate::workloads::programs::Stop;

/// What a cell adds to the size of a collection, besides its strings.
const CELL_BYTES: usize = 8;

impl Pair {
    /// Compares all elements, which it reads in parts.
    pub(super) fn compare_all(&self, rng: &mut Rng) -> Result<(), Stop> {
        let (bytes_max, mut elements, mut more) = (*rng.pick(&[400, usize::MAX]), Vec::new(), true);
        while more {
            let part;
            (part, more) = self.real.elements(elements.len() as u64, bytes_max)?;
            same("whether a part before the end is empty", more && part.is_empty(), false)?;
            elements.extend(part);
        }
        match self.model.agrees(self.kind, &elements) {
            true => Ok(()),
            false => Err(Stop::Differs(format!("{elements:?} are not those of {:?}", self.model))),
        }
    }

    /// Returns the size that its summary must have, unless that depends on how it is stored.
    pub(super) fn bytes(&self) -> Option<u64> {
        let bytes = |&[name, value]: &Item| match self.kind {
            Kind::Hash => Some(string(name).len() + string(value).len() + CELL_BYTES),
            Kind::List | Kind::Set => Some(string(name).len() + CELL_BYTES),
            Kind::SortedSet => Some(2 * (string(name).len() + size_of::<f64>() + CELL_BYTES)),
            _ => None,
        };
        let has_records = self.kind == Kind::Stream;
        self.model.items.iter().map(bytes).sum::<Option<usize>>().filter(|_| !has_records).map(|bytes| bytes as u64)
    }

    /// Asks a few questions that suit its type.
    pub(super) fn ask(&self, rng: &mut Rng) -> Result<(), Stop> {
        if self.kind == Kind::Bitmap {
            return self.ask_bitmap(rng);
        }
        same("the length", self.real.len(), self.len())?;
        let first = rng.between(0, self.len());
        let ranks = first..self.len().min(first + rng.below(12));
        self.ask_ranks(ranks.clone(), rng.chance(500))?;
        let (name, items) = (self.some_name(rng), &self.model.items[ranks.start as usize..ranks.end as usize]);
        let value = self.rank_of(name).map(|rank| self.model.items[rank][1]);
        match self.kind {
            Kind::Hash => same("a field", self.real.get(&string(name))?, value.map(string))?,
            Kind::Set => same("a member", self.real.get(&string(name))?, value.map(|_| Bytes::new()))?,
            Kind::SortedSet => {
                same("a score", self.real.score(&string(name))?, value.map(|value| SCORES[value as usize]))?;
                let scored = items.iter().map(|&[name, value]| (string(name), SCORES[value as usize])).collect();
                same("a range of members", self.real.scored(ranks)?, scored)?;
                let value = value.unwrap_or(rng.below(SCORES.len() as u64) as u32);
                let count_before =
                    |bound| self.model.items.partition_point(|&[name, value]| (value, name) < bound) as u64;
                let score = SCORES[value as usize];
                same("a rank", self.real.rank_of(score, &string(name))?, count_before((value, name)))?;
                same("the rank after a score", self.real.rank_after(score)?, count_before((value + 1, 0)))?;
            }
            Kind::Stream => {
                let fields = |&[name, value]: &Item| vec![string(name), string(value)];
                same("an entry", self.real.entry(id(name))?, value.map(|value| fields(&[name, value])))?;
                let entries: Vec<_> = items.iter().map(|item| (id(item[0]), fields(item))).collect();
                let stored = self.real.stored_entries(ranks.clone())?;
                let stored =
                    stored.iter().map(|(id, fields)| (*id, fields.iter().map(Bytes::copy_from_slice).collect()));
                same("a range of stored entries", &stored.collect(), &entries)?;
                same("a range of entries", self.real.entries(ranks)?, entries)?;
                return self.ask_stream(name, rng);
            }
            _ => return Ok(()),
        }
        self.ask_scan(name, rng)
    }

    fn ask_ranks(&self, ranks: Range<u64>, reverse: bool) -> Result<(), Stop> {
        let (mut visited, cells) = (Vec::new(), self.real.cells(ranks.clone())?);
        self.real.visit(ranks.clone(), reverse, |rank, cell| {
            visited.push((rank, cell.clone()));
            ControlFlow::Continue(())
        })?;
        if reverse {
            visited.reverse();
        }
        same("a visit", visited, ranks.clone().zip(cells.iter().cloned()).collect())?;
        let name = |Cell { key, value, .. }: Cell| match self.kind {
            Kind::List => value,
            Kind::SortedSet => key.slice(size_of::<f64>()..),
            Kind::Stream => string(Id(u128::from_be_bytes(key[..].try_into().unwrap_or_default())).ms() as u32),
            _ => key,
        };
        let expected = ranks.map(|rank| string(self.model.items[rank as usize][0]));
        same("a range", cells.into_iter().map(name).collect::<Vec<_>>(), expected.collect())
    }

    /// Reads two pages of a scan by name.
    fn ask_scan(&self, first: u32, rng: &mut Rng) -> Result<(), Stop> {
        let mut names: Vec<u32> = self.model.items.iter().map(|item| item[0]).filter(|name| *name >= first).collect();
        names.sort();
        let (mut from, mut rest) = (Some(string(first)), &names[..]);
        for _ in 0..2 {
            let Some(start) = from else { break };
            let (count, bytes_max, cells) = (rng.between(1, 8), *rng.pick(&[40, usize::MAX]), &mut Vec::new());
            (*cells, from) = self.real.scan(&start, count, bytes_max)?;
            let len = if bytes_max == usize::MAX { count as usize } else { cells.len().max(1) };
            let expected = rest.split_off(..len.min(rest.len())).unwrap_or_default().iter().map(|name| string(*name));
            same("a scan", cells.iter().map(|cell| cell.key.clone()).collect::<Vec<_>>(), expected.collect())?;
            same("whether a scan continues", from.is_some(), !rest.is_empty())?;
        }
        Ok(())
    }

    fn ask_stream(&self, name: u32, rng: &mut Rng) -> Result<(), Stop> {
        let (real, stream) = (&self.real, &self.model.stream);
        let rank = |name| self.model.items.partition_point(|item| item[0] < name) as u64;
        let last = name + rng.below(NAMES / 4) as u32;
        same("the ranks of ids", real.ranks_of_ids(id(name)..=id(last))?, rank(name)..rank(last + 1))?;
        same("the added entries", real.state()?.added, stream.added.into())?;
        let groups: Vec<_> = stream.groups.iter().map(|(group, last)| (party(*group), id(*last))).collect();
        same("the number of groups", real.count_groups()?, groups.len() as u64)?;
        same("the groups", real.groups()?.into_iter().map(|(name, group)| (name, group.last_id)).collect(), groups)?;

        let [group, consumer] = [(); 2].map(|()| rng.below(PARTIES.len() as u64) as u32);
        let consumers: Vec<_> =
            stream.consumers.range([group, 0]..[group + 1, 0]).map(|[_, name]| party(*name)).collect();
        same("the number of consumers", real.count_consumers(&party(group))?, consumers.len() as u64)?;
        same("the consumers", real.consumers(&party(group))?.into_iter().map(|(name, _)| name).collect(), consumers)?;
        let (first, holder) = (rng.below(NAMES / 8) as u32, rng.chance(500).then(|| party(consumer)));
        let last = first + rng.below(NAMES / 4) as u32;
        let pending =
            stream.pending.range([group, first]..=[group, last]).map(|([_, entry], of)| (id(*entry), party(*of)));
        let expected: Vec<_> = pending.filter(|(_, of)| holder.as_ref().is_none_or(|holder| holder == of)).collect();
        let ranks = real.ranks_of_deliveries(&party(group), holder.as_ref(), id(first)..=id(last))?;
        let found = real.deliveries(&party(group), holder.as_ref(), ranks)?;
        same("the deliveries", found.into_iter().map(|(id, delivery)| (id, delivery.consumer)).collect(), expected)
    }

    fn ask_bitmap(&self, rng: &mut Rng) -> Result<(), Stop> {
        let mut bytes = self.model.bytes();
        same("the length of a bitmap", self.real.byte_len()?, bytes.len())?;
        let start = rng.below(OFFSETS) as usize;
        let end = start + rng.below(1_500) as usize;
        bytes.resize(bytes.len().max(end), 0);
        same("whether a range of a bitmap is right", self.real.read_bytes(start..end)? == bytes[start..end], true)?;
        let stored = self.real.next_stored_offset(start)?.unwrap_or(bytes.len()).min(bytes.len());
        same("a bit before the next stored one", bytes[start..stored].iter().position(|byte| *byte != 0), None)
    }
}
