//! Applying committed entries: a pure function from the entries and the store to the changes of the
//! store and the replies.

use bytes::Bytes;
use drey_types::LogIndex;
use drey_types::codec::DecodeError;
use drey_types::encoding::reply;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::{FORMAT, FORMAT_OLDEST, corrections};
use drey_types::knobs::Knob;
use drey_types::limits::{
    COMPACTED_PER_ENTRY, COMPACTED_PER_STAMP, EXPIRED_PER_ENTRY, EXPIRED_PER_STAMP, IDEMPOTENCY_REPLY_BYTES_MAX,
    KEPT_REPLY_BYTES_MAX,
};
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::cost::Cost;
use drey_types::operation::{Command, Reply, Write, WriteId};
use drey_types::store::{Read, Store, StoreError, WriteSet};
use drey_types::{Term, Version};

use crate::applier::Applier;
use crate::entry::Stamp;
use crate::entry::{EntryCommands, format_of, is_long};
use crate::feed::RecentChanges;
use crate::history::Recorder;
use crate::keys;
use crate::pending::{Access, MemoryBounds, UndoLog, Writable};
use crate::record::damaged;
use crate::sessions::idempotency::KeptReply;
use crate::sessions::{Lookup, ledger};
use crate::state::Machine;

/// For so many bytes of its commands, an entry removes one more page of garbage.
const COMMAND_BYTES_PER_PAGE: usize = 128;
/// And for so many, one more expired field. The edits that give a field its deadline are longer.
const COMMAND_BYTES_PER_FIELD: usize = 20;

/// The replies to each entry that wanted them: one for each of its commands.
pub type Replies = Vec<(LogIndex, Vec<Result<Reply, Error>>)>;

/// The reply to a command. The outer error means that the shard must stop.
pub(crate) type Answer = Result<Result<Reply, Error>, StoreError>;

/// The hash of the request that an idempotency key was used for, and its reply.
type KeptAnswer = (u64, Result<Reply, Error>);

impl Machine {
    /// See [`Machine::apply`].
    pub fn apply_in_memory(
        &mut self,
        reader: &dyn Read,
        entries: &[Committed],
    ) -> Result<(WriteSet, Replies), StoreError> {
        let bounds = MemoryBounds::default();
        let mut applier = Applier::new(self, Access::Read(reader), &bounds);
        let replies = applier.apply_entries(entries)?;
        let mut writes = applier.writes.take();
        drop(applier);
        self.follow(reader, &writes)?;
        self.put_meta(&mut writes);
        Ok((writes, replies))
    }

    /// Adjusts the sizes and the counts of buckets to a write set that `reader` does not have yet.
    pub(crate) fn follow(&mut self, reader: &dyn Read, writes: &WriteSet) -> Result<(), StoreError> {
        let generation = self.generation();
        self.sizes.follow(reader, generation, writes)?;
        self.tallies.follow(reader, generation, writes)
    }

    /// Like [`Machine::apply`], but writes to the store itself, in as many batches as the memory
    /// requires. After a crash, [`Machine::recover`] finds the state after a whole entry.
    pub fn apply_to(
        &mut self,
        store: &mut dyn Writable,
        entries: &[Committed],
        bounds: &MemoryBounds,
    ) -> Result<Replies, StoreError> {
        let log = UndoLog::empty(store, self.group);
        let mut applier = Applier::new(self, Access::Write(log), bounds);
        let replies = applier.apply_entries(entries)?;
        applier.commit_entries()?;
        Ok(replies)
    }

    /// Applies entries, visits the keys of the state that they have changed, and takes the changes
    /// back. A key can be visited several times. `visit` may write keys outside of the state.
    pub fn try_out<S: Store>(
        mut self,
        store: &mut S,
        entries: &[Committed],
        bounds: &MemoryBounds,
        mut visit: impl FnMut(&Machine, &mut S, &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let group = self.group;
        let mut applier = Applier::new(&mut self, Access::Write(UndoLog::empty(store, group)), bounds);
        entries.iter().try_for_each(|entry| applier.apply_next(entry).map(drop))?;
        let records = applier.spill_all()?;
        drop(applier);
        let meta_key = keys::meta(group);
        for number in 0..records {
            for key in UndoLog::keys(store, group, number)?.iter().filter(|key| **key != meta_key) {
                visit(&self, store, key)?;
            }
        }
        UndoLog::recover(store, group)
    }
}

impl Applier<'_> {
    fn apply_entries(&mut self, entries: &[Committed]) -> Result<Replies, StoreError> {
        self.machine.tallies.begin_to_follow(self.machine.meta.applied);
        let mut replies = Replies::new();
        for entry in entries {
            if entry.index <= self.machine.meta.applied || self.machine.has_halted() {
                continue;
            }
            if self.is_commit_due() {
                self.commit_entries()?;
            }
            let answers = self.apply_next(entry)?;
            if entry.wants_replies {
                replies.push((entry.index, answers));
            }
        }
        Ok(replies)
    }

