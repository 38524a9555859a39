//! Tests of the whole state machine: its codecs, and the effects of applied entries. `model` is a
//! simple implementation that the state machine must agree with.

/// Does not compile unless the patterns name all kinds, and fails unless each has a value.
macro_rules! assert_all_kinds {
    ($values:expr, $($kind:pat),+ $(,)? $(=> except $other:pat)?) => {
        for value in &$values {
            match value {
                $($kind)|+ => {}
                $($other => {})?
            }
        }
        $(assert!($values.iter().any(|value| matches!(value, $kind)), "no entry has {}", stringify!($kind));)+
    };
}

mod applying;
mod codecs;
mod corrections;
mod delete_range;
mod expiry;
mod idempotency;
mod imports;
mod leases;
mod limits;
mod memory;
mod model;
mod policies;
mod protection;
mod sessions;
mod sizes;
mod spilled_pages;
mod spills;
mod store_check;
mod strategies;
mod tenants;

use bytes::Bytes;
use drey_types::error::Error;
use drey_types::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_BUFFERS};
use drey_types::name::{BucketName, Key};
use drey_types::operation::keyspace::KeyspaceWrite;
use drey_types::operation::{BatchOp, Command, Condition, Reply, Write};
use drey_types::store::{MemoryStore, Store};
use drey_types::{GroupId, LogIndex, Term};

use crate::Machine;
use crate::apply::Committed;
use crate::entry::{EntryBuilder, Stamp};

/// The only group besides the system group, so that it has every bucket.
const GROUP: GroupId = GroupId(1);
const GROUPS: u32 = 1;

/// The formats before and since the bounds.
const FORMATS: [u16; 2] = [FORMAT_WITH_BUFFERS, FORMAT_WITH_BOUNDS];

fn name(name: &str) -> BucketName {
    BucketName::new(name.to_owned()).unwrap()
}

fn key(key: &str) -> Key {
    Key::new(key.to_owned()).unwrap()
}

fn command(bucket: &str, write: Write) -> Command {
    Command { bucket: name(bucket), id: None, write }
}

fn put(bucket: &str, at: &str, value: &str) -> Command {
    put_if(bucket, at, value, None)
}

fn put_if(bucket: &str, at: &str, value: &str, condition: Option<Condition>) -> Command {
    let value = Bytes::from(value.to_owned());
    command(bucket, Write::Put { key: key(at), value, ttl_ms: None, condition, return_previous: true })
}

fn create(bucket: &str) -> Command {
    let write = Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: false, created_ms: 5 };
    command(bucket, write)
}

fn drop_bucket(bucket: &str) -> Command {
    command(bucket, Write::DropBucket { created_version: None })
}

fn put_bytes(bucket: &str, at: &str, len: usize) -> Command {
    command(
        bucket,
        Write::Put { key: key(at), value: vec![7; len].into(), ttl_ms: None, condition: None, return_previous: false },
    )
}

fn batch(bucket: &str, ops: impl IntoIterator<Item = BatchOp>) -> Command {
    command(bucket, Write::Batch { ops: ops.into_iter().collect() })
}

fn extended(bucket: &str, write: Write) -> Command {
    command(bucket, write.checked().unwrap())
}

fn of_keyspace(bucket: &str, write: KeyspaceWrite) -> Command {
    extended(bucket, Write::Keyspace(write))
}

fn create_with_history(bucket: &str, max_bytes: Option<u64>, keep_ms: u64) -> Command {
    let write =
        Write::CreateWithHistory { default_ttl_ms: None, max_bytes, if_not_exists: false, created_ms: 5, keep_ms };
    extended(bucket, write)
}

fn entry(index: u64, commands: &[Command]) -> Committed {
    stamped(index, 0, commands)
}

fn stamped(index: u64, clock_ms: u64, commands: &[Command]) -> Committed {
    built(EntryBuilder::new(), index, clock_ms, commands)
}

fn built(mut builder: EntryBuilder, index: u64, clock_ms: u64, commands: &[Command]) -> Committed {
    let stamp = Stamp { clock_ms, ..Stamp::default() };
    for command in commands {
        builder.push(command);
    }
    Committed {
        index: LogIndex(index),
        term: Term(1),
        commands: builder.finish(0, stamp).into(),
        wants_replies: true,
        configuration: None,
    }
}

/// A state machine with its store.
#[derive(Clone)]
struct Replica {
    store: MemoryStore,
    machine: Machine,
    /// The format of its cluster.
    format: u16,
}

impl Replica {
    fn new() -> Replica {
        Replica::of_format(FORMAT_WITH_BUFFERS)
    }

    fn of_format(format: u16) -> Replica {
        let store = MemoryStore::new();
        let machine = Machine::load(&store, GROUP, GROUPS).unwrap();
        Replica { store, machine, format }
    }

    fn apply(&mut self, entries: &[Committed]) -> Vec<Result<Reply, Error>> {
        let (writes, replies) = self.machine.apply_in_memory(&self.store, entries).unwrap();
        self.store.write(writes).unwrap();
        replies.into_iter().flat_map(|(_, replies)| replies).collect()
    }

    /// Applies one more entry.
    fn run(&mut self, commands: &[Command]) -> Vec<Result<Reply, Error>> {
        self.run_at(0, commands)
    }

    /// Applies one more entry with this stamp.
    fn run_at(&mut self, clock_ms: u64, commands: &[Command]) -> Vec<Result<Reply, Error>> {
        let index = self.machine.applied().0 + 1;
        self.apply(&[built(EntryBuilder::new().in_cluster_of(self.format), index, clock_ms, commands)])
    }

    fn run_one(&mut self, command: Command) -> Result<Reply, Error> {
        self.run(&[command]).remove(0)
    }

    /// Checks that a restart would change nothing.
    fn assert_stored(&self) {
        assert_eq!(self.machine.differs_from_store(&self.store), Ok(None));
    }

    fn purge_all(&mut self, limit: usize) -> usize {
        let mut steps = 0;
        while self.machine.needs_purge() {
            let writes = self.machine.purge(&self.store, limit, None).unwrap();
            assert!(writes.changes.len() <= limit + 1, "a purge keeps its limit");
            self.store.write(writes).unwrap();
            steps += 1;
        }
        steps
    }
}
