//! A node: its disk, its store and the peers that it knows outlive its process, which exists while
//! the node runs.

mod damaged_segments;
pub mod disk;
pub mod links;
mod possible_recoveries;
pub mod process;
mod recovery;
mod start;
pub mod store;

use std::rc::Rc;

use bytes::Bytes;
use drey_core::format::FORMAT;
use drey_core::name::BucketName;
use drey_core::placement::shard_of;
use drey_core::storage_jobs::visit_divergent_data;
use drey_core::store::{Store, WriteSet};
use drey_core::wire::known_peers::KnownPeers;
use drey_core::{ClusterId, DiskSpace, GroupId, Incarnation, NodeId, Tick};

use crate::checkers::expiry::WALL_CLOCK_SKEW_MS_MAX;
use crate::clients::operator::Membership;
use crate::driver::Net;
use crate::faults::Fault;
use crate::faults::disk_space::AMPLE;
use crate::node::disk::Disk;
use crate::node::process::Process;
use crate::node::store::SharedStore;
use crate::plan::{Plan, SHARDS_MAX, StoragePlan};
use crate::rng::Rng;
use crate::timeline::{Event, EventKind, Topic};
use crate::world::shared::Shared;

/// The id of the cluster.
pub const CLUSTER: ClusterId = ClusterId(0x5eed);
/// The time of the wall clocks when the world begins, in milliseconds since 1970.
pub(crate) const EPOCH_MS: u64 = 1_800_000_000_000;
/// The largest error of a wall clock that counts as right.
const SKEW_MS_MAX: u64 = WALL_CLOCK_SKEW_MS_MAX / 4;

/// About as many effects as a shard has until it has released the log of earlier starts.
const FIRST_EFFECTS_MAX: u64 = 10;

/// How a process ends. The trace hashes the `Debug` output of this type and the next, so the names
/// of their variants must stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// The process is killed, and its machine continues.
    Kill,
    /// The machine loses power.
    PowerCut,
}

/// After which effect a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPoint {
    /// Any effect.
    Anything,
    /// A write to the log disk, which is then in progress.
    Write,
    /// The first write to a segment, with the records that did not fit into the last one.
    FirstWrite,
    /// One of the effects after a write of terms and votes. Messages that promise them may already
    /// be sent.
    Promise,
}

/// A planned end of a process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PlannedCrash {
    /// The number of effects that are performed first.
    pub effects: u64,
    /// The effect that must come next.
    pub behind: CrashPoint,
    /// How long the disk hangs after that.
    pub stalls_ms: u64,
    /// How the process ends.
    pub death: CrashKind,
}

/// Traces hash this text. It keeps the type's former name, so that the digests of two versions can
/// be compared.
impl std::fmt::Debug for PlannedCrash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Doom")
            .field("effects", &self.effects)
            .field("behind", &self.behind)
            .field("stalls_ms", &self.stalls_ms)
            .field("death", &self.death)
            .finish()
    }
}

/// An old copy of a node's disks.
pub struct Backup {
    disk: Disk,
    store: SharedStore,
    shards: u32,
}

/// A machine with its disk, and the node on it.
pub struct Node {
    host: usize,
    /// The node's membership. `None`: the host is free for a new node.
    pub membership: Option<Membership>,
    plan: Rc<Plan>,
    rng: Rng,
    /// Decides which version starts.
    versions_rng: Rng,
    disk: Disk,
    store: SharedStore,
    known: KnownPeers,
    shards: u32,
    /// The newest format of the version that was started last.
    format: u16,
    starts: u64,
    /// Decides whether the node starts at another address.
    addresses_rng: Rng,
    moves: u64,
    skew_ms: u64,
    /// The error of the wall clock, if it was set wrong.
    wrong_ms: i64,
    /// The free disk space.
    space: DiskSpace,
    storage: StoragePlan,
    /// The process, while there is one.
    pub process: Option<Process>,
    /// The next start is interrupted by a power cut.
    crashes_at_start: bool,
    /// Decides whether and when a process ends within its first writes.
    second_crashes_rng: Rng,
    /// The present or the next process ends within its first writes.
    crashes_again: bool,
    /// How the next process ends.
    pub doom: Option<PlannedCrash>,
    /// A bit of its log has changed, so it may fail to start.
    pub has_bit_rot: bool,
    /// It failed to start because of that.
    pub is_damaged: bool,
}

