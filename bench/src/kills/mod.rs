//! Measures how long writes fail after a leader is killed.
//!
//! Three nodes of each system run, one system at a time. Clients write at full speed and turn to
//! another node when theirs fails. The leader of their bucket is killed, and writes go on under its
//! successor. The killed node restarts and catches up. Then the next leader is killed, and so on.

mod acks;
mod args;
mod table;
mod writer;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use drey_load::Error;
use drey_load::generator::runtime;
use drey_load::grpc::{Access, Link};
use drey_load::protocol::{Progress, Target, leader_of, progress_of};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub use self::args::KillsArgs;
pub use self::table::Kill;
use self::writer::{Shared, Writer};
use crate::cluster::{Cluster, environment};

/// How long writes may take to resume after a kill, and how long a killed node may take to catch
/// up.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the nodes are polled while a restarted node catches up.
const PROGRESS_POLL: Duration = Duration::from_millis(50);

/// Timeout of one status call.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// A cluster whose nodes can be killed.
pub trait Nodes {
    /// Returns the client address of each node.
    fn endpoints(&self) -> Vec<String>;
    /// Kills a node without waiting for it to exit. Waiting would block the clients, which run on
    /// the same thread.
    fn kill(&mut self, number: usize) -> Result<(), Error>;
    /// Restarts a killed node on its data directory.
    fn restart(&mut self, number: usize) -> Result<(), Error>;
    /// Returns the end of each node's log, for error messages.
    fn log_tails(&self) -> String;
}

impl Nodes for Cluster {
    fn endpoints(&self) -> Vec<String> {
        self.endpoints()
    }

    fn kill(&mut self, number: usize) -> Result<(), Error> {
        self.kill(number)
    }

    fn restart(&mut self, number: usize) -> Result<(), Error> {
        self.restart(number)
    }

    fn log_tails(&self) -> String {
        self.log_tails()
    }
}

/// Kills leaders of each system and returns the table in Markdown. Calls `line` with each kill as a
/// line of JSON. If `line` returns `Break`, stops the nodes and returns [`Error::Interrupted`].
///
/// Must not be called from within a tokio runtime, like [`crate::run`].
pub fn kills(args: &KillsArgs, mut line: impl FnMut(&str) -> ControlFlow<()>) -> Result<String, Error> {
    let place = args.systems.place()?;
    let systems = args.systems.systems()?;
    let mut kills = Vec::new();
    for system in &systems {
        let mut cluster = Cluster::start(system, args.systems.logs.as_deref(), &place)?;
        cluster.wait_until_ready()?;
        let ended = kill_leaders(system.target, args, &mut cluster, |kill| {
            kills.push(kill.clone());
            line(&kill.to_json())
        });
        cluster.stop()?;
        ended?;
    }
    let targets: Vec<Target> = systems.iter().map(|system| system.target).collect();
    let table = table::to_markdown(&targets, &kills);
    Ok(format!(
        "{} {} clients, values of {} B, {} keys, clients to all nodes in turn; an attempt without a reply for {} ms is \
         repeated at the next node. One system running at a time.\n\n{table}",
        environment(&systems, &place),
        args.clients,
        args.value_size,
        args.key_count,
        args.attempt_timeout.as_millis(),
    ))
}

/// Kills leaders of a running cluster. Calls `found` with each kill, and stops if it returns
/// `Break`.
///
/// Must not be called from within a tokio runtime, like [`crate::run`].
pub fn kill_leaders(
    target: Target,
    args: &KillsArgs,
    nodes: &mut impl Nodes,
    mut found: impl FnMut(&Kill) -> ControlFlow<()>,
) -> Result<(), Error> {
    args.check()?;
    runtime()?.block_on(async {
        let shared = Shared::new(target, args);
        let endpoints = nodes.endpoints();
        let links = connect(&endpoints).await?;
        let mut run = Run { target, args, endpoints, links, nodes, shared: shared.clone() };
        let _writers = run.start_writers().await;
        sleep(args.warmup).await;
        for number in 0..args.kills.get() {
            let kill = run.kill(number).await?;
            if found(&kill).is_break() {
                return Err(Error::Interrupted);
            }
        }
        shared.stop();
        Ok(())
    })
}

/// Opens a link to each node. All clients share the links.
async fn connect(endpoints: &[String]) -> Result<Vec<Link>, Error> {
    let mut links = Vec::with_capacity(endpoints.len());
    for endpoint in endpoints {
        let link = Link::connect(endpoint, &Access::default()).await;
        links.push(link.map_err(|source| Error::Connect { endpoint: endpoint.clone(), source })?);
    }
    Ok(links)
}

