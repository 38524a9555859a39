//! What a node gives to the threads of a continuous backup, which the program around it runs: the logs and states
//! of its groups, and the progress that it has heard of. The methods wait, so no executor may call them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use bytes::Bytes;
use drey_core::machine::entry::Position;
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Write};
use drey_core::placement::{all_groups, shard_of};
use drey_core::shipping::{Base, Message, Progress, Published, Segment, Tail, Wanted};
use drey_core::system::BackupChange;
use drey_core::{Error, GroupId, LogIndex, Shard, ShardId, Term};
use futures_lite::future::block_on;

use crate::extension::questions::Request;
use crate::node::handle::NodeHandle;
use crate::shard::mail::Mail;
use crate::shard::storage_jobs::InlineWorker;

const CONFIRM_TIMEOUT_MS: u64 = 2_000;
/// The size of the segments that a shard leaves when it ends.
const LAST_SEGMENT_BYTES: usize = 2 << 20;

/// A group that this node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedGroup {
    /// The group.
    pub group: GroupId,
    /// The term of its leadership.
    pub term: Term,
    /// The size of the entries that the backup lacks.
    pub unshipped_bytes: u64,
    /// How far the median of the voters' wall clocks is ahead of this node's.
    pub walls_ahead_ms: i64,
}

/// The part of a node's shared state that is for continuous backups.
#[derive(Default)]
pub struct Shipped {
    /// By group.
    progress: Vec<Mutex<Progress>>,
    /// The highest read index that the leader of each group has confirmed to this node.
    read_indexes: Vec<AtomicU64>,
    /// By shard. They must not keep the store open.
    pub(crate) workers: Vec<OnceLock<Weak<dyn InlineWorker>>>,
    /// The last manifest that this node has heard of.
    pub published: Mutex<Published>,
    /// How often the leaders were asked to ship at once.
    pub flushes: AtomicU64,
    /// The entries that other leaders have asked for.
    pub wanted: Mutex<BTreeMap<GroupId, Wanted>>,
    /// Whether a graceful shutdown has begun.
    pub is_stopping: AtomicBool,
    /// The entries that had not arrived when their shard ended, by group.
    pub last_segments: Mutex<Vec<(Wanted, Vec<Segment>)>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shipped {
    pub(crate) fn new(groups: u32, shards: u32) -> Shipped {
        let progress = all_groups(groups).map(|group| Mutex::new(Progress::new(group, 0))).collect();
        let read_indexes = all_groups(groups).map(|_| AtomicU64::new(0)).collect();
        Shipped {
            progress,
            read_indexes,
            workers: (0..shards).map(|_| OnceLock::new()).collect(),
            ..Shipped::default()
        }
    }

    /// Only the shard of the group may call this.
    pub(crate) fn record_read_index(&self, group: GroupId, index: LogIndex) {
        let highest = &self.read_indexes[group.0 as usize];
        if highest.load(Ordering::Relaxed) < index.0 {
            highest.store(index.0, Ordering::Relaxed);
        }
    }

    /// Takes the message of another member, and returns the answer if it needs one.
    pub(crate) fn hear(&self, notice: Bytes) -> Option<Bytes> {
        match Message::decode(notice).ok()? {
            Message::Progress(groups) => {
                let hear = |heard: Progress| locked(self.progress.get(heard.group.0 as usize)?).hear(heard);
                let answer: Vec<Progress> = groups.into_iter().filter_map(hear).collect();
                return (!answer.is_empty()).then(|| Message::Progress(answer).encode());
            }
            Message::Published(heard) => {
                let mut known = locked(&self.published);
                let is_repeated = heard.term == Term(0) && heard.place == known.place;
                if heard.term >= known.term && !is_repeated {
                    *known = heard;
                }
            }
            Message::Flush => _ = self.flushes.fetch_add(1, Ordering::Relaxed),
            Message::Wanted(wanted) => {
                self.progress.get(wanted.group.0 as usize)?;
                locked(&self.wanted).insert(wanted.group, wanted);
            }
        }
        None
    }
}

impl NodeHandle {
    /// Keeps what the backup lacks of a shard that acknowledges no more writes.
    pub(crate) fn keep_last_segments(&self, shard: &Shard) {
        let place = self.shared.roster.members().backup_destination().map(|destination| destination.hash());
        let begun = all_groups(self.groups()).filter_map(|group| self.backup_progress(group).wanted());
        for wanted in begun.filter(|wanted| Some(wanted.place) == place) {
            let tail = |after| shard.applied_tail(wanted.group, Some(after), LAST_SEGMENT_BYTES);
            let segments: Vec<Segment> = wanted.segments(self.groups(), tail).collect();
            locked(&self.shipped().last_segments).extend((!segments.is_empty()).then_some((wanted, segments)));
        }
    }

    pub fn shared_backup_progress(&self, group: GroupId) -> &Mutex<Progress> {
        &self.shared.shipped.progress[group.0 as usize]
    }

    pub fn backup_progress(&self, group: GroupId) -> MutexGuard<'_, Progress> {
        locked(self.shared_backup_progress(group))
    }

    pub fn shipped(&self) -> &Shipped {
        &self.shared.shipped
    }

    /// Sends a message to the other members.
    pub fn tell_about_backup(&self, message: &Message) {
        // The caller repeats it anyway.
        drop(self.send_mail(ShardId(0), Mail::Ask(Request::TellShipped(message.encode()))));
    }

