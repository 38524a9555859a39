//! Runs short random logs through the judge, without a cluster. Each entry follows from one seed, so a failing log
//! shrinks to the few entries that matter.

use drey_machine::Machine;
use drey_machine::apply::Committed;
use drey_machine::entry::{EntryBuilder, Stamp, put_command};
use drey_machine::pieces::Piece;
use drey_machine::rounds::links::Link;
use drey_machine::rounds::receipts::{Receipt, Receipts};
use drey_types::format::{FORMAT, FORMAT_WITH_BOUNDS, FORMAT_WITH_BUFFERS, FORMAT_WITH_FORKS};
use drey_types::knobs::Knob;
use drey_types::name::BucketName;
use drey_types::operation::{Command, Write};
use drey_types::placement::SYSTEM_GROUP;
use drey_types::system::{Founder, SystemWrite};
use drey_types::unfinished_buckets::unfinished_names;
use drey_types::{GroupId, LogIndex, Term};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::generator::{Dice, Generator};
use super::{Judge, Tally};

/// The limits that change what an entry does or stores, with values that a short log reaches.
const KNOBS: [(Knob, usize); 13] = [
    (Knob::TreePageBytes, 128),
    (Knob::TreeBufferBytes, 64),
    (Knob::GarbageListPages, 2),
    (Knob::ExpiredPerEntry, 1),
    (Knob::CompactedPerEntry, 1),
    (Knob::ChangesPerRecord, 2),
    (Knob::CompactionScanKeys, 2),
    (Knob::PastPageKeys, 2),
    (Knob::EmptyingsKept, 1),
    (Knob::LeasePageItems, 1),
    (Knob::RemovedKeys, 2),
    (Knob::ScannedKeys, 2),
    (Knob::IndexedPuts, 2),
];

/// The leader of a group, as far as its entries show it.
struct Log {
    judge: Judge,
    names: Vec<BucketName>,
    format: u16,
    term: Term,
    epoch: u64,
    stamp: Stamp,
    rounds: u64,
    /// What has happened so far, for the report of a failure.
    story: Vec<(u64, Vec<Command>)>,
}

impl Log {
    fn new(seed: u64) -> Log {
        let dice = Dice::new(seed);
        KNOBS.into_iter().for_each(|(knob, small)| knob.set(dice.maybe(|| small)));
        let group = if dice.one_in(8) { SYSTEM_GROUP } else { GroupId(1) };
        let name = BucketName::new("one").unwrap();
        let all = [unfinished_names(&name, 1).next().unwrap(), BucketName::DEFAULT, BucketName::new("other").unwrap()];
        Log {
            judge: Judge::new(group, 1, &[Founder::numbered(1), Founder::numbered(2)]),
            names: all.into_iter().filter(|_| dice.one_in(3)).chain([name]).collect(),
            format: dice.pick(&[
                FORMAT_WITH_BUFFERS,
                FORMAT_WITH_BOUNDS,
                FORMAT_WITH_FORKS,
                FORMAT - 1,
                FORMAT,
                FORMAT,
            ]),
            term: Term(2),
            epoch: 0,
            stamp: Stamp { clock_ms: 1_000_000, ..Stamp::default() },
            rounds: 0,
            story: Vec::new(),
        }
    }

    /// Lets time pass, and appends an entry.
    fn step(&mut self, seed: u64) -> Result<(), String> {
        let dice = Dice::new(seed);
        self.stamp.clock_ms += dice.pick(&[0, 0, 0, 0, 1, 1, 10, 29, 30, 300, 1_000, 2_000]);
        match dice.below(200) {
            0 => self.epoch += 1,
            1 => self.stamp.clock_ms += 25 * 3_600_000,
            2..=4 => self.stamp.walls_ahead_ms = dice.pick(&[-500, 0, 40]),
            5..=6 => self.format = FORMAT.min(self.format + 1),
            7..=12 => self.term.0 += 1,
            13..=20 if !self.story.is_empty() => {
                self.judge.machine = Machine::load(&self.judge.store, self.judge.model.group, 1).unwrap();
            }
            _ => {}
        }
        let mut entry = EntryBuilder::new().in_cluster_of(self.format);
        if let Some(members) = self.judge.machine.members().filter(|members| members.format() < self.format) {
            let raise = SystemWrite::RaiseFormat { format: self.format, changes: members.changes() };
            entry.push_with_receipts(&Command::system(raise), &Receipts::default());
            return self.append(entry);
        }
        entry = if dice.one_in(40) { entry.ending_outage() } else { entry };
        entry = if dice.one_in(10) { entry.fenced() } else { entry };
        let draw = || match dice.one_in(16) {
            true => self.judge.draw_rare_write(dice.below(u64::MAX), &self.names, &mut Tally::default()),
            false => self.judge.draw_write(dice.below(u64::MAX), &self.names),
        };
        let mut commands = dice.several(0, dice.pick(&[1, 2, 4]), draw);
        commands.retain(|command| command.format() <= self.format);
        self.story.push((self.stamp.clock_ms, commands.clone()));
        for command in commands {
            let receipts = self.receipts(&command, &dice);
            if self.format >= FORMAT_WITH_BOUNDS && dice.one_in(30) {
                self.append_in_pieces(&command, &receipts, &dice)?;
            } else {
                entry.push_with_receipts(&command, &receipts);
            }
        }
        self.append(entry)?;
        if dice.one_in(6) { self.judge.examine_bucket(seed) } else { Ok(()) }
    }

