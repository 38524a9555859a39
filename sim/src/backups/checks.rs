//! The invariants of continuous backups.

use drey_core::GroupId;
use drey_core::machine::entry::Position;
use drey_core::placement::all_groups;
use drey_core::shipping::{Coverage, Forks, InFork, Inventory, Located, Manifest, Objects, Plan, Replay, Until};
use drey_core::store::MemoryStore;

use super::store::Plain;
use super::{Backups, Nodes, true_ms};
use crate::checkers::{Violation, ensure};
use crate::node::process::Process;

/// How far steady wall clocks differ.
const CLOCK_SKEW_MS_MAX: u64 = 100;
/// A smaller error of a clock is not corrected.
const CLOCK_STEP_MS_MIN: u64 = 1_200;

const SAME_STATE: &str = "a restore to an index has the group's state at that index";
const NO_HOLE: &str = "a restore skips no object in silence";
const RETAINED: &str = "retention removes nothing that is needed or foreign";
const PROMISED: &str = "each time that the status calls restorable is restorable";
const NOT_CUT_SHORT: &str = "a wrong clock cuts no restore short in silence";
const DEFAULT_FORK: &str = "a restore takes the fork of the original by default, or asks";
pub(super) const ONE_WRITER: &str = "a fork of the backup has one writer at a time";
pub(super) const NEEDLESS_FORK: &str = "the backup of an undisturbed cluster does not fork";

impl Backups {
    pub(super) fn check(&mut self, group: GroupId) -> Result<(), Violation> {
        // The cluster is about to leave a fork that the image of its disk has taken.
        if self.forks_of_staging.contains(&self.fork) {
            return Ok(());
        }
        let foreign = self.foreign_name(group);
        let mut checked = ensure(self.store.present.get(&foreign).is_ok(), RETAINED, || format!("{foreign} is gone"));
        checked = checked.and_then(|()| self.check_states(group));
        if !self.has_new_history {
            checked = checked.and_then(|()| self.check_time(group));
        }
        // The other two take each stamp for the right time.
        if self.has_steady_clocks {
            checked = checked.and_then(|()| self.check_holes(group)).and_then(|()| self.check_retention(group));
        }
        checked.map_err(|broken| Violation { group: Some(group), ..broken })
    }

    /// A copy looks like a move only until its original writes again. Without a copy, a restore never needs to ask.
    pub(super) fn check_default_fork(&self) -> Result<(), Violation> {
        let forks = Forks::read(&self.store.present).expect("it has no faults");
        let is_right = match forks.obvious() {
            Some(fork) if self.forks_of_staging.contains(&fork) => !self.has_outlived_staging,
            // The first manifest of a new fork may have been saved without a reply.
            Some(fork) => fork >= self.fork,
            None => self.has_had_staging || forks.manifests.is_empty(),
        };
        ensure(is_right, DEFAULT_FORK, || {
            let describe = |(fork, it): (&u32, &Manifest)| (*fork, it.sequence, it.written_ms, it.origin);
            let all: Vec<_> = forks.manifests.iter().map(describe).collect();
            format!("the cluster writes fork {}, and a restore takes {:?} of {all:?}", self.fork, forks.obvious())
        })
    }

    /// Returns a group whose latest restore has never yet been the state of its leader.
    pub(crate) fn behind(&mut self, nodes: &Nodes) -> Result<Option<String>, Violation> {
        if self.forks_of_staging.contains(&self.fork) {
            return Ok(Some(format!("the cluster has not left fork {}", self.fork)));
        }
        let mut behind = None;
        for group in all_groups(self.groups).filter(|group| !self.complete.contains(group)).collect::<Vec<_>>() {
            let of_leader = nodes.iter().find_map(|node| {
                let node = node.borrow();
                let process = node.process.as_ref().filter(|_| node.member().is_some())?;
                process.voters_if_leader(group).map(|_| process.state_for_backups(group))
            });
            let plan = self.inventory(&self.store.present, group).plan_latest();
            let restored = plan.as_ref().ok().map(|plan| self.restore(&self.store.present, group, plan, Until::End));
            match (of_leader, restored.transpose()?) {
                (Some((position, hash)), Some(restored)) if restored.0 == position && !self.store.has_late_puts() => {
                    ensure(restored.1 == hash, SAME_STATE, || format!("group {group} at {position:?}"))?;
                    self.complete.insert(group);
                    self.check(group)?;
                }
                (of_leader, restored) => {
                    let (of_leader, restored) = (of_leader.map(|it| it.0.index), restored.map(|it| it.0.index));
                    behind = Some(format!("group {group} has {of_leader:?}, its backup {restored:?}: {plan:?}"));
                }
            }
        }
        Ok(behind)
    }

