//! Tests of `drey-bench kills` against in-memory servers with a known election time.
#![allow(clippy::unwrap_used)]

use std::collections::HashMap;
use std::net::TcpListener;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_bench::{Error, Kill, KillsArgs, Nodes, Target, kill_leaders};

use crate::fake_server::{Behaviour, COMMITTED, FakeServer, Leader};

/// Time from when all clients have noticed a kill until the next leader answers.
const ELECTION: Duration = Duration::from_millis(150);

/// Time from a restart until the node has applied all entries.
const CATCH_UP: Duration = Duration::from_millis(120);

const CLIENTS: usize = 9;

/// A client has noticed a kill when this many of its attempts have arrived since. It may have sent the
/// first one before the kill. It sends the third one only after a live server has refused the second.
const ATTEMPTS_TO_NOTICE: usize = 3;

/// FakeCluster servers with a common leader.
struct FakeCluster {
    servers: Vec<Option<FakeServer>>,
    state: Arc<Mutex<ClusterState>>,
}

struct ClusterState {
    endpoints: Vec<String>,
    leader: usize,
    election: Election,
    /// A server that accepts calls but never answers a put.
    unresponsive: Option<usize>,
}

/// The clock of an election starts when all clients have noticed the kill. If it started at the kill,
/// a busy machine could use up its time before the benchmark has noted the kill, or before the clients
/// have read their last acknowledgements.
enum Election {
    /// The attempts since the kill, by key. Each client repeats its own key until it succeeds.
    Unnoticed(HashMap<Bytes, usize>),
    EndsAt(Instant),
}

impl Election {
    fn note_put(&mut self, key: &Bytes) {
        let Election::Unnoticed(attempts) = self else { return };
        *attempts.entry(key.clone()).or_default() += 1;
        if attempts.values().filter(|count| **count >= ATTEMPTS_TO_NOTICE).count() >= CLIENTS {
            *self = Election::EndsAt(Instant::now() + ELECTION);
        }
    }

    fn has_ended(&self) -> bool {
        matches!(self, Election::EndsAt(end) if *end <= Instant::now())
    }
}

impl FakeCluster {
    fn start() -> Self {
        let listeners: Vec<_> = (0..3).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let endpoints = listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();
        let state = Arc::new(Mutex::new(ClusterState {
            endpoints,
            leader: 0,
            election: Election::EndsAt(Instant::now()),
            unresponsive: None,
        }));
        let servers = listeners.into_iter().enumerate();
        let servers =
            servers.map(|(number, listener)| Some(server(number, listener, &state, Instant::now()))).collect();
        Self { servers, state }
    }
}

fn server(number: usize, listener: TcpListener, state: &Arc<Mutex<ClusterState>>, caught_up_at: Instant) -> FakeServer {
    let of = |state: &Arc<Mutex<ClusterState>>| Arc::clone(state);
    let (elected, heard, led) = (of(state), of(state), of(state));
    let written = of(state);
    let behaviour = Behaviour {
        on_put: Box::new(move |key| written.lock().unwrap().election.note_put(key)),
        status: Box::new(move |_| if elected.lock().unwrap().election.has_ended() { 0 } else { 14 }),
        answer_at: Box::new(move |_, now| {
            let unresponsive = heard.lock().unwrap().unresponsive == Some(number);
            if unresponsive { now + Duration::from_secs(600) } else { now }
        }),
        leader: Leader::By(Box::new(move || {
            let state = led.lock().unwrap();
            state.endpoints[state.leader].clone()
        })),
        applied: Box::new(move || if Instant::now() < caught_up_at { COMMITTED - 1 } else { COMMITTED }),
        ..Behaviour::default()
    };
    FakeServer::start_on(listener, behaviour)
}

impl Nodes for FakeCluster {
    fn endpoints(&self) -> Vec<String> {
        self.state.lock().unwrap().endpoints.clone()
    }