    pub fn change_backup(&self, change: BackupChange) -> Result<(), Error> {
        let command = Command { bucket: BucketName::DEFAULT, id: None, write: Write::ChangeBackup(Box::new(change)) };
        block_on(self.call(Operation::Write(command), CONFIRM_TIMEOUT_MS)).map(drop)
    }

    /// Lets the logs keep the entries that were not shipped to a place. Returns the groups that this node leads.
    pub fn hold_for_backup(&self, place: Option<u64>) -> Vec<LedGroup> {
        let shipped = |group| {
            let progress = self.backup_progress(group);
            let known = progress.shipped().filter(|_| Some(progress.place) == place);
            place.map(|_| known.map_or(LogIndex(0), |position| position.index))
        };
        let shipped: Vec<Option<LogIndex>> = all_groups(self.groups()).map(shipped).collect();
        let of_shard = |shard| {
            let shipped = shipped.clone();
            self.visit_shard(ShardId(shard), move |shard| {
                shard.hold_for_backup(|group| shipped[group.0 as usize]);
                let now = crate::shard::main_loop::now();
                let describe = |(group, term, unshipped_bytes)| {
                    let agreed_ms = shard.agreed_wall_ms(group, now).unwrap_or(now.wall_ms);
                    LedGroup {
                        group,
                        term,
                        unshipped_bytes,
                        walls_ahead_ms: agreed_ms.wrapping_sub(now.wall_ms).cast_signed(),
                    }
                };
                shard.groups_to_ship().into_iter().map(describe).collect::<Vec<_>>()
            })
        };
        (0..self.shared.shards).filter_map(of_shard).flatten().collect()
    }

    /// Makes a linearizable read. Afterwards, this node has applied all acknowledged writes of the group, unless it
    /// is a follower that lags far behind.
    pub fn read_barrier(&self, group: GroupId) -> Option<()> {
        // No bucket has this prefix, so the read costs nothing.
        let read = Operation::Read(group, ReadMode::Linearizable, ReadOp::ListBuckets { prefix: " ".to_owned() });
        block_on(self.call_shard(shard_of(group, self.shared.shards), read, CONFIRM_TIMEOUT_MS)).ok().map(drop)
    }

    /// Returns an index that covers all acknowledged writes of a group, even if this node's replica is stalled.
    pub fn acknowledged_index(&self, group: GroupId) -> Option<LogIndex> {
        self.read_barrier(group)?;
        // The visit also waits for the end of the turn that has recorded the read index.
        let Tail::Truncated(applied) = self.applied_tail(group, None, 0)? else { return None };
        Some(applied.index.max(LogIndex(self.shipped().read_indexes[group.0 as usize].load(Ordering::Relaxed))))
    }

    pub fn applied_tail(&self, group: GroupId, after: Option<Position>, bytes_max: usize) -> Option<Tail> {
        self.visit_shard(shard_of(group, self.shared.shards), move |shard| shard.applied_tail(group, after, bytes_max))?
    }

    pub fn log_tail(&self, led: LedGroup, after: Option<Position>, bytes_max: usize) -> Option<Tail> {
        let tail = move |shard: &mut Shard| shard.tail(led.group, led.term, after, bytes_max);
        self.visit_shard(shard_of(led.group, self.shared.shards), tail)?
    }

    pub fn open_base(&self, group: GroupId) -> Option<Base> {
        self.shared.shipped.workers[shard_of(group, self.shared.shards).0 as usize].get()?.upgrade()?.base(group)
    }

    /// Returns the address of this start, which the list of members may not have yet.
    pub fn current_address(&self) -> &str {
        &self.shared.address
    }

    pub fn uptime(&self) -> std::time::Duration {
        self.shared.started.elapsed()
    }

    pub fn epoch(&self) -> u64 {
        self.shared.identity.epoch
    }

    pub fn data_directory(&self) -> Option<&Path> {
        self.shared.directories.as_ref().map(|directories| directories.data.as_path())
    }

    /// Returns the disk space that the node keeps free.
    pub fn reserve_bytes(&self) -> u64 {
        self.shared.settings().min_free_disk
    }

    /// Runs a quick function between two turns of a shard. Returns None if the shard is overloaded or has ended.
    fn visit_shard<T: Send + 'static>(
        &self,
        shard: ShardId,
        visit: impl FnOnce(&mut Shard) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = flume::bounded(1);
        self.send_mail(shard, Mail::Visit(Box::new(move |shard| drop(sender.send(visit(shard)))))).ok()?;
        // A shard that has just ended may keep the mail.
        loop {
            match result.recv_timeout(std::time::Duration::from_millis(100)) {
                Err(flume::RecvTimeoutError::Timeout) if !self.mailboxes[shard.0 as usize].is_closed() => {}
                received => return received.ok(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_followers_manifest_counts_only_until_another_one_is_known() {
        let shipped = Shipped::new(1, 1);
        let hear = |place, term, sequence| {
            let heard = Published { place, term: Term(term), sequence, ..Published::default() };
            shipped.hear(Message::Published(heard).encode());
            locked(&shipped.published).sequence
        };
        assert_eq!(hear(1, 0, 7), 7);
        assert_eq!(hear(1, 0, 6), 7);
        assert_eq!(hear(1, 3, 8), 8);
        assert_eq!(hear(2, 3, 1), 1, "the leader has another destination");
        assert_eq!(hear(1, 0, 8), 1);
    }
}
