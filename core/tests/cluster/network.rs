//! The network between the nodes: a queue of frames for each direction. The test delivers, loses or
//! holds them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use drey_core::wire::Notice;
use drey_core::wire::{Envelope, frame};

/// The sender and the receiver.
pub(crate) type Pair = (u64, u64);

/// What one turn of one shard sends.
#[derive(Clone)]
pub(crate) struct Frame {
    pub shard: u32,
    pub bytes: Bytes,
    /// Only core's outbox can encode a notice, so here it travels beside the bytes.
    pub notice: Option<Notice>,
}

/// The queues of all directions.
#[derive(Default)]
pub(crate) struct Network {
    queues: BTreeMap<Pair, VecDeque<Frame>>,
    /// The number of frames that each shard has sent in each direction, on the present link.
    sequences: BTreeMap<(Pair, u32), u64>,
    links: BTreeMap<Pair, u64>,
    /// Directions in which everything is lost, without notice to the nodes.
    blocked: BTreeSet<Pair>,
    held: BTreeSet<Pair>,
    cut: BTreeSet<Pair>,
}

impl Network {
    /// Connects a direction with a new link.
    pub(crate) fn connect(&mut self, pair: Pair) {
        *self.links.entry(pair).or_default() += 1;
        self.sequences.retain(|(of, _), _| *of != pair);
        self.cut.remove(&pair);
    }

    /// Breaks a link. Its frames in transit are lost.
    pub(crate) fn disconnect(&mut self, pair: Pair) {
        self.queues.remove(&pair);
        self.cut.insert(pair);
    }

    pub(crate) fn connected(&self, pair: Pair) -> bool {
        !self.cut.contains(&pair)
    }

    pub(crate) fn send(&mut self, pair: Pair, shard: u32, envelopes: &[Envelope]) {
        // Several large messages would not fit into one frame.
        let is_large = |envelope: &Envelope| {
            let mut bytes = Vec::new();
            frame::put_envelope(envelope, &mut bytes);
            bytes.len() > 100_000
        };
        envelopes.split_inclusive(is_large).for_each(|envelopes| self.push(pair, shard, envelopes, None));
    }

    pub(crate) fn send_notice(&mut self, pair: Pair, shard: u32, message: Notice) {
        self.push(pair, shard, &[], Some(message));
    }

    fn push(&mut self, pair: Pair, shard: u32, envelopes: &[Envelope], notice: Option<Notice>) {
        if self.blocked.contains(&pair) || self.cut.contains(&pair) {
            return;
        }
        let sequence = self.sequences.entry((pair, shard)).or_default();
        *sequence += 1;
        let link = self.links.get(&pair).copied().unwrap_or_default();
        let mut bytes = Vec::new();
        frame::encode(link, *sequence, envelopes, &mut bytes);
        self.queues.entry(pair).or_default().push_back(Frame { shard, bytes: bytes.into(), notice });
    }

    /// Takes the frames in transit, in the order of the nodes, except for held directions. With
    /// `only`, takes those of that direction, even if it is held.
    pub(crate) fn take(&mut self, only: Option<Pair>) -> Vec<(Pair, Frame)> {
        let mut taken = Vec::new();
        for (&pair, queue) in &mut self.queues {
            if only.map_or(!self.held.contains(&pair), |only| only == pair) {
                taken.extend(queue.drain(..).map(|frame| (pair, frame)));
            }
        }
        taken
    }

    /// Loses the frames in transit in a direction. Returns their number.
    pub(crate) fn lose(&mut self, pair: Pair) -> usize {
        self.queues.remove(&pair).map_or(0, |queue| queue.len())
    }

    /// Duplicates the frames in transit in a direction. Returns their number.
    pub(crate) fn duplicate(&mut self, pair: Pair) -> usize {
        let queue = self.queues.entry(pair).or_default();
        let frames: Vec<Frame> = queue.iter().cloned().collect();
        let count = frames.len();
        queue.extend(frames);
        count
    }

    pub(crate) fn hold(&mut self, pair: Pair, held: bool) {
        if held {
            self.held.insert(pair)
        } else {
            self.held.remove(&pair)
        };
    }

    pub(crate) fn block(&mut self, pair: Pair) {
        self.blocked.insert(pair);
        self.queues.remove(&pair);
    }

    pub(crate) fn heal(&mut self) {
        self.blocked.clear();
    }

    /// Returns the number of frames in transit in each direction.
    pub(crate) fn under_way(&self) -> impl Iterator<Item = (Pair, usize)> {
        self.queues.iter().filter(|(_, queue)| !queue.is_empty()).map(|(&pair, queue)| (pair, queue.len()))
    }
}
