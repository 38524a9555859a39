//! `drey import etcd://`: copies a running etcd into a keyspace, and follows it until the switch.
//!
//! The keyspace knows how far the import is, so the same command continues after any interruption.
//!
//! A [`copy`] reads the [`source`], and sends steps to the [`target`]. [`mod@file`] has those of a snapshot, and
//! [`survey`] only reads. The switch waits for the [`renewals`] of leases to end.

pub(super) mod compare;
mod copy;
pub(super) mod file;
mod renewals;
mod source;
mod survey;
mod target;
pub(super) mod users;

use std::collections::BTreeSet;
use std::time::Duration;

use drey_client::proto::ImportRequest;
use drey_client::proto::import_request::Step;
use futures_lite::future;
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use super::quiet::Quiet;
use super::{BATCH_ROWS_MAX, HEARTBEAT_EVERY, ImportArgs, SourceArgs, TIMEOUT_MIN, say};
use crate::child::Signals;
use crate::output::{printable, shell_word};
use crate::{Context, Exit, Failure};
use copy::{Copy, Received, Stopped};
use source::{Source, USAGE, is_temporary};
use survey::Survey;
pub(super) use target::Target;

/// The shortest time without puts before a switch.
const QUIET_MIN: Duration = Duration::from_secs(3);
/// How often the import asks for etcd's revision, and after how many of these questions for its leases.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const CHECKS_PER_LEASE_UPDATE: u32 = 10;
/// How many attempts in a row may fail, a second apart, and how many once the switch is requested.
const FAILURES_MAX: u32 = 60;
const FAILURES_AT_SWITCH_MAX: u32 = 5;

const FINISH: &str = "the same command with --finish, to switch with what is copied";

struct Import<'a> {
    copy: Copy<'a>,
    /// Whether to switch without a signal.
    once: bool,
    /// Whether to switch although programs may still use etcd.
    ignores_programs: bool,
    /// Until the import has caught up, a signal just ends the process.
    signals: Option<Signals>,
    /// Whether to begin again, with the current keys.
    is_overtaken: bool,
    failures: u32,
    /// The revision of a switch whose reply may be lost.
    switching_at: Option<i64>,
    /// Whether this process has made the copy, or has compared all of it with etcd.
    knows_source: bool,
    quiet: Quiet,
}

/// Returns the rest of a URL of etcd, and whether its scheme asks for TLS.
pub(super) fn url(args: &SourceArgs) -> Option<(&str, bool)> {
    let (scheme, rest) = args.file.to_str()?.split_once("://")?;
    let has_tls = scheme.eq_ignore_ascii_case("etcds");
    (has_tls || scheme.eq_ignore_ascii_case("etcd")).then_some((rest, has_tls))
}

pub(super) async fn import(
    context: &mut Context,
    args: &ImportArgs,
    (url, has_tls): (&str, bool),
) -> Result<(), Failure> {
    if !args.source.typed_options("").is_empty() {
        return Err(Failure::usage("cannot import from etcd", "the options about formats are for files", USAGE));
    }
    let source = Source::new(url, has_tls, &args.source)?;
    let copy = Copy::new(&source, Target::new(context, &args.source));
    if args.dry_run {
        let survey = Survey::of_running(&copy).await.map_err(|stopped| explain(context, &copy, stopped))?;
        return survey.print(context);
    }
    let bucket = copy.target.bucket.name().to_owned();
    let mut import = Import {
        copy,
        once: args.once,
        ignores_programs: args.once && args.accept_losses,
        signals: None,
        is_overtaken: false,
        failures: 0,
        switching_at: None,
        knows_source: false,
        quiet: Quiet::new(QUIET_MIN),
    };
    let switched =
        if args.finish { import.copy.target.finish_alone().await.map_err(Stopped::Drey) } else { import.run().await };
    let revision =
        switched.map_err(|stopped| explain(context, &import.copy, stopped))?.ok_or_else(|| match args.finish {
            true => Failure::usage(
                "cannot finish the import",
                &format!("bucket `{bucket}` has none with all its keys"),
                USAGE,
            ),
            false => {
                Failure::new(Exit::Unavailable, "the import was interrupted", "it has not switched", "the same command")
            }
        })?;
    let latest = if args.finish { None } else { source.header_at(0).await.ok() };
    if let Some(latest) = latest.filter(|latest| latest.revision > revision) {
        say(&format!(
            "warning: etcd is still being written to: drey lacks its revisions {} to {}",
            revision + 1,
            latest.revision
        ));
    }
    import.copy.target.print_switch(context, revision, &[]).await
}

fn reason(status: &Status) -> String {
    let cause = std::iter::successors(std::error::Error::source(status), |error| error.source()).last();
    printable(cause.map_or(status.message().to_owned(), ToString::to_string).replace("--tls-", "--source-").as_bytes())
}