    fn kill(&mut self, number: usize) -> Result<(), Error> {
        {
            let mut state = self.state.lock().unwrap();
            assert_eq!(state.leader, number, "only the leader may be killed");
            state.leader = (number + 1) % 3;
            state.election = Election::Unnoticed(HashMap::new());
        }
        assert!(self.servers[number].take().is_some());
        Ok(())
    }

    fn restart(&mut self, number: usize) -> Result<(), Error> {
        let listener = TcpListener::bind(&self.endpoints()[number]).unwrap();
        let before = self.servers[number].replace(server(number, listener, &self.state, Instant::now() + CATCH_UP));
        assert!(before.is_none());
        Ok(())
    }

    fn log_tails(&self) -> String {
        "logs of the nodes".into()
    }
}

fn args(kills: u32) -> KillsArgs {
    let (warmup, between) = (Duration::from_millis(50), Duration::from_millis(100));
    // With a multiple of their number, no two clients write the same key.
    let key_count = 1_000 * CLIENTS as u64;
    KillsArgs { kills: kills.try_into().unwrap(), clients: CLIENTS, key_count, warmup, between, ..KillsArgs::default() }
}

fn all_of(target: Target, args: &KillsArgs, nodes: &mut FakeCluster) -> Vec<Kill> {
    let mut kills = Vec::new();
    let ended = kill_leaders(target, args, nodes, |kill| {
        kills.push(kill.clone());
        ControlFlow::Continue(())
    });
    ended.unwrap();
    kills
}

#[test]
fn the_gap_equals_the_election_time() {
    for target in [Target::Drey, Target::Etcd] {
        let mut nodes = FakeCluster::start();
        // A client that gave up an attempt would have two under way.
        let patient = KillsArgs { attempt_timeout: Duration::from_secs(60), ..args(4) };
        let kills = all_of(target, &patient, &mut nodes);
        let endpoints = nodes.endpoints();
        let leaders: Vec<&String> = kills.iter().map(|kill| &kill.leader).collect();
        assert_eq!(leaders, [0, 1, 2, 0].map(|number: usize| &endpoints[number]), "{target:?}");
        for kill in &kills {
            let election = ELECTION.as_secs_f64() * 1e3;
            assert!((election..election + 5_000.0).contains(&kill.gap_ms), "{kill:?}");
            assert!(kill.silence_ms >= election, "{kill:?}");
            assert!(kill.return_ms >= CATCH_UP.as_secs_f64() * 1e3, "{kill:?}");
            assert!(kill.writes > 0 && kill.errors["UNAVAILABLE"] > 0, "{kill:?}");
        }
        // The last killed server has restarted, and its clients have returned to it.
        assert!(nodes.servers.iter().flatten().all(|server| server.seen().puts > 0), "{target:?}");
    }
}

#[test]
fn clients_fail_over_from_a_node_that_does_not_answer() {
    let mut nodes = FakeCluster::start();
    nodes.state.lock().unwrap().unresponsive = Some(2);
    let kills = all_of(Target::Drey, &args(1), &mut nodes);
    assert!(kills[0].errors["timeout"] > 0 && kills[0].writes > 0, "{kills:?}");
}

#[test]
fn a_run_can_be_interrupted_and_invalid_options_are_refused() {
    let mut nodes = FakeCluster::start();
    let mut seen = 0;
    let ended = kill_leaders(Target::Drey, &args(20), &mut nodes, |_| {
        seen += 1;
        ControlFlow::Break(())
    });
    assert!(matches!(ended, Err(Error::Interrupted)) && seen == 1, "{ended:?}");

    let no_clients = KillsArgs { clients: 0, ..args(1) };
    let refused = kill_leaders(Target::Drey, &no_clients, &mut nodes, |_| ControlFlow::Continue(()));
    assert!(matches!(refused, Err(Error::Usage(_))), "{refused:?}");
}
