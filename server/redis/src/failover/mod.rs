//! Sends Redis clients to a node that can serve them, and away from one that cannot.
//!
//! A client looks for another node only when its connection ends, or when a Sentinel tells it to.
//! A thread watches the node for both reasons. The nodes exchange nothing until the first client
//! has asked one of them for a node.
//!
//! [`naming`] chooses the node, and [`settings`] has its addresses.

mod naming;
mod settings;

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use drey_core::system::Vote;
use drey_core::{Error, NodeId};
use drey_node::NodeHandle;
use drey_node::node::instruments::{is_stalled, members, readiness, replicas};
use drey_node::node::program_state::state_of;
use drey_service::Call;
use futures_lite::future::block_on;
use prost::Message;
use rand::seq::IndexedRandom;

use crate::node_state::NodeState;
use crate::notices;
use crate::questions::{Answer, Beat, Health, Place, Question, Topic};
use naming::Naming;
pub use settings::{ExtraPort, FailoverSettings};
pub(crate) use settings::{Mode, host_and_port};

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A node whose replicas have all been out of touch with a quorum for so long has lost the majority. They notice a cut
/// after a second.
const LEADERLESS_MAX: Duration = Duration::from_secs(2);
/// How long a node that stops waits for the commands in progress.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

/// The names of services that a node remembers in order to announce changes, and their length.
const NAMES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct Failover {
    state: Mutex<State>,
    is_cut_off: AtomicBool,
    /// Whether a client of any node has asked for the named one.
    is_wanted: AtomicBool,
}

#[derive(Default)]
struct State {
    settings: FailoverSettings,
    naming: Naming,
    is_stopping: bool,
    /// Whether [`attend`] watches the node. Otherwise, it names itself.
    is_attended: bool,
    /// The services that clients have asked for, the latest one last.
    asked_names: VecDeque<String>,
}

/// The nodes, as a client learns them.
pub(crate) struct Topology {
    pub own: Place,
    pub named: Place,
    /// The live nodes apart from this one.
    pub others: Vec<Place>,
    pub epoch: u64,
}

/// Watches a node until it has stopped.
pub fn attend(node: NodeHandle, settings: FailoverSettings) -> io::Result<()> {
    let shared = state_of::<NodeState>(&node);
    let mut naming = Naming::default();
    naming.own = place_of(&node, &settings);
    *shared.failover.state() = State { settings, naming, is_attended: true, ..State::default() };
    let watch = move || {
        let mut majority = Majority::default();
        while !node.has_stopped() {
            majority.check(&node);
            if shared.failover.is_wanted() {
                block_on(exchange_beats(&node));
            }
            thread::sleep(CHECK_EVERY);
        }
    };
    thread::Builder::new().name("drey-failover".into()).spawn(watch).map(drop)
}

/// Sends the Redis clients of a node that is about to stop to another one. Blocks for about a second
/// at most.
pub fn hand_over(node: &NodeHandle) {
    let shared = &state_of::<NodeState>(node);
    change(shared, |state| {
        state.is_stopping = true;
        state.naming.resign(now_ms());
    });
    if shared.failover.is_wanted() {
        block_on(exchange_beats(node));
    }
    let closing = shared.recipients.close_all();
    let began = Instant::now();
    while closing.iter().any(notices::Recipient::is_open) && began.elapsed() < HAND_OVER_MAX {
        thread::sleep(Duration::from_millis(5));
    }
}

/// What the thread has seen of the node.
#[derive(Default)]
struct Majority {
    has_been_ready: bool,
    leaderless_since: Option<Instant>,
}

impl Majority {
    fn check(&mut self, node: &NodeHandle) {
        let shared = &state_of::<NodeState>(node);
        let is_ready = readiness(node).buckets;
        self.has_been_ready |= is_ready;
        let is_in_touch = is_ready || !replicas(node, |replica| replica.report.is_in_touch).is_empty();
        self.leaderless_since = (!is_in_touch).then(|| self.leaderless_since.unwrap_or(Instant::now()));
        let is_cut_off = self.leaderless_since.is_some_and(|since| since.elapsed() >= LEADERLESS_MAX);
        if node.has_stopped() {
            return;
        }
        if !shared.failover.is_cut_off.swap(is_cut_off, Relaxed) && is_cut_off {
            let clients = shared.recipients.abort_all();
            if clients > 0 {
                tracing::warn!(clients, "the node has no majority: it disconnects Redis clients, so that they move on");
            }
        }
        let members = members(node);
        let is_member = members.get(node.node_id()).is_some_and(|member| member.leaving.is_none());
        let mut state = shared.failover.state();
        state.naming.own = place_of(node, &state.settings);
        state.naming.is_standby = members.is_standby(node.node_id());
        state.naming.keep_only(|id| members.get(NodeId(id)).is_some());
        let is_unfit = is_cut_off || state.is_stopping || !is_member || !self.has_been_ready;
        state.naming.is_last_resort = !is_unfit && is_stalled(node);
        state.naming.health = match is_ready {
            _ if is_unfit || state.naming.is_last_resort => Health::Unfit,
            true => Health::Ready,
            false => Health::Electing,
        };
    }
}

