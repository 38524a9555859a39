//! A write with an id is applied once, and each attempt gets the reply of the first.
//!
//! An id is a number in a session, or an idempotency key. The write of a round of tasks has receipts
//! instead: the ids and the replies of its tasks.

use bytes::Bytes;
use drey_machine::choices::Choice;
use drey_machine::rounds::links::{OF_PREDECESSOR, ROUNDS_KEPT};
use drey_machine::rounds::receipts::Receipts;
use drey_types::Version;
use drey_types::error::Error;
use drey_types::format::corrections;
use drey_types::limits::{
    ERROR_TEXT_BYTES_MAX, IDEMPOTENCY_KEY_MS_MAX, IDEMPOTENCY_KEYS_MAX, SESSION_REPLIES_MAX, SESSIONS_PER_GROUP_MAX,
};
use drey_types::operation::{Command, Condition, OpResult, Owner, Reply, Write, WriteId};
use imbl::OrdMap;

use super::{Model, Outcome};
use crate::refusal::{Why, require};
use crate::state::{Answer, KeyedReply, Note, Session};

/// drey may replace a kept reply of this size by an error, to make room.
const LARGE_REPLY_BYTES: usize = 1 << 10;

impl Model {
    /// Applies a command. With receipts, it fails like a transaction if a task has run before, or if the
    /// round has assumed something that did not come true.
    pub(super) fn round(&mut self, command: &Command, receipts: &Receipts, answer: &Answer) -> Outcome {
        if receipts.is_empty() {
            return self.command(command, answer);
        }
        let mut used_ids = Vec::new();
        for (place, receipt) in (0..).zip(&receipts.list) {
            if !matches!(self.look_up(receipt.id), Ok(None)) {
                used_ids.push(OpResult { affected: place, ..OpResult::default() });
            }
        }
        let default_ttl_ms = self.bucket(&command.bucket).ok().map(|bucket| bucket.default_ttl_ms.unwrap_or(0));
        let has_other_default = receipts.default_ttl_ms.zip(default_ttl_ms).is_some_and(|(assumed, is)| assumed != is);
        let mut command = command.clone();
        let follows_predecessor = match receipts.link.and_then(|link| link.predecessor) {
            Some(number) => self.version_of_round(number).map(|version| resolve(&mut command.write, version)).is_some(),
            None => true,
        };
        if !used_ids.is_empty() || has_other_default || !follows_predecessor {
            let expected = Ok(Reply::Txn { succeeded: false, version: self.state.version, results: used_ids });
            self.insist(*answer == expected, || format!("a round has the reply {answer:?} instead of {expected:?}"));
            return Outcome::Repeated;
        }
        let outcome = self.command(&command, answer);
        if let Ok(Reply::Txn { succeeded: true, version, .. }) = answer {
            if let Some(link) = receipts.link {
                self.rounds = self
                    .rounds
                    .clone()
                    .into_iter()
                    .filter(|(it, _)| it % ROUNDS_KEPT != link.number % ROUNDS_KEPT)
                    .collect();
                self.rounds.insert(link.number, (self.term, *version));
            }
            receipts.list.iter().for_each(|receipt| self.keep_receipt(receipt.id, receipt.reply.clone()));
        }
        outcome
    }

    /// Returns the version of a round that has succeeded under this leader.
    fn version_of_round(&self, number: u64) -> Option<Version> {
        self.rounds.get(&number).filter(|(term, _)| *term == self.term).map(|(_, version)| *version)
    }

    fn command(&mut self, command: &Command, answer: &Answer) -> Outcome {
        if let Err(error) = command.validate() {
            self.insist(*answer == Err(error), || format!("an invalid write has the reply {answer:?}"));
            return Outcome::Refused(Why::Invalid);
        }
        match command.id {
            Some(id) if id.is_keyed() => self.once_by_key(command, id, answer),
            // The id of this write only names the owner of the new session.
            Some(_) if matches!(command.write, Write::OpenSession) => self.write_and_compare(command, answer),
            Some(id) => self.once_in_session(command, id, answer),
            None => self.write_and_compare(command, answer),
        }
    }

    pub(super) fn expect_refusal(&mut self, why: Why, answer: &Answer) -> Outcome {
        let agrees = answer.as_ref().is_err_and(|error| why.is_reported_as(error));
        self.insist(agrees, || format!("a write has the reply {answer:?} instead of the refusal {why:?}"));
        Outcome::Refused(why)
    }

