//! The writes of collections: the edits that a leader's round has made, operations that each replica runs,
//! and the parts of an export. A bucket with a history has no collections.

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::collection::logged_round::{LoggedReplies, LoggedRound};
use drey_types::collection::operation::{Operation, Returned, Verb};
use drey_types::collection::parts::Parts;
use drey_types::collection::write::Step;
use drey_types::collection::{Edits, Kind, Summary};
use drey_types::name::BucketName;
use drey_types::operation::{BatchOp, Reply};

use super::{Expected, Model};
use crate::inspection::collections::table_edits;
use crate::refusal::{Why, require};
use crate::state::{Answer, ChangeKind, Collection, Content, Event, Note, Value};

/// A collection with the time at which its key expires.
type Opened = (Collection, Option<u64>);

impl Model {
    pub(super) fn open_collection(&self, name: &BucketName, key: &Bytes) -> Result<Opened, Why> {
        match self.get(name, key)? {
            Some(Value { content: Content::Collection(collection), expiry_ms, .. }) => Ok((collection, expiry_ms)),
            _ => Err(Why::WrongType),
        }
    }

    fn new_collection(&self, name: &BucketName, kind: Kind) -> Result<Opened, Why> {
        Ok((Collection::new(kind), self.default_expiry_ms(name)?))
    }

    /// Tells watchers about a collection, with the name of the event, and stores it. One without elements
    /// is then deleted.
    pub(super) fn store_collection(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        (collection, expiry_ms): Opened,
        event: Bytes,
        version: Version,
    ) -> Result<(), Why> {
        self.insist(collection.is_consistent(), || format!("the tables of {key:?} differ: {collection:?}"));
        let new = Some((Summary { event, ..collection.summary() }.to_value(), expiry_ms));
        let bucket = name.clone();
        let put =
            Event { bucket, history: None, version, kind: ChangeKind::Put, key: key.clone(), new, previous: None };
        self.events.push_back(put);
        self.state.version = version;
        if !collection.exists() {
            return self.change(name, key, ChangeKind::Delete, None, version);
        }
        let bucket = self.bucket_mut(name)?;
        bucket.had_collections = Note(true);
        let old = bucket.keys.get(key).filter(|old| old.expiry_ms == expiry_ms);
        let has_client_ttl = Note(old.is_some_and(|old| old.has_client_ttl.0));
        bucket.keys.insert(
            key.clone(),
            Value { has_client_ttl, ..Value::new(Content::Collection(collection), version, expiry_ms) },
        );
        Ok(())
    }

    /// Repeats the edits of a round, if the keys that it has read still have their versions.
    pub(super) fn edit(&mut self, name: &BucketName, edits: &Edits) -> Result<bool, Why> {
        let is_importing = self.bucket(name)?.import.is_some();
        for expected in &edits.compare {
            if self.get(name, expected.key.as_bytes())?.map_or(Version(0), |value| value.version) != expected.version {
                return Ok(false);
            }
        }
        // An import also writes plain keys in this form.
        let is_plain_import = is_importing && edits.steps.iter().all(|step| matches!(step, Step::Op(_)));
        require(self.history(name).is_err() || is_plain_import, Why::CollectionWithHistory)?;
        let version = self.next_version(name);
        for step in &edits.steps {
            match step {
                Step::Op(
                    op @ (BatchOp::Put { .. }
                    | BatchOp::Replace { .. }
                    | BatchOp::Delete { .. }
                    | BatchOp::Expire { .. }),
                ) => {
                    self.batch_op(name, op, version)?;
                }
                Step::Op(_) => return Err(Why::WrongType),
                Step::Edit { key, new, event, edits } => {
                    let key = key.as_bytes();
                    let mut opened =
                        new.map_or_else(|| self.open_collection(name, key), |kind| self.new_collection(name, kind))?;
                    let now_ms = self.bucket(name)?.hidden_ms(self.state.clock_ms);
                    let expired_fields = opened.0.expired_fields(now_ms);
                    for (table, edit) in table_edits(edits).ok_or(Why::WrongType)? {
                        opened.0.edit(table, edit)?;
                    }
                    // An expired field is reported even if it is overwritten before a sweep removes it.
                    if opened.0.exists() && opened.0.expired_fields(now_ms) < expired_fields {
                        self.store_collection(name, key, opened.clone(), "hexpired".into(), version)?;
                    }
                    self.store_collection(name, key, opened, event.clone(), version)?;
                }
                Step::Rename { from, to } => {
                    let opened = self.open_collection(name, from.as_bytes())?;
                    let is_unfinished = self.bucket(name)?.keys[from.as_bytes()].is_unfinished.clone();
                    self.store_collection(name, from.as_bytes(), opened.clone(), "rename_from".into(), version)?;
                    self.change(name, from.as_bytes(), ChangeKind::Delete, None, version)?;
                    self.store_collection(name, to.as_bytes(), opened, "rename_to".into(), version)?;
                    self.bucket_mut(name)?.keys[to.as_bytes()].is_unfinished = is_unfinished;
                }
            }
        }
        Ok(true)
    }

