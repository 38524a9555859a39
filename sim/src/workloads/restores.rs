//! Makes a copy of a bucket with history, with its past: from an export, as a restore does, or with the
//! steps of an import. The workload of that bucket then reads the copy like the bucket itself.

use std::collections::VecDeque;

use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Page, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;
use drey_core::{Error, Version};

use super::pages::{Paged, Pages};
use super::programs::within_plan;
use super::{Answer, ReplyOrigin, Request, unexpected_reply};
use crate::checkers::Violation;

/// How often a copy is read before it is dropped.
const READS: u32 = 12;

#[derive(Debug)]
enum Step {
    Idle,
    Exporting(Pages),
    /// Each can be repeated.
    Writing(VecDeque<Write>),
    Reading(u32),
    Dropping,
}

pub(super) struct Restores {
    source: BucketName,
    groups: u32,
    step: Step,
    count: u32,
    /// The copy has the past up to this version at least.
    last: Version,
}

impl Restores {
    pub(super) fn new(source: BucketName, groups: u32) -> Restores {
        Restores { source, groups, step: Step::Idle, count: 0, last: Version(0) }
    }

    fn name(&self) -> BucketName {
        BucketName::new(format!("{}-copy-{}", self.source, self.count)).expect("a good name")
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle)
    }

    /// Returns whether it has a request of its own, or waits for the answer to one.
    pub(super) fn is_busy(&self) -> bool {
        !matches!(self.step, Step::Idle | Step::Reading(_))
    }

    /// Begins a copy of a bucket that has reached a version.
    pub(super) fn export(&mut self, last: Version) {
        (self.step, self.count, self.last) = (Step::Exporting(Pages::default()), self.count + 1, last);
    }

    /// Begins a copy that these writes make.
    pub(super) fn import(&mut self, writes: Vec<Write>, last: Version) {
        (self.step, self.count, self.last) = (Step::Writing(writes.into()), self.count + 1, last);
    }

    /// Returns the complete copy and its last version, for one more read.
    pub(super) fn read(&mut self) -> Option<(BucketName, Version)> {
        let Step::Reading(left) = &mut self.step else { return None };
        let Some(less) = left.checked_sub(1) else {
            self.step = Step::Dropping;
            return None;
        };
        *left = less;
        Some((self.name(), self.last))
    }

    /// Drops the copy, unless it is complete and may stay.
    pub(super) fn wind_down(&mut self, may_stay: bool) {
        self.step = match self.step {
            Step::Idle => Step::Idle,
            Step::Reading(_) if may_stay => Step::Idle,
            _ => Step::Dropping,
        };
    }

    pub(super) fn next(&self) -> Option<Request> {
        let write = |write| Request::any(Operation::Write(Command { bucket: self.name(), id: None, write }));
        match &self.step {
            Step::Idle | Step::Reading(_) => None,
            Step::Exporting(pages) => {
                let (group, export) =
                    (group_of(&self.source, self.groups), ReadOp::Export { bucket: self.source.clone() });
                pages.next(group).or(Some(Request::any(Operation::Read(group, ReadMode::Linearizable, export))))
            }
            Step::Writing(writes) => writes.front().cloned().map(write),
            Step::Dropping => Some(write(Write::DropBucket { created_version: None })),
        }
    }

    pub(super) fn answered(&mut self, answer: Answer<'_>, origin: ReplyOrigin) -> Result<(), Violation> {
        match (&mut self.step, within_plan(answer)) {
            (Step::Exporting(pages), answer) => match (pages.take(answer, origin), answer) {
                (Paged::Whole(page), _) => self.step = Step::Writing(replay(page)),
                (Paged::Other, Answer::Reply(_) | Answer::Error(_)) => {
                    return Err(unexpected_reply("an export", answer));
                }
                _ => {}
            },
            (Step::Writing(writes), Answer::Reply(_)) => {
                writes.pop_front();
                if writes.is_empty() {
                    self.step = Step::Reading(READS);
                }
            }
            (Step::Dropping, Answer::Reply(Reply::Dropped { .. })) => self.step = Step::Idle,
            // The others answer a request from before the end of the faults.
            (Step::Dropping, Answer::Reply(_) | Answer::Error(Error::Compacted(_))) => {}
            (_, Answer::Refused | Answer::Unknown) => {}
            (step, answer) => return Err(unexpected_reply(step, answer)),
        }
        Ok(())
    }
}

/// Returns the writes that rebuild the history of an export.
fn replay(export: Page) -> VecDeque<Write> {
    let create = Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 };
    let parts = (0..).zip(export.entries.iter().filter_map(|entry| entry.history_part().cloned()));
    let parts = parts.map(|(part, steps)| Write::Replay { part, steps, is_copy: false });
    let parts = parts.map(|write| write.checked().expect("exported parts can be replayed"));
    [Write::SkipVersions { last: export.version }, create].into_iter().chain(parts).collect()
}
