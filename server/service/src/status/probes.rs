//! The answers to probes, with the parameters and the checks of etcd. They need no credentials, and read only
//! what the node has published, so that a busy node answers in time.

use drey_core::Error;
use drey_core::replica::readiness::Obstacle;
use drey_node::Readiness;
use drey_node::node::instruments::replicas;

use crate::Backend;
pub use crate::findings::means_no_space;

/// A question of a supervisor or a load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// `/livez`: the process answers.
    Live,
    /// `/readyz`: it can serve, and has caught up in every group.
    Ready,
    /// `/health`: it can serve, and has space for writes.
    Health,
}

/// The checks that a probe leaves out.
#[derive(Clone, Debug, Default)]
pub struct Exclusions {
    /// Names of checks or alarms. As in etcd, unknown ones are ignored.
    pub names: Vec<String>,
    /// The node need not have a leader.
    pub is_serializable: bool,
}

/// The alarm of a node or a keyspace that has no space for new data.
pub const NO_SPACE: &str = "NOSPACE";

const LEADER_CHECK: &str = "linearizable_read";

impl Probe {
    /// Returns the names of its checks in etcd. Only that for a leader can fail here, and it also covers a
    /// learner. A damaged node stops or repairs itself.
    pub fn checks(self) -> &'static [&'static str] {
        match self {
            Probe::Live => &["serializable_read"],
            Probe::Ready => &["data_corruption", "serializable_read", LEADER_CHECK, "non_learner"],
            Probe::Health => &[],
        }
    }

    /// Returns the exclusions that leave only one check, if the probe has it.
    pub fn only(self, check: &str) -> Option<Exclusions> {
        let others = self.checks().iter().filter(|other| **other != check).map(|other| (*other).to_owned());
        self.checks().contains(&check).then(|| Exclusions { names: others.collect(), is_serializable: false })
    }

    /// Fails with the reason if the node does not pass.
    pub fn run(self, backend: &Backend, exclusions: &Exclusions) -> Result<(), Error> {
        let is_excluded = |check: &str| exclusions.names.iter().any(|name| name == check);
        if self == Probe::Health
            && !is_excluded(NO_SPACE)
            && let Some(why) = why_no_space(backend)
        {
            return Err(Error::NotReady(format!("ALARM {NO_SPACE}: {why}")));
        }
        let needs_leader = match self {
            Probe::Live => false,
            Probe::Ready => !is_excluded(LEADER_CHECK),
            Probe::Health => !exclusions.is_serializable,
        };
        match why_not_ready(backend) {
            Some(why) if needs_leader && lacks_space(backend) => {
                Err(Error::NotReady(format!("this node waits for disk space, and {why}")))
            }
            Some(why) if needs_leader => Err(Error::NotReady(why)),
            _ => Ok(()),
        }
    }
}

fn why_not_ready(backend: &Backend) -> Option<String> {
    Some(match backend.readiness() {
        readiness if readiness.is_ready() => return None,
        Readiness { is_catching_up: true, .. } => {
            let hindered = replicas(backend.node(), |replica| replica.obstacle.is_some());
            match hindered.iter().find_map(|replica| Some((replica.report.group, replica.obstacle?))) {
                Some((group, obstacle)) => format!("in group {group}, this node {obstacle}"),
                None if backend.access().awaits_administrator => "the cluster has no administrator yet".to_owned(),
                None => format!("this node {}", Obstacle::Behind),
            }
        }
        Readiness { cluster: true, .. } => {
            "some buckets have no majority of members that this node can reach".to_owned()
        }
        _ => "the cluster has no majority of members that this node can reach".to_owned(),
    })
}

/// Returns whether the node has no space for new data.
pub fn lacks_space(backend: &Backend) -> bool {
    why_no_space(backend).is_some()
}

fn why_no_space(backend: &Backend) -> Option<String> {
    let findings = crate::findings::current(backend.node());
    findings.into_iter().find(|finding| means_no_space(finding, None)).map(|finding| finding.summary)
}