fn place_of(node: &NodeHandle, settings: &FailoverSettings) -> Place {
    let members = members(node);
    let member = members.get(node.node_id());
    let address = settings.advertise.clone().or(member.map(|member| member.address.clone())).unwrap_or_default();
    Place {
        id: node.node_id().0,
        cluster_address: settings.cluster.as_ref().map(|extra| extra.address_beside(&address)),
        sentinel_address: settings.sentinel.as_ref().map(|extra| extra.address_beside(&address)),
        is_read_replica: member.is_some_and(|member| member.vote != Vote::Has),
        address,
    }
}

async fn exchange_beats(node: &NodeHandle) {
    let shared = &state_of::<NodeState>(node);
    let beat = Some(shared.failover.state().naming.beat(now_ms()));
    let question = Question { topic: Topic::Beat.into(), beat, ..Question::default() };
    let Ok(answers) = node.ask_members(|| question.encode_to_vec().into()).await else { return };
    change(shared, |state| {
        let beats = answers.into_iter().flat_map(Answer::decode).filter_map(|answer| answer.beat);
        beats.for_each(|beat| state.naming.hear(beat, now_ms()));
        state.naming.decide(now_ms());
    });
}

/// Takes the beat of another node, and returns this one's.
pub(crate) fn answer(shared: &NodeState, beat: Beat) -> Option<Beat> {
    shared.failover.is_wanted.store(true, Relaxed);
    change(shared, |state| {
        state.naming.hear(beat, now_ms());
        state.is_attended.then(|| state.naming.beat(now_ms()))
    })
}

/// Changes the state, and tells the subscribers if clients must go to another address.
fn change<T>(shared: &NodeState, change: impl FnOnce(&mut State) -> T) -> T {
    let mut state = shared.failover.state();
    let address = |state: &State| state.naming.named.as_ref().map(|named| named.address.clone());
    let before = address(&state);
    let result = change(&mut state);
    if let Some((old, new)) = before.zip(address(&state)).filter(|(old, new)| old != new) {
        tracing::info!(old, new, "Redis clients are sent to another node");
        let [old, new] =
            [&old, &new].map(|address| host_and_port(address)).map(|(host, port)| format!("{host} {port}"));
        let names = state.settings.names.iter().chain(&state.asked_names).cloned().collect();
        shared.recipients.announce(notices::Switch { old, new, names });
    }
    result
}

/// Returns the nodes that clients can use. Fails if this node cannot know them.
pub(crate) async fn topology(call: &Call) -> Result<Topology, Error> {
    let node = call.backend().node();
    let shared = state_of::<NodeState>(node);
    let has_name = {
        let mut state = shared.failover.state();
        if !state.is_attended {
            let own = place_of(node, &state.settings);
            return Ok(Topology { named: own.clone(), own, others: Vec::new(), epoch: 0 });
        }
        shared.failover.is_wanted.store(true, Relaxed);
        // The thread may not have noticed it yet.
        if !state.is_stopping && state.naming.named.is_none() && call.backend().readiness().buckets && !is_stalled(node)
        {
            state.naming.health = Health::Ready;
        }
        state.naming.named.is_some()
    };
    if !has_name {
        exchange_beats(node).await;
    }
    let state = shared.failover.state();
    let Naming { own, named, health, epoch, is_last_resort, .. } = &state.naming;
    match named {
        Some(named) if *health != Health::Unfit || *is_last_resort || (state.is_stopping && named.id != own.id) => {
            Ok(Topology {
                own: own.clone(),
                named: named.clone(),
                others: state.naming.others(now_ms()),
                epoch: *epoch,
            })
        }
        _ => Err(Error::NotReady("this node cannot tell which one serves clients: ask another".into())),
    }
}

impl Failover {
    /// Returns whether the node has been without a majority for some seconds.
    pub(crate) fn is_cut_off(&self, call: &Call) -> bool {
        self.is_cut_off.load(Relaxed) && !call.backend().readiness().buckets
    }

    /// Returns whether clients ask the nodes which one to use.
    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Relaxed)
    }

    /// Returns the port for Redis Cluster of another node, which may be in a better state than this one.
    pub(crate) fn other_cluster_address(&self) -> Option<String> {
        let state = self.state();
        let addresses: Vec<_> = state.naming.known().filter_map(|place| place.cluster_address.as_ref()).collect();
        addresses.choose(&mut rand::rng()).map(|address| (*address).clone())
    }

    pub(crate) fn mode_of(&self, port: u16) -> Mode {
        self.state().settings.mode_of(port)
    }

    /// Returns the services that `SENTINEL MASTERS` lists.
    pub(crate) fn listed_names(&self) -> Vec<String> {
        self.state().settings.names.clone()
    }

    /// Announces changes also under this name from now on. Returns it, if a message can have it.
    pub(crate) fn remember_name(&self, name: &[u8]) -> Option<String> {
        let is_word = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic);
        let name = is_word.then(|| String::from_utf8_lossy(name).into_owned())?;
        let mut state = self.state();
        if !state.settings.names.contains(&name) {
            state.asked_names.retain(|asked| *asked != name);
            if state.asked_names.len() == NAMES_MAX {
                state.asked_names.pop_front();
            }
            state.asked_names.push_back(name.clone());
        }
        Some(name)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn now_ms() -> u64 {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGAN.elapsed().as_millis() as u64
}
