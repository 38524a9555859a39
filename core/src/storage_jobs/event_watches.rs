//! Reads of a keyspace's events that wait, because their keys have not changed yet.
//!
//! A read that still waits has missed nothing. So whatever ends its wait can tell its watcher to
//! continue after the version before that.

use std::collections::BTreeMap;

use crate::error::Error;
use crate::machine::{Histories, History, Machine};
use crate::name::BucketName;
use crate::operation::ChangesRead;
use crate::operation::keyspace::{EventsEnd, EventsRead, KeyspaceRead, Outcome};
use crate::operation::typed::{Changes, ReadOp, Reply};
use crate::storage_jobs::watches::Watches;
use crate::types::{GroupId, Ticket, Version};

type Answers = Vec<(Ticket, Result<Reply, Error>)>;

/// The waiting reads of events of a shard.
#[derive(Default)]
pub(super) struct EventWatches {
    ranges: Watches,
    reads: BTreeMap<Ticket, EventsRead>,
    by_watcher: BTreeMap<(GroupId, u64), Ticket>,
}

impl EventWatches {
    pub(super) fn is_idle(&self) -> bool {
        let EventWatches { ranges, reads, by_watcher } = self;
        ranges.is_idle() && reads.is_empty() && by_watcher.is_empty()
    }

    /// Does a [`KeyspaceRead::Events`] or a [`KeyspaceRead::Wake`].
    pub(super) fn read(&mut self, machine: &mut Machine, ticket: Ticket, op: ReadOp, answers: &mut Answers) {
        let ReadOp::Keyspace { bucket, read, .. } = op else { unreachable!("the worker reads changes itself") };
        let answer = match *read {
            KeyspaceRead::Events(read) => self.read_or_wait(machine, ticket, &bucket, read),
            KeyspaceRead::Wake(watcher) => {
                if let Some(&woken) = self.by_watcher.get(&(machine.group(), watcher)) {
                    answers.extend(self.end(machine, woken).map(|reply| (woken, Ok(reply))));
                }
                Ok(machine.keyspace_header(&bucket).reply(Outcome::Done))
            }
            _ => unreachable!("a view answers the other reads"),
        };
        answers.push((ticket, answer));
    }

    fn read_or_wait(
        &mut self,
        machine: &mut Machine,
        ticket: Ticket,
        name: &BucketName,
        read: EventsRead,
    ) -> Result<Reply, Error> {
        read.range.check()?;
        machine.watch_history(name);
        let events = machine.recent_events(name, &read)?;
        if !read.waits || !events.events.is_empty() || events.end != EventsEnd::Current || events.origin != read.origin
        {
            return Ok(machine.keyspace_header(name).reply(Outcome::Events(events)));
        }
        let (bucket, range) = (name.clone(), read.range.clone());
        let keys = ChangesRead { bucket, range, from: None, waits: true, with_previous: false, bytes_max: 0 };
        self.ranges.insert(ticket, machine.group(), keys);
        self.by_watcher.insert((machine.group(), read.watcher), ticket);
        self.reads.insert(ticket, EventsRead { from: events.next, ..read });
        Ok(Reply::HistoryAwaited { next: events.next })
    }

    /// Ends the wait of a read, and returns its reply.
    pub(super) fn end(&mut self, machine: &Machine, ticket: Ticket) -> Option<Reply> {
        self.answer(machine, ticket, machine.histories())
    }

    /// Ends the wait of a read that has missed nothing of these histories.
    fn answer(&mut self, machine: &Machine, ticket: Ticket, seen: &Histories) -> Option<Reply> {
        let (name, mut read) = (self.ranges.remove(ticket)?.bucket, self.forget(machine.group(), ticket)?);
        read.from = read.from.max(seen.get(&name).map_or(Version(0), History::version).next());
        Some(match machine.recent_events(&name, &read) {
            Ok(events) => machine.keyspace_header(&name).reply(Outcome::Events(events)),
            // The watcher's next read gets the error.
            Err(_) => Reply::Changes(Changes { changes: Vec::new(), next: read.from }),
        })
    }

    fn forget(&mut self, group: GroupId, ticket: Ticket) -> Option<EventsRead> {
        let read = self.reads.remove(&ticket)?;
        if self.by_watcher.get(&(group, read.watcher)) == Some(&ticket) {
            self.by_watcher.remove(&(group, read.watcher));
        }
        Some(read)
    }

    /// Forgets the reads of a group, which the shard has answered.
    pub(super) fn forget_group(&mut self, group: GroupId) {
        for ticket in self.ranges.remove_all(group, &|_| true) {
            self.forget(group, ticket);
        }
    }

    /// Answers the reads that the changes since `before` concern.
    pub(super) fn answer_changes(&mut self, machine: &Machine, before: &Histories) -> Vec<(Ticket, Reply)> {
        let (group, mut answers) = (machine.group(), Vec::new());
        for name in self.ranges.buckets(group) {
            let tickets = match (before.get(&name), machine.watched_history(&name)) {
                (Some(before), Some(recent)) => self.ranges.that_want(group, recent.since(before.version())),
                (None, _) if !machine.buckets().contains_key(&name) => continue,
                // A history has begun or ended, or has skipped versions.
                _ => self.ranges.of_bucket(group, &name),
            };
            answers
                .extend(tickets.into_iter().filter_map(|ticket| Some((ticket, self.answer(machine, ticket, before)?))));
        }
        answers
    }
}
