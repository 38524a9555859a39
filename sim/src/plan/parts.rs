//! The parts of a plan: how the network, disks, stores and clients behave, and how often faults
//! happen.

/// The behavior of the network between nodes. Rates are per mille of the datagrams.
#[derive(Clone, Copy, Debug)]
pub struct NetworkPlan {
    /// The highest latency without a fault.
    pub latency_ms_max: u64,
    /// Datagrams that are lost.
    pub loss: u32,
    /// Datagrams that arrive twice.
    pub duplication: u32,
    /// Datagrams that are delayed.
    pub delay: u32,
    /// The longest delay.
    pub delay_ms_max: u64,
    /// The average time between two false reports to a node that a peer's process has ended; 0:
    /// never.
    pub false_reports_every_ms: u64,
    /// The size of the send queue of a link.
    pub outbox_bytes_max: usize,
}

/// The behavior of disks and stores.
#[derive(Clone, Copy, Debug)]
pub struct StoragePlan {
    /// The longest log write with its sync, if it is not slow.
    pub sync_ms_max: u64,
    /// The write speed of the log disk.
    pub log_bytes_per_ms: u64,
    /// The longest storage job, if it is not slow.
    pub job_ms_max: u64,
    /// Log writes that are slow.
    pub slow_sync: u32,
    /// Storage jobs that are slow.
    pub slow_job: u32,
    /// The longest slow write or job.
    pub slow_ms_max: u64,
    /// The average number of log writes for each sync that fails; 0: none fails.
    pub one_fails_in: u64,
    /// The average number of storage jobs for each one in which the store may fail; 0: none.
    pub job_fails_in: u64,
    /// The most keys that one job purges, if core does not ask for fewer.
    pub purge_keys_max: usize,
    /// The memory of a shard for recent changes.
    pub changes_bytes_max: usize,
}

/// The behavior of the clients.
#[derive(Clone, Copy, Debug)]
pub struct ClientPlan {
    /// The number of clients that read and write random objects.
    pub clients: usize,
    /// Before this time, clients send no requests, and no bucket is created.
    pub begin_ms: u64,
    /// The longest pause between a reply and the next request.
    pub think_ms_max: u64,
    /// The shortest and the longest deadline.
    pub deadline_ms: (u64, u64),
    /// Reads, per mille of all operations.
    pub reads: u32,
    /// The length of most values is below this.
    pub value_bytes_max: u64,
    /// How often many sessions are opened in a group. Together, they are more than the group keeps.
    pub floods: usize,
    /// Writes with an id that arrive again after they were answered, per mille.
    pub strays: u32,
    /// Writes that their client reads at once at a replica that lags, per mille.
    pub rereads: u32,
    /// The number of additional clients that only use keys with a TTL.
    pub ttl_clients: usize,
    /// The most objects in use at a time.
    pub objects_max: usize,
    /// The most operations of the clients.
    pub operations_max: usize,
}

/// How often each scheduled fault is chosen, relative to the others.
#[derive(Clone, Copy, Debug)]
pub struct FaultWeights {
    /// A symmetric partition into two sides.
    pub split: u64,
    /// A one-way partition around one node.
    pub one_way: u64,
    /// Clients cannot reach a node.
    pub client_cut_off: u64,
    /// A process is killed.
    pub kill: u64,
    /// A machine loses power.
    pub power_cut: u64,
    /// All machines lose power.
    pub power_cut_of_all: u64,
    /// A process ends between two effects of a turn.
    pub die_in_turn: u64,
    /// A process is suspended.
    pub pause: u64,
    /// A disk hangs, and then its machine loses power.
    pub stall: u64,
    /// All messages between some hosts are delayed.
    pub clog: u64,
    /// Many datagrams are lost for a while.
    pub storm: u64,
}

/// How often each targeted fault happens at its moment, per mille. Random faults would seldom hit
/// these moments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetedFaultPlan {
    /// A leader was elected. It is isolated soon after.
    pub leaders: u32,
    /// A leader was elected while another candidate campaigns in the same term. It receives the
    /// candidate's vote request when it has lost its leadership.
    pub rivals: u32,
    /// A leader was elected, or changes the configuration. The replies to it are delayed.
    pub unsettled: u32,
    /// Members know different configurations. Those that know the latest one are separated from the
    /// others.
    pub configurations: u32,
    /// A member is to leave. It is isolated for a while. This does not require a watched group.
    pub leavers: u32,
}

impl TargetedFaultPlan {
    /// Returns whether a group must be watched.
    pub fn watches(&self) -> bool {
        self.leaders + self.rivals + self.unsettled + self.configurations > 0
    }
}
