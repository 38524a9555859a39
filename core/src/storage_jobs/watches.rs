//! Answers the reads of watchers from memory, at once or when their keys change.
//!
//! A read that still waits has missed nothing. So whatever ends its wait lets it read again, from
//! the first version that it has not seen pass. The worker must not wait for the disk, so a watcher
//! gets stored changes from a view, with another read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drey_machine::{Bucket, Histories, History, Machine, Watch};
use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::keyspace::{KeyspaceRead, Outcome};
use drey_types::operation::{ReadOp, Reply};
use drey_types::system::Members;
use drey_types::{Ticket, Version};
use imbl::ordmap::DiffItem;

use crate::storage_jobs::waiting::Watches;

/// A group before some entries were applied.
pub(super) struct Before {
    version: Version,
    buckets: Arc<BTreeMap<BucketName, Bucket>>,
    histories: Arc<Histories>,
    ended_histories: u64,
    pub members: Option<Arc<Members>>,
    /// The memory of its recent changes.
    pub changes_bytes: usize,
}

impl Before {
    pub(super) fn of(machine: &Machine) -> Before {
        Before {
            version: machine.version(),
            buckets: Arc::clone(machine.shared_buckets()),
            histories: Arc::clone(machine.histories()),
            ended_histories: machine.ended_histories,
            members: machine.members().cloned(),
            changes_bytes: machine.recent_changes().bytes(),
        }
    }

    /// Returns the version up to which a change of a bucket would have ended a wait.
    fn seen(&self, machine: &Machine, name: &BucketName) -> Version {
        let has_ended_at = |last: Version| {
            !machine.histories().contains_key(name) && machine.recent_changes().last_forgotten(name) == last
        };
        match self.histories.get(name).map(History::version) {
            // The bucket continues with the versions of the group.
            Some(last) if has_ended_at(last) => self.version,
            Some(last) => last,
            None if self.buckets.contains_key(name) => self.version,
            // A new keyspace can begin below the version of the group.
            None => Version(0),
        }
    }

    /// Returns whether the group's recent changes tell all that has happened to a bucket since.
    fn is_still_plain(&self, machine: &Machine, name: &BucketName) -> bool {
        !self.histories.contains_key(name)
            && !machine.histories().contains_key(name)
            && self.buckets.contains_key(name) == machine.buckets().contains_key(name)
            && machine.recent_changes().last_forgotten(name) <= self.version
    }
}

impl Watches {
    /// Does a read that [needs the worker](ReadOp::needs_worker).
    pub(super) fn read(
        &mut self,
        machine: &mut Machine,
        ticket: Ticket,
        op: ReadOp,
        clock_ms: u64,
        answers: &mut Vec<(Ticket, Result<Reply, Error>)>,
    ) {
        let watch = match op {
            ReadOp::Changes { read, is_bounded, since_ms } => Watch::Changes { read: *read, is_bounded, since_ms },
            ReadOp::ChangesEnd => return answers.extend(self.end(machine, ticket).map(|reply| (ticket, Ok(reply)))),
            ReadOp::Keyspace { bucket, read, .. } => match *read {
                KeyspaceRead::Events(read) => Watch::Events(bucket, read),
                KeyspaceRead::Wake(watcher) => {
                    if let Some(woken) = self.of_watcher(machine.group(), watcher) {
                        answers.extend(self.end(machine, woken).map(|reply| (woken, Ok(reply))));
                    }
                    return answers.push((ticket, Ok(machine.keyspace_header(&bucket).reply(Outcome::Done))));
                }
                _ => unreachable!("a view answers the other reads"),
            },
            _ => unreachable!("a view answers the other reads"),
        };
        answers.push((ticket, self.read_or_wait(machine, ticket, watch, clock_ms)));
    }

    fn read_or_wait(
        &mut self,
        machine: &mut Machine,
        ticket: Ticket,
        mut watch: Watch,
        clock_ms: u64,
    ) -> Result<Reply, Error> {
        machine.keep_changes_for(&watch);
        let polled = machine.poll(&watch, false, clock_ms)?;
        let (true, Some(next)) = (watch.waits(), polled.awaits) else { return Ok(polled.reply) };
        let reply = match machine.counts_own_versions(&watch) {
            true => Reply::HistoryAwaited { next },
            false => Reply::ChangesAwaited { next },
        };
        watch.skip_to(next);
        self.insert(ticket, machine.group(), watch);
        Ok(reply)
    }

