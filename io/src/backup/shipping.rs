//! What a node gives to the threads of a continuous backup, which the program around it runs: the logs and states
//! of its groups, and the progress that it has heard of. The methods wait, so no executor may call them.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use bytes::Bytes;
use drey_core::internal::shipping::{Base, Position, Progress, Tail};
use drey_core::internal::{Operation, ReadOp};
use drey_core::operation::ReadMode;
use drey_core::placement::{all_groups, shard_of};
use drey_core::{GroupId, LogIndex, Shard, ShardId, Term};
use futures_lite::future::block_on;

use crate::extension::questions::Request;
use crate::node::handle::NodeHandle;
use crate::shard::mail::Mail;
use crate::shard::storage_jobs::InlineWorker;

const CONFIRM_TIMEOUT_MS: u64 = 2_000;

/// A group that this node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedGroup {
    /// The group.
    pub group: GroupId,
    /// The term of its leadership.
    pub term: Term,
    /// The size of the entries that the backup lacks.
    pub unshipped_bytes: u64,
}

/// The part of a node's shared state that is for continuous backups.
pub(crate) struct Shipped {
    /// By group.
    progress: Vec<Mutex<Progress>>,
    /// By shard. They must not keep the store open.
    pub workers: Vec<OnceLock<Weak<dyn InlineWorker>>>,
}

impl Shipped {
    pub(crate) fn new(groups: u32, shards: u32) -> Shipped {
        let progress = all_groups(groups).map(|group| Mutex::new(Progress::new(group, 0))).collect();
        Shipped { progress, workers: (0..shards).map(|_| OnceLock::new()).collect() }
    }

    /// Notes what another member has said about the groups that it leads. A leader that has just started may know
    /// nothing, and be unable to read the store. Returns what to tell it then.
    pub(crate) fn hear(&self, notice: Bytes) -> Option<Bytes> {
        let mut answer = Vec::new();
        for heard in Progress::decode_all(notice).unwrap_or_default() {
            let Some(known) = self.progress.get(heard.group.0 as usize) else { continue };
            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            let is_same_place = heard.place == known.place;
            match (heard.shipped(), known.shipped()) {
                (None, Some(_)) if is_same_place && heard.term >= known.term => {
                    // Without a term, it replaces nothing that the leader has learned meanwhile.
                    known.term = Term(0);
                    answer.push(known.clone());
                    (known.term, known.log_problem) = (heard.term, heard.log_problem);
                }
                _ if heard.term >= known.term => *known = heard,
                (Some(_), None) if is_same_place => {
                    let (term, log_problem) = (known.term, known.log_problem.take());
                    *known = heard;
                    (known.term, known.log_problem) = (term, log_problem);
                }
                _ => {}
            }
        }
        (!answer.is_empty()).then(|| Progress::encode_all(&answer))
    }
}

#[doc(hidden)]
impl NodeHandle {
    pub fn shared_backup_progress(&self, group: GroupId) -> &Mutex<Progress> {
        &self.shared.shipped.progress[group.0 as usize]
    }

    pub fn backup_progress(&self, group: GroupId) -> MutexGuard<'_, Progress> {
        self.shared_backup_progress(group).lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn tell_backup_progress(&self, groups: &Vec<Progress>) {
        if !groups.is_empty() {
            // The caller repeats it anyway.
            drop(self.send_mail(ShardId(0), Mail::Ask(Request::TellShipped(Progress::encode_all(groups)))));
        }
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
                shard.groups_to_ship()
            })
        };
        let led = (0..self.shared.shards).filter_map(of_shard).flatten();
        led.map(|(group, term, unshipped_bytes)| LedGroup { group, term, unshipped_bytes }).collect()
    }

    /// Waits until this node has applied all acknowledged writes of a group. Fails unless it still leads.
    pub fn confirm_lead(&self, led: LedGroup) -> Option<()> {
        // No bucket has this prefix, so the read costs nothing.
        let read = Operation::Read(led.group, ReadMode::Linearizable, ReadOp::ListBuckets { prefix: " ".to_owned() });
        block_on(self.call_shard(shard_of(led.group, self.shared.shards), read, CONFIRM_TIMEOUT_MS)).ok()?;
        self.log_tail(led, None, 0).map(drop)
    }

    pub fn log_tail(&self, led: LedGroup, after: Option<Position>, bytes_max: usize) -> Option<Tail> {
        let tail = move |shard: &mut Shard| shard.tail(led.group, led.term, after, bytes_max);
        self.visit_shard(shard_of(led.group, self.shared.shards), tail)?
    }

    pub fn open_base(&self, group: GroupId) -> Option<Base> {
        self.shared.shipped.workers[shard_of(group, self.shared.shards).0 as usize].get()?.upgrade()?.base(group)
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
