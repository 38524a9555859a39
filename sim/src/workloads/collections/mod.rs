//! A workload on collections. Tasks change them, and plain writes replace them, let them expire, or
//! remove their bucket. One client exports them, and loads [`copies`]. [`crate::checkers::collections`]
//! has their model.

mod copies;
pub(crate) mod expiring_fields;
pub(crate) mod fields;
pub(crate) mod imports;
pub(crate) mod operations;
mod pair;
mod reads;
pub(crate) mod returned_pops;
pub(crate) mod tasks;

use std::collections::BTreeMap;

use drey_core::Error;
use drey_core::collection::Part;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, Command, Entry, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use super::pages::{Paged, Pages};
use super::programs::{Program, Verb, difference, key, within_plan};
use super::subset::{Subset, actions};
use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::collections::{MODEL, Model, model_key, string};
use crate::checkers::{Violation, ensure};
use crate::plan::Plan;
use crate::rng::Rng;
use copies::Copies;

pub(super) const CLIENTS: usize = EXPORTER + 1;
/// The clients before it change the collections.
const EXPORTER: usize = 3;
const KEYS: u64 = 5;
/// Watchers also follow this prefix.
const PREFIX: &[u8] = b"key-";

actions! {
    /// A request of a client that changes collections.
    enum Action {
        Task = 160,
        RefusedTask = 16,
        Delete = 2,
        Put = 2,
        Expire = 4,
        DeleteRange = 1,
        Empty = 1,
        Drop = 1,
    }
}

pub(crate) fn bucket() -> BucketName {
    BucketName::new("collections").expect("a good name")
}

fn key_of(number: u64) -> Key {
    key([PREFIX, number.to_string().as_bytes()].concat())
}

fn random_key(rng: &mut Rng) -> Key {
    key_of(rng.below(KEYS))
}

pub(super) fn write_to(bucket: BucketName, write: Write) -> Request {
    Request::any(Operation::Write(Command { bucket, id: None, write }))
}

pub(super) struct Collections {
    rng: Rng,
    groups: u32,
    actions: Subset<Action>,
    has_bucket: bool,
    pages: Pages,
    copies: Copies,
    /// Whether the exporter's request is about a copy.
    is_copying: bool,
    /// After the faults: the tasks that each client must still complete.
    tasks_left: Option<[u32; EXPORTER]>,
}

impl Collections {
    pub(super) fn new(plan: &Plan) -> Collections {
        Collections {
            rng: Rng::stream(plan.seed, "collections", 0),
            groups: plan.groups,
            actions: Action::subset(plan.seed),
            has_bucket: false,
            pages: Pages::default(),
            copies: Copies::new(plan),
            is_copying: false,
            tasks_left: None,
        }
    }

    fn creation(&mut self) -> Write {
        let default_ttl_ms = self.rng.chance(200).then(|| self.rng.between(2_000, 8_000));
        let max_bytes = *self.rng.pick(&[None, None, Some(1 << 30), Some(6_000)]);
        Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists: true, created_ms: 1 }
    }

    fn change(&mut self) -> Request {
        let (key, ttl_ms) = (random_key(&mut self.rng), Some(self.rng.between(1, 2_000)));
        let (model, number) = (model_key(&key), self.rng.next_u64());
        let put = |key, value| BatchOp::Put { key, value, ttl_ms: None };
        let range_of = |key: &Key| KeyRange { start: Some(key.as_bytes().clone()), end: None };
        let write = match self.actions.pick(&mut self.rng) {
            Action::Task => return Request::any(Program { verb: Verb::Change, number }.request(bucket())),
            Action::RefusedTask => return Request::any(Program { verb: Verb::Refuse, number }.request(bucket())),
            Action::Delete => Write::Batch { ops: vec![BatchOp::Delete { key }, BatchOp::Delete { key: model }] },
            Action::Put => Write::Batch { ops: vec![put(key, string(0)), put(model, Model::plain(0).encode())] },
            Action::Expire => Write::Batch { ops: [key, model].map(|key| BatchOp::Expire { key, ttl_ms }).into() },
            Action::DeleteRange => {
                let ranges = [KeyRange { end: Some("l".into()), ..range_of(&key) }, range_of(&model)];
                Write::Batch { ops: ranges.map(|range| BatchOp::DeleteRange { range, return_keys: false }).into() }
            }
            Action::Empty => Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false },
            Action::Drop => Write::DropBucket { created_version: None },
        };
        write_to(bucket(), write)
    }

    fn export(&mut self) -> Option<Request> {
        let group = group_of(&bucket(), self.groups);
        self.is_copying = self.copies.is_busy();
        if self.is_copying {
            return self.copies.next();
        }
        self.pages.next(group).or_else(|| {
            let all = ReadOp::Elements { bucket: bucket(), range: KeyRange::default(), position: 0 };
            let read = if self.rng.chance(500) { all } else { ReadOp::Export { bucket: bucket() } };
            let mode = *self.rng.pick(&[ReadMode::Local, ReadMode::Linearizable]);
            self.rng.chance(20).then(|| Request::any(Operation::Read(group, mode, read)))
        })
    }
}

