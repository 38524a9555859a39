//! The steps by which the system group's leader saves manifests, and makes sure that its cluster is their only writer.
//!
//! A new leader first checks that the last manifest is from its own cluster's past. After a cold start, it also
//! waits to see whether the writer of that manifest still runs. No group ships before its first own manifest.
//! From then on, it looks before each put whether another writer has taken a number, and the put is conditional.

use std::collections::{BTreeSet, VecDeque};

use drey_machine::entry::Position;
use drey_types::mutation::{Mutation, is_on};
use drey_types::system::Destination;
use drey_types::{GroupId, Term};

use super::{
    ForkCause, Forks, InFork, Leader, Manifest, ObjectError, Objects, Origin, Progress, Published, Tail, if_readable,
};

/// How much later than its interval the manifest of a running writer can be.
const WATCH_MARGIN_MS: u64 = 3_000;
/// The longest wait for the next manifest of a writer that may still run.
const WATCH_MS_MAX: u64 = 7_000;
/// Old manifests are deleted after so many new ones.
const REMOVE_EVERY: u64 = 64;
/// How many puts with an unknown outcome are remembered.
const ATTEMPTS_MAX: usize = 1_024;
/// The longest time between two looks at the other forks.
const FORKS_EVERY_MS_MAX: u64 = 3_600_000;
/// How long another cluster is reported after its last manifest.
const RIVAL_REPORTED_MS: u64 = 24 * 3_600_000;

/// The leader of the system group, at one moment.
pub struct Writer<'a> {
    /// Its replica.
    pub leader: &'a dyn Leader,
    /// The term of its leadership.
    pub term: Term,
    /// The names of all members with their addresses, its own first.
    pub members: &'a [String],
    /// Like [`Leader::tail`], for its replica of any group.
    pub tail_of: &'a dyn Fn(GroupId, Position) -> Option<Tail>,
    /// The objects of all forks.
    pub root: &'a dyn Objects,
    /// Where the cluster ships.
    pub destination: &'a Destination,
    /// What it has heard of all groups, in their order.
    pub groups: &'a [Progress],
    /// Its monotonic time.
    pub mono_ms: u64,
    /// Whether its data directory is a copy of the one that has shipped before, and no member has claimed the fork.
    pub is_copy: bool,
    /// Whether it is the only member, and shuts down.
    pub is_last: bool,
    /// Whether the cluster has the format with forks.
    pub is_upgraded: bool,
}

/// The memory of one leadership at one destination.
#[derive(Debug, Default)]
pub struct Publisher {
    /// The newest manifest, once it is known to be of this cluster.
    last: Option<Manifest>,
    /// Whether this leader wrote it.
    is_own: bool,
    /// The time of the manifest whose writer may still run, and until when to wait for its next one.
    watched: Option<(u64, u64)>,
    /// The times in this leader's last manifests.
    attempts: VecDeque<u64>,
    /// The terms of which a late manifest has arrived. A leader confirms its term before each put, so a second
    /// one is from another cluster.
    late_terms: BTreeSet<Term>,
    /// The highest number that such a manifest can have. It continues one that was saved before this leader's term.
    late_sequence_max: Option<u64>,
    forks: Forks,
    forks_due_ms: u64,
    /// The monotonic time when the number of forks last changed.
    forked_ms: u64,
}

impl Writer<'_> {
    fn objects(&self) -> InFork<'_> {
        InFork { root: self.root, fork: self.destination.fork }
    }

    /// Returns whether a group certainly lacks its last saved entry. A replica that only lags has no later term.
    fn lacks(&self, saved: &Progress) -> bool {
        let lacks = |tip: Position| matches!((self.tail_of)(saved.group, tip), Some(Tail::Diverged(own)) if own.term > tip.term);
        saved.shipped().is_some_and(lacks)
    }

    /// Returns how soon the writer of a manifest saves the next one, if it still runs.
    fn next_within_ms(&self, found: &Manifest) -> u64 {
        let age_ms = self.leader.now_ms().saturating_sub(found.written_ms);
        found.interval_ms.saturating_add(WATCH_MARGIN_MS).saturating_sub(age_ms)
    }

    /// Returns what it has heard about its destination.
    fn heard(&self) -> impl Iterator<Item = &Progress> {
        self.groups.iter().filter(|progress| progress.place == self.destination.hash() && progress.current.is_some())
    }
}