impl Import<'_> {
    /// Returns the revision of the switch. None: a signal other than the two for that has ended it.
    async fn run(&mut self) -> Result<Option<i64>, Stopped> {
        let state = self.copy.step(Step::Describe, ImportRequest::default()).await;
        self.copy.is_complete = state.is_ok_and(|state| state.complete_version.is_some());
        self.copy.target.source = self.copy.source.connect().await?.cluster_id;
        let target = self.copy.target.clone();
        let send_heartbeats = async {
            loop {
                sleep(HEARTBEAT_EVERY).await;
                // The next step meets the same error, and reports it.
                drop(target.step(Step::Leases, ImportRequest::default()).await);
            }
        };
        future::or(self.attempt_until_switched(), send_heartbeats).await
    }

    async fn attempt_until_switched(&mut self) -> Result<Option<i64>, Stopped> {
        loop {
            let before = self.copy.unfinished.clone();
            let stopped = match self.attempt().await {
                Ok(revision) => return Ok(revision),
                Err(stopped) => stopped,
            };
            let has_advanced = self.copy.unfinished.is_some() && self.copy.unfinished != before && !self.is_overtaken;
            self.failures = if has_advanced { 1 } else { self.failures + 1 };
            let patience = if self.signal().is_some() { FAILURES_AT_SWITCH_MAX } else { FAILURES_MAX };
            match &stopped {
                _ if self.failures > patience => return Err(stopped),
                Stopped::Compacted => {
                    say("etcd has compacted revisions that were not copied yet: copying its current keys again");
                    (self.is_overtaken, self.copy.unfinished) = (true, None);
                }
                Stopped::Etcd(status) if is_temporary(status) => say(&format!("waiting for etcd: {}", reason(status))),
                Stopped::Drey(error) if Exit::from(error.code) == Exit::Unavailable => {
                    say(&format!("waiting for drey: {}", printable(error.message.as_bytes())));
                }
                _ => return Err(stopped),
            }
            sleep(CHECK_EVERY).await;
        }
    }

    async fn attempt(&mut self) -> Result<Option<i64>, Stopped> {
        let state = self.copy.step(Step::Describe, ImportRequest::default()).await?;
        if state.source.is_none() && self.switching_at.is_some() {
            return Ok(self.switching_at);
        }
        let current = self.copy.source.connect().await?;
        let copied =
            state.complete_version.filter(|_| state.source == Some(self.copy.target.source)).map(u64::cast_signed);
        if current.cluster_id != self.copy.target.source || copied > Some(current.revision) {
            return Err(Status::aborted("it is not the etcd with which the import began").into());
        }
        if let Some(copied) = copied.filter(|_| !self.is_overtaken) {
            // A watch from exactly the compacted revision can lack its deletes.
            self.copy.source.header_at(copied).await?;
            // Between the parts of a revision, the copy cannot be read. The switch compares all of it.
            if state.version == copied.cast_unsigned() {
                self.copy.compare(copied, if self.knows_source { 1 } else { usize::MAX }).await?;
                if !std::mem::replace(&mut self.knows_source, true) {
                    self.copy.unverified = Some(BTreeSet::new());
                }
            }
            self.copy.leases.extend(self.copy.target.adopt_leases().await.map_err(Stopped::Drey)?);
            return self.follow(copied).await;
        }
        self.copy.unfinished.take_if(|(revision, _)| revision.cast_unsigned() != state.version);
        let oldest = match &self.copy.unfinished {
            Some((revision, _)) => *revision,
            None if self.is_overtaken => current.revision,
            None => self.copy.oldest_revision(current.revision).await?,
        };
        let first = oldest.max(state.version.cast_signed());
        self.copy.first_state(first).await?;
        (self.is_overtaken, self.knows_source) = (false, true);
        self.follow(first).await
    }

    async fn follow(&mut self, mut copied: i64) -> Result<Option<i64>, Stopped> {
        let (mut watch, mut received) = (self.copy.source.watch(copied + 1).await?, Received::default());
        let mut reported = None;
        let mut checks = 0;
        self.quiet.see_put(0, Instant::now());
        loop {
            let switches = match self.signal() {
                None => self.once && reported.is_some(),
                Some(SIGINT | SIGTERM) => true,
                Some(_) => return Ok(None),
            };
            let goal = self.copy.source.header_at(0).await?.revision;
            let switches = switches && (self.ignores_programs || self.has_stopped(goal).await?);
            let next_check = Instant::now() + if switches || reported.is_none() { Duration::ZERO } else { CHECK_EVERY };
            while copied < goal || Instant::now() < next_check {
                let deadline = if copied < goal { Instant::now() + TIMEOUT_MIN } else { next_check };
                match timeout_at(deadline, watch.message()).await {
                    Ok(response) => received.add(response?)?,
                    Err(_) if copied < goal => return Err(Status::deadline_exceeded("its watch is silent").into()),
                    Err(_) => break,
                }
                while !received.is_full()
                    && let Some(response) = future::poll_once(watch.message()).await
                {
                    received.add(response?)?;
                }
                copied = self.copy.changes(&mut received).await?.unwrap_or(copied);
                self.quiet.see_put(received.last_put, Instant::now());
                if received.is_empty() && self.copy.unverified.as_ref().is_some_and(|keys| keys.len() >= BATCH_ROWS_MAX)
                {
                    self.copy.verify(copied).await?;
                }
            }
            let compares_all = self.copy.unverified.is_none();
            let is_verified = received.is_empty() && self.copy.verify(copied).await?;
            // That takes time, in which etcd may have changed.
            if compares_all && is_verified {
                continue;
            }
            if switches && is_verified && (self.ignores_programs || self.quiet.allows_switch(goal, Instant::now())?) {
                self.copy.update_leases(true).await?;
                self.copy.renewals.warning().inspect(|warning| say(warning));
                // Unlike the end itself, this fails if somebody else has ended the import.
                self.copy.step(Step::Leases, ImportRequest::default()).await?;
                self.switching_at = Some(copied);
                return self.copy.step(Step::End, ImportRequest::default()).await.map(|_| Some(copied));
            }
            if checks % CHECKS_PER_LEASE_UPDATE == 0 {
                self.copy.update_leases(false).await?;
            }
            (checks, self.failures) = (checks + 1, 0);
            if reported.replace(copied) != Some(copied) {
                self.report(copied);
            }
        }
    }

    /// Returns whether the programs have neither written nor renewed a lease for long enough.
    async fn has_stopped(&mut self, revision: i64) -> Result<bool, Stopped> {
        let is_quiet = self.quiet.allows_switch(revision, Instant::now())?;
        Ok(self.copy.are_leases_idle().await? && is_quiet)
    }

    fn report(&mut self, copied: i64) {
        let is_first = !self.once && self.signals.is_none();
        if is_first {
            self.signals = Signals::listen().ok();
        }
        let advice = if is_first { ": to switch, stop all that writes to etcd, and then press Ctrl-C" } else { "" };
        say(&format!("caught up at revision {copied}{advice}"));
    }

    fn signal(&self) -> Option<i32> {
        self.signals.as_ref()?.last()
    }
}