impl Node {
    /// Creates a machine with an empty disk: that of a founder, or a spare one.
    pub fn new(host: usize, plan: Rc<Plan>) -> Node {
        let mut rng = Rng::stream(plan.seed, "node", host as u64);
        let founders = 1..=plan.nodes;
        let membership = founders.contains(&host).then(|| Membership {
            id: NodeId(host as u64),
            incarnation: Incarnation(1000 + host as u64),
            joined: false,
            epoch: 0,
            impostor: false,
            peers: founders.map(|host| (NodeId(host as u64), host)).collect(),
        });
        Node {
            host,
            membership,
            disk: Disk::new(Rng::stream(plan.seed, "disk", host as u64), plan.disks_lie),
            store: SharedStore::default(),
            known: KnownPeers::default(),
            shards: plan.shards[host - 1],
            format: FORMAT,
            starts: 0,
            addresses_rng: Rng::stream(plan.seed, "places", host as u64),
            moves: 0,
            skew_ms: rng.between(0, 2 * SKEW_MS_MAX),
            wrong_ms: 0,
            space: AMPLE,
            storage: plan.storage,
            process: None,
            crashes_at_start: false,
            second_crashes_rng: Rng::stream(plan.seed, "second crashes", host as u64),
            crashes_again: false,
            doom: None,
            has_bit_rot: false,
            is_damaged: false,
            rng,
            versions_rng: Rng::stream(plan.seed, "program", host as u64),
            plan,
        }
    }

    /// Returns the node's id; 0 if it is not a member.
    pub fn id(&self) -> NodeId {
        self.membership.as_ref().map_or(NodeId(0), |membership| membership.id)
    }

    fn wall_base_ms(&self) -> u64 {
        (EPOCH_MS - SKEW_MS_MAX + self.skew_ms).saturating_add_signed(self.wrong_ms)
    }

    /// Returns the time of the wall clock.
    pub fn wall_clock_ms(&self, now_ms: u64) -> u64 {
        self.wall_base_ms() + now_ms
    }

    /// Sets the error of the wall clock. Returns whether that changes anything.
    pub fn set_wall_clock(&mut self, wrong_ms: i64) -> bool {
        let changes = self.wrong_ms != wrong_ms;
        self.wrong_ms = wrong_ms;
        let wall_base_ms = self.wall_base_ms();
        if let Some(process) = &mut self.process {
            process.clock.wall_base_ms = wall_base_ms;
        }
        changes
    }

    /// Sets the wall clock of a stopped node ahead for good. That does not count as an error.
    pub fn advance_wall_clock(&mut self, by_ms: u64) {
        self.skew_ms += by_ms;
    }

    /// Sets the free disk space.
    pub fn set_disk_space(&mut self, space: DiskSpace, shared: &mut Shared) {
        if self.space == space {
            return;
        }
        self.space = space;
        shared.disk_space_changed(self.host, space);
        if space != AMPLE {
            shared.record_fault(self.host, Fault::DiskFull, format_args!("{} MiB are left", space.free_bytes >> 20));
        }
        if let Some(process) = &mut self.process {
            process.set_disk_space(space, shared);
        }
    }

    /// Returns the number of its host.
    pub fn host(&self) -> usize {
        self.host
    }

    /// Replaces its disk with an empty one.
    pub fn wipe(&mut self) {
        self.process = None;
        self.membership = None;
        self.disk = Disk::new(Rng::new(self.rng.next_u64()), self.plan.disks_lie);
        self.store = SharedStore::default();
        self.known = KnownPeers::default();
        (self.doom, self.crashes_at_start, self.crashes_again) = (None, false, false);
        (self.has_bit_rot, self.is_damaged) = (false, false);
    }