    /// Applies an entry, and advances the group's position.
    fn apply_next(&mut self, entry: &Committed) -> Result<Vec<Result<Reply, Error>>, StoreError> {
        assert_eq!(
            entry.index.0,
            self.machine.meta.applied.0 + 1,
            "an entry is missing in group {}",
            self.machine.group
        );
        let for_watchers = self.changes_bytes + self.watched_history_bytes;
        self.footprint.end_entry(self.writes.bytes() + for_watchers + self.replies.returned_bytes());
        self.index = entry.index;
        self.term = entry.term;
        self.format = format_of(&entry.commands);
        self.replies.begin_entry();
        if entry.term != self.machine.meta.term {
            self.discard_pieces();
        }
        let mut entry_bytes = entry.commands.len();
        let answers = self.apply_entry(entry, &mut entry_bytes)?;
        self.keep_changes(entry_bytes);
        self.machine.meta.applied = entry.index;
        self.machine.meta.term = entry.term;
        if let Some(configuration) = &entry.configuration {
            self.machine.meta.configuration.clone_from(configuration);
        }
        Ok(answers)
    }

    /// Passes the changes of an entry on to watchers, or lets them know that changes are missing.
    fn keep_changes(&mut self, entry_bytes: usize) {
        let recent = &mut self.machine.recent_changes;
        recent.push(std::mem::take(&mut self.changes), entry_bytes, self.machine.meta.stamp);
        if self.changes_bytes > self.bounds.changes_bytes_max {
            recent.forget_all(self.machine.meta.version);
            self.changes_bytes = 0;
        }
    }

    /// Returns the replies, if the entry wants them. A last piece sets `entry_bytes` to the size of its command.
    fn apply_entry(
        &mut self,
        entry: &Committed,
        entry_bytes: &mut usize,
    ) -> Result<Vec<Result<Reply, Error>>, StoreError> {
        let (known, format) = (self.machine.format, self.format);
        if format > known {
            // If this replica skipped the entry, it would differ from those that can read it.
            let (group, index) = (self.machine.group, entry.index);
            return Err(StoreError::Unreadable(format!(
                "entry {index} of group {group} has format {format}, this version reads up to {known}"
            )));
        }
        let mut commands = match EntryCommands::new(entry.commands.clone()) {
            Ok(commands) => commands,
            Err(error) => return Ok(vec![Err(unreadable(error))]),
        };
        let is_last_piece = commands.piece.as_ref().is_some_and(|piece| piece.is_last);
        match commands.piece.take().map(|piece| Failure::split(self.add_piece(piece))).transpose()? {
            Some(Ok(Some(command))) => {
                *entry_bytes = command.len();
                commands.complete(command);
            }
            Some(Err(error)) => return Ok(vec![Err(error)]),
            Some(Ok(None)) | None => {}
        }
        self.recorder = Recorder::of_entry(*entry_bytes);
        if commands.epoch > self.machine.epoch() {
            let mut writes = WriteSet::default();
            self.machine.enter_epoch(commands.epoch, format, &mut writes);
            writes.changes.into_iter().for_each(|(key, change)| self.put_record(key, change));
            // Watchers may have seen writes that are lost.
            self.machine.recent_changes = RecentChanges::after(self.machine.version());
        }
        let meta = &mut self.machine.meta;
        // The clock never falls, whatever the leader's stamp is. Entries of format 1 have no stamp.
        if commands.stamp.clock_ms >= meta.stamp.clock_ms.max(1) {
            meta.stamp = commands.stamp;
        }
        // A leader's first entry has no payload. Without a stamp, no further key can expire.
        let (expired, compacted) = match commands.remaining() {
            _ if entry.commands.is_empty() => return Ok(Vec::new()),
            0 => (EXPIRED_PER_STAMP, COMPACTED_PER_STAMP),
            _ => (EXPIRED_PER_ENTRY, COMPACTED_PER_ENTRY),
        };
        let (expired, compacted) = (Knob::ExpiredPerEntry.or(expired), Knob::CompactedPerEntry.or(compacted));
        if commands.ends_outage {
            self.restart_leases();
        }
        let due_hashes = self.remove_expired(expired, &commands)?;
        self.expire_leases(expired)?;
        let mut answers = Vec::with_capacity(if entry.wants_replies { commands.remaining() } else { 0 });
        // Bounded buckets are an exception: some earlier programs created them in entries of any
        // format.
        let is_misplaced = |command: &Command| {
            format < FORMAT
                && command.format() > format.max(FORMAT_OLDEST)
                && !matches!(command.write, Write::CreateBucket { .. })
        };
        // The leader wants the work of those writes that need room in its window.
        let is_long = is_long(&entry.commands);
        while !self.machine.has_halted()
            && let Some(command) = commands.next_command()
        {
            let answer = match command {
                // Older programs cannot read such a command either, and answer the same.
                Ok(command) if is_misplaced(&command) => {
                    Err(unreadable(DecodeError::Malformed("it came with a later format than its entry")))
                }
                Ok(mut command) => {
                    if is_last_piece && is_on(Mutation::LargeWriteHalved) {
                        halve(&mut command.write);
                    }
                    let cost = (is_long && commands.receipts.is_empty()).then(|| Cost::of(&command));
                    let before = self.footprint.work();
                    let answer = match commands.receipts.is_empty() {
                        true => self.apply_and_note_round(&command, None)?,
                        false => self.apply_round(&mut command, &commands.receipts)?,
                    };
                    if let Some(Cost { items, .. }) = cost.filter(|cost| cost.is_expensive()) {
                        self.machine.long_work += (self.footprint.work() - before).max(items * Cost::ITEM_BYTES);
                    }
                    self.replies.add(&command.bucket, &answer);
                    answer
                }
                Err(error) => Err(unreadable(error)),
            };
            if entry.wants_replies {
                answers.push(self.replies.returned(answer));
            }
            self.write_full_lists();
            self.spill_if_full();
        }
        // Expired fields go faster than the commands can add any.
        let swept = if commands.is_fenced { 0 } else { expired + *entry_bytes / COMMAND_BYTES_PER_FIELD };
        self.sweep_hashes(due_hashes, swept)?;
        // Garbage goes faster than the commands can make pages.
        self.remove_garbage(compacted + *entry_bytes / COMMAND_BYTES_PER_PAGE)?;
        self.compact_histories(compacted.max(2 * self.recorder.count))?;
        if is_last_piece {
            self.discard_pieces();
        }
        Ok(answers)
    }