    fn expect_repetition(&mut self, first: &Answer, answer: &Answer) -> Outcome {
        let is_lost = [Err(Error::reply_lost()), Err(Error::SessionExpired)].contains(answer);
        let may_be_lost = || self.has_seen_much_data() && format!("{first:?}").len() >= LARGE_REPLY_BYTES;
        let agrees = first == answer || is_cut_error(first, answer) || (is_lost && may_be_lost());
        self.insist(agrees, || format!("a repeated write has the reply {answer:?} instead of {first:?}"));
        Outcome::Repeated
    }

    fn once_in_session(&mut self, command: &Command, id: WriteId, answer: &Answer) -> Outcome {
        match self.look_up(id) {
            Err(why) => self.expect_refusal(why, answer),
            Ok(Some(first)) if self.names_kept_errors(command) => {
                let (unwrapped, is_named) = match answer {
                    Ok(Reply::KeptError(error)) => (Err(error.clone()), true),
                    answer => (answer.clone(), answer.is_ok()),
                };
                self.insist(is_named, || format!("a settlement has the bare error {answer:?}"));
                self.expect_repetition(&first, &unwrapped)
            }
            Ok(Some(first)) => self.expect_repetition(&first, answer),
            Ok(None) => {
                let outcome = self.write_and_compare(command, answer);
                if is_final(answer) {
                    self.keep_reply(id, answer.clone());
                }
                outcome
            }
        }
    }

    /// A bare error would tell the sender of a settlement that it must repeat the settlement.
    fn names_kept_errors(&self, command: &Command) -> bool {
        command.write == Write::SETTLEMENT && self.format >= corrections::SETTLEMENT_NAMES_KEPT_ERROR
    }

    /// Drops the replies that the client has acknowledged with this id. Returns the reply to the write
    /// with this id, if it was applied before.
    pub(super) fn look_up(&mut self, id: WriteId) -> Result<Option<Answer>, Why> {
        let session = self.state.sessions.get_mut(&id.session).ok_or(Why::SessionExpired)?;
        session.first_unacked = session.first_unacked.max(id.first_unacked);
        while session.replies.get_min().is_some_and(|(sequence, _)| *sequence < session.first_unacked) {
            session.replies = session.replies.without_min().1;
        }
        require(id.sequence >= session.first_unacked, Why::AlreadyAcknowledged)?;
        let first = session.replies.get(&id.sequence).and_then(|Note(answer)| answer.clone());
        require(
            first.is_some() || id.sequence - session.first_unacked < SESSION_REPLIES_MAX,
            Why::TooManyUnacknowledged,
        )?;
        Ok(first)
    }

    fn keep_reply(&mut self, id: WriteId, answer: Answer) {
        if let Some(session) = self.state.sessions.get_mut(&id.session) {
            session.replies.insert(id.sequence, Note(Some(answer)));
        }
        self.evict_sessions();
    }

    /// Keeps the reply of a task. A receipt may lack it.
    pub(super) fn keep_receipt(&mut self, id: WriteId, reply: Option<Bytes>) {
        if self.state.sessions.get(&id.session).is_some_and(|session| !session.replies.contains_key(&id.sequence)) {
            self.keep_reply(id, reply.map(Reply::Task).ok_or_else(Error::receipt_lost));
        }
    }

    /// Opens a session, whose number is the version of this write.
    pub(super) fn open_session(&mut self, command: &Command) -> Reply {
        let session = self.take_version().0;
        let stored = command.id.map_or(session, |id| Owner(id.session).stored_number(session));
        self.state.sessions.insert(
            stored,
            Session {
                bucket: Note(command.id.map(|_| command.bucket.clone())),
                first_unacked: 1,
                replies: OrdMap::new(),
            },
        );
        self.evict_sessions();
        let count = self.state.sessions.len();
        let next = self.choices.front().cloned();
        self.insist(count <= SESSIONS_PER_GROUP_MAX, || format!("a group keeps {count} sessions before {next:?}"));
        Reply::SessionOpened { session }
    }

    /// A session goes only if there are too many, or if their replies can be too large.
    fn evict_sessions(&mut self) {
        let needs_room =
            |model: &Model| model.state.sessions.len() > SESSIONS_PER_GROUP_MAX || model.has_large_replies();
        // A session that a later command of the same entry opens cannot go yet.
        while let Some(&Choice::SessionEvicted(id)) = self.choices.front()
            && self.state.sessions.contains_key(&id)
            && needs_room(self)
        {
            self.choices.pop_front();
            self.state.sessions.remove(&id);
        }
    }