    /// Makes some writes those of a round.
    fn receipts(&mut self, command: &Command, dice: &Dice) -> Receipts {
        let is_round = matches!(command.write, Write::Txn { .. } | Write::Edits(_)) && command.id.is_none();
        if !is_round || self.format < FORMAT_WITH_BOUNDS || dice.one_in(2) {
            return Receipts::default();
        }
        self.rounds += 1;
        let id = Generator::new(&self.judge, dice.below(u64::MAX), &self.names).session_id();
        Receipts {
            list: dice.several(0, 1, || Receipt { id, reply: dice.maybe(|| "done".into()) }),
            link: Some(Link { number: self.rounds, predecessor: dice.maybe(|| self.rounds - 1).filter(|it| *it > 0) }),
            default_ttl_ms: dice.one_in(4).then(|| dice.pick(&[0, 0, 30, 300])),
        }
    }

    /// Another leader may take over between the two pieces.
    fn append_in_pieces(&mut self, command: &Command, receipts: &Receipts, dice: &Dice) -> Result<(), String> {
        let mut first = Vec::new();
        put_command(command, receipts, &mut first);
        let last = first.split_off(first.len() / 2);
        let offset = first.len() as u32;
        self.append(
            EntryBuilder::of_piece(&Piece { offset: 0, is_last: false, bytes: first.into() })
                .in_cluster_of(self.format),
        )?;
        self.term.0 += u64::from(dice.one_in(4));
        self.append(
            EntryBuilder::of_piece(&Piece { offset, is_last: true, bytes: last.into() }).in_cluster_of(self.format),
        )
    }

    fn append(&mut self, entry: EntryBuilder) -> Result<(), String> {
        let judge = &mut self.judge;
        let commands = entry.finish(self.epoch, self.stamp).into();
        let index = LogIndex(judge.applied().0 + 1);
        judge.apply(&Committed { index, term: self.term, commands, wants_replies: true, configuration: None })?;
        judge.check_contents(&judge.machine, &judge.store)?;
        judge.check_schedule(&judge.machine)
    }
}

fn run(seed: u64, steps: &[u64]) -> Result<(), String> {
    let mut log = Log::new(seed);
    let judged = steps.iter().try_for_each(|step| log.step(*step));
    let stored = || log.judge.machine.differs_from_store(&log.judge.store).unwrap().map_or(Ok(()), Err);
    judged.and_then(|()| stored()).map_err(|seen| {
        let story: Vec<String> =
            log.story.iter().map(|(at_ms, commands)| format!("{at_ms} ms: {commands:?}")).collect();
        format!("{seen}\nin format {} after\n{}", log.format, story.join("\n"))
    })
}

/// Like the simulator, the gate runs the same cases on each commit. `PROPTEST_RNG_SEED` selects others, and
/// `PROPTEST_CASES` more.
fn config() -> ProptestConfig {
    let config = ProptestConfig::default();
    let rng_seed = if config.rng_seed == RngSeed::Random { RngSeed::Fixed(1) } else { config.rng_seed };
    ProptestConfig { cases: config.cases.max(2_000), rng_seed, ..config }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_state_machine_agrees_with_the_model(
        seed in any::<u64>().no_shrink(),
        steps in prop::collection::vec(any::<u64>().no_shrink(), 1..60),
    ) {
        run(seed, &steps).map_err(TestCaseError::fail)?;
    }
}
