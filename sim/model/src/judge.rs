//! Applies each entry of a group to drey's state machine and to the model, and compares them.
//!
//! The judge has a state machine of its own, which applies one entry at a time. So it sees each decision and
//! each event, however the real replicas divide their entries into jobs. It keeps what the model has predicted
//! for the latest entries, to compare the replies and the contents of those replicas with it.

use std::collections::VecDeque;

use drey_core::shipping::{GroupFolder, Replay, Until};
use drey_machine::apply::Committed;
use drey_machine::{Machine, choices};
use drey_types::collection::Summary;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::name::BucketName;
use drey_types::operation::Command;
use drey_types::store::{MemoryStore, Read, Store};
use drey_types::system::Founder;
use drey_types::{GroupId, LogIndex, Version};
use imbl::Vector;

use super::difference::{compare, compare_lists, compare_maps, compare_states};
use super::generator::{Dice, Generator};
use super::outcomes::Tally;
use super::rules::{Model, Outcome};
use super::state::{Answer, Event, State};
use crate::inspection::EntryDecoder;
use crate::inspection::InspectMachine;

/// The number of entries whose predictions are kept for replicas that lag.
const KEPT_ENTRIES: usize = 2_048;
/// A sweep of fields that has no turn is due again after this time.
const SWEEP_PAUSE_MS: u64 = 10;
/// The number of keys that one step of a purge removes.
const PURGED_KEYS: usize = 64;

/// A bucket with more keys and changes than this is too slow to read and to restore all the time.
const EXAMINED_ITEMS_MAX: usize = 400;

/// The number of writes among which the rarest is chosen.
const CANDIDATES: usize = 24;

/// What an entry has led to.
struct Prediction {
    answers: Vec<Answer>,
    state: State,
}

/// The judge of one group.
pub struct Judge {
    pub(super) machine: Machine,
    pub(super) store: MemoryStore,
    pub(super) model: Model,
    decoder: EntryDecoder,
    /// The last one is that of the last entry.
    predictions: VecDeque<Prediction>,
    tally: Tally,
}

fn describe(failure: impl Into<Failure>) -> String {
    format!("the store cannot be read: {:?}", failure.into())
}

impl Judge {
    /// Returns the judge of a group that these members have just founded.
    pub fn new(group: GroupId, groups: u32, founders: &[Founder]) -> Judge {
        let store = MemoryStore::new();
        let mut machine = Machine::load(&store, group, groups).expect("an empty store is intact");
        machine.bootstrap(drey_core::INITIAL_LOG_POSITION, bytes::Bytes::new(), founders);
        let state = machine.contents(&store).expect("an empty store is intact");
        let predictions = VecDeque::from([Prediction { answers: Vec::new(), state: state.clone() }]);
        let model = Model::new(group, groups, state);
        Judge { machine, store, model, decoder: EntryDecoder::default(), predictions, tally: Tally::default() }
    }

    /// Returns the index of the last entry that it has applied.
    pub fn applied(&self) -> LogIndex {
        self.machine.applied()
    }

    /// Returns what has become of the writes so far.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Draws a write for one of these buckets of the group, which is likely to meet what they hold now.
    pub fn draw_write(&self, seed: u64, names: &[BucketName]) -> Command {
        Generator::new(self, seed, names).command()
    }

    /// Draws several writes, and returns the one whose outcome has been the rarest in this group so far. `aimed` counts
    /// the outcomes that earlier calls have chosen, because a leader may refuse a write before it reaches the log.
    pub fn draw_rare_write(&self, seed: u64, names: &[BucketName], aimed: &mut Tally) -> Command {
        let dice = Dice::new(seed);
        let candidate = |_| {
            let command = Generator::new(self, dice.below(u64::MAX), names).unusual_command();
            (self.model.foresee(&command), command)
        };
        let times = |(outcome, command): &(Outcome, Command)| {
            self.tally.times(&command.write, *outcome).saturating_add(aimed.times(&command.write, *outcome))
        };
        let (outcome, command) = (0..CANDIDATES).map(candidate).min_by_key(times).expect("there are candidates");
        // The table of outcomes need not have what the model foresees without drey's choices.
        drop(aimed.count(&command.write, outcome));
        command
    }

    /// Applies the next entry. An error describes how its replies or its events differ from the model's.
    pub fn apply(&mut self, entry: &Committed) -> Result<(), String> {
        let version = self.machine.version();
        // A put that needs no previous value takes another path.
        let with_previous = entry.index.0.is_multiple_of(2);
        self.machine.watch_everything(with_previous);
        let entries = [Committed { wants_replies: true, ..entry.clone() }];
        let (applied, choices) = choices::record(|| self.machine.apply_in_memory(&self.store, &entries));
        let (writes, replies) = applied.map_err(describe)?;
        self.store.write(writes).map_err(describe)?;
        if self.machine.needs_purge() {
            let writes = self.machine.purge(&self.store, PURGED_KEYS, None).map_err(describe)?;
            self.store.write(writes).map_err(describe)?;
        }

        let answers: Vec<Answer> = replies.into_iter().flat_map(|(_, answers)| answers).collect();
        let mut judged = Ok(());
        if let Some(entry) = self.decoder.decode(entry) {
            let outcomes = self.model.apply(&entry, &answers, choices);
            let commands = entry.commands.iter().flatten().map(|(command, _)| command);
            judged =
                commands.zip(outcomes).try_for_each(|(command, outcome)| self.tally.count(&command.write, outcome));
            judged = self.model.objections.pop_front().map_or(judged, Err);
            judged = judged.and_then(|()| self.compare_events(version, with_previous));
            judged = judged.and_then(|()| self.compare_user_names());
        }
        self.predictions.drain(..self.predictions.len().saturating_sub(KEPT_ENTRIES));
        self.predictions.push_back(Prediction { answers, state: self.model.state.clone() });
        judged
    }