    fn has_large_replies(&self) -> bool {
        let replies = self.state.sessions.values().flat_map(|session| session.replies.values());
        self.has_seen_much_data()
            && replies.map(|reply| format!("{reply:?}").len()).any(|bytes| bytes >= LARGE_REPLY_BYTES)
    }

    fn once_by_key(&mut self, command: &Command, id: WriteId, answer: &Answer) -> Outcome {
        let now_ms = self.state.clock_ms;
        let has_expired = move |kept: &KeyedReply| now_ms >= kept.made_ms.saturating_add(IDEMPOTENCY_KEY_MS_MAX);
        let kept = |model: &Model, number| model.keyed_replies.get(&number).filter(|kept| !has_expired(kept)).cloned();
        // Each owner has keys of its own. But its first attempt may be from a time when keys had no owner.
        let number = match id.key_owner() {
            Some(_) if kept(self, id.session).is_some_and(|first| first.request == id.sequence) => id.session,
            Some(owner) => WriteId { session: owner.stored_number(id.session), ..id }.keyed().session,
            None => id.session,
        };
        match kept(self, number) {
            Some(first) if first.request == id.sequence && first.has_lost_reply => {
                // The forgotten reply can also be that of an earlier use of the key.
                let is_lost = *answer == Err(Error::reply_lost()) && first.answer.is_ok();
                return self.expect_repetition(if is_lost { answer } else { &first.answer }, answer);
            }
            Some(first) if first.request == id.sequence => return self.expect_repetition(&first.answer, answer),
            Some(_) => return self.expect_refusal(Why::IdReused, answer),
            None => {}
        }
        let outcome = self.write_and_compare(command, answer);
        // Someone may make room in a bucket, and then repeat the request.
        let may_succeed_later =
            matches!(answer, Err(Error::QuotaExceeded(_))) && self.format >= corrections::QUOTA_REFUSAL_NOT_KEPT;
        if is_final(answer) && !may_succeed_later {
            let stays = self.format >= corrections::IDEMPOTENCY_KEYS_STAY;
            let kept = KeyedReply {
                request: id.sequence,
                made_ms: now_ms,
                answer: answer.clone(),
                stays,
                has_lost_reply: false,
            };
            self.keyed_replies.insert(number, kept);
        }
        // A large reply is forgotten only if it has expired, or if the group has no room for it. So was its key.
        while let Some(&Choice::KeyForgotten(old)) = self.choices.front()
            && old != number
            && (self.keyed_replies.get(&old).is_some_and(|kept| has_expired(kept) || kept.stays)
                || self.keyed_replies.len() > IDEMPOTENCY_KEYS_MAX
                || self.has_seen_much_data())
        {
            self.choices.pop_front();
            match self.keyed_replies.get_mut(&old) {
                Some(kept) if kept.stays => kept.has_lost_reply = true,
                _ => _ = self.keyed_replies.remove(&old),
            }
        }
        outcome
    }
}

/// A group keeps only the beginning of a long error.
fn is_cut_error(first: &Answer, repeated: &Answer) -> bool {
    let (Err(whole), Err(cut)) = (first, repeated) else { return false };
    let kept = cut.to_string();
    whole.code() == cut.code() && kept.len() > ERROR_TEXT_BYTES_MAX / 2 && whole.to_string().starts_with(&kept)
}

/// A write that had no room in its entry can be sent again under the same id.
fn is_final(answer: &Answer) -> bool {
    !matches!(answer, Err(Error::Overloaded(_)))
}

/// A round that ran on the effects of its predecessor could not know their version.
fn resolve(write: &mut Write, version: Version) {
    let expected: Vec<&mut Version> = match write {
        Write::Edits(edits) => edits.compare.iter_mut().map(|expected| &mut expected.version).collect(),
        Write::Txn { compare, .. } => {
            let conditions = compare.iter_mut().map(|(_, condition)| condition);
            conditions
                .filter_map(|it| if let Condition::VersionIs(version) = it { Some(version) } else { None })
                .collect()
        }
        _ => Vec::new(),
    };
    expected.into_iter().filter(|expected| **expected == OF_PREDECESSOR).for_each(|expected| *expected = version);
}