/// Returns the parts of each collection among the entries of a scan. They must follow each other.
fn parts_of(entries: &[Entry]) -> Result<Vec<Vec<Part>>, Violation> {
    let parts: Vec<Part> = entries.iter().filter_map(Entry::collection_part).collect();
    let collections: Vec<Vec<Part>> = parts.chunk_by(|one, next| one.key == next.key).map(<[Part]>::to_vec).collect();
    for parts in &collections {
        let positions = [Some(0)].into_iter().chain(parts.iter().map(Part::next));
        let are_whole = positions.eq(parts.iter().map(|part| Some(part.position)).chain([None]));
        ensure(are_whole, MODEL, || format!("these parts do not follow each other: {parts:?}"))?;
    }
    Ok(collections)
}

/// Compares the collections of a whole bucket with their models. Returns their parts.
fn check_export(entries: &[Entry]) -> Result<Vec<Vec<Part>>, Violation> {
    let models = entries.iter().filter(|entry| entry.key.starts_with(b"model-of-"));
    let mut models: BTreeMap<_, _> = models.map(|entry| (entry.key.clone(), Model::decode(&entry.value))).collect();
    let collections = parts_of(entries)?;
    for parts in &collections {
        let elements: Vec<_> = parts.iter().flat_map(|part| part.elements.iter().cloned()).collect();
        let model = models.remove(model_key(&parts[0].key).as_bytes()).unwrap_or_default();
        ensure(model.agrees(parts[0].summary.kind, &elements), MODEL, || format!("{parts:?} has the model {model:?}"))?;
    }
    let missing = models.iter().find(|(_, model)| model.kind.is_some() && !model.expires_alone);
    ensure(missing.is_none(), MODEL, || format!("an export lacks the collection of {missing:?}"))?;
    Ok(collections)
}

impl Workload for Collections {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        match (client, self.tasks_left) {
            (EXPORTER, None) => self.export(),
            (EXPORTER, Some(_)) => None,
            (_, Some(left)) if left[client] == 0 => None,
            _ if !self.has_bucket => Some(write_to(bucket(), self.creation())),
            _ => Some(self.change()),
        }
    }

    fn is_hurried(&self, client: usize) -> bool {
        client == EXPORTER
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        origin: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        if client == EXPORTER && self.is_copying {
            return self.copies.answered(within_plan(answer), origin);
        }
        if let Some(seen) = difference(answer) {
            return Err(Violation::new(MODEL, seen));
        }
        self.has_bucket &= !matches!(answer, Answer::Error(Error::BucketNotFound(_)));
        match if client == EXPORTER { self.pages.take(answer, origin) } else { Paged::Other } {
            Paged::Whole(page) => return check_export(&page.entries).map(|parts| self.copies.begin(parts)),
            Paged::More | Paged::Broken => return Ok(()),
            Paged::Other => {}
        }
        // A full bucket, or an older member, may refuse all tasks. That, too, is an answer.
        if let Some(left) = self.tasks_left.as_mut().and_then(|left| left.get_mut(client))
            && !matches!(answer, Answer::Unknown)
        {
            *left = left.saturating_sub(1);
        }
        match within_plan(answer) {
            Answer::Reply(Reply::Created { .. }) => self.has_bucket = true,
            Answer::Reply(Reply::Task(_) | Reply::Batch { .. } | Reply::DeleteRange { .. } | Reply::Dropped { .. })
            | Answer::Refused
            | Answer::Unknown => {}
            Answer::Error(Error::InvalidArgument(why)) if why.starts_with("the element has") => {}
            answer => return Err(unexpected_reply("a request about collections", answer)),
        }
        Ok(())
    }

    fn wind_down(&mut self) {
        self.tasks_left = Some([3; EXPORTER]);
    }

    fn unserved(&self) -> Option<String> {
        self.tasks_left.filter(|left| *left != [0; EXPORTER]).map(|left| format!("{left:?} tasks on collections"))
    }
}
