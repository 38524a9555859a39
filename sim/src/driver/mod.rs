//! The drivers of a world. A driver carries datagrams between hosts, gives each host its ticks, and
//! stops and starts hosts. It does not know what runs on them, which faults there are, or what must
//! hold.
//!
//! [`turmoil_driver`] runs every host as a task on turmoil's network. [`queue`] is a simple event
//! queue, and faster. They draw latencies and orders in different ways. So a seed has
//! the same faults at the same times on both, but different races.

pub mod queue;
pub mod turmoil_driver;

use std::fmt;

use bytes::Bytes;

use crate::plan::Plan;

/// The kind of a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DriverKind {
    /// Turmoil's network, with a task for each host.
    Turmoil,
    /// A queue of events.
    Queue,
}

impl DriverKind {
    /// Returns the driver of a seed for which none was chosen: turmoil for every fourth seed, and
    /// the faster queue for the others. Only the seed decides, so all commands agree.
    pub fn for_seed(seed: u64) -> DriverKind {
        if seed % 4 == 3 { DriverKind::Turmoil } else { DriverKind::Queue }
    }
}

impl fmt::Display for DriverKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DriverKind::Turmoil => "turmoil",
            DriverKind::Queue => "queue",
        })
    }
}

/// A datagram between two hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The sending host.
    pub from: usize,
    /// Whether the network duplicated it.
    pub is_copy: bool,
    /// Its number among the datagrams from its sender to its receiver.
    pub number: u64,
    /// When it may be received.
    pub not_before_ms: u64,
    /// Its content.
    pub body: Bytes,
}

/// The network, as a host uses it within a tick.
pub trait Net {
    /// Sends a datagram. It is silently lost if the path is cut or the receiver is down. An error
    /// is a bug of the simulator.
    fn send(&mut self, to: usize, datagram: Datagram) -> Result<(), String>;

    /// Returns the next datagram that has arrived.
    fn receive(&mut self) -> Option<Datagram>;
}

/// The software on a host.
pub trait Host {
    /// Starts a process. Returns false if it ended at once.
    fn start(&mut self) -> bool;

    /// Runs one tick.
    fn tick(&mut self, net: &mut dyn Net);
}

/// A driver. The number of a host is its position in the list that the driver was created with.
pub trait Driver {
    /// Runs one tick of every running host, in random order. `now_ms` is the time of the tick.
    fn step(&mut self, now_ms: u64) -> Result<(), String>;

    /// Starts the process of a host with the next tick. At the beginning of the world, all hosts
    /// start.
    fn start(&mut self, host: usize);

    /// Stops the process of a host. Its datagrams in transit still arrive.
    fn crash(&mut self, host: usize);

    /// Cuts the path from one host to another. Datagrams that are sent from now on are lost.
    fn cut(&mut self, from: usize, to: usize);

    /// Opens the path again.
    fn heal(&mut self, from: usize, to: usize);
}

/// Creates a driver for the hosts of a world.
pub fn drive(kind: DriverKind, plan: &Plan, hosts: Vec<Box<dyn Host>>) -> Box<dyn Driver> {
    match kind {
        DriverKind::Turmoil => Box::new(turmoil_driver::TurmoilDriver::new(plan, hosts)),
        DriverKind::Queue => Box::new(queue::Queue::new(plan, hosts)),
    }
}
