//! Applying committed entries: a pure function from the entries and the store to one write set and
//! the replies.

use crate::error::Error;
use crate::limits::{
    CHANGES_APPLIED_BYTES_MAX, COMPACTED_PER_ENTRY, COMPACTED_PER_STAMP, EXPIRED_PER_ENTRY, EXPIRED_PER_STAMP,
};
use crate::machine::applier::{Applier, Failure};
use crate::machine::cursor::DecodeError;
use crate::machine::entry::{EntryCommands, format_of};
use crate::machine::history::Recorder;
use crate::machine::idempotency::KeptReply;
use crate::machine::recent_changes::RecentChanges;
use crate::machine::record::damaged;
use crate::machine::reply;
use crate::machine::sessions::Lookup;
use crate::machine::state::Machine;
use crate::mutation::{Mutation, is_on};
use crate::operation::{Command, Reply, Write, WriteId};
use crate::storage_jobs::Committed;
use crate::store::{Read, StoreError, WriteSet};
use crate::types::LogIndex;
use crate::wire::format::FORMAT_OLDEST;

/// How many bytes of replaced values count as one change of a write set.
const REPLACED_BYTES_PER_CHANGE: usize = 512;
/// For so many bytes of its commands, an entry removes one more page of garbage.
const COMMAND_BYTES_PER_PAGE: usize = 128;

/// The replies to each entry that wanted them: one for each of its commands.
pub type Replies = Vec<(LogIndex, Vec<Result<Reply, Error>>)>;

/// The reply to a command. The outer error means that the shard must stop.
pub(super) type Answer = Result<Result<Reply, Error>, StoreError>;

/// The hash of the request that an idempotency key was used for, and its reply.
type KeptAnswer = (u64, Result<Reply, Error>);

impl Machine {
    /// Applies entries in order. Returns the changes of the data and of the applied index as one
    /// write set. Entries that were applied before are skipped without a reply, since a replayed
    /// log has them.
    ///
    /// After an error of the store, the machine differs from the store: the shard must stop.
    ///
    /// # Panics
    /// If an entry is missing.
    pub fn apply(&mut self, reader: &dyn Read, entries: &[Committed]) -> Result<(WriteSet, Replies), StoreError> {
        self.apply_part(reader, entries, usize::MAX)
    }

    /// Applies at least one entry, and stops after the entry that brings the write set to
    /// `changes_max` changes: a small command can remove many keys. The caller writes the set, and
    /// calls again with the same entries.
    pub(crate) fn apply_part(
        &mut self,
        reader: &dyn Read,
        entries: &[Committed],
        changes_max: usize,
    ) -> Result<(WriteSet, Replies), StoreError> {
        let mut replies = Replies::new();
        let changes_bytes = self.recent_changes.bytes();
        let (mut applier, mut replaced_bytes) = (Applier::new(self, reader), 0);
        for entry in entries {
            let applied = applier.machine.meta.applied;
            if entry.index <= applied {
                continue;
            }
            assert_eq!(entry.index.0, applied.0 + 1, "an entry is missing in group {}", applier.machine.group);
            (applier.index, applier.term) = (entry.index, entry.term);
            applier.format = format_of(&entry.commands);
            applier.recorder = Recorder::of_entry(entry.commands.len());
            let answers = applier.apply_entry(entry)?;
            replaced_bytes += applier.recorder.bytes as usize;
            let changes = std::mem::take(&mut applier.changes);
            let has_all = std::mem::take(&mut applier.changes_bytes) <= CHANGES_APPLIED_BYTES_MAX;
            let recent = &mut applier.machine.recent_changes;
            recent.push(changes, entry.commands.len());
            if !has_all || recent.bytes().saturating_sub(changes_bytes) > CHANGES_APPLIED_BYTES_MAX {
                recent.forget_all(applier.machine.meta.version);
            }
            applier.machine.meta.applied = entry.index;
            applier.machine.meta.term = entry.term;
            if let Some(configuration) = &entry.configuration {
                applier.machine.meta.configuration.clone_from(configuration);
            }
            if entry.wants_replies {
                replies.push((entry.index, answers));
            }
            if applier.writes.changes.len() + replaced_bytes / REPLACED_BYTES_PER_CHANGE >= changes_max {
                break;
            }
        }
        let mut writes = applier.writes;
        let generation = self.generation();
        self.sizes.follow(reader, generation, &writes)?;
        self.put_meta(&mut writes);
        Ok((writes, replies))
    }
}

