//! Questions to all other members. The first shard of each node asks and answers them, so they
//! stay in order.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use drey_core::NodeId;
use drey_core::limits::TASK_BYTES_MAX;
use drey_core::wire::Notice;

use crate::node::shared::Shared;
use crate::peers::link::PeerLink;
use crate::threads::mailbox::ReplySender;

const ANSWERED_WITHIN_MS: u64 = 1_000;

/// Work for the next turn.
pub(crate) enum Request {
    Ask(Bytes, ReplySender<Vec<Bytes>>),
    Received(NodeId, Notice),
}

/// The questions of this node that wait for answers.
#[derive(Default)]
pub(crate) struct Questions {
    open: BTreeMap<u64, Question>,
    count: u64,
    /// The peers that did not answer in time. Nothing waits for them until they answer again.
    silent: BTreeSet<NodeId>,
}

struct Question {
    awaited: BTreeSet<NodeId>,
    answers: Vec<Bytes>,
    until_ms: u64,
    caller: ReplySender<Vec<Bytes>>,
}

impl Questions {
    pub fn take(&mut self, request: Request, links: &BTreeMap<NodeId, Rc<PeerLink>>, shared: &Shared, now_ms: u64) {
        match request {
            Request::Ask(question, caller) => {
                self.count += 1;
                // An answer may be meant for an earlier process of this node.
                let number = (shared.process >> 1) + self.count;
                let notice = Notice::Question(number, question);
                let asked = links.iter().filter(|(_, link)| link.send_notice(&notice, shared)).map(|(peer, _)| *peer);
                let awaited = asked.filter(|peer| !self.silent.contains(peer)).collect();
                let until_ms = now_ms + ANSWERED_WITHIN_MS;
                self.open.insert(number, Question { awaited, answers: Vec::new(), until_ms, caller });
            }
            Request::Received(peer, Notice::Question(number, question)) => {
                let answer = shared.extension.get().map(|extension| extension.answer(question));
                let answer = answer.filter(|answer| answer.len() <= TASK_BYTES_MAX).unwrap_or_default();
                if let Some(link) = links.get(&peer) {
                    link.send_notice(&Notice::Answer(number, answer), shared);
                }
            }
            Request::Received(peer, Notice::Answer(number, answer)) => {
                self.silent.remove(&peer);
                if let Some(question) = self.open.get_mut(&number)
                    && question.awaited.remove(&peer)
                {
                    question.answers.push(answer);
                }
            }
            Request::Received(..) => {}
        }
    }

    /// Ends the oldest questions that have all their answers, or whose time has passed.
    pub fn finish(&mut self, now_ms: u64) {
        while let Some(oldest) = self.open.first_entry() {
            if now_ms < oldest.get().until_ms && !oldest.get().awaited.is_subset(&self.silent) {
                break;
            }
            let Question { awaited, answers, caller, .. } = oldest.remove();
            self.silent.extend(awaited);
            // The caller may no longer wait.
            let _ = caller.send(answers);
        }
    }
}
