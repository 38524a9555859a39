//! Loads an exported collection into another bucket, as an import or a restore does. Then it reads the
//! copy from some position on, and removes it with a plain write.

use drey_core::collection::{Element, Kind, Part};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use super::write_to;
use crate::checkers::collections::{MODEL, join_chunks};
use crate::checkers::{Violation, ensure};
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::pages::{Paged, Pages};
use crate::workloads::programs::key;
use crate::workloads::{Answer, ReplyOrigin, Request, unexpected_reply};

/// It outlasts a run.
const TTL_MS: u64 = 1 << 40;

fn bucket() -> BucketName {
    BucketName::new("copies").expect("a good name")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Idle,
    Create,
    /// Loads a range of the parts.
    Load(usize, usize),
    /// Reads from a position on.
    Read(u64),
    Remove,
}

pub(super) struct Copies {
    rng: Rng,
    groups: u32,
    step: Step,
    has_bucket: bool,
    count: u64,
    parts: Vec<Part>,
    is_restore: bool,
    pages: Pages,
}

impl Copies {
    pub(super) fn new(plan: &Plan) -> Copies {
        Copies {
            rng: Rng::stream(plan.seed, "copies", 0),
            groups: plan.groups,
            step: Step::Idle,
            has_bucket: false,
            count: 0,
            parts: Vec::new(),
            is_restore: false,
            pages: Pages::default(),
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.step != Step::Idle
    }

    /// Begins to copy one of these collections. It gets a new key, because a lost write may still arrive.
    pub(super) fn begin(&mut self, mut collections: Vec<Vec<Part>>) {
        self.rng.shuffle(&mut collections);
        let Some(mut parts) = collections.pop() else { return };
        self.count += 1;
        let ttl_ms = self.rng.chance(300).then_some(TTL_MS);
        parts.iter_mut().for_each(|part| (part.key, part.ttl_ms) = (self.key(), ttl_ms));
        (self.parts, self.is_restore) = (parts, self.rng.chance(500));
        self.step = if self.has_bucket { self.load_from(0) } else { Step::Create };
    }

    fn key(&self) -> Key {
        key(format!("copy-{}", self.count))
    }

    fn load_from(&mut self, first: usize) -> Step {
        Step::Load(first, self.parts.len().min(first + self.rng.between(1, 4) as usize))
    }

    fn elements(&self) -> Vec<Element> {
        self.parts.iter().flat_map(|part| part.elements.iter().cloned()).collect()
    }

    pub(super) fn next(&mut self) -> Option<Request> {
        let (key, group) = (self.key(), group_of(&bucket(), self.groups));
        let (condition, return_previous) = (None, false);
        let write = match self.step {
            Step::Idle => return None,
            Step::Create => {
                Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 }
            }
            Step::Load(first, end) => {
                let load = Write::Load { parts: self.parts[first..end].to_vec().into(), is_restore: self.is_restore };
                load.checked().expect("exported parts can be loaded")
            }
            Step::Read(position) => {
                let read =
                    ReadOp::Elements { bucket: bucket(), range: KeyRange::of_key(key.as_bytes().clone()), position };
                let first = || Request::any(Operation::Read(group, ReadMode::Linearizable, read));
                return Some(self.pages.next(group).unwrap_or_else(first));
            }
            Step::Remove => match self.rng.below(4) {
                0 => Write::Delete { key, condition, return_previous },
                1 => Write::Put { key, value: "plain".into(), ttl_ms: None, condition, return_previous },
                2 => Write::Expire { key, ttl_ms: Some(1), condition },
                _ => Write::DeleteRange {
                    range: KeyRange::of_key(key.as_bytes().clone()),
                    return_keys: true,
                    in_steps: false,
                },
            },
        };
        Some(write_to(bucket(), write))
    }

    pub(super) fn answered(&mut self, answer: Answer<'_>, origin: ReplyOrigin) -> Result<(), Violation> {
        self.step = match (self.step, self.pages.take(answer, origin), answer) {
            (Step::Read(position), Paged::Whole(page), _) => {
                self.compare(position, page.entries.iter().filter_map(|entry| entry.collection_part()).collect())?;
                Step::Remove
            }
            (step, Paged::More | Paged::Broken, _) | (step, _, Answer::Refused) => step,
            // A first part of an import that arrives late replaces the later ones.
            (Step::Load(0, _), _, Answer::Unknown) if !self.is_restore => Step::Remove,
            (step, _, Answer::Unknown) => step,
            (Step::Create, _, Answer::Reply(Reply::Created { .. })) => {
                self.has_bucket = true;
                self.load_from(0)
            }
            // Parts can be repeated.
            (step @ Step::Load(..), _, Answer::Reply(Reply::Batch { .. })) if self.rng.chance(150) => step,
            (Step::Load(_, end), _, Answer::Reply(Reply::Batch { .. })) if end < self.parts.len() => {
                self.load_from(end)
            }
            (Step::Load(..), _, Answer::Reply(Reply::Batch { .. })) => {
                let skips = self.parts[0].summary.kind != Kind::Bitmap && self.rng.chance(300);
                Step::Read(if skips { self.rng.below(self.elements().len() as u64 + 1) } else { 0 })
            }
            (Step::Remove, _, Answer::Reply(_)) => Step::Idle,
            (step, _, answer) => return Err(unexpected_reply(step, answer)),
        };
        Ok(())
    }

    fn compare(&self, position: u64, found: Vec<Part>) -> Result<(), Violation> {
        let (loaded, elements) = (&self.parts[0], self.elements());
        let read: Vec<Element> = found.iter().flat_map(|part| part.elements.iter().cloned()).collect();
        let has_elements = match loaded.summary.kind {
            Kind::Bitmap => join_chunks(&read) == join_chunks(&elements),
            _ => read == elements[position as usize..],
        };
        let is_like =
            |part: &Part| part.summary.kind == loaded.summary.kind && part.ttl_ms.is_some() == loaded.ttl_ms.is_some();
        ensure(has_elements && found.iter().all(is_like), MODEL, || {
            format!("the copy of {:?} has from {position} on: {found:?}", self.parts)
        })
    }
}
