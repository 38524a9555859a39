//! `drey lock`: runs a command while it holds a lock.
//!
//! The command must not run without the lock. Therefore it is stopped before the lock expires, and
//! killed if `drey lock` itself is killed. The same holds for all processes that it has started.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use drey_client::proto::Entry;
use drey_client::{Code, Error, Lock, LockRequest};
use drey_process::Tree;
use drey_service::text::duration;
use tokio::sync::Notify;
use tokio::time::MissedTickBehavior;

use super::key_path::implied_bucket;
use crate::child::{self, Job, Order, Signals};
use crate::output::printable;
use crate::{Context, Exit, Failure};

/// The shortest time to live. The lock must survive a leader election, which takes about a second.
const TTL_MIN: Duration = Duration::from_secs(3);

/// The longest time between the signal to stop and the end of the lock.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// The longest time for leaving the queue after a signal. The cluster may be unreachable.
const LEAVE_MAX: Duration = Duration::from_secs(1);

/// The help of `drey lock`, below its options.
pub(crate) const EXAMPLES: &str = "\
Examples:
  drey lock backup -- ./backup.sh               Wait for the lock, then run the script
  drey lock backup --wait 0s -- ./backup.sh     End with exit code 3 if another one runs

The command gets the variable DREY_LOCK_VERSION, a number that grows with each holder. A store that
refuses lower numbers than it has seen is safe from a holder that was frozen and does not know yet
that it lost the lock.";

/// Arguments of `drey lock`.
#[derive(Debug, Args)]
pub struct LockArgs {
    /// Name of the lock: a key
    name: OsString,
    /// Command to run, with its arguments
    #[arg(required = true, last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// How long the lock outlives a holder that dies: 10s, 2m
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, default_value = "30s", allow_hyphen_values = true)]
    ttl: Duration,
    /// How long to wait for the lock; 0s means one try [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = parse_wait, allow_hyphen_values = true)]
    wait: Option<Duration>,
    /// Bucket of the key
    #[arg(long, value_name = "BUCKET", default_value = implied_bucket())]
    bucket: String,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    match duration::parse(text)? {
        ttl if ttl < TTL_MIN => {
            Err(format!("the shortest time is {}s, so that a lock outlives its leader", TTL_MIN.as_secs()))
        }
        ttl => Ok(ttl),
    }
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    if matches!(text, "0" | "0s") { Ok(Duration::ZERO) } else { duration::parse(text) }
}

pub(crate) async fn lock(context: &mut Context, args: LockArgs) -> Result<ExitCode, Failure> {
    let key = Bytes::from(args.name.into_vec());
    let name = printable(&key);
    let failed = |error: &Error| match error.code {
        Code::BucketNotFound => {
            Failure::of_call(format!("cannot take lock `{name}`"), error, |_| context.suggest("ls"))
        }
        _ => Failure::of_call(format!("cannot take lock `{name}`"), error, |code| context.suggest_for(code)),
    };
    let request = context.client.bucket(&args.bucket).lock(key).holder(holder_name()).time_to_live(args.ttl);
    let request = args.wait.into_iter().fold(request, LockRequest::wait);
    if args.wait != Some(Duration::ZERO)
        && io::stderr().is_terminal()
        && let Some(holder) = request.holder_now().await.map_err(|error| failed(&error))?
    {
        eprintln!("waiting for lock `{name}`, held by {}", describe_holder(Some(holder)));
    }
    let cannot_run = |error| Failure::local("cannot run the command", &error);
    let mut signals = Signals::listen().map_err(cannot_run)?;
    // If the supervisor is killed, the processes of the command come to this one.
    drey_process::adopt_orphans();
    let orphans = Tree::of_later_children();
    let mut job = Job::awaiting_lock(&args.command).map_err(cannot_run)?;
    let lock = acquire(request.clone(), &mut signals).await.map_err(|error| failed(&error))?;
    let Some(lock) = lock else {
        let holder = request.holder_now().await.map_err(|error| failed(&error))?;
        let why = format!("it is held by {}", describe_holder(holder));
        let next = "drey lock --wait 10m, or without --wait";
        return Err(Failure::new(Exit::ConditionFailed, format!("lock `{name}` is not free"), why, next));
    };
    let outcome = run(&lock, &mut job, orphans, signals, GRACE_MAX.min(args.ttl / 6)).await;
    let outcome = outcome.map_err(cannot_run);
    // If the release fails, the lock expires.
    drop(tokio::time::timeout(context.client.timeout(), lock.release()).await);
    match outcome? {
        Outcome::Exited(status) => Ok(child::exit_code(status)),
        Outcome::Stopped => {
            let why = "it could not be renewed in time, or someone else changed its key";
            let what = format!("lost lock `{name}`, and stopped the command");
            Err(Failure::new(Exit::Unavailable, what, why, context.suggest("cluster")))
        }
    }
}

/// Takes the lock. If a signal asks this process to end meanwhile, it first leaves the queue, so that it
/// holds up no other waiter. Then it ends by that signal.
async fn acquire(request: LockRequest, signals: &mut Signals) -> Result<Option<Lock>, Error> {
    let stop = Notify::new();
    let mut acquired = pin!(request.acquire_until(stop.notified()));
    let signal = tokio::select! {
        result = &mut acquired => return result,
        signal = signals.next() => signal,
    };
    stop.notify_one();
    let leave = async {
        if let Ok(Some(lock)) = acquired.await {
            drop(lock.release().await);
        }
    };
    let _ = tokio::time::timeout(LEAVE_MAX, leave).await;
    drop(signal_hook::low_level::emulate_default_handler(signal));
    std::process::exit(128 + signal)
}

/// Returns the description of this process that other clients see.
fn holder_name() -> String {
    let machine = rustix::system::uname();
    format!("process {} on {}", std::process::id(), machine.nodename().to_string_lossy())
}

fn describe_holder(holder: Option<Entry>) -> String {
    match holder {
        Some(entry) if !entry.value.is_empty() => printable(&entry.value),
        Some(_) => "another client".to_owned(),
        None => "a client that has just released it, or is next in line".to_owned(),
    }
}

enum Outcome {
    Exited(ExitStatus),
    /// The command was stopped because the lock was about to expire.
    Stopped,
}

/// Runs the command until it ends or the lock is lost. `grace` before the lock expires, the command
/// gets SIGTERM. It is killed when the lock has expired.
async fn run(
    lock: &Lock,
    job: &mut Job,
    mut orphans: Tree,
    mut signals: Signals,
    grace: Duration,
) -> io::Result<Outcome> {
    job.start_with_lock(lock.version());
    // The supervisor knows when the lock expires, because this process may be frozen then.
    let mut reports = tokio::time::interval(grace / 2);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut is_stopping, mut is_lost) = (false, false);
    let status = loop {
        tokio::select! {
            status = job.wait(&mut signals) => break status?,
            _ = reports.tick() => job.order(Order::KillIn(lock.left())),
            () = lock.expires_within(grace), if !is_stopping => {
                is_stopping = true;
                job.order(Order::Terminate);
            }
            () = lock.lost(), if is_stopping && !is_lost => {
                is_lost = true;
                job.order(Order::KillIn(Duration::ZERO));
            }
        }
    };
    if status.signal().is_some() {
        orphans.kill_and_wait();
    }
    Ok(if is_stopping || !lock.is_held() { Outcome::Stopped } else { Outcome::Exited(status) })
}
