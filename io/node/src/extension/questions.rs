//! Questions to all other members. The first shard of each node asks and answers them, so they
//! stay in order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use drey_core::NodeId;
use drey_core::small_limits::TASK_BYTES_MAX;
use drey_core::wire::Notice;

use super::distances::Distances;
use crate::auth::last_uses;
use crate::node::known_indexes;
use crate::node::shared::Shared;
use crate::peers::link::PeerLink;
use crate::threads::mailbox::ReplySender;

const ANSWERED_WITHIN_MS: u64 = 1_000;
/// A question waits while a link has more than this to send, so that the link does not drop it.
const LINK_BYTES_MAX: usize = 4 << 20;

type Links = BTreeMap<NodeId, Rc<PeerLink>>;
type Unsent = (Bytes, Awaited, ReplySender<Vec<Bytes>>);

/// The members for whose answers a question waits. All members get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// The question waits for all members that answer within a second.
    All,
    /// The question does not wait for [distant](Distances) members.
    Near,
}

/// Work for the next turn.
pub(crate) enum Request {
    Ask(Bytes, Awaited, ReplySender<Vec<Bytes>>),
    /// Nobody answers it.
    TellShipped(Bytes),
    Received(NodeId, Notice),
}

/// The questions of this node that wait for answers.
#[derive(Default)]
pub(crate) struct Questions {
    /// Each with the time until which it waits for the links.
    unsent: VecDeque<(u64, Unsent)>,
    open: BTreeMap<u64, Question>,
    count: u64,
    /// The peers that did not answer in time. Nothing waits for them until they answer again.
    silent: BTreeSet<NodeId>,
    /// When they get an empty question.
    probe_at_ms: u64,
    distances: Distances,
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
            Request::Ask(question, awaited, caller) => {
                self.unsent.push_back((now_ms + ANSWERED_WITHIN_MS, (question, awaited, caller)));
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
                self.distances.answered(peer, number, now_ms);
                if let Some(question) = self.open.get_mut(&number)
                    && question.awaited.remove(&peer)
                {
                    question.answers.push(answer);
                    self.finish_if_answered(number);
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
        while let Some((until_ms, _)) = self.unsent.front() {
            let members = shared.roster.members();
            let is_distant = |peer: &NodeId| self.distances.is_distant(&members, shared.node(), *peer);
            let has_room = |(peer, link): (&NodeId, &Rc<PeerLink>)| {
                link.waiting_bytes() <= LINK_BYTES_MAX || self.silent.contains(peer) || is_distant(peer)
            };
            let may_go = now_ms >= *until_ms || links.iter().all(has_room);
            let Some((_, (question, which, caller))) = self.unsent.pop_front_if(|_| may_go) else { break };
            self.count += 1;
            // An answer may be meant for an earlier process of this node.
            let number = (shared.process >> 1) + self.count;
            let notice = Notice::Question(number, question);
            let asked = links.iter().filter(|(_, link)| link.send_notice(&notice, shared)).map(|(peer, _)| *peer);
            let mut awaited: BTreeSet<NodeId> = asked.collect();
            let distant: Vec<NodeId> = awaited.iter().copied().filter(is_distant).collect();
            self.distances.asked(&awaited, number, now_ms);
            awaited.retain(|peer| !self.silent.contains(peer) && (which == Awaited::All || !distant.contains(peer)));
            let until_ms = now_ms + ANSWERED_WITHIN_MS;
            self.open.insert(number, Question { awaited, answers: Vec::new(), until_ms, caller });
            self.finish_if_answered(number);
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

    /// Ends a question that has all its answers, even if an older one still waits for a distant member.
    fn finish_if_answered(&mut self, number: u64) {
        if self.open.get(&number).is_some_and(|question| question.awaited.is_empty())
            && let Some(Question { answers, caller, .. }) = self.open.remove(&number)
        {
            // The caller may no longer wait.
            let _ = caller.send(answers);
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