fn explain(context: &Context, copy: &Copy, stopped: Stopped) -> Failure {
    let what = format!("cannot import from etcd at {}", copy.source.address());
    match stopped {
        Stopped::Failed(failure) => failure,
        Stopped::Drey(error) => drey_failed(context, &copy.target, &error),
        Stopped::Compacted => Failure::new(
            Exit::Refused,
            what,
            "it compacts faster than it is copied",
            "a longer interval of compactions",
        ),
        Stopped::Differs(how) => {
            let why = format!("it is not the etcd that was copied: {how}");
            let next = format!("drop {}", shell_word(copy.target.bucket.name().as_bytes(), "BUCKET"));
            Failure::new(Exit::Refused, what, why, format!("{}, to copy this etcd instead", context.suggest(&next)))
                .or(FINISH)
        }
        Stopped::StillWritten => Failure::new(
            Exit::Unavailable,
            "the import has not switched",
            "a program still writes to etcd",
            "the same command, which continues; stop all writers first",
        ),
        Stopped::StillRenewed(id) => Failure::new(
            Exit::Unavailable,
            "the import has not switched",
            format!("a program still renews the lease {id:x} in etcd, so it may hold a lock there"),
            format!("etcdctl lease timetolive --keys {id:x}, to find that program; stop it, and run the same command"),
        ),
        Stopped::Etcd(status) if is_temporary(&status) => {
            let next = "the same command, once `etcdctl endpoint health` passes";
            let failure = Failure::new(Exit::Unavailable, what, reason(&status), next);
            if copy.is_complete { failure.or(FINISH) } else { failure }
        }
        Stopped::Etcd(status) => {
            Failure::new(Exit::Refused, what, reason(&status), USAGE).or("the login in ETCDCTL_USER, as USER:PASSWORD")
        }
    }
}

fn drey_failed(context: &Context, target: &Target, error: &drey_client::Error) -> Failure {
    Failure::of_call(format!("cannot import into bucket `{}`", target.bucket.name()), error, |code| match code {
        drey_client::Code::Refused => "drey import BUCKET SOURCE, with a bucket that is new".to_owned(),
        code => context.suggest_for(code),
    })
}
