//! Questions to all other members. The first shard of each node asks and answers them, so they
//! stay in order.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use drey_core::NodeId;
use drey_core::internal::small_limits::TASK_BYTES_MAX;
use drey_core::internal::sorted::SortedMap;
use drey_core::wire::Notice;

use crate::auth::last_uses;
use crate::node::known_indexes;
use crate::node::shared::Shared;
use crate::peers::link::PeerLink;
use crate::threads::mailbox::ReplySender;

const ANSWERED_WITHIN_MS: u64 = 1_000;
/// A question waits while a link has more than this to send, so that the link does not drop it.
const LINK_BYTES_MAX: usize = 4 << 20;

type Links = SortedMap<NodeId, Rc<PeerLink>>;
type Unsent = (Bytes, ReplySender<Vec<Bytes>>);

/// Work for the next turn.
pub(crate) enum Request {
    Ask(Bytes, ReplySender<Vec<Bytes>>),
    /// Nobody answers it.
    TellShipped(Bytes),
    Received(NodeId, Notice),
}

/// The questions of this node that wait for answers.
#[derive(Default)]
pub(crate) struct Questions {
    /// Each with the time until which it waits for the links.
    unsent: VecDeque<(u64, Unsent)>,
    open: SortedMap<u64, Question>,
    count: u64,
    /// The peers that did not answer in time. Nothing waits for them until they answer again.
    silent: BTreeSet<NodeId>,
    /// When they get an empty question.
    probe_at_ms: u64,
}

struct Question {
    awaited: BTreeSet<NodeId>,
    answers: Vec<Bytes>,
    until_ms: u64,
    caller: ReplySender<Vec<Bytes>>,
}

impl Questions {
    pub(crate) fn take(&mut self, request: Request, links: &Links, shared: &Shared, now_ms: u64) {
        match request {
            Request::Ask(question, caller) => {
                self.unsent.push_back((now_ms + ANSWERED_WITHIN_MS, (question, caller)));
            }
            Request::Received(peer, Notice::Question(number, question)) => {
                let answer = match &question[..] {
                    [] => None,
                    last_uses::QUESTION => Some(shared.trust.last_uses.answer()),
                    bytes if bytes.starts_with(known_indexes::QUESTION) => {
                        Some(shared.known_indexes.answer(&bytes[known_indexes::QUESTION.len()..]).into())
                    }
                    _ => shared.extension.get().map(|extension| extension.answer(question)),
                };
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
            Request::TellShipped(progress) => {
                let notice = Notice::Shipped(progress);
                links.values().for_each(|link| _ = link.send_notice(&notice, shared));
            }
            Request::Received(peer, Notice::Shipped(progress)) => {
                if let (Some(answer), Some(link)) = (shared.shipped.hear(progress), links.get(&peer)) {
                    link.send_notice(&Notice::Shipped(answer), shared);
                }
            }
            Request::Received(..) => {}
        }
    }

    /// Sends the questions for which the links have room.
    pub(crate) fn send(&mut self, links: &Links, shared: &Shared, now_ms: u64) {
        let has_room = |(peer, link): (&NodeId, &Rc<PeerLink>)| {
            link.waiting_bytes() <= LINK_BYTES_MAX || self.silent.contains(peer)
        };
        while let Some((_, (question, caller))) =
            self.unsent.pop_front_if(|(until_ms, _)| now_ms >= *until_ms || links.iter().all(has_room))
        {
            self.count += 1;
            // An answer may be meant for an earlier process of this node.
            let number = (shared.process >> 1) + self.count;
            let notice = Notice::Question(number, question);
            let asked = links.iter().filter(|(_, link)| link.send_notice(&notice, shared)).map(|(peer, _)| *peer);
            let awaited = asked.filter(|peer| !self.silent.contains(peer)).collect();
            let until_ms = now_ms + ANSWERED_WITHIN_MS;
            self.open.insert(number, Question { awaited, answers: Vec::new(), until_ms, caller });
        }
        if !self.silent.is_empty() && now_ms >= self.probe_at_ms {
            self.probe_at_ms = now_ms + ANSWERED_WITHIN_MS / 4;
            // A peer without a link is not asked anyway.
            let probe = Notice::Question(0, Bytes::new());
            self.silent.retain(|peer| {
                links.get(peer).is_some_and(|link| link.send_notice(&probe, shared) || link.waiting_bytes() > 0)
            });
        }
    }

    /// Ends the oldest questions that have all their answers, or whose time has passed.
    pub(crate) fn finish(&mut self, now_ms: u64) {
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