impl Publisher {
    /// Saves the next manifest. Returns None if that must be repeated soon.
    pub fn publish(&mut self, writer: &Writer<'_>) -> Result<Option<Published>, ObjectError> {
        if self.last.is_none() {
            self.last = self.claim(writer)?;
        }
        let Some(mut next) = self.last.clone() else { return Ok(None) };
        let objects = &writer.objects();
        let is_taken = if_readable(Manifest::read_one(objects, next.sequence + 1))?.is_some();
        if is_taken || (self.is_own && if_readable(Manifest::read_one(objects, next.sequence))? != self.last) {
            return self.resolve_conflict(writer).map(|()| None);
        }
        self.follow_forks(writer)?;
        let applied = writer.leader.confirm().and_then(|()| writer.leader.tail(None, 0));
        let Some(Tail::Truncated(position)) = applied else { return Ok(None) };
        writer.heard().for_each(|progress| next.update(progress));
        let next = Manifest {
            written_ms: writer.leader.now_ms(),
            sequence: next.sequence + 1,
            interval_ms: writer.destination.interval_ms,
            writer: writer.members.first().cloned().unwrap_or_default(),
            term: writer.term,
            position,
            epoch: writer.leader.epoch(),
            is_last: writer.is_last,
            is_upgraded: writer.is_upgraded,
            ..next
        };
        self.attempts.push_front(next.written_ms);
        self.attempts.truncate(ATTEMPTS_MAX);
        if !objects.put_new(&Manifest::name(next.sequence), next.encode())? {
            return self.resolve_conflict(writer).map(|()| None);
        }
        if next.sequence.is_multiple_of(REMOVE_EVERY) {
            // The next time removes them otherwise. Retention reports a store that deletes nothing.
            drop(Manifest::remove_old(objects));
        }
        self.forks.manifests.insert(writer.destination.fork, next.clone());
        let published = self.describe(writer, &next);
        self.last = Some(next);
        self.is_own = true;
        Ok(Some(published))
    }

    /// Returns the last manifest, once this cluster may continue it.
    fn claim(&mut self, writer: &Writer<'_>) -> Result<Option<Manifest>, ObjectError> {
        let found = Manifest::read_or_default(&writer.objects())?;
        self.late_sequence_max.get_or_insert(found.sequence.saturating_add(1));
        if found.term == Term(0) {
            let origin = Origin::read(writer.root, writer.destination.fork)?;
            let origin = origin.map(|origin| origin.with_end_of_parent(writer.root)).transpose()?;
            return Ok(Some(Manifest { origin, ..found }));
        }
        let tail = writer.leader.confirm().and_then(|()| writer.leader.tail(Some(found.position), 0));
        let Some(tail) = tail else { return Ok(None) };
        let is_cold = writer.heard().next().is_none();
        let is_elsewhere = !writer.members.contains(&found.writer);
        // The groups are checked only once, because that can wait for their elections.
        let is_outdated = matches!(tail, Tail::Diverged(_))
            || found.term > writer.term
            || (found.term < writer.term && is_on(Mutation::PredecessorTakenForRival))
            || (is_cold && self.watched.is_none() && found.groups.iter().any(|saved| writer.lacks(saved)));
        // A cluster that has not moved as a whole can only tell from its log whether a stranger is a former member.
        let is_unknown = is_elsewhere && !is_cold && matches!(tail, Tail::Truncated(_));
        let is_recovered = found.epoch != writer.leader.epoch();
        let may_run = is_cold && !found.is_last;
        let cause = if is_on(Mutation::SecondWriterIgnored) {
            return Ok(Some(found));
        } else if is_recovered && !writer.is_copy {
            ForkCause::Recovered
        } else if is_outdated && is_elsewhere {
            ForkCause::OutdatedCopy
        } else if writer.is_copy || (may_run && is_elsewhere && writer.next_within_ms(&found) > WATCH_MS_MAX) {
            ForkCause::Copied
        } else if is_outdated || is_unknown {
            ForkCause::Diverged
        } else {
            return Ok((!may_run || self.has_ended(writer, &found)?).then_some(found));
        };
        Err(ObjectError::MustFork(cause))
    }