    pub(crate) fn apply_command(&mut self, command: &Command) -> Answer {
        if let Err(error) = command.validate() {
            return Ok(Err(error));
        }
        match command.id {
            Some(id) if id.is_keyed() => self.apply_once_by_key(command, id),
            Some(id) if command.session_owner().is_none() => self.apply_once_in_session(command, id),
            _ => self.apply_write(command),
        }
    }

    fn apply_write(&mut self, command: &Command) -> Answer {
        if self.must_wait(command) {
            return Ok(Err(Error::Overloaded(
                "too many large values are being replaced or returned at once".to_owned(),
            )));
        }
        Failure::split(self.write(command))
    }

    /// Returns whether this entry has no room for a write. Its refusal is not kept, so that it can
    /// be repeated.
    fn must_wait(&self, command: &Command) -> bool {
        (self.recorder.is_full() && self.machine.buckets.histories.contains_key(&command.bucket))
            || (self.has_bounds() && self.replies.are_full_for(&command.bucket))
    }

    /// Applies a write of a session, unless it was applied before.
    fn apply_once_in_session(&mut self, command: &Command, id: WriteId) -> Answer {
        let entry = self.applied_entry();
        match self.machine.sessions.look_up(id, entry, &mut self.writes) {
            Lookup::Refused(Error::SessionExpired) if is_on(Mutation::EvictedSessionTakenForNew) => {
                self.apply_write(command)
            }
            Lookup::Refused(error) => Ok(Err(error)),
            Lookup::Answered(store_key) => {
                let kept = self.find_kept(&store_key)?;
                let answer = reply::decode(kept).map_err(|error| damaged(&store_key, error))?;
                if command.write == Write::SETTLEMENT && self.format >= corrections::SETTLEMENT_NAMES_KEPT_ERROR {
                    return Ok(Ok(answer.unwrap_or_else(Reply::KeptError)));
                }
                Ok(answer)
            }
            Lookup::New if self.must_wait(command) => self.apply_write(command),
            Lookup::New => {
                let (answer, bytes) = self.apply_to_keep(command, KEPT_REPLY_BYTES_MAX)?;
                self.machine.sessions.keep_reply(id, bytes, entry, &mut self.writes);
                Ok(answer)
            }
        }
    }

