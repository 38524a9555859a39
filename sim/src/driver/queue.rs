//! A driver with a queue of events. It has no tasks and no sockets, and does not copy datagrams.
//!
//! Each path between two hosts has its own highest latency, drawn from the seed. Most datagrams are
//! much faster, so they overtake each other. A datagram is lost if its receiver is down when it
//! arrives.

use std::collections::{BTreeMap, BTreeSet};

use super::{Datagram, Driver, Host, Net};
use crate::plan::Plan;
use crate::rng::Rng;

/// Whether the process of a host runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Running {
    Down,
    /// It starts with the next tick.
    Starts,
    Up,
}

/// The driver.
pub struct Queue {
    rng: Rng,
    hosts: Vec<Box<dyn Host>>,
    running: Vec<Running>,
    /// The order in which the hosts run in this tick.
    order: Vec<usize>,
    paths: Paths,
}

/// The paths between the hosts.
struct Paths {
    rng: Rng,
    now_ms: u64,
    /// The highest latency, by sender and receiver.
    latency_ms_max: Vec<Vec<u64>>,
    cut: BTreeSet<(usize, usize)>,
    /// For each receiver, the datagrams in transit, ordered by arrival time and then by a count.
    in_transit: Vec<BTreeMap<(u64, u64), Datagram>>,
    count: u64,
}

impl Queue {
    /// Creates a driver with paths between all hosts.
    pub fn new(plan: &Plan, hosts: Vec<Box<dyn Host>>) -> Queue {
        let mut rng = Rng::stream(plan.seed, "queue", 0);
        let longest = plan.network.latency_ms_max;
        let count = hosts.len();
        let mut latencies = || (0..count).map(|_| rng.between(1, longest)).collect();
        let paths = Paths {
            latency_ms_max: (0..count).map(|_| latencies()).collect(),
            now_ms: 0,
            cut: BTreeSet::new(),
            in_transit: (0..count).map(|_| BTreeMap::new()).collect(),
            count: 0,
            rng: Rng::stream(plan.seed, "queue", 1),
        };
        Queue { rng, running: vec![Running::Starts; count], order: (0..count).collect(), hosts, paths }
    }
}

impl Driver for Queue {
    fn step(&mut self, now_ms: u64) -> Result<(), String> {
        self.paths.now_ms = now_ms;
        self.rng.shuffle(&mut self.order);
        for &host in &self.order {
            if self.running[host] == Running::Starts {
                // Datagrams that arrived while the host was down are lost.
                self.paths.drop_arrived(host);
                self.running[host] = if self.hosts[host].start() { Running::Up } else { Running::Down };
            }
            if self.running[host] == Running::Up {
                self.hosts[host].tick(&mut HostNet { host, paths: &mut self.paths });
            }
        }
        Ok(())
    }

    fn start(&mut self, host: usize) {
        self.running[host] = Running::Starts;
    }

    fn crash(&mut self, host: usize) {
        self.running[host] = Running::Down;
    }

    fn cut(&mut self, from: usize, to: usize) {
        self.paths.cut.insert((from, to));
    }

    fn heal(&mut self, from: usize, to: usize) {
        self.paths.cut.remove(&(from, to));
    }
}

impl Paths {
    fn send(&mut self, from: usize, to: usize, datagram: Datagram) {
        if self.cut.contains(&(from, to)) {
            return;
        }
        let longest_ms = self.latency_ms_max[from][to];
        let spread_ms = self.rng.between(1, longest_ms);
        let arrives_ms = self.now_ms + self.rng.below(spread_ms);
        self.count += 1;
        self.in_transit[to].insert((arrives_ms, self.count), datagram);
    }

    fn receive(&mut self, to: usize) -> Option<Datagram> {
        let first = self.in_transit[to].first_entry()?;
        (first.key().0 <= self.now_ms).then(|| first.remove())
    }

    fn drop_arrived(&mut self, to: usize) {
        while self.receive(to).is_some() {}
    }
}

/// The network connection of a host.
struct HostNet<'a> {
    host: usize,
    paths: &'a mut Paths,
}

