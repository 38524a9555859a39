//! `MULTI` and `WATCH`: commands that wait for `EXEC`, and the versions of keys that it compares.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use drey_core::Version;
use drey_core::limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX, GET_MANY_KEYS_MAX};
use drey_core::name::{BucketName, Key};
use drey_service::Client;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::budgets::transaction::TransactionMemory;
use drey_service::budgets::{Held, Resource};

use super::request::ARGUMENT_BYTES;
use super::subscriptions;
use crate::commands::{Action, Command, Invocation, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// The maximum size of the watched keys.
const WATCHED_BYTES_MAX: usize = 2 << 20;

/// Watched keys hold no memory of the node's budget until they take this much.
const FREE_BYTES_MAX: usize = 32 << 10;

/// Returns the memory of a string, with the copy of it that `EXEC` sends.
fn memory_of(string: &Bytes) -> usize {
    2 * string.len() + ARGUMENT_BYTES
}

/// The commands since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// Whether a command was invalid. Then none of the commands will run.
    pub is_broken: bool,
    /// Whether it has the commands of several `MULTI` blocks.
    pub is_merged: bool,
    commands: Vec<(&'static Command, Vec<Bytes>)>,
    bytes: usize,
    pub memory: TransactionMemory,
}

impl Transaction {
    /// Adds a command.
    pub(crate) async fn queue(&mut self, client: &Rc<Client>, invocation: Invocation<'_>) -> Result<Value, Refusal> {
        let queued = self.try_queue(client, invocation).await;
        self.is_broken |= queued.is_err();
        if self.is_broken {
            // None of them will run.
            (self.commands, self.memory) = Default::default();
        }
        queued.map(|()| Value::Simple("QUEUED"))
    }

    async fn try_queue(
        &mut self,
        client: &Rc<Client>,
        Invocation { command, arguments }: Invocation<'_>,
    ) -> Result<(), Refusal> {
        const NOT_ALLOWED: [&str; 11] = [
            "SELECT",
            "SCAN",
            "KEYS",
            "RANDOMKEY",
            "DBSIZE",
            "FLUSHDB",
            "FLUSHALL",
            "HELLO",
            "SCRIPT",
            "FUNCTION",
            "MOVE",
        ];
        let has_effects_at_once = matches!(command.name, "CLIENT" | "ACL")
            && ["KILL", "UNBLOCK", "REPLY", "SETUSER", "DELUSER"].iter().any(|name| is(&arguments[0], name));
        if NOT_ALLOWED.contains(&command.name) || has_effects_at_once || subscriptions::is_about(command) {
            let name = command.name;
            return Err(Refusal::error(format_args!(
                "{name} is not possible inside MULTI, which is about keys of one bucket"
            )));
        }
        self.bytes += arguments.iter().map(|argument| argument.len() + size_of::<Bytes>()).sum::<usize>();
        let bytes_max = (client.limits().call_request_bytes.max() as usize).max(USUAL_BYTES_MAX);
        if self.commands.len() >= BATCH_OPS_MAX || self.bytes > bytes_max {
            return Err(Refusal::error(format_args!(
                "the transaction is too large: the maximum is {BATCH_OPS_MAX} commands and {} bytes",
                bytes_max.min(BATCH_BYTES_MAX)
            )));
        }
        // A command without arguments still takes a place in several lists.
        self.memory.grow(client, ARGUMENT_BYTES + arguments.iter().map(memory_of).sum::<usize>()).await?;
        // Copy the arguments, because the buffer in which they arrived is much larger.
        let copies = arguments.iter().map(|argument| Bytes::copy_from_slice(argument)).collect();
        self.commands.push((command, copies));
        Ok(())
    }

    /// Returns whether its copies would take much memory.
    pub(crate) fn is_large(&self) -> bool {
        self.bytes > USUAL_BYTES_MAX
    }

    /// Frees the arguments of the commands on keys.
    pub(crate) fn forget_arguments(&mut self) {
        let on_keys = self.commands.iter_mut().filter(|(command, _)| !matches!(command.action, Action::Session));
        on_keys.for_each(|(_, arguments)| *arguments = Vec::new());
    }

    /// The commands, in order.
    pub(crate) fn invocations(&self) -> Vec<Invocation<'_>> {
        self.commands.iter().map(|(command, arguments)| Invocation { command, arguments }).collect()
    }
}

/// A key that `EXEC` compares.
#[derive(Debug)]
pub(crate) struct WatchedKey {
    pub key: Key,
    /// Its version at `WATCH`, or 0 if it did not exist.
    pub version: Version,
    /// In the second case, what the executor has given it, or 0.
    pub mark: u64,
}

/// Keys that `EXEC` compares, with their versions.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    bucket: Option<BucketName>,
    keys: Vec<WatchedKey>,
    /// The same keys, to find them.
    names: BTreeSet<Key>,
    bytes: usize,
    memory_bytes: usize,
    memory: Option<Held>,
    /// Whether a `WATCH` has failed, so that `EXEC` lacks one of its guards.
    has_failed: bool,
}

impl Watched {
    /// Returns whether the next `EXEC` has no condition.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.has_failed
    }

    /// Makes the next `EXEC` fail.
    pub(crate) fn fail(&mut self) {
        *self = Watched { has_failed: true, ..Watched::default() };
    }

    /// Fails if a connection cannot watch so many keys.
    pub(crate) fn check_count(keys: usize) -> Result<(), Refusal> {
        if keys <= GET_MANY_KEYS_MAX { Ok(()) } else { Err(too_many_watched()) }
    }

    /// Returns the keys that `EXEC` must compare in this bucket.
    pub(crate) fn for_exec(&self, bucket: &BucketName) -> Result<&[WatchedKey], Refusal> {
        if self.has_failed {
            return Err(Refusal::new("EXECABORT Transaction discarded because WATCH has failed."));
        }
        self.check_bucket(bucket).map(|()| &self.keys[..])
    }

    /// Adds keys with their versions. Keys that are already watched keep their
    /// version.
    pub(crate) fn add(
        &mut self,
        client: &Client,
        bucket: &BucketName,
        found: impl Iterator<Item = WatchedKey>,
    ) -> Result<(), Refusal> {
        self.check_bucket(bucket)?;
        self.bucket = Some(bucket.clone());
        for WatchedKey { key, version, mark } in found {
            // Copy the key, because the buffer in which it arrived is much larger.
            let key = Key::new(Bytes::copy_from_slice(key.as_bytes()))?;
            if self.names.insert(key.clone()) {
                self.memory_bytes += memory_of(key.as_bytes());
                if self.memory_bytes > FREE_BYTES_MAX {
                    self.memory
                        .get_or_insert_with(|| client.hold_nothing(Resource::HeldBytes))
                        .grow_to(self.memory_bytes)?;
                }
                self.bytes += key.as_bytes().len();
                self.keys.push(WatchedKey { key, version, mark });
            }
        }
        if self.bytes > WATCHED_BYTES_MAX { Err(too_many_watched()) } else { Watched::check_count(self.keys.len()) }
    }

    /// Fails if the watched keys are in another bucket.
    fn check_bucket(&self, bucket: &BucketName) -> Result<(), Refusal> {
        match &self.bucket {
            Some(watched) if watched != bucket => Err(Refusal::limit(format_args!(
                "the watched keys are in bucket \"{watched}\", and not in \"{bucket}\""
            ))),
            _ => Ok(()),
        }
    }
}

fn too_many_watched() -> Refusal {
    Refusal::limit(format_args!(
        "more than {GET_MANY_KEYS_MAX} keys or {WATCHED_BYTES_MAX} bytes are watched: none is now"
    ))
}
