//! Reads of the changes of a bucket with history.
//!
//! From its first such read on, a replica keeps the bucket's latest changes in memory. Older ones
//! are in the store, and the worker must not wait for the disk. So it tells the shard to read them
//! from a view.

use crate::machine::{Histories, History, Machine};
use crate::mutation::{Mutation, is_on};
use crate::operation::ChangesRead;
use crate::operation::typed::{Changes, Reply};
use crate::storage_jobs::watches::Watches;
use crate::types::{Ticket, Version};

fn no_changes(next: Version) -> Reply {
    Reply::Changes(Changes { changes: Vec::new(), next })
}

impl Watches {
    /// Reads changes. If there are none yet, the read waits. None: the bucket has no history.
    pub(super) fn read_history(
        &mut self,
        machine: &mut Machine,
        ticket: Ticket,
        read: &ChangesRead,
        clock_ms: u64,
    ) -> Option<Reply> {
        machine.watch_history(&read.bucket);
        let (history, recent) = (machine.histories().get(&read.bucket)?, machine.watched_history(&read.bucket)?);
        let next = history.version().next();
        let Some(mut from) = read.from else { return Some(no_changes(next)) };
        if from < history.id && history.first_change == history.id && history.named_since == Version(0) {
            match read_before(machine, history, read, from, clock_ms) {
                Some(reply) => return Some(reply),
                None => from = history.id,
            }
        }
        let first = history.first_watchable(from);
        if first > from {
            return Some(Reply::ChangesForgotten { first });
        }
        if from < recent.first_known(&read.bucket) && !is_on(Mutation::HistoryOnlyFromMemory) {
            return Some(Reply::ChangesOnDisk(Box::new(ChangesRead { from: Some(from), ..read.clone() })));
        }
        let changes = recent.read(read, from, history.version(), clock_ms);
        let rest = || ChangesRead { from: Some(changes.next), ..read.clone() };
        if changes.changes.is_empty() && changes.next < next {
            return Some(Reply::ChangesOnDisk(Box::new(rest())));
        }
        if !changes.changes.is_empty() || !read.waits {
            return Some(Reply::Changes(changes));
        }
        self.insert(ticket, machine.group(), rest());
        Some(Reply::HistoryAwaited { next: changes.next })
    }

    /// Ends the wait of a read. Returns its reply if the bucket has history, because then the shard
    /// does not know the bucket's version.
    pub(super) fn end(&mut self, machine: &Machine, ticket: Ticket) -> Option<Reply> {
        let read = self.remove(ticket)?;
        let next = machine.histories().get(&read.bucket)?.version().next();
        let next = if is_on(Mutation::ProgressOneEarly) { next.next() } else { next };
        Some(no_changes(next.max(read.from.unwrap_or_default())))
    }

    /// Answers the reads that the changes of histories concern. `before` and `group_before` are
    /// the histories and the group's version before these changes.
    pub(super) fn answer_histories(
        &mut self,
        machine: &Machine,
        before: &Histories,
        group_before: Version,
    ) -> Vec<(Ticket, Reply)> {
        let (group, mut answers) = (machine.group(), Vec::new());
        for name in self.buckets(group) {
            let (before, after) = (before.get(&name).map(History::version), machine.histories().get(&name));
            let (recent, forgotten) = (machine.watched_history(&name), machine.recent_changes().last_forgotten(&name));
            // Changes up to this version would have ended the waits.
            let mut seen = before.unwrap_or(group_before);
            let tickets = match recent {
                Some(recent) => self.that_want(group, recent.since(seen)),
                // A history has begun or ended, or has skipped versions. The next reads deal with that.
                None if before.is_some() || after.is_some() || forgotten > seen => self.of_bucket(group, &name),
                None => continue,
            };
            if after.is_none() && forgotten == seen {
                seen = group_before;
            }
            for ticket in tickets {
                let Some(read) = self.remove(ticket) else { continue };
                let from = read.from.unwrap_or_default().max(seen.next());
                let reply = recent.zip(after).map_or(no_changes(from), |(recent, history)| {
                    Reply::Changes(recent.read(&read, from, history.version(), machine.clock_ms()))
                });
                answers.push((ticket, reply));
            }
        }
        answers
    }
}

/// Reads the changes from before a bucket had its history. None: there were none.
fn read_before(
    machine: &Machine,
    history: &History,
    read: &ChangesRead,
    from: Version,
    clock_ms: u64,
) -> Option<Reply> {
    let was_new = machine.buckets().get(&read.bucket)?.created_version.next() == history.id;
    if was_new && from <= Version(1) {
        return None;
    }
    let (recent, from) = (machine.recent_changes(), from.max(Version(1)));
    let first = recent.first_known(&read.bucket).min(history.id);
    if from < first {
        return Some(Reply::ChangesForgotten { first });
    }
    let Changes { changes, next } = recent.read(read, from, history.id.previous(), clock_ms);
    (!changes.is_empty() || next < history.id).then(|| Reply::Changes(Changes { changes, next: next.min(history.id) }))
}