    fn own<'a>(&self, root: &'a Plain) -> InFork<'a> {
        InFork { root, fork: self.fork }
    }

    fn inventory(&self, objects: &Plain, group: GroupId) -> Inventory {
        let objects = &self.own(objects);
        let saved = Manifest::read_or_default(objects).expect("it has no faults");
        let reaches = saved.of(group).map(|progress| progress.reaches.clone()).unwrap_or_default();
        Inventory::list(objects, self.folder(group), reaches).expect("it has no faults")
    }

    /// Returns the position and the hash of a restored state.
    fn restore(
        &self,
        objects: &Plain,
        group: GroupId,
        plan: &Plan,
        until: Until,
    ) -> Result<(Position, u64), Violation> {
        let (replay, _) = self.replay(objects, group, plan, until)?;
        let hash = replay.machine().hash_for_backups(replay.store());
        Ok((replay.position(), hash.map_err(|error| Violation::new(SAME_STATE, format!("group {group}: {error}")))?))
    }

    /// Returns the replay of a plan, and whether it has arrived before the plan ended.
    fn replay(
        &self,
        objects: &Plain,
        group: GroupId,
        plan: &Plan,
        until: Until,
    ) -> Result<(Replay<MemoryStore>, bool), Violation> {
        let failed = |error: &dyn std::fmt::Display| Violation::new(SAME_STATE, format!("group {group}: {error}"));
        let mut replay = Replay::new(MemoryStore::new(), self.folder(group), until).map_err(|error| failed(&error))?;
        for name in &plan.objects {
            let content = self.own(objects).get(name).map_err(|error| failed(&error))?;
            if replay.add(name, content).map_err(|error| failed(&error))?.is_break() {
                return Ok((replay, true));
            }
        }
        Ok((replay, false))
    }

    /// Restores from any base to an index that a leader has had.
    fn check_states(&mut self, group: GroupId) -> Result<(), Violation> {
        let plans: Vec<Plan> = self.inventory(&self.store.present, group).plans().collect();
        if plans.is_empty() {
            return Ok(());
        }
        let plan = self.rng.pick(&plans);
        let (base, _) = self.restore(&self.store.present, group, plan, Until::TimeMs(0))?;
        let (end, _) = self.restore(&self.store.present, group, plan, Until::End)?;
        let timeline = plan.objects[0].split('/').nth(1).and_then(|timeline| timeline.parse().ok());
        let epoch = self.epochs[&(group, timeline.expect("the name of an object has its timeline"))];
        let known = self.states.range((group, epoch, base.min(end))..=(group, epoch, end));
        let known: Vec<Position> = known.map(|((.., at), _)| *at).collect();
        for _ in 0..known.len().min(3) {
            let index = self.rng.pick(&known).index;
            let (position, hash) = self.restore(&self.store.present, group, plan, Until::Index(index))?;
            // After a disk was rolled back, an index can have had another entry.
            let expected = self.states.get(&(group, epoch, position));
            ensure(position.index == index && expected.is_none_or(|expected| *expected == hash), SAME_STATE, || {
                format!("group {group} up to {index}: {position:?} from {:?}", plan.objects)
            })?;
        }
        Ok(())
    }

    /// Takes an object away that the restore to some time reads. Then that fails, or is still right.
    fn check_holes(&mut self, group: GroupId) -> Result<(), Violation> {
        let inventory = self.inventory(&self.store.present, group);
        let spans = inventory.spans();
        if spans.is_empty() {
            return Ok(());
        }
        let span = *self.rng.pick(&spans);
        let time_ms = self.rng.between(span.from_ms, span.until_ms);
        let plan = inventory.plan_at(time_ms);
        let plan = plan.map_err(|why| Violation::new(NO_HOLE, format!("{time_ms} is in {span:?}, but: {why:?}")))?;
        let (expected, _) = self.restore(&self.store.present, group, &plan, Until::TimeMs(time_ms))?;
        let (holed, taken) = (self.store.present.clone(), self.rng.pick(&plan.objects));
        holed.0.borrow_mut().remove(&self.own(&holed).path(taken));
        let Ok(other) = self.inventory(&holed, group).plan_at(time_ms) else { return Ok(()) };
        let (found, _) = self.restore(&holed, group, &other, Until::TimeMs(time_ms))?;
        // A stamp is late by the time that its leader has needed to ask for the wall clocks, so it can be later than
        // the next leader's. A plan that ends with such a stamp skips nothing, and `check_time` bounds what it lacks.
        let follows_late_stamp =
            |at: &Position| other.end.time_ms > time_ms && at.index > other.end.index && at.term >= other.end.term;
        // It may also lack an entry that was proposed before that time, but applied later.
        let skipped =
            self.applied_ms.range((group, found.min(expected))..=(group, expected)).find(|((_, at), applied_ms)| {
                at.time_ms > found.time_ms
                    && at.time_ms <= expected.time_ms
                    && **applied_ms + CLOCK_SKEW_MS_MAX < time_ms
                    && !follows_late_stamp(at)
            });
        ensure(skipped.is_none(), NO_HOLE, || {
            format!("at {time_ms}: {skipped:?} is lost without {taken}\n{other:?} leads to {found:?}")
        })
    }

    /// Restores to a time. That has each write from before it whose own stamp is right, or fails, or warns.
    fn check_time(&mut self, group: GroupId) -> Result<(), Violation> {
        let time_ms = true_ms(self.now_ms) - self.rng.below(self.now_ms.min(self.setting.keep_ms) + 1);
        let present = &self.store.present;
        let located = self.inventory(present, group).locate(&self.own(present), time_ms).expect("it has no faults");
        let Ok(Located { plan, until, step: None }) = located else { return Ok(()) };
        let (replay, has_arrived) = self.replay(present, group, &plan, until.clone())?;
        // A restore fails then, and names what is missing.
        if plan.missing.is_some() && !has_arrived {
            return Ok(());
        }
        let found = replay.position();
        let mut later = self.applied_ms.range((group, found)..).take_while(|((of, _), _)| *of == group);
        let skipped = later.find(|((_, at), applied_ms)| {
            at.index > found.index
                && at.time_ms != found.time_ms
                && at.time_ms.max(**applied_ms) + CLOCK_STEP_MS_MIN < time_ms
        });
        ensure(skipped.is_none(), NOT_CUT_SHORT, || {
            let spans = self.inventory(present, group).spans();
            format!("at {time_ms}: {skipped:?} is not in {found:?}, by {until:?} of {plan:?}, with {spans:?}")
        })
    }

    /// Takes the status of a node at its word, as if the cluster were lost now.
    pub(super) fn check_status(&mut self, process: &Process) -> Result<(), Violation> {
        let groups = process.backup.all_progress();
        let published = process.backup.published.borrow().clone();
        let place = process.backup_destination().filter(|it| it.fork == self.fork).map(|it| it.hash());
        let is_current = groups.iter().all(|it| it.place == published.place) && Some(published.place) == place;
        if !is_current || !self.has_steady_clocks || self.has_new_history || self.forks_of_staging.contains(&self.fork)
        {
            return Ok(());
        }
        let coverage = Coverage::of(&groups, published.complete_ms);
        let Some((earliest_ms, latest_ms)) = coverage.earliest_ms.zip(coverage.latest_ms) else { return Ok(()) };
        let mut times = vec![earliest_ms, self.rng.between(earliest_ms, latest_ms), latest_ms];
        // The node may not have heard yet of what retention has just removed.
        times.retain(|time_ms| time_ms + self.setting.keep_ms >= self.surveyed_ms);
        times.retain(|time_ms| !coverage.gaps.iter().any(|gap| gap.from_ms < *time_ms && *time_ms < gap.until_ms));
        for group in all_groups(self.groups).skip(1) {
            let inventory = self.inventory(&self.store.present, group);
            let lacking = times.iter().find(|time_ms| inventory.plan_at(**time_ms).is_err());
            ensure(lacking.is_none(), PROMISED, || {
                format!("group {group} has {:?}, and not {lacking:?} of {coverage:?}", inventory.spans())
            })?;
        }
        Ok(())
    }

    fn check_retention(&mut self, group: GroupId) -> Result<(), Violation> {
        let (present, ever) = (self.inventory(&self.store.present, group), self.inventory(&self.store.ever, group));
        let earliest_ms = self.surveyed_ms.saturating_sub(self.setting.keep_ms);
        for span in ever.spans().into_iter().filter(|span| span.until_ms >= earliest_ms) {
            let from_ms = span.from_ms.max(earliest_ms);
            for time_ms in [from_ms, self.rng.between(from_ms, span.until_ms), span.until_ms] {
                let plan = present.plan_at(time_ms);
                ensure(plan.is_ok(), RETAINED, || {
                    format!("group {group} at {time_ms}: {plan:?}, not {:?}", ever.plan_at(time_ms))
                })?;
            }
        }
        Ok(())
    }
}
