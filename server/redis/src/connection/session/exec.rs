//! `WATCH` and `EXEC`. A transaction that meets a limit of drey, at any step, has no effects.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::name::{BucketName, Key};
use drey_core::{Error, Version};
use drey_service::budgets::transaction::TransactionMemory;
use drey_service::keys::kv;
use drey_service::{Call, TIMEOUT_DEFAULT_MS, TimeSlice};

use super::Session;
use crate::commands::{Action, Invocation, is, key};
use crate::connection::batch::{self, Batch};
use crate::connection::subscriptions::publish;
use crate::connection::task::{self, Encoded};
use crate::connection::tracking::Options;
use crate::connection::transaction::{Transaction, Watched, WatchedKey};
use crate::databases::is_unwritten;
use crate::hub;
use crate::refusal::Refusal;
use crate::value::Value;

impl Session {
    /// `WATCH`. It cannot fail in Redis, so clients may not look at its reply.
    pub(super) async fn watch(&mut self, call: &Call, names: &[Bytes]) -> Result<Value, Refusal> {
        let added = async {
            let keys: Vec<Key> = names.iter().map(key).collect::<Result<_, _>>()?;
            Watched::check_count(keys.len())?;
            let versions = versions_of(call, &self.bucket, &keys).await?;
            let found = keys.into_iter().zip(versions).map(|(key, version)| WatchedKey { key, version, mark: 0 });
            let (mut absent, present): (Vec<_>, Vec<_>) = found.partition(|found| found.version == Version(0));
            if !absent.is_empty() {
                task::begin_watch(call, &self.bucket, &mut absent).await?;
            }
            self.watched.add(call.client(), &self.bucket, present.into_iter().chain(absent))
        };
        added.await.inspect_err(|_| self.watched.fail()).map(|()| Value::OK)
    }

    /// `EXEC`.
    pub(super) async fn execute(
        &mut self,
        call: &Call,
        transaction: Transaction,
        watched: Watched,
    ) -> Result<Value, Refusal> {
        if transaction.is_broken {
            return Err(Refusal::new("EXECABORT Transaction discarded because of previous errors."));
        }
        let watched = watched.for_exec(&self.bucket)?;
        // The rights may have changed since the commands were queued.
        transaction.invocations().into_iter().try_for_each(|invocation| self.check_rights(call, invocation))?;
        Ok(self.commit(call, transaction, watched).await?.map_or(Value::NullArray, Value::Array))
    }

    /// Runs the commands of a transaction. Returns their replies, or `None` if a watched key has another version.
    pub(super) async fn commit(
        &mut self,
        call: &Call,
        mut transaction: Transaction,
        watched: &[WatchedKey],
    ) -> Result<Option<Vec<Value>>, Error> {
        let mut memory = std::mem::take(&mut transaction.memory);
        memory.complete();
        let is_on_keys = |invocation: &Invocation<'_>| !matches!(invocation.command.action, Action::Session);
        let (on_keys, others): (Vec<_>, Vec<_>) = transaction.invocations().into_iter().partition(is_on_keys);
        // The reads precede the new options.
        let tracks = |one: &Invocation| one.command.name == "CLIENT" && is(&one.arguments[0], "TRACKING");
        let tracks_late = !on_keys.is_empty() && others.iter().any(tracks);
        let mut early_replies = self.run_before_commit(call, &others, &mut memory).await?.into_iter();
        if let Some(tracking) = &mut self.tracking {
            tracking.before(call, &self.bucket, &on_keys, true).await;
        }
        let batch = Batch {
            bucket: &self.bucket,
            protocol: self.protocol,
            invocations: &on_keys,
            watched: Some(watched),
            is_merged: transaction.is_merged,
            script_reads: self.tracking.as_ref().and_then(|tracking| tracking.script_reads.as_ref()),
            unsent_pops: None,
            follows_pop: std::mem::take(&mut self.has_popped),
        };
        let done = if transaction.is_large() && !on_keys.is_empty() && self.tracking.is_none() {
            let mut encoded = Encoded::of(call, batch).await?;
            drop(on_keys);
            transaction.forget_arguments();
            batch::in_bucket(call, &self.bucket, async || encoded.execute(call, &self.bucket).await).await?
        } else {
            let done = batch::run_atomically(call, batch).await?;
            if let Some(tracking) = self.tracking.as_mut().filter(|_| done.is_some()) {
                tracking.after(&self.bucket, &on_keys);
            }
            done
        };
        let Some(mut done) = done.map(Vec::into_iter) else { return Ok(None) };
        let invocations = transaction.invocations();
        let mut replies = Vec::with_capacity(invocations.len());
        let mut slice = TimeSlice::begin();
        for &invocation in &invocations {
            let known = if is_on_keys(&invocation) { done.next() } else { early_replies.next().flatten() };
            let reply = match known {
                Some(reply) => reply,
                None => self.run_command(call, invocation).await.into(),
            };
            publish::publish_of_script(call, &self.bucket, &reply).await;
            replies.push(reply);
            slice.yield_if_used().await;
        }
        if let Some(tracking) = self.tracking.as_mut().filter(|_| tracks_late) {
            tracking.lose_all();
        }
        Ok(Some(replies))
    }