    /// Builds collections from their parts. A first part replaces the value of its key, except in a restore,
    /// which may repeat parts. The key gets its time to live with the last part.
    pub(super) fn load(&mut self, name: &BucketName, parts: &Parts, is_restore: bool) -> Result<(), Why> {
        require(self.bucket(name)?.history.is_none(), Why::CollectionWithHistory)?;
        let version = self.next_version(name);
        let now_ms = self.state.clock_ms;
        for part in parts.decode().map_err(|_| Why::Invalid)?.iter() {
            let key = part.key.as_bytes();
            let is_new = part.position == 0 && !(is_restore && self.get(name, key)?.is_some());
            let mut collection =
                if is_new { Collection::new(part.summary.kind) } else { self.open_collection(name, key)?.0 };
            require(collection.kind == part.summary.kind, Why::WrongType)?;
            for (position, element) in (part.position..).zip(&part.elements) {
                collection.load(position, element, now_ms)?;
            }
            let default_ttl_ms = if is_restore { None } else { self.bucket(name)?.default_ttl_ms };
            let ttl_ms = if part.more { None } else { part.ttl_ms.or(default_ttl_ms) };
            self.store_collection(
                name,
                key,
                (collection, ttl_ms.map(|ttl_ms| now_ms + ttl_ms)),
                "restore".into(),
                version,
            )?;
            if let Some(value) = self.bucket_mut(name)?.keys.get_mut(key) {
                value.is_unfinished = Note(part.more);
            }
        }
        Ok(())
    }

    /// Runs the simple commands of several tasks. If one cannot run, none does, and the leader runs them itself.
    pub(super) fn logged_round(
        &mut self,
        name: &BucketName,
        round: &LoggedRound,
        answer: &Answer,
    ) -> Result<Expected, Why> {
        require(self.bucket(name)?.history.is_none(), Why::CollectionWithHistory)?;
        for (id, _) in round.tasks() {
            require(id.is_none_or(|id| matches!(self.look_up(id), Ok(None))), Why::IdReused)?;
        }
        let version = self.next_version(name);
        let mut tasks = Vec::new();
        for (_, program) in round.tasks() {
            tasks.push(
                Operation::all_of(program)
                    .map(|operation| self.operate(name, &operation, version, answer))
                    .collect::<Result<_, _>>()?,
            );
        }
        // The caller compares these replies with the model's.
        let replies =
            if let Ok(Reply::Task(bytes)) = answer { LoggedReplies::from_bytes(bytes.clone()).ok() } else { None };
        for ((id, _), reply) in round.tasks().zip(replies.into_iter().flat_map(|all| all.replies)) {
            id.into_iter().for_each(|id| self.keep_receipt(id, Some(reply.clone())));
        }
        Ok(Expected::Round { has_effects: self.state.version == version, tasks })
    }

    fn operate(
        &mut self,
        name: &BucketName,
        operation: &Operation,
        version: Version,
        answer: &Answer,
    ) -> Result<(Returned, Option<Option<u64>>), Why> {
        let verb = operation.verb;
        let key = operation.key().map_err(|_| Why::Invalid)?;
        let key = key.as_bytes();
        let now_ms = self.state.clock_ms;
        let old = self.get(name, key)?;
        let (mut collection, expiry_ms) = match &old {
            None if verb.is_pop() => return Ok((Returned::Element(None), None)),
            None => self.new_collection(name, verb.kind())?,
            Some(_) => self.open_collection(name, key)?,
        };
        // While a hash waits for its sweep, drey may leave the round to the leader.
        let has_expired_fields = collection.first_deadline().is_some_and(|(deadline_ms, _)| deadline_ms <= now_ms);
        let is_left = collection.has_only_expired_fields(now_ms) || (has_expired_fields && answer.is_err());
        require(collection.kind == verb.kind() && !is_left, Why::WrongType)?;

        let before = collection.clone();
        let arguments: Vec<Bytes> = operation.arguments().collect();
        let pairs =
            || arguments.chunks(2).map(|pair| Ok((pair[0].clone(), pair.get(1).ok_or(Why::WrongType)?.clone())));
        let element = |row: Option<(Bytes, Bytes)>| Returned::Element(row.map(|(_, value)| value));
        let mut added = 0;
        let returned = match verb {
            Verb::PopFront => element(collection.elements().pop_front()),
            Verb::PopBack => element(collection.elements().pop_back()),
            Verb::PushFront => {
                arguments.iter().for_each(|value| collection.elements().push_front((Bytes::new(), value.clone())));
                Returned::Count(collection.len())
            }
            Verb::PushBack => {
                arguments.iter().for_each(|value| collection.elements().push_back((Bytes::new(), value.clone())));
                Returned::Count(collection.len())
            }
            Verb::AddMembers => {
                arguments.iter().for_each(|member| added += u64::from(collection.add_member(member.clone())));
                Returned::Count(added)
            }
            Verb::SetFields => {
                for pair in pairs() {
                    let (field, value) = pair?;
                    added += u64::from(collection.set_field(field, value, now_ms));
                }
                Returned::Count(added)
            }
            Verb::SetScores => {
                let mut is_changed = false;
                for pair in pairs() {
                    let (score, member) = pair?;
                    let score = f64::from_be_bytes(*score.first_chunk().ok_or(Why::WrongType)?);
                    added += u64::from(collection.set_score(member, score)?);
                    is_changed |= collection != before;
                }
                if !is_changed {
                    return Ok((Returned::Count(0), None));
                }
                Returned::Count(added)
            }
        };
        // As in Redis, `HSET` counts as a change even if it writes the same value, and `SADD` does not.
        if verb == Verb::AddMembers && added == 0 {
            return Ok((returned, None));
        }
        self.store_collection(name, key, (collection, expiry_ms), verb.event().into(), version)?;
        let ttl_ms = expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(now_ms).max(1));
        Ok((returned, verb.is_pop().then_some(ttl_ms)))
    }
}
