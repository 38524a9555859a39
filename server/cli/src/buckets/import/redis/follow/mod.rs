//! `drey import --follow`: copies a Redis as its [`replica`], and follows it until the switch.
//!
//! The [`spool`] holds what the primary sends, and [`replay`] repeats its commands in the buckets of the
//! [`claims`]. Before the switch, [`mend`] compares all keys. After any interruption, the copy begins again.

pub(in crate::buckets::import) mod claims;
mod mend;
mod replay;
mod replica;
mod spool;

use std::time::Duration;

use serde::Serialize;
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::time::{Instant, sleep};

use super::databases::Databases;
use super::scan::Scanner;
use super::topology::Topology;
use super::{RedisUrl, advice, functions};
use crate::buckets::import::quiet::{Quiet, StillWritten};
use crate::buckets::import::{ImportArgs, Losses, check, copy, say};
use crate::child::Signals;
use crate::output::printable;
use crate::{Context, Exit, Failure};
use claims::Claims;
use replay::Replay;
use replica::Replica;

/// How long to wait when no command has arrived, and how often to ask for the primaries' offsets.
const IDLE_PAUSE: Duration = Duration::from_millis(5);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The shortest time without writes before a switch. The comparison runs meanwhile.
const QUIET_MIN: Duration = Duration::from_secs(2);
/// How many attempts in a row may fail, a second apart.
const FAILURES_MAX: u32 = 60;

struct Follow<'a> {
    context: &'a Context,
    args: &'a ImportArgs,
    url: &'a RedisUrl,
    claims: Claims<'a>,
    replay: Replay,
    /// Empty if replication is forbidden.
    replicas: Vec<Replica>,
    quiet: Quiet,
    /// Until the import has caught up, a signal just ends the process.
    signals: Option<Signals>,
    failures: u32,
    has_begun: bool,
    is_switching: bool,
}

#[derive(Default, Serialize)]
struct Switched {
    buckets: Vec<String>,
    /// Missing after `--finish`.
    equal_keys: Option<u64>,
    copied_again: u64,
    left_out: Losses,
    notes: Vec<String>,
    settings: Vec<String>,
}

pub(in crate::buckets::import) async fn import(
    context: &mut Context,
    args: &ImportArgs,
    url: &RedisUrl,
) -> Result<(), Failure> {
    let mut follow = Follow {
        context,
        args,
        url,
        claims: Claims::new(context, Databases::new(&args.source, url.database), url.name()),
        replay: Replay::new(context.redis_connection()),
        replicas: Vec::new(),
        quiet: Quiet::new(QUIET_MIN),
        signals: None,
        failures: 0,
        has_begun: false,
        is_switching: false,
    };
    let are_complete = follow.claims.adopt().await?;
    let mut switched = match args.finish {
        false => follow.run().await?,
        true if are_complete && !follow.claims.targets().is_empty() => Switched::default(),
        true => {
            return Err(Failure::usage(
                "cannot finish the import",
                "no complete copy of this source waits",
                "the same command with --follow instead",
            ));
        }
    };
    follow.claims.release().await?;
    let targets = follow.claims.targets();
    switched.settings = advice::settings(context, &targets).await;
    switched.buckets = targets.into_iter().map(|(_, bucket)| bucket).collect();
    print(context, &switched)
}

fn print(context: &mut Context, switched: &Switched) -> Result<(), Failure> {
    let output = &mut context.output;
    if output.is_json() {
        return Ok(output.json(switched)?);
    }
    output.line(&match switched.equal_keys {
        Some(keys) => format!("switched: Redis is quiet, and all keys are equal: {keys}"),
        None => "switched without a comparison: the last writes, commands that drey has refused, and functions may be missing".to_owned(),
    })?;
    if switched.copied_again > 0 {
        output.line(&format!("  note: keys that differed, and were copied again: {}", switched.copied_again))?;
    }
    switched.notes.iter().try_for_each(|note| output.line(&format!("  note: {note}")))?;
    switched.left_out.lines().try_for_each(|line| output.line(&format!("  left out: {line}")))?;
    Ok(switched.settings.iter().try_for_each(|line| output.line(&format!("  {line}")))?)
}

fn not_switched(why: &str) -> Failure {
    Failure::new(
        Exit::Unavailable,
        "the import has not switched",
        why,
        "the same command; stop all writers before its signal",
    )
}

impl From<StillWritten> for Failure {
    fn from(StillWritten: StillWritten) -> Failure {
        not_switched("a program still writes to Redis")
    }
}