    /// Applies a write with an idempotency key, unless it was applied before.
    fn apply_once_by_key(&mut self, command: &Command, mut id: WriteId) -> Answer {
        let tenant = self.machine.tenant(id.key_owner(), &command.bucket);
        if let Some(owner) = id.key_owner() {
            // The first attempt may be from a time when keys had no owner.
            if let Some((_, answer)) = self.kept_answer(id)?.filter(|(request, _)| *request == id.sequence) {
                return Ok(answer);
            }
            id = WriteId { session: owner.stored_number(id.session), ..id }.keyed();
        }
        match self.kept_answer(id)? {
            Some((request, answer)) if request == id.sequence => return Ok(answer),
            Some(_) => return Ok(Err(Error::invalid("this idempotency key was used for another request"))),
            None if self.must_wait(command) => return self.apply_write(command),
            None => {}
        }
        let entry = self.applied_entry();
        let (answer, bytes) = self.apply_to_keep(command, IDEMPOTENCY_REPLY_BYTES_MAX / 2)?;
        let may_succeed_later = matches!(answer, Err(Error::QuotaExceeded(_)));
        if may_succeed_later && self.format >= corrections::QUOTA_REFUSAL_NOT_KEPT {
            return Ok(answer);
        }
        let has_ledger = self.format >= corrections::IDEMPOTENCY_KEYS_STAY;
        // The retry of a refused write must not be told that it was applied.
        let fits_ledger = bytes.len() <= ledger::REPLY_BYTES_MAX || answer.is_err();
        if has_ledger {
            let reply = if fits_ledger { bytes.clone() } else { lost_reply() };
            self.add_to_ledger(id.session, &KeptReply::new(id, reply, entry))?;
        }
        if !(has_ledger && fits_ledger) {
            self.machine.idempotency.keep_reply(id, tenant, bytes, entry, &mut self.writes);
        }
        Ok(answer)
    }

    /// Applies a write. Returns its reply, and the bytes that all replicas keep of it. They keep an error
    /// in place of a reply above `bytes_max`, which would push out those of others.
    fn apply_to_keep(
        &mut self,
        command: &Command,
        bytes_max: usize,
    ) -> Result<(Result<Reply, Error>, Bytes), StoreError> {
        let mut answer = self.apply_write(command)?;
        if !self.has_bounds() {
            answer.iter_mut().for_each(Reply::for_older_member);
        }
        let mut bytes = Vec::new();
        reply::encode(&answer, &mut bytes);
        if bytes.len() > bytes_max && self.has_bounds() {
            return Ok((answer, lost_reply()));
        }
        Ok((answer, bytes.into()))
    }

    /// Returns what the group remembers about an idempotency key.
    fn kept_answer(&self, id: WriteId) -> Result<Option<KeptAnswer>, StoreError> {
        let clock_ms = self.machine.meta.stamp.clock_ms;
        let store_key = self.machine.generation().session(id.session);
        let kept = if self.machine.idempotency.knows(id, clock_ms) {
            Some(KeptReply::decode(self.find_kept(&store_key)?).map_err(|error| damaged(&store_key, error))?)
        } else if self.machine.has_ledger {
            self.find_in_ledger(id.session)?.filter(|kept| !kept.has_expired(clock_ms))
        } else {
            None
        };
        let answer = kept.map(|kept| Ok((kept.request, reply::decode(kept.reply)?)));
        answer.transpose().map_err(|error| damaged(&store_key, error))
    }
}

/// Returns what is kept in place of a reply that is too large.
fn lost_reply() -> Bytes {
    let mut bytes = Vec::new();
    reply::encode(&Err(Error::reply_lost()), &mut bytes);
    bytes.into()
}

/// The effect of [`Mutation::LargeWriteHalved`].
fn halve(write: &mut Write) {
    if let Write::Batch { ops } | Write::Txn { success: ops, .. } = write {
        ops.truncate(ops.len().div_ceil(2));
    }
}

fn unreadable(error: DecodeError) -> Error {
    Error::invalid(format!("the command cannot be read: {error}"))
}

/// A committed entry that is to be applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The commands as `machine::entry` encodes them. Empty for a leader's first entry and for
    /// configuration changes.
    pub commands: Bytes,
    /// Whether this node must return the replies.
    pub wants_replies: bool,
    /// The new configuration as `raft::configuration` encodes it, if this entry changed it.
    ///
    /// It belongs to the entry and not to the job, because a scrub can read the state between two
    /// entries of a job.
    pub configuration: Option<Bytes>,
}

/// A group's clock as of the last applied entry, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AppliedClock {
    /// The highest stamp of an applied entry. Keys that expire up to its time no longer exist.
    pub stamp: Stamp,
    /// A time before which no further key expires, and no compaction is due. None: never.
    pub next_due_ms: Option<u64>,
    /// The group's version.
    pub version: Version,
}