/// A cluster under load.
struct Run<'a, N> {
    target: Target,
    args: &'a KillsArgs,
    endpoints: Vec<String>,
    links: Vec<Link>,
    nodes: &'a mut N,
    shared: Arc<Shared>,
}

impl<N: Nodes> Run<'_, N> {
    async fn start_writers(&self) -> JoinSet<()> {
        let mut writers = JoinSet::new();
        for number in 0..self.args.clients {
            writers.spawn(Writer::new(number, self.shared.clone(), &self.links).await.run());
        }
        writers
    }

    /// Kills the leader, waits until writes resume, restarts the node, and waits until it has
    /// caught up.
    async fn kill(&mut self, number: u32) -> Result<Kill, Error> {
        let leader = leader_of(self.target, &self.args.bucket, &self.endpoints).await?;
        let victim = self.endpoints.iter().position(|endpoint| *endpoint == leader);
        let victim = victim.ok_or_else(|| self.timed_out(format!("{leader} leads, but is not one of the nodes")))?;
        self.shared.acks().take_counted();
        self.nodes.kill(victim)?;
        self.shared.acks().kill(Instant::now());
        let at_unix_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
        let gap = self.wait_for_writes(&leader).await?;
        sleep(self.args.between).await;
        let silence = self.shared.acks().take_longest_silence(Instant::now());

        let started = Instant::now();
        self.nodes.restart(victim)?;
        self.wait_until_recovered(victim).await?;
        let returned = started.elapsed();
        // Reconnects once for all clients. Otherwise each of them would find out that the old
        // connection is broken.
        let link = &self.links[victim];
        let renewed = link.replace(&link.connection().await).await;
        renewed.map_err(|source| Error::Connect { endpoint: leader.clone(), source })?;
        self.shared.return_to_first_nodes();
        sleep(self.args.between).await;
        let silence_at_return = self.shared.acks().take_longest_silence(Instant::now());
        let counted = self.shared.acks().take_counted();
        Ok(Kill {
            target: self.target,
            number,
            leader,
            at_unix_ms,
            gap_ms: ms(gap),
            silence_ms: ms(silence),
            return_ms: ms(returned),
            silence_at_return_ms: ms(silence_at_return),
            writes: counted.writes,
            errors: counted.errors,
        })
    }

    async fn wait_for_writes(&self, killed: &str) -> Result<Duration, Error> {
        let resumed = timeout(RECOVERY_TIMEOUT, async {
            loop {
                if let Some(gap) = self.shared.acks().gap() {
                    return gap;
                }
                self.shared.resumed.notified().await;
            }
        });
        resumed.await.map_err(|_| self.timed_out(format!("no write has been acknowledged since {killed} was killed")))
    }

    /// Waits until all nodes answer, know a leader and reach each other, and the restarted node has
    /// applied what the others had committed at the previous poll.
    async fn wait_until_recovered(&self, returning: usize) -> Result<(), Error> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        let mut before: Vec<Progress> = Vec::new();
        loop {
            let now = self.progress().await;
            let missing = match &now {
                Err(error) => error.to_string(),
                Ok(now) if !now.iter().all(|node| node.knows_leaders) => "a node knows no leader".into(),
                Ok(now) if !now.iter().all(|node| node.reaches_all) => "a node cannot reach another node".into(),
                Ok(now) if before.is_empty() || !before.iter().all(|other| now[returning].has_reached(other)) => {
                    "the restarted node has not caught up".into()
                }
                Ok(_) => return Ok(()),
            };
            if Instant::now() > deadline {
                return Err(self.timed_out(missing));
            }
            before = now.unwrap_or_default();
            sleep(PROGRESS_POLL).await;
        }
    }

    async fn progress(&self) -> Result<Vec<Progress>, Error> {
        let mut nodes = Vec::with_capacity(self.endpoints.len());
        for endpoint in &self.endpoints {
            let progress = timeout(PROGRESS_TIMEOUT, progress_of(self.target, endpoint)).await;
            let late = |_| Error::Connect { endpoint: endpoint.clone(), source: std::io::ErrorKind::TimedOut.into() };
            nodes.push(progress.map_err(late)??);
        }
        Ok(nodes)
    }

    fn timed_out(&self, reason: String) -> Error {
        let log = self.nodes.log_tails();
        Error::NotReady { system: self.target.name(), seconds: RECOVERY_TIMEOUT.as_secs(), reason, log }
    }
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