    fn compare_events(&self, version: Version, with_previous: bool) -> Result<(), String> {
        // The order of different keys within one version is free.
        let sorted = |events: &mut dyn Iterator<Item = &Event>| {
            let mut events: Vec<Event> = events.cloned().collect();
            events.sort_by_key(|event| (event.version, event.bucket.clone(), event.key.clone()));
            // A write stores each collection once, at its end. So a delete in the same write may show an earlier value.
            let is_collection =
                |event: &&Event| event.new.as_ref().is_some_and(|(value, _)| Summary::of_value(value).is_some());
            let edited: Vec<_> =
                events.iter().filter(is_collection).map(|event| (event.version, event.key.clone())).collect();
            events
                .iter_mut()
                .filter(|it| edited.contains(&(it.version, it.key.clone())))
                .for_each(|it| it.previous = None);
            events.iter_mut().filter(|it| it.history.is_none() && !with_previous).for_each(|it| it.previous = None);
            events
        };
        self.machine.watched_changes(version).into_iter().try_for_each(|(history, found): (_, Vector<Event>)| {
            let is_listed = |event: &&Event| event.history.map(|id| (event.bucket.clone(), id)) == history;
            let expected = sorted(&mut self.model.events.iter().filter(is_listed));
            compare_lists("an event for watchers", &sorted(&mut found.iter()), &expected)
        })
    }

    fn compare_user_names(&self) -> Result<(), String> {
        let is_known = |name: &str| self.machine.members().is_some_and(|members| members.has_or_had_identity(name));
        compare("a forgotten name of a user", &self.model.user_names.iter().find(|name| !is_known(name)), &None)
    }

    fn prediction(&self, index: LogIndex) -> Option<&Prediction> {
        let later = self.applied().0.checked_sub(index.0)?;
        self.predictions.iter().nth_back(later as usize)
    }

    pub(super) fn last_answers(&self) -> &[Answer] {
        self.predictions.back().map_or(&[], |prediction| &prediction.answers)
    }

    /// Returns drey's reader for a copy of the present state.
    pub(super) fn reader(&self) -> Result<Replay<MemoryStore>, String> {
        let folder = GroupFolder { group: self.model.group, groups: self.model.groups };
        Replay::new(self.store.clone(), folder, Until::End).map_err(describe)
    }

    /// Reads a random bucket as clients do, and takes it through a backup and a restore.
    pub fn examine_bucket(&self, seed: u64) -> Result<(), String> {
        let dice = Dice::new(seed);
        let small = self.model.state.buckets.iter().filter(|(_, bucket)| {
            let changes = bucket.history.as_ref().map_or(0, |history| history.changes.len());
            bucket.keys.len() + changes <= EXAMINED_ITEMS_MAX
        });
        let Some((name, _)) = dice.pick_any(small) else { return Ok(()) };
        self.check_reads(name, seed)?;
        self.check_restore(name, &dice)
    }

    /// Compares the replies that a replica has given for an entry.
    pub fn check_replies(&self, index: LogIndex, answers: &[Answer]) -> Result<(), String> {
        let Some(expected) = self.prediction(index) else { return Ok(()) };
        compare("the number of replies", &answers.len(), &expected.answers.len())?;
        // A job may drop large replies to save memory. Their clients then ask again.
        let mut kept = answers.iter().zip(&expected.answers).filter(|(found, _)| **found != Err(Error::OutcomeUnknown));
        kept.try_for_each(|(found, expected)| compare("a reply", found, expected))
    }

    /// Compares all contents of a replica, and one past state of each history. A replica that lags by more than
    /// [`KEPT_ENTRIES`] passes.
    pub fn check_contents(&self, machine: &Machine, reader: &dyn Read) -> Result<(), String> {
        let Some(Prediction { state, .. }) = self.prediction(machine.applied()) else { return Ok(()) };
        compare_states(&machine.contents(reader).map_err(describe)?, state)?;
        for (name, bucket) in &state.buckets {
            let Some(history) = bucket.history.as_ref().filter(|history| history.replaying.is_none()) else { continue };
            let written = history.changes.iter().map(|change| change.version).chain([history.first]);
            let readable: Vec<Version> = written.filter(|version| history.check_readable(*version).is_ok()).collect();
            let Some(&version) = readable.get(machine.applied().0 as usize % readable.len().max(1)) else { continue };
            let live = bucket.keys_at(version).into_iter().filter(|(_, value)| !value.has_expired(history.began_ms));
            let found = machine.keys_at(reader, name, version).map_err(describe)?;
            compare_maps(&format!("bucket {name:?} at version {version}, key"), &found, &live.collect())?;
        }
        Ok(())
    }

    /// Checks that a replica which has applied the last entry would ask for the next sweep in time.
    pub fn check_schedule(&self, machine: &Machine) -> Result<(), String> {
        let Some((due_ms, what)) = self.model.first_due().filter(|_| machine.applied() == self.applied()) else {
            return Ok(());
        };
        match machine.clock().next_due_ms {
            Some(next_ms) if next_ms <= due_ms.max(machine.clock_ms() + SWEEP_PAUSE_MS) => Ok(()),
            next_ms => Err(format!("{what} is due at {due_ms} ms, but the next sweep is at {next_ms:?}")),
        }
    }
}
