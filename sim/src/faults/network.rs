//! The faults of the network, apart from latency and partitions, which the driver simulates. Loss,
//! duplication and long delays are added here, because each must be counted. So is the order of the
//! datagrams that arrive within a tick.
//!
//! A delayed datagram waits on the receiver's side of the network. It arrives even if the sender or
//! the receiver has restarted meanwhile.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::driver::{Datagram, Net};
use crate::faults::{Fault, Faults};
use crate::plan::NetworkPlan;
use crate::rng::Rng;
use crate::world::TICK_MS;

/// The number of the clients' host. Nodes have the numbers from 1 on.
pub const CLIENTS: usize = 0;

/// Whether datagrams from one host to another are lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cut {
    /// They arrive.
    #[default]
    None,
    /// They are lost, and so are those in the other direction.
    BothWays,
    /// They are lost, but not those in the other direction.
    OneWay,
}

/// Each datagram repeats the handshakes that a real link sends only once. They take none of its bandwidth.
const HANDSHAKES_BYTES: usize = 400;

/// A fault of the connections that one node opens to another, as a firewall causes it. The connections that the other
/// node opens still work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Block {
    NewConnections,
    /// An open connection stays open, and delivers nothing.
    AllConnections,
}

/// The way from one host to another.
#[derive(Default)]
struct Path {
    cut: Cut,
    block: Option<Block>,
    /// Additional latency: until when, and how much. Datagrams stay in order.
    clog: (u64, u64),
    /// The number of sent datagrams.
    sent: u64,
    /// The number of the next datagram to receive.
    next: u64,
    /// Datagrams that arrived before their turn, by number, with their times of arrival.
    early: BTreeMap<u64, (u64, Datagram)>,
}

/// The network.
pub struct Network {
    rng: Rng,
    /// The current rates of faults between nodes.
    pub rates: NetworkPlan,
    /// All paths, by receiver and sender.
    paths: Vec<Vec<Path>>,
    /// For each receiver, the delayed datagrams, ordered by the time at which they may be received
    /// and then by a count.
    delayed: Vec<BTreeMap<(u64, u64), Datagram>>,
    /// Whether datagrams between two hosts stay in order, as in a connection.
    pub in_order: bool,
    /// The number of delayed datagrams.
    waited: u64,
    /// The number of sent datagrams.
    pub sent: u64,
    /// What each node can receive from the others, in bytes per millisecond, if that is limited.
    bandwidth: Option<u64>,
    /// For each receiver, when its link has carried all that was sent so far, in microseconds.
    busy_until_us: Vec<u64>,
}

impl Network {
    /// Creates a network.
    pub fn new(rng: Rng, rates: NetworkPlan, hosts: usize) -> Network {
        let paths = (0..hosts).map(|_| (0..hosts).map(|_| Path::default()).collect()).collect();
        let delayed = (0..hosts).map(|_| BTreeMap::new()).collect();
        Network {
            rng,
            rates,
            paths,
            delayed,
            in_order: false,
            waited: 0,
            sent: 0,
            bandwidth: None,
            busy_until_us: vec![0; hosts],
        }
    }

    /// Records that the driver cuts or heals a path.
    pub fn set_cut(&mut self, from: usize, to: usize, cut: Cut) {
        self.paths[to][from].cut = cut;
    }

    /// Returns whether the path between two hosts is cut in any direction.
    pub fn is_cut(&self, one: usize, other: usize) -> bool {
        self.paths[one][other].cut != Cut::None || self.paths[other][one].cut != Cut::None
    }

    /// Blocks the connections from one host to another, or lets them through again.
    pub(crate) fn set_block(&mut self, from: usize, to: usize, block: Option<Block>) {
        self.paths[to][from].block = block;
    }

    /// Returns whether one host can open a connection to another.
    pub(crate) fn connects(&self, from: usize, to: usize) -> bool {
        self.paths[to][from].block.is_none() && self.paths[to][from].cut == Cut::None
    }

    /// Returns whether an open connection from one host to another drops all that it is given.
    pub(crate) fn swallows(&self, from: usize, to: usize) -> bool {
        self.paths[to][from].block == Some(Block::AllConnections)
    }

    /// Limits what each node can receive from the others, in bytes per millisecond. Its queue has no limit.
    pub(crate) fn set_bandwidth(&mut self, bytes_per_ms: Option<u64>) {
        self.bandwidth = bytes_per_ms;
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.bandwidth.is_some()
    }

    /// Ends all blocks, and the limit of the bandwidth.
    pub(crate) fn heal_links(&mut self) {
        self.bandwidth = None;
        self.paths.iter_mut().flatten().for_each(|path| path.block = None);
    }

    /// Delays everything that is sent on these paths until `until_ms`.
    pub fn clog(&mut self, paths: &[(usize, usize)], until_ms: u64) {
        self.slow_down(paths, u64::MAX, until_ms);
    }