    /// Ends the wait of a read. Returns its reply, unless the shard knows the version and has replied.
    fn end(&mut self, machine: &Machine, ticket: Ticket) -> Option<Reply> {
        let watch = self.remove(ticket).filter(|watch| machine.counts_own_versions(watch))?;
        let seen = machine.histories().get(watch.bucket()).map_or(Version(0), History::version);
        Some(read_again(machine, watch, if is_on(Mutation::ProgressOneEarly) { seen.next() } else { seen }))
    }

    /// Answers the reads that the changes since `before` concern.
    pub(super) fn answer_changed(&mut self, machine: &Machine, before: &Before) -> Vec<(Ticket, Reply)> {
        let mut answers = Vec::new();
        for ticket in self.concerned(machine, before) {
            let Some(watch) = self.remove(ticket) else { continue };
            let seen = before.seen(machine, watch.bucket());
            answers.push((ticket, read_again(machine, watch, seen)));
        }
        answers
    }

    fn concerned(&self, machine: &Machine, before: &Before) -> BTreeSet<Ticket> {
        let (group, recent) = (machine.group(), machine.recent_changes());
        if !self.has(group) {
            return BTreeSet::new();
        }
        let mut tickets = match recent.has_forgotten_since(before.version) {
            true => self.all_of(group, |name| !machine.histories().contains_key(name)),
            false => self.that_want(group, recent.since(before.version)),
        };
        let has_same_buckets = Arc::ptr_eq(&before.buckets, machine.shared_buckets());
        let names = match has_same_buckets && before.ended_histories == machine.ended_histories {
            true => changed(&before.histories, machine.histories()),
            false => self.buckets(group),
        };
        for name in names {
            tickets.extend(match (before.histories.get(&name), machine.watched_history(&name)) {
                (Some(history), Some(recent)) => self.that_want(group, recent.since(history.version())),
                _ if before.is_still_plain(machine, &name) => continue,
                // The bucket or its history has begun or ended, or has skipped versions.
                _ => self.of_bucket(group, &name),
            });
        }
        tickets
    }
}

/// Returns the buckets whose history has begun, changed or ended. It skips what the two maps share.
fn changed(before: &Histories, after: &Histories) -> Vec<BucketName> {
    let name = |(DiffItem::Add(name, _) | DiffItem::Remove(name, _) | DiffItem::Update { new: (name, _), .. })| {
        BucketName::clone(name)
    };
    before.diff(after).map(name).collect()
}

/// Returns the reply to a read that has waited, and has missed nothing up to `seen`.
fn read_again(machine: &Machine, mut watch: Watch, seen: Version) -> Reply {
    let from = watch.skip_to(seen.next());
    match machine.poll(&watch, true, machine.clock_ms()).map(|polled| polled.reply) {
        // The watcher's next read gets these changes, or this error.
        Ok(Reply::ChangesOnDisk(rest)) => Reply::no_changes(rest.from.unwrap_or(from)),
        Err(_) => Reply::no_changes(from),
        Ok(reply) => reply,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The simulator has too few histories for a map of several levels.
        #[test]
        fn each_changed_history_is_found(
            count in 0..700_u64, steps in prop::collection::vec((0..700_u64, 0..3_u64), 0..40)
        ) {
            let name = |number| BucketName::new(format!("b{number}")).unwrap();
            let before: Histories = (0..count).map(|number| (name(number), History::default())).collect();
            let mut after = before.clone();
            for &(number, keep_ms) in &steps {
                match keep_ms {
                    2 => drop(after.remove(&name(number))),
                    _ => after.entry(name(number)).or_default().keep_ms = keep_ms,
                }
            }
            let names: BTreeSet<_> = steps.iter().map(|(number, _)| name(*number)).collect();
            let expected: Vec<_> = names.into_iter().filter(|name| before.get(name) != after.get(name)).collect();
            prop_assert_eq!(changed(&before, &after), expected);
        }
    }
}
