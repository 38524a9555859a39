//! The results of storage jobs.

use drey_types::operation::Reply;
use drey_types::store::StoreError;
use drey_types::{RequestId, Tick};

use crate::output::{Event, Output};
use crate::replica::proposals::Waiter;
use crate::shard::Shard;
use crate::storage_jobs::job::StorageDone;

impl Shard {
    /// Passes the result of a storage job on to the replica or the part of the shard that it is
    /// for.
    pub(super) fn storage_done(&mut self, now: Tick, done: StorageDone, out: &mut Vec<Output>) {
        match done {
            StorageDone::Applied {
                group,
                index,
                replies,
                watched,
                purge,
                bounds,
                evictions,
                nearly_full,
                clock,
                members,
                long_work,
            } => {
                self.members_applied(members);
                let watched =
                    watched.into_iter().map(|(ticket, reply)| (Waiter::Local(RequestId(ticket.0)), Ok(reply)));
                self.answers.extend(watched);
                self.with_replica(now, group, out, |replica, turn| {
                    replica.applied(index, clock, replies, long_work, turn);
                    if purge {
                        replica.purge.request();
                    }
                    replica.bounds_changed(bounds, evictions, nearly_full);
                });
            }
            StorageDone::Read { results, views } => {
                self.views = views;
                for (ticket, result) in results {
                    let id = RequestId(ticket.0);
                    match result {
                        Ok(Reply::ChangesAwaited { next }) => self.change_awaited(id, next),
                        Ok(Reply::HistoryAwaited { next }) => {
                            self.watch_history(id);
                            self.change_awaited(id, next);
                        }
                        Ok(Reply::ChangesOnDisk(read)) => {
                            self.watch_history(id);
                            self.read_stored_changes(id, read);
                        }
                        Ok(Reply::ExpiryAwaited(awaited)) => self.await_expiry(now, id, *awaited),
                        result => self.answers.push((Waiter::Local(id), result)),
                    }
                }
            }
            StorageDone::Persisted { applied } => self.retention.persisted(applied.into_iter().collect()),
            StorageDone::Persisting => self.retention.still_persisting(now.mono_ms),
            StorageDone::Purged { group, more, bounds, evictions, nearly_full } => {
                self.with_replica(now, group, out, |replica, _| {
                    replica.purge.finished(more);
                    replica.bounds_changed(bounds, evictions, nearly_full);
                });
            }
            StorageDone::SnapshotOpened { group, ticket, meta } => {
                self.with_replica(now, group, out, |replica, turn| replica.snapshot_opened(ticket, meta, turn));
            }
            StorageDone::SnapshotChunk { ticket, data, last } => {
                self.for_each_replica(now, out, |replica, turn| {
                    replica.snapshot_chunk_read(ticket, data.clone(), last, turn);
                });
            }
            StorageDone::SnapshotClosed => {}
            StorageDone::Scrubbed { group, index, digest } => {
                self.with_replica(now, group, out, |replica, turn| replica.scrubbed(index, digest, turn));
            }
            StorageDone::SnapshotStaged { group, chunk, refused } => {
                self.with_replica(now, group, out, |replica, turn| {
                    replica.chunk_staged(chunk, refused.is_none(), turn)
                });
            }
            StorageDone::SnapshotForgotten { group } => {
                self.with_replica(now, group, out, |replica, _| replica.purge.request());
            }
            StorageDone::DivergentDataKept { group, more, sum } => {
                self.with_replica(now, group, out, |replica, turn| replica.divergent_data_kept(more, sum, turn));
            }
            StorageDone::SnapshotInstalled { group, clock, members, meta } => {
                self.retention.state_replaced(group, meta.index);
                self.end_watches_of(group);
                self.members_applied(members);
                self.with_replica(now, group, out, |replica, turn| replica.snapshot_stored(clock, turn));
            }
            StorageDone::Failed(error) => {
                if let StoreError::Damaged(_) = error {
                    out.push(Output::Report(Event::Damaged(error.to_string())));
                }
                self.fail(error.to_string(), out);
            }
        }
    }
}
