//! Faults of the links between nodes that lose no datagram: connections that are blocked in one direction, and a low
//! bandwidth. Some seeds draw them beside their other faults.

use super::World;
use crate::faults::network::Block;
use crate::plan::Plan;
use crate::rng::Rng;

/// After this time there are no more of them, so that a run completes enough operations.
const UNTIL_MS: u64 = 30_000;

pub(super) struct LinkFaults {
    rng: Rng,
    /// When the present fault ends, and the next one may begin.
    next_ms: u64,
}

impl LinkFaults {
    pub(super) fn new(plan: &Plan) -> LinkFaults {
        let mut rng = Rng::stream(plan.seed, "link faults", 0);
        let is_drawn = plan.weights.one_way > 0 && rng.chance(300);
        LinkFaults { next_ms: if is_drawn { rng.between(0, 6_000) } else { u64::MAX }, rng }
    }
}

impl World {
    pub(super) fn inject_link_faults(&mut self, now_ms: u64) {
        if now_ms < self.link_faults.next_ms || !self.has_faults.get() {
            return;
        }
        self.heal_links();
        let rng = &mut self.link_faults.rng;
        self.link_faults.next_ms = if now_ms < UNTIL_MS { now_ms + rng.between(500, 6_000) } else { u64::MAX };
        let [from, to] = [(); 2].map(|()| 1 + rng.below(self.plan.hosts() as u64) as usize);
        let bytes_per_ms = rng.between(200, 2_500);
        match rng.below(4) {
            _ if now_ms >= UNTIL_MS => {}
            0 => self.block_link(from, to, Block::NewConnections),
            1 => self.block_link(from, to, Block::AllConnections),
            2 => self.set_bandwidth(bytes_per_ms),
            _ => {}
        }
    }

    /// Blocks the connections from one host to another. If only new ones are blocked, the open one breaks.
    pub(crate) fn block_link(&mut self, from: usize, to: usize, block: Block) {
        self.shared.borrow_mut().trace.event(format_args!("act: block {block:?} from host {from} to host {to}"));
        self.shared.borrow_mut().network.set_block(from, to, Some(block));
        if block == Block::NewConnections {
            self.break_link(from, self.id_of(to));
        }
    }

    /// Limits what each node can receive from the others.
    pub(crate) fn set_bandwidth(&mut self, bytes_per_ms: u64) {
        self.shared.borrow_mut().trace.event(format_args!("act: links carry {bytes_per_ms} bytes per ms"));
        self.shared.borrow_mut().network.set_bandwidth(Some(bytes_per_ms));
    }

    pub(crate) fn heal_links(&mut self) {
        self.shared.borrow_mut().network.heal_links();
    }

    /// Returns why the node on a host is not ready, if it is not.
    pub(crate) fn why_not_ready(&self, host: usize) -> Option<String> {
        match &mut self.nodes[host - 1].borrow_mut().process {
            Some(process) => process.why_not_ready(self.now_ms()),
            None => Some("it does not run".to_owned()),
        }
    }
}