    /// Returns the node's membership, unless it is an impostor.
    pub fn member(&self) -> Option<&Membership> {
        self.membership.as_ref().filter(|membership| !membership.impostor)
    }

    /// Returns whether it could distinguish this member's disk from another one.
    pub fn knows(&self, membership: &Membership) -> bool {
        self.known.incarnations.get(&membership.id) == Some(&membership.incarnation)
    }

    /// Restarts with an empty disk under its old id.
    pub fn restart_wiped(&mut self, membership: Membership) {
        let incarnation = Incarnation(self.rng.next_u64() >> 1);
        self.membership = Some(Membership { incarnation, impostor: true, ..membership });
    }

    /// Changes a synced bit of its log. Returns false if there is none whose change would be
    /// noticed.
    pub fn flip_log_bit(&mut self, number: u64) -> bool {
        self.has_bit_rot = self.disk.flip_bit(number);
        self.has_bit_rot
    }

    /// Changes a bit near the end of what its log has of a group. Returns false if there is none
    /// whose change would be noticed.
    pub fn flip_last_log_bit(&mut self, group: GroupId, number: u64) -> bool {
        self.has_bit_rot = self.disk.flip_last_bit(shard_of(group, self.shards).0, number);
        self.has_bit_rot
    }

    /// Changes a bit of a value in its store, without the engine noticing. Returns false if there
    /// is none.
    pub fn corrupt_value(&mut self, group: GroupId, number: u64) -> bool {
        let Some(process) = &self.process else { return false };
        let mut values = process.values_without_ttl(group);
        if values.is_empty() {
            return false;
        }
        let pair = values.swap_remove((number % values.len() as u64) as usize);
        self.corrupt(group, pair, 1)
    }

    /// Changes these bits at the end of each value that fits, without the engine noticing.
    pub fn corrupt_where(&mut self, group: GroupId, fits: impl Fn(&[u8]) -> bool, bits: u8) {
        let values = self.process.as_ref().map(|process| process.values_without_ttl(group));
        for pair in values.into_iter().flatten().filter(|(_, value)| fits(value)) {
            self.corrupt(group, pair, bits);
        }
    }

    fn corrupt(&mut self, group: GroupId, (key, value): (Bytes, Bytes), bits: u8) -> bool {
        let mut corrupted = value.to_vec();
        if let Some(last) = corrupted.last_mut() {
            *last ^= bits;
        }
        self.store
            .of_shard(drey_core::placement::shard_of(group, self.shards))
            .write(WriteSet { changes: [(key, Some(corrupted.into()))].into() })
            .is_ok()
    }

    /// Copies its disks.
    pub fn back_up(&self) -> Backup {
        Backup { disk: self.disk.copy(), store: self.store.copy(), shards: self.shards }
    }

    /// Replaces its disks with an old copy.
    pub fn restore(&mut self, Backup { disk, store, shards }: Backup) {
        (self.disk, self.store, self.shards) = (disk, store, shards);
    }

    /// Returns the keys of a group that were set aside for the operator.
    pub fn divergent_keys(&self, group: GroupId) -> Vec<(BucketName, Bytes)> {
        let mut kept = Vec::new();
        let visited = visit_divergent_data(&self.store, group, &mut |bucket, entry| {
            kept.push((bucket.clone(), entry.collection_part().map_or(entry.key, |part| part.key.as_bytes().clone())))
        });
        visited.unwrap_or_default();
        kept
    }

    /// Lets an impostor connect that knows everything that a member says about itself. Returns
    /// false if the node accepted its messages or remembers it.
    pub fn rejects_impostors(&mut self, now_ms: u64, peer: NodeId, of_another_cluster: bool) -> bool {
        let Some(process) = &mut self.process else { return true };
        let mut known = self.known.clone();
        let is_accepted = process.accepts_impostor(now_ms, peer, of_another_cluster, &mut known);
        !is_accepted && known == self.known
    }

    /// Checks that the node refuses wrong handshakes of a peer.
    pub fn check_refusals(&self, peer: NodeId) -> Result<(), String> {
        self.process.as_ref().map_or(Ok(()), |process| process.check_refusals(peer, &self.known))
    }

