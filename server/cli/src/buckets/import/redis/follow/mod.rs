//! `drey import --follow`: copies a Redis as its [`replica`], and follows it until the switch.
//!
//! - [`claims`] puts the buckets into the importing state, in which each [`target`] stores its [`progress`]. Earlier
//!   releases left [`marks`] instead;
//! - [`sync`] continues there, or makes a new copy;
//! - the [`spool`] holds what a primary sends, and [`replay`] repeats its commands, except for the [`barriers`];
//! - the [`verifier`] compares all keys once, and then the [`suspects`] that have changed.

mod barriers;
mod claims;
mod progress;
mod replay;
mod replica;
mod spool;
mod suspects;
mod sync;
mod target;
mod verifier;

use std::time::Duration;

use serde::Serialize;
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::time::{Instant, sleep};

use super::databases::Databases;
use super::topology::Topology;
use super::{RedisUrl, advice, functions};
use crate::buckets::import::quiet::{Quiet, StillWritten};
use crate::buckets::import::{ImportArgs, Losses, say};
use crate::child::Signals;
use crate::output::printable;
use crate::{Context, Exit, Failure};
use claims::Claims;
use replay::Replay;
use verifier::Verifier;

/// How long to wait when no command has arrived, and after a failure.
const IDLE_PAUSE: Duration = Duration::from_millis(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often to ask for the primaries.
const TOPOLOGY_EVERY: Duration = Duration::from_secs(2);
/// The shortest time without writes before a switch. The comparison runs meanwhile.
const QUIET_MIN: Duration = Duration::from_secs(2);
/// How many attempts in a row may fail, and how many once the switch is requested.
const FAILURES_MAX: u32 = 240;
const FAILURES_AT_SWITCH_MAX: u32 = 20;
/// How many copies in a row may fail. Each costs the source a fork.
const COPIES_MAX: u32 = 8;
/// How long the comparison may try to catch up with the writes, before the switch is offered anyway.
const CHASE_MAX: Duration = Duration::from_secs(60);

struct Follow<'a> {
    args: &'a ImportArgs,
    url: RedisUrl,
    replay: Replay<'a>,
    verifier: Verifier,
    /// Until the import has caught up, a signal just ends the process.
    signals: Option<Signals>,
    failures: u32,
    /// Whether the switch has failed for a reason that another attempt does not mend.
    is_refused: bool,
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
    let claims = Claims::new(context, Databases::new(&args.source, url.database), url.name());
    let (mut switched, targets) = if args.finish {
        (Switched::default(), claims.finish_alone().await?)
    } else {
        let replay = Replay::new(claims);
        let mut follow = Follow {
            args,
            url: url.clone(),
            replay,
            verifier: Verifier::default(),
            signals: None,
            failures: 0,
            is_refused: false,
        };
        let switched = follow.run().await?;
        follow.replay.claims.release().await?;
        (switched, follow.replay.claims.names())
    };
    if targets.is_empty() {
        let why = "no complete copy of this source waits";
        return Err(Failure::usage("cannot finish the import", why, "the same command with --follow instead"));
    }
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
        tempfile::tempfile().map_err(|error| Failure::local("cannot use a temporary file in TMPDIR", &error))?;
        let source = self.find_source()?;
        let claims = &mut self.replay.claims;
        claims.adopt(&source).await?;
        if claims.targets.is_empty() {
            let databases = claims.databases.targets(source.numbers())?;
            claims.claim(databases.into_iter().map(|(number, _)| number)).await?;
        }
        if source.infos.iter().any(|info| !info.get("min_slaves_good_slaves").is_empty()) {
            say("warning: Redis counts the import for min-replicas-to-write: follow a replica to avoid that");
        }
        self.url.servers.iter_mut().for_each(|server| server.is_followed = true);
        let mut said = String::new();
        loop {
            let failure = match self.attempt().await {
                Ok(switched) => return Ok(switched),
                Err(failure) => failure,
            };
            if failure.exit != Exit::Unavailable || !self.may_retry() {
                return Err(failure);
            }
            if self.failures == 0 || said != failure.reason() {
                said = failure.reason();
                say(&format!("interrupted: {}", printable(said.as_bytes())));
            } else {
                sleep(RETRY_PAUSE).await;
            }
            // The spool may still have commands of a source that is gone.
            while self.replay.step().await.unwrap_or(false) {}
            self.failures += 1;
            if !self.may_retry() {
                return Err(failure);
            }
        }
    }

    fn may_retry(&self) -> bool {
        let is_switching = self.signal().is_some() || self.replay.suspects.is_cutover;
        self.failures <= if is_switching { FAILURES_AT_SWITCH_MAX } else { FAILURES_MAX }
            && self.replay.copies < COPIES_MAX
            && !self.is_refused
            && !self.replay.quiet.is_broken()
            && !self.replay.claims.targets.values().any(|target| target.is_lost)
    }

    fn find_source(&self) -> Result<Topology, Failure> {
        let source = Topology::find(&self.url)?;
        match source.databases {
            Some(_) => Ok(source),
            None => Err(source.primaries[0].refusal("NOPERM to follow it, the user must be allowed INFO")),
        }
    }

    /// The links of the last attempt stay, if they are still up.
    async fn attempt(&mut self) -> Result<Switched, Failure> {
        let source = self.find_source()?;
        let is_linked = source.incarnation == self.replay.incarnation && !self.replay.replicas.is_empty();
        if !is_linked || self.replay.catch_up().await.is_err() {
            if let Some(losses) = self.replay.synchronize(&source).await? {
                self.verifier = Verifier::default();
                self.check(&losses)?;
            }
            self.replay.quiet = Quiet::new(QUIET_MIN);
            self.replay.quiet.see_put(self.replay.writes, Instant::now());
        }
        self.replay.catch_up().await?;
        self.follow(&source).await?;
        self.switch(&source).await
    }

    fn check(&self, losses: &Losses) -> Result<(), Failure> {
        if self.args.accept_losses {
            return Ok(());
        }
        losses.lines().for_each(|line| say(&format!("left out: {line}")));
        losses.check()
    }

    /// Returns when the switch is requested.
    async fn follow(&mut self, source: &Topology) -> Result<(), Failure> {
        let mut asked_at = Instant::now();
        let mut chase_began = None;
        let mut is_offered = false;
        let is_replica = !self.replay.replicas.is_empty();
        while self.signal().is_none() && !self.replay.suspects.is_cutover {
            let is_behind = self.replay.step().await?;
            let is_busy = is_behind || (is_replica && self.verifier.step(&mut self.replay, source).await?);
            // The client's connections run in this thread, too.
            if is_busy {
                tokio::task::yield_now().await
            } else {
                sleep(IDLE_PAUSE).await
            }
            if asked_at.elapsed() > TOPOLOGY_EVERY {
                asked_at = Instant::now();
                self.failures = if is_offered { 0 } else { self.failures };
                self.find_source()
                    .map_or(Ok(()), |latest| if is_replica { source.check_same(&latest) } else { Ok(()) })?;
            }
            is_offered &= !std::mem::take(&mut self.replay.has_flushed);
            let has_scanned = self.verifier.has_scanned(&self.replay);
            if has_scanned || self.verifier.scans > 1 {
                chase_began.get_or_insert_with(Instant::now);
            }
            let keeps_up = !is_replica || (has_scanned && self.verifier.backlog(&self.replay) < QUIET_MIN / 2);
            if !is_offered && !is_behind && (keeps_up || chase_began.is_some_and(|began| began.elapsed() > CHASE_MAX)) {
                if self.args.once {
                    return Ok(());
                }
                self.offer_switch(keeps_up)?;
                self.replay.copies = 0;
                is_offered = true;
            }
        }
        self.is_refused = !matches!(self.signal(), None | Some(SIGINT | SIGTERM));
        if self.is_refused { Err(not_switched("it was interrupted")) } else { Ok(()) }
    }

    fn offer_switch(&mut self, keeps_up: bool) -> Result<(), Failure> {
        if self.signals.is_none() {
            self.signals = Some(Signals::listen().map_err(|error| Failure::local("cannot handle signals", &error))?);
        }
        if !keeps_up {
            say("warning: keys change faster than they are compared, so the switch may have to compare them all");
        }
        say("caught up: to switch, stop all that writes to Redis, and then press Ctrl-C");
        Ok(())
    }

    fn signal(&self) -> Option<i32> {
        self.signals.as_ref()?.last()
    }

    async fn switch(&mut self, source: &Topology) -> Result<Switched, Failure> {
        let Follow { replay, verifier, .. } = self;
        if !std::mem::replace(&mut replay.suspects.is_cutover, true) {
            self.failures = self.failures.min(1);
        }
        let latest = source.refreshed()?;
        let mut unknown_lag = latest.wait_for_own_primary()?;
        let sees_writes = replay.catch_up().await?;
        replay.quiet.allows_switch(replay.writes, Instant::now())?;
        let claimed = replay.claims.targets.len();
        replay.claims.claim(latest.numbers()).await?;
        replay.suspects.are_listed &= sees_writes && replay.claims.targets.len() == claimed;
        verifier.doubt_findings(replay);
        verifier.finish(replay, source).await?;
        if !sees_writes {
            let changed = verifier.changed;
            sleep(QUIET_MIN).await;
            replay.suspects.are_listed = false;
            verifier.finish(replay, source).await?;
            self.is_refused = verifier.changed > changed;
            if self.is_refused {
                return Err(StillWritten.into());
            }
        }
        let mut notes = replay.claims.leftovers().await?;
        let mut left_out = Losses::default();
        let libraries = functions::read(&mut source.primaries[0].connect()?, &mut left_out)?;
        functions::load(replay.claims.context, &replay.claims.names(), &libraries, &mut left_out)?;
        let latest = loop {
            let is_quiet = replay.quiet.allows_switch(replay.writes, Instant::now())?;
            let latest = is_quiet.then(|| Topology::find(&self.url)).transpose()?;
            if let Some(latest) = &latest {
                source.check_same(latest)?;
                // A primary that was out of reach would only cost another timeout.
                if unknown_lag.is_none() {
                    unknown_lag = latest.wait_for_own_primary()?;
                }
            }
            replay.catch_up().await?;
            verifier.finish(replay, source).await?;
            match latest {
                Some(latest) if replay.quiet.allows_switch(replay.writes, Instant::now())? => break latest,
                _ => sleep(10 * IDLE_PAUSE).await,
            }
        };
        verifier.check_equal().inspect_err(|_| self.is_refused = true)?;
        let equal_keys = Some(replay.claims.keys_of(&latest).saturating_sub(verifier.losses.count()));
        left_out.extend(std::mem::take(&mut verifier.losses));
        notes.extend(unknown_lag);
        notes.extend(advice::other_databases(&latest, &replay.claims.databases));
        self.check(&left_out)?;
        Ok(Switched { equal_keys, copied_again: self.verifier.copied_again, left_out, notes, ..Switched::default() })
    }
}