    /// Returns whether the writer of a manifest has missed its next one.
    fn has_ended(&mut self, writer: &Writer<'_>, found: &Manifest) -> Result<bool, ObjectError> {
        let wait_ms = writer.next_within_ms(found).min(WATCH_MS_MAX);
        let until_ms = match self.watched {
            Some((written_ms, until_ms)) if written_ms == found.written_ms => until_ms,
            Some(_) => self.tolerate(writer, found).map(|()| writer.mono_ms + wait_ms)?,
            None => writer.mono_ms + wait_ms,
        };
        self.watched = Some((found.written_ms, until_ms));
        Ok(writer.mono_ms >= until_ms)
    }

    /// Continues after a manifest that this leader has not expected, unless that is from another cluster.
    fn resolve_conflict(&mut self, writer: &Writer<'_>) -> Result<(), ObjectError> {
        let found = Manifest::read_or_default(&writer.objects())?;
        let (Some(()), Some(last)) = (writer.leader.confirm(), &self.last) else { return Ok(()) };
        let is_own = found.term == writer.term && self.attempts.contains(&found.written_ms);
        let continued = Manifest { sequence: found.sequence.max(last.sequence), ..last.clone() };
        // A lower number means that manifests were deleted.
        if !is_own && found.sequence >= last.sequence {
            self.tolerate(writer, &found)?;
        }
        self.last = Some(continued);
        self.is_own = false;
        Ok(())
    }

    /// Fails unless a new manifest can be the late put of a former leader.
    fn tolerate(&mut self, writer: &Writer<'_>, found: &Manifest) -> Result<(), ObjectError> {
        let is_late = found.term <= writer.term
            && Some(found.sequence) <= self.late_sequence_max
            // A former leader names an entry that it has applied, so this one has it, too.
            && !matches!(writer.leader.tail(Some(found.position), 0), Some(Tail::Diverged(_)))
            && self.late_terms.insert(found.term);
        match is_late || is_on(Mutation::SecondWriterIgnored) {
            true => Ok(()),
            false => Err(ObjectError::MustFork(ForkCause::SecondWriter)),
        }
    }

    /// Reads the forks when there is a new one, and then less and less often. A list costs as much as a put.
    fn follow_forks(&mut self, writer: &Writer<'_>) -> Result<(), ObjectError> {
        let highest = self.forks.highest;
        if writer.mono_ms < self.forks_due_ms && Origin::read(writer.root, highest.saturating_add(1))?.is_none() {
            return Ok(());
        }
        self.forks = Forks::read(writer.root)?;
        if self.forks.highest != highest {
            self.forked_ms = writer.mono_ms;
        }
        let pause_ms = if self.forks.highest == 0 { u64::MAX } else { (writer.mono_ms - self.forked_ms) / 4 };
        self.forks_due_ms = writer.mono_ms + pause_ms.min(FORKS_EVERY_MS_MAX);
        Ok(())
    }

    fn describe(&self, writer: &Writer<'_>, saved: &Manifest) -> Published {
        let Destination { setting, fork: own, .. } = writer.destination;
        let since_ms = setting.since_ms.max(saved.written_ms.saturating_sub(RIVAL_REPORTED_MS));
        let rival = self.forks.heads().filter(|(fork, other)| fork != own && other.written_ms > since_ms).last();
        let describe = |(fork, other): (u32, &Manifest)| {
            format!(
                "a second writer with this cluster's id ({}) has written fork {fork} of the backup, and this cluster \
                 writes fork {own}: one of them runs on a copy of the other's data",
                other.writer
            )
        };
        Published {
            place: writer.destination.hash(),
            term: writer.term,
            sequence: saved.sequence,
            complete_ms: saved.complete_ms(writer.groups.len() as u32 - 1),
            needed_ms: self.forks.needed_ms(*own, saved.written_ms),
            rival: rival.map(describe),
        }
    }
}