    /// Returns whether the node is running.
    pub fn is_up(&self) -> bool {
        self.process.as_ref().is_some_and(|process| !process.is_dead())
    }

    /// Ends the process. The next start may have another number of shards, and may be interrupted
    /// itself, or within its first writes.
    pub fn die(&mut self, death: CrashKind, may_change: bool, shared: &mut Shared) {
        if self.process.take().is_some_and(|process| self.crashes_again && process.is_dead()) {
            shared.record_fault(self.host, Fault::DiedAgain, format_args!("node {}", self.id()));
        }
        shared.exchange.running.remove(&self.host);
        if death == CrashKind::Kill {
            shared.exchange.refusing.insert(self.host);
        }
        match death {
            CrashKind::Kill => self.disk.kill(&mut shared.faults),
            CrashKind::PowerCut => self.lose_power(shared),
        }
        shared.trace.timeline_event(|| {
            let text = if death == CrashKind::Kill { "is down: killed" } else { "is down: no power" };
            Some(Event::new(self.host, Topic::Process, text).with_kind(EventKind::Stopped))
        });
        shared.trace.event(format_args!("node {} is down, disk {:016x}", self.id(), self.disk.hash()));
        if may_change && self.rng.chance(self.plan.reshard) {
            let shards = self.rng.between(1, SHARDS_MAX) as u32;
            if shards != self.shards {
                self.shards = shards;
                self.store.reshard();
                shared.record_fault(self.host, Fault::Resharded, format_args!("node {}: {shards} shards", self.id()));
            }
        }
        self.crashes_at_start = may_change && self.rng.chance(self.plan.die_at_start);
        self.crashes_again = may_change && self.second_crashes_rng.chance(self.plan.die_again);
        self.doom = self.crashes_again.then(|| self.draw_second_crash());
    }

    /// Draws the end of a process while it copies the log of earlier starts. Its disk may hang
    /// first, so that the writes that are under way complete, but no later ones.
    fn draw_second_crash(&mut self) -> PlannedCrash {
        let rng = &mut self.second_crashes_rng;
        PlannedCrash {
            effects: rng.between(1, FIRST_EFFECTS_MAX * u64::from(self.shards)),
            behind: *rng.pick(&[CrashPoint::Anything, CrashPoint::Write]),
            stalls_ms: *rng.pick(&[0, 2 * self.storage.sync_ms_max]),
            death: *rng.pick(&[CrashKind::Kill, CrashKind::PowerCut]),
        }
    }

    fn lose_power(&mut self, shared: &mut Shared) {
        self.disk.cut_power(&mut shared.faults);
        self.store.crash(&mut self.rng, &mut shared.faults);
    }

    /// Runs one tick of its process.
    pub fn tick(&mut self, shared: &mut Shared, net: &mut dyn Net) {
        if let Some(process) = &mut self.process {
            process.tick(&mut self.disk, &mut self.known, shared, net);
        }
    }

    /// Ends the faults of its disk and store, now and at later starts.
    pub fn stop_faults(&mut self, storage: StoragePlan) {
        self.storage = storage;
        (self.doom, self.crashes_at_start, self.crashes_again) = (None, false, false);
        if let Some(process) = &mut self.process {
            process.stop_faults(storage);
        }
    }

    /// Returns the number of log segments on its disk.
    pub fn segments(&self) -> usize {
        self.disk.segments().len()
    }

    /// Returns the number of its shards.
    pub fn shards(&self) -> u32 {
        self.shards
    }

    /// Returns a hash of everything that was synced to its disk.
    pub fn disk_hash(&self) -> u64 {
        self.disk.synced_hash()
    }
}

/// The clocks of a process.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The time of the monotonic clock when the world began.
    pub mono_base_ms: u64,
    /// The time of the wall clock when the world began.
    pub wall_base_ms: u64,
}

impl Clock {
    /// Returns their times at a simulated time.
    pub fn read(&self, now_ms: u64) -> Tick {
        Tick { mono_ms: self.mono_base_ms + now_ms, wall_ms: self.wall_base_ms + now_ms }
    }
}