impl Follow<'_> {
    async fn run(&mut self) -> Result<Switched, Failure> {
        loop {
            let failure = match self.attempt().await {
                Ok(switched) => return Ok(switched),
                Err(failure) => failure,
            };
            self.replicas.clear();
            self.failures += 1;
            let is_ending = self.is_switching || self.signal().is_some();
            if failure.exit != Exit::Unavailable || !self.has_begun || is_ending || self.failures > FAILURES_MAX {
                return Err(failure);
            }
            say(&format!("interrupted: {}", printable(failure.reason().as_bytes())));
            sleep(CHECK_EVERY).await;
        }
    }

    async fn attempt(&mut self) -> Result<Switched, Failure> {
        let topology = Topology::find(self.url)?;
        if topology.databases.is_none() {
            return Err(topology.primaries[0].refusal("NOPERM to follow it, the user must be allowed INFO"));
        }
        for (number, _) in self.claims.databases.targets(topology.numbers())? {
            self.claims.claim(number).await?;
        }
        self.claims.check_replaceable(&topology).await?;
        self.attach(&topology)?;
        self.has_begun = true;
        self.claims.begin_copy(&topology).await?;
        let losses = self.copy(&topology).await?;
        self.check(&losses)?;
        self.claims.set_following(true).await?;
        self.follow().await?;
        self.is_switching = true;
        self.switch(&topology).await
    }

    fn attach(&mut self, topology: &Topology) -> Result<(), Failure> {
        let links: Vec<_> = topology.primaries.iter().map(replica::request).collect::<Result<_, _>>()?;
        let replicas: Vec<_> = links.into_iter().map(Replica::accept).collect::<Result<_, _>>()?;
        self.replicas = replicas.into_iter().collect::<Result<_, _>>().unwrap_or_else(|why: String| {
            say(&format!("Redis forbids replication, which needs +psync +replconf: {}", printable(why.as_bytes())));
            say("so drey scans it, and copies the keys that change from now on only at the switch, which takes longer");
            Vec::new()
        });
        Ok(())
    }

    async fn copy(&mut self, topology: &Topology) -> Result<Losses, Failure> {
        let mut losses = Losses::default();
        for replica in &mut self.replicas {
            let mut rows = replica.copy()?;
            while let Some(number) = rows.next_database()? {
                match self.claims.claim(number).await? {
                    Some(bucket) => losses.extend(copy(self.context, &bucket, &mut rows, 0).await?.left_out),
                    None => check("", &mut rows).map(drop)?,
                }
            }
            replica.end_copy()?;
        }
        for (number, bucket) in self.claims.targets().into_iter().filter(|_| self.replicas.is_empty()) {
            losses.extend(
                copy(self.context, &bucket, &mut Scanner::new(&topology.primaries, number)?, 0).await?.left_out,
            );
        }
        Ok(losses)
    }

    fn check(&self, losses: &Losses) -> Result<(), Failure> {
        if self.args.accept_losses {
            return Ok(());
        }
        losses.lines().for_each(|line| say(&format!("left out: {line}")));
        losses.check()
    }

    /// Returns when the switch is requested.
    async fn follow(&mut self) -> Result<(), Failure> {
        self.quiet = Quiet::new(QUIET_MIN);
        self.quiet.see_put(self.replay.writes, Instant::now());
        self.catch_up().await?;
        self.failures = 0;
        if self.args.once {
            return Ok(());
        }
        if self.signals.is_none() {
            self.signals = Some(Signals::listen().map_err(|error| Failure::local("cannot handle signals", &error))?);
        }
        say("caught up: to switch, stop all that writes to Redis, and then press Ctrl-C");
        loop {
            match self.signal() {
                None => self.step().await?,
                Some(SIGINT | SIGTERM) => return Ok(()),
                Some(_) => return Err(not_switched("it was interrupted")),
            }
        }
    }

    fn signal(&self) -> Option<i32> {
        self.signals.as_ref()?.last()
    }

    /// Repeats a batch of each primary, or waits a little.
    async fn step(&mut self) -> Result<(), Failure> {
        let mut is_busy = false;
        for replica in &mut self.replicas {
            is_busy |= self.replay.step(replica, &mut self.claims).await?;
        }
        self.quiet.see_put(self.replay.writes, Instant::now());
        // The client's connections run in this thread, too.
        if is_busy {
            tokio::task::yield_now().await
        } else {
            sleep(IDLE_PAUSE).await
        }
        Ok(())
    }

    /// Repeats all that the primaries have accepted so far. Returns whether each has said how much that is.
    async fn catch_up(&mut self) -> Result<bool, Failure> {
        let goals: Vec<_> = self.replicas.iter_mut().map(Replica::latest_offset).collect::<Result<_, _>>()?;
        self.step().await?;
        while self.replicas.iter().zip(&goals).any(|(replica, goal)| Some(replica.offset()) < *goal) {
            self.step().await?;
        }
        Ok(!goals.is_empty() && goals.iter().all(Option::is_some))
    }

    /// Returns whether the source has been quiet for long enough. Fails after a write that follows the first call.
    async fn is_quiet(&mut self) -> Result<bool, Failure> {
        self.catch_up().await?;
        Ok(self.quiet.allows_switch(self.replay.writes, Instant::now())?)
    }

    async fn switch(&mut self, followed: &Topology) -> Result<Switched, Failure> {
        let topology = Topology::find(self.url)?;
        let sees_writes = self.catch_up().await? && topology.incarnation == followed.incarnation;
        self.is_quiet().await?;
        self.claims.check_replaceable(&topology).await?;
        for number in topology.numbers() {
            self.claims.claim(number).await?;
        }
        self.claims.set_following(false).await?;
        let mended = mend::compare(self.context, &topology, &self.claims, true).await;
        self.claims.set_following(true).await?;
        let mut findings = mended?;
        let copied_again = findings.differences;
        if !sees_writes {
            sleep(QUIET_MIN).await;
        }
        if !sees_writes || copied_again > 0 {
            self.is_quiet().await?;
            findings = mend::compare(self.context, &topology, &self.claims, false).await?;
        }
        let (targets, mut left_out) = (self.claims.targets(), findings.losses);
        let libraries = functions::read(&mut topology.primaries[0].connect()?, &mut left_out)?;
        functions::load(self.context, &targets, &libraries, &mut left_out)?;
        while !self.is_quiet().await? {}
        if let Some(first) = findings.first {
            let why = format!(
                "keys that still differ, as when a program writes to Redis or to drey: {}",
                findings.differences
            );
            return Err(not_switched(&why).and_because(&format!("the first is {first}")));
        }
        self.check(&left_out)?;
        let notes = advice::other_databases(&topology, &self.claims.databases);
        Ok(Switched { equal_keys: Some(findings.keys), copied_again, left_out, notes, ..Switched::default() })
    }
}