    /// Adds latency to these paths. No datagram is delayed beyond `until_ms`.
    pub fn slow_down(&mut self, paths: &[(usize, usize)], by_ms: u64, until_ms: u64) {
        paths.iter().for_each(|&(from, to)| self.paths[to][from].clog = (until_ms, by_ms));
    }

    /// Ends all additional latency.
    pub fn unclog(&mut self) {
        self.paths.iter_mut().flatten().for_each(|path| path.clog = (0, 0));
    }

    /// Sends a datagram.
    pub fn send(
        &mut self,
        net: &mut dyn Net,
        (from, to): (usize, usize),
        now_ms: u64,
        body: Bytes,
        faults: &mut Faults,
    ) -> Result<(), String> {
        self.sent += 1;
        let between_nodes = from != CLIENTS && to != CLIENTS;
        let path = self.paths.get_mut(to).ok_or_else(|| format!("host {from} to host {to}, which is not there"))?;
        let path = &mut path[from];
        match path.cut {
            Cut::None => {}
            Cut::BothWays if between_nodes => faults.record(Fault::Partitioned),
            Cut::OneWay if between_nodes => faults.record(Fault::PartitionedOneWay),
            Cut::BothWays | Cut::OneWay => faults.record(Fault::ClientCutOff),
        }
        let rates = self.rates;
        if between_nodes && self.rng.chance(rates.loss) {
            faults.record(Fault::Lost);
            return Ok(());
        }
        let mut not_before_ms = 0;
        if between_nodes && self.rng.chance(rates.delay) {
            faults.record(Fault::Delayed);
            not_before_ms = now_ms + self.rng.between(5, rates.delay_ms_max);
        }
        let (until_ms, by_ms) = path.clog;
        if until_ms > now_ms {
            faults.record(Fault::Clogged);
            not_before_ms = not_before_ms.max(until_ms.min(now_ms.saturating_add(by_ms)));
        }
        let busy_until_us = &mut self.busy_until_us[to];
        // After the end of a limit, the queue still drains in order.
        if between_nodes && (self.bandwidth.is_some() || *busy_until_us > now_ms * 1_000) {
            let bytes = body.len().saturating_sub(HANDSHAKES_BYTES) as u64;
            let takes_us = self.bandwidth.map_or(0, |bytes_per_ms| bytes * 1_000 / bytes_per_ms);
            *busy_until_us = (*busy_until_us).max(now_ms * 1_000) + takes_us;
            not_before_ms = not_before_ms.max(*busy_until_us / 1_000);
        }
        path.sent += 1;
        let number = path.sent;
        net.send(to, Datagram { from, is_copy: false, number, not_before_ms, body: body.clone() })?;
        if between_nodes && self.rng.chance(rates.duplication) {
            let not_before_ms = now_ms + self.rng.between(0, rates.delay_ms_max);
            net.send(to, Datagram { from, is_copy: true, number, not_before_ms, body })?;
        }
        Ok(())
    }

    /// Returns the datagrams that a host receives now, in random order.
    pub fn receive(&mut self, net: &mut dyn Net, to: usize, now_ms: u64, faults: &mut Faults) -> Vec<Datagram> {
        let (delayed, paths) = (&mut self.delayed[to], &mut self.paths[to]);
        let mut arrived = Vec::new();
        while let Some(datagram) = net.receive() {
            if datagram.not_before_ms > now_ms {
                self.waited += 1;
                delayed.insert((datagram.not_before_ms, self.waited), datagram);
            } else {
                arrived.push(((now_ms, self.rng.next_u64()), datagram));
            }
        }
        while let Some(first) = delayed.first_entry().filter(|first| first.key().0 <= now_ms) {
            arrived.push(first.remove_entry());
        }
        arrived.sort_unstable_by_key(|(place, _)| *place);
        let mut due = Vec::with_capacity(arrived.len());
        for (_, datagram) in arrived {
            let path = &mut paths[datagram.from];
            // A datagram in transit is lost if its path is cut.
            if path.cut != Cut::None {
                faults.record(Fault::CutOnItsWay);
                continue;
            }
            faults.record_times(Fault::Duplicated, u64::from(datagram.is_copy));
            if self.in_order && datagram.number > path.next {
                path.early.insert(datagram.number, (now_ms, datagram));
                continue;
            }
            path.next = path.next.max(datagram.number + 1);
            due.push(datagram);
        }
        // A datagram waits for its turn, but not longer than an earlier one can be in transit.
        let longest_ms = self.rates.latency_ms_max + TICK_MS;
        for path in paths {
            while let Some(first) = path.early.first_entry()
                && (*first.key() <= path.next || now_ms >= first.get().0 + longest_ms)
            {
                let (number, (_, datagram)) = first.remove_entry();
                path.next = path.next.max(number + 1);
                due.push(datagram);
            }
        }
        due
    }
}