    /// Runs those commands of a transaction that concern no keys and have no effects, and checks the
    /// others. So none can meet a limit after the commit. Returns None for each that must still run.
    async fn run_before_commit(
        &mut self,
        call: &Call,
        invocations: &[Invocation<'_>],
        memory: &mut TransactionMemory,
    ) -> Result<Vec<Option<Value>>, Error> {
        let mut replies = Vec::with_capacity(invocations.len());
        let mut bytes = 0;
        let mut tracking = self.tracking.as_ref().map(|tracking| tracking.options.clone());
        let mut slice = TimeSlice::begin();
        let began = Instant::now();
        for &invocation in invocations {
            if began.elapsed() > Duration::from_millis(TIMEOUT_DEFAULT_MS / 2) {
                return Err(Refusal::limit("the commands without keys may run for 5 seconds").of_transaction());
            }
            let Invocation { command, arguments } = invocation;
            let tried = match command.name {
                "PUBLISH" | "SPUBLISH" => hub::check_published(&arguments[0], &arguments[1]).map(|()| Value::Null),
                "AUTH" => Ok(Value::OK),
                "CLIENT" if ["SETNAME", "SETINFO"].iter().any(|name| is(&arguments[0], name)) => Ok(Value::OK),
                "CLIENT" if is(&arguments[0], "TRACKING") => {
                    Options::parse(&arguments[1..], tracking.as_ref()).map(|options| {
                        tracking = options;
                        Value::OK
                    })
                }
                // `CACHING YES` must precede the reads. `NO` must not hide those before it, so it comes too late for all.
                "CLIENT" if is(&arguments[0], "CACHING") && arguments[1..].iter().any(|word| is(word, "NO")) => {
                    Ok(Value::OK)
                }
                _ => self.run_command(call, invocation).await,
            };
            let reply = match tried {
                Err(refusal) if refusal.is_limit() => return Err(refusal.of_transaction()),
                reply => Value::from(reply),
            };
            bytes += reply.bytes();
            call.check_reply_size(bytes)?;
            memory.grow(call.client(), reply.bytes()).await?;
            // The replies to `CLIENT` depend on the commands before it.
            let must_run = matches!(command.name, "PUBLISH" | "SPUBLISH" | "AUTH" | "CLIENT");
            replies.push((!must_run).then_some(reply));
            slice.yield_if_used().await;
        }
        Ok(replies)
    }
}

/// Returns the version of each key, or 0. If another node must answer, keys with large values are read in
/// parts, which is as good as watching them one after the other.
async fn versions_of(call: &Call, bucket: &BucketName, keys: &[Key]) -> Result<Vec<Version>, Error> {
    let mut versions = Vec::with_capacity(keys.len());
    let mut part_len = keys.len();
    while versions.len() < keys.len() {
        let part = keys[versions.len()..].iter().take(part_len).cloned().collect();
        match kv::outlines(call, bucket.clone(), part).await {
            Err(Error::InvalidArgument(_)) if part_len > 1 => part_len /= 2,
            Err(error) if is_unwritten(bucket, &error) => versions.resize(keys.len(), Version(0)),
            entries => {
                versions.extend(entries?.into_iter().map(|entry| entry.map_or(Version(0), |entry| entry.version)));
            }
        }
    }
    Ok(versions)
}