impl Applier<'_> {
    fn apply_entry(&mut self, entry: &Committed) -> Result<Vec<Result<Reply, Error>>, StoreError> {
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
        if commands.epoch > self.machine.epoch() {
            self.machine.enter_epoch(commands.epoch, &mut self.writes);
            // Watchers may have seen writes that are lost.
            self.machine.recent_changes = RecentChanges::after(self.machine.version());
        }
        let meta = &mut self.machine.meta;
        // The clock never falls, whatever the leader's stamp is. Entries of format 1 have no stamp.
        if commands.stamp.clock_ms >= meta.stamp.clock_ms.max(1) {
            meta.stamp = commands.stamp;
        }
        // A leader's first entry has no payload. Without a stamp, no further key can expire.
        let (expired, compacted) = match commands.size_hint().0 {
            _ if entry.commands.is_empty() => return Ok(Vec::new()),
            0 => (EXPIRED_PER_STAMP, COMPACTED_PER_STAMP),
            _ => (EXPIRED_PER_ENTRY, COMPACTED_PER_ENTRY),
        };
        self.remove_expired(expired)?;
        self.expire_leases(expired)?;
        let mut answers = Vec::with_capacity(commands.size_hint().0);
        // Bounded buckets are an exception: some earlier programs created them in entries of any
        // format.
        let is_misplaced = |command: &Command| {
            command.format() > format.max(FORMAT_OLDEST) && !matches!(command.write, Write::CreateBucket { .. })
        };
        while let Some(command) = commands.next() {
            answers.push(match command {
                // Older programs cannot read such a command either, and answer the same.
                Ok(command) if is_misplaced(&command) => {
                    Err(unreadable(DecodeError("it came with a later format than its entry")))
                }
                Ok(command) if commands.receipts.is_empty() => self.apply_command(&command)?,
                Ok(command) => self.apply_round(&command, &commands.receipts)?,
                Err(error) => Err(unreadable(error)),
            });
        }
        // Garbage goes faster than the commands can make pages.
        self.remove_garbage(compacted + entry.commands.len() / COMMAND_BYTES_PER_PAGE)?;
        self.write_histories();
        self.compact_histories(compacted.max(2 * self.recorder.count))?;
        Ok(answers)
    }

    pub(super) fn apply_command(&mut self, command: &Command) -> Answer {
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
            return Ok(Err(Error::Overloaded("too many large values are being replaced at once".to_owned())));
        }
        Failure::split(self.write(command))
    }

    /// Returns whether this entry has no room for a write. Its refusal is not kept, so that it can
    /// be repeated.
    fn must_wait(&self, command: &Command) -> bool {
        self.recorder.is_full() && self.machine.histories.contains_key(&command.bucket)
    }

    /// Applies a write of a session, unless it was applied before.
    fn apply_once_in_session(&mut self, command: &Command, id: WriteId) -> Answer {
        let generation = self.machine.generation();
        match self.machine.sessions.look_up(id, self.index, generation, &mut self.writes) {
            Lookup::Refused(Error::SessionExpired) if is_on(Mutation::EvictedSessionTakenForNew) => {
                self.apply_write(command)
            }
            Lookup::Refused(error) => Ok(Err(error)),
            Lookup::Answered(store_key) => {
                let kept = self.find_kept(&store_key)?;
                reply::decode(kept).map_err(|error| damaged(&store_key, error))
            }
            Lookup::New if self.must_wait(command) => self.apply_write(command),
            Lookup::New => {
                let answer = self.apply_write(command)?;
                let mut bytes = Vec::new();
                reply::encode(&answer, &mut bytes);
                self.machine.sessions.keep_reply(id, bytes.into(), generation, &mut self.writes);
                Ok(answer)
            }
        }
    }

    /// Applies a write with an idempotency key, unless it was applied before.
    fn apply_once_by_key(&mut self, command: &Command, mut id: WriteId) -> Answer {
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
        let (generation, clock_ms) = (self.machine.generation(), self.machine.meta.stamp.clock_ms);
        let answer = self.apply_write(command)?;
        let mut bytes = Vec::new();
        reply::encode(&answer, &mut bytes);
        self.machine.idempotency.keep_reply(id, (self.index, clock_ms), bytes.into(), generation, &mut self.writes);
        Ok(answer)
    }

    /// Returns what the group remembers about an idempotency key.
    fn kept_answer(&self, id: WriteId) -> Result<Option<KeptAnswer>, StoreError> {
        if !self.machine.idempotency.knows(id, self.machine.meta.stamp.clock_ms) {
            return Ok(None);
        }
        let store_key = self.machine.generation().session(id.session);
        let kept = KeptReply::decode(self.find_kept(&store_key)?);
        let answer = kept.and_then(|kept| Ok((kept.request, reply::decode(kept.reply)?)));
        answer.map(Some).map_err(|error| damaged(&store_key, error))
    }
}

fn unreadable(error: DecodeError) -> Error {
    Error::invalid(format!("the command cannot be read: {error}"))
}