impl Net for HostNet<'_> {
    fn send(&mut self, to: usize, datagram: Datagram) -> Result<(), String> {
        if to >= self.paths.in_transit.len() {
            return Err(format!("host {} to host {to}, which is not there", self.host));
        }
        self.paths.send(self.host, to, datagram);
        Ok(())
    }

    fn receive(&mut self) -> Option<Datagram> {
        self.paths.receive(self.host)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use bytes::Bytes;

    use super::*;

    /// Sends its time to the other host in each tick, and records what it receives and when.
    struct Sender {
        number: usize,
        now_ms: u64,
        received_log: Rc<RefCell<Vec<(usize, u64, u64)>>>,
    }

    impl Host for Sender {
        fn start(&mut self) -> bool {
            true
        }

        fn tick(&mut self, net: &mut dyn Net) {
            self.now_ms += 5;
            while let Some(datagram) = net.receive() {
                let sent = datagram.body.first_chunk().copied().expect("a number");
                self.received_log.borrow_mut().push((self.number, self.now_ms, u64::from_le_bytes(sent)));
            }
            let body = Bytes::copy_from_slice(&self.now_ms.to_le_bytes());
            let datagram = Datagram { from: self.number, is_copy: false, number: 0, not_before_ms: 0, body };
            net.send(1 - self.number, datagram).expect("there are two");
        }
    }

    type ReceivedLog = Rc<RefCell<Vec<(usize, u64, u64)>>>;

    fn two_senders(seed: u64) -> (Queue, ReceivedLog) {
        let received_log = ReceivedLog::default();
        let sender =
            |number| Box::new(Sender { number, now_ms: 0, received_log: received_log.clone() }) as Box<dyn Host>;
        let mut plan = Plan::draw(seed);
        plan.network.latency_ms_max = 40;
        (Queue::new(&plan, vec![sender(0), sender(1)]), received_log)
    }

    fn steps(queue: &mut Queue, ticks: std::ops::RangeInclusive<u64>) {
        for tick in ticks {
            queue.step(tick * 5).expect("nothing is wrong");
        }
    }

    #[test]
    fn datagrams_arrive_within_their_latency_and_may_overtake_each_other() {
        let received = |seed| {
            let (mut queue, received_log) = two_senders(seed);
            steps(&mut queue, 1..=400);
            received_log.take()
        };
        let mut overtakes = 0;
        for seed in 0..10 {
            let received_log = received(seed);
            assert_eq!(received_log, received(seed));
            assert!(received_log.len() > 760, "{} of 800", received_log.len());
            assert!(received_log.iter().all(|(_, now_ms, sent_ms)| (0..=40).contains(&(now_ms - sent_ms))));
            let at_1: Vec<u64> =
                received_log.iter().filter(|(to, ..)| *to == 1).map(|(_, _, sent_ms)| *sent_ms).collect();
            overtakes += at_1.windows(2).filter(|pair| pair[0] > pair[1]).count();
        }
        assert!(overtakes > 50, "{overtakes}");
        assert_ne!(received(1), received(2));
    }

    #[test]
    fn a_cut_is_one_way_and_ends() {
        let (mut queue, received_log) = two_senders(1);
        queue.cut(0, 1);
        steps(&mut queue, 1..=100);
        assert!(received_log.borrow().iter().all(|(to, ..)| *to == 0) && received_log.borrow().len() > 80);
        queue.heal(0, 1);
        steps(&mut queue, 101..=200);
        let at_1: Vec<u64> =
            received_log.borrow().iter().filter(|(to, ..)| *to == 1).map(|(_, _, sent)| *sent).collect();
        assert!(at_1.len() > 80 && at_1.iter().all(|&sent_ms| sent_ms > 500), "{at_1:?}");
    }

    #[test]
    fn datagrams_to_a_stopped_host_are_lost() {
        let (mut queue, received_log) = two_senders(1);
        steps(&mut queue, 1..=20);
        queue.crash(1);
        received_log.borrow_mut().clear();
        steps(&mut queue, 21..=100);
        assert!(
            received_log.borrow().iter().all(|(to, _, sent_ms)| *to == 0 && *sent_ms <= 100),
            "what was under way arrives"
        );
        queue.start(1);
        received_log.borrow_mut().clear();
        steps(&mut queue, 101..=110);
        let at_1: Vec<u64> =
            received_log.borrow().iter().filter(|(to, ..)| *to == 1).map(|(_, _, sent)| *sent).collect();
        assert!(!at_1.is_empty() && at_1.iter().all(|&sent_ms| sent_ms > 400), "{at_1:?}");
    }
}
