//! `SYNC`, as `redis-cli --rdb` sends it: an RDB file with the buckets that `SELECT` finds by a number.
//!
//! The file is first written to the data directory, without a name. Its version and its size must be known before its
//! first byte, and a slow client must not hold a view of the store.

use std::fs::File;
use std::io::{BufWriter, Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::KeyRange;
use drey_core::operation::{Entry, ReadMode};
use drey_core::system::Permission;
use drey_node::runtime;
use drey_rdb::{Dialect, FileWriter, ValueWriter};
use drey_service::keys::described::name_filled_buckets;
use drey_service::keys::scan::scan_elements;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use futures_lite::StreamExt;
use tempfile::SpooledTempFile;

use super::output::Connection;
use crate::commands::is;
use crate::databases::{all_after, first_of, is_unwritten};
use crate::node_state::NodeState;
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};

const CHUNK_BYTES: usize = 256 << 10;
/// A larger collection waits in a file of its own until it is complete.
const HELD_BYTES_MAX: usize = 1 << 20;
/// How often the free disk space is checked, and the client gets an empty line.
const CHECK_EVERY: Duration = Duration::from_millis(250);
const NO_REPLICAS: &str = "the nodes replicate by themselves, and SYNC only serves `redis-cli --rdb`";

/// A node makes one dump at a time.
struct Turn(Arc<NodeState>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.is_dumping.store(false, Relaxed);
    }
}

/// A file that is being written.
struct Dump {
    directory: PathBuf,
    dialect: Dialect,
    file: FileWriter<BufWriter<File>>,
    database: Option<u64>,
    collection: Option<ValueWriter<SpooledTempFile>>,
}

/// `REPLCONF`, with the options that `redis-cli --rdb` sends.
pub(super) fn configure(arguments: &[Bytes]) -> Result<Value, Refusal> {
    match arguments.iter().step_by(2).all(|option| is(option, "capa") || is(option, "rdb-only")) {
        true => Ok(Value::OK),
        false => Err(no_replicas()),
    }
}

pub(super) fn no_replicas() -> Refusal {
    Refusal::unsupported("replicas of Redis", NO_REPLICAS)
}

/// An error comes before the file's first byte. After a later one, the client gets fewer bytes than were announced.
pub(super) async fn send(call: &Call, connection: &Connection) -> Result<(), Refusal> {
    for bucket in all_after(&first_of(call)) {
        call.require(Permission::Read, &bucket, "sync")?;
    }
    call.audit_export("sync", &first_of(call));
    if connection.shared.is_dumping.swap(true, Relaxed) {
        return Err(Error::Overloaded("this node is already making a dump: try again later".to_owned()).into());
    }
    let _turn = Turn(Arc::clone(&connection.shared));
    let (mut file, mut left_bytes) = match write(call, connection, Dialect::Redis72).await? {
        Err(drey_rdb::Error::ExpiringFields) => write(call, connection, Dialect::Valkey9).await?,
        written => written,
    }
    .map_err(|error| Refusal::limit(format_args!("cannot write the dump: {error}")))?;
    push(call, connection, format!("${left_bytes}\r\n").into());
    while left_bytes > 0 {
        let part = call.new_part(TIMEOUT_DEFAULT_MS);
        let bytes = left_bytes.min(CHUNK_BYTES as u64);
        let read = move || {
            let mut chunk = vec![0; bytes as usize];
            file.read_exact(&mut chunk).map(|()| (file, chunk))
        };
        let reserved = part.reserve_part(CHUNK_BYTES).await;
        let Ok(Ok((rest, chunk))) = reserved.and(off_executor(call, read).await) else { break };
        file = rest;
        left_bytes -= bytes;
        push(&part, connection, chunk.into());
        connection.wait_until_sent().await;
    }
    Ok(())
}

fn push(call: &Call, connection: &Connection, bytes: Bytes) {
    connection.push(call, Protocol::Resp2, [&Value::Encoded(bytes)]);
}

async fn off_executor<T: Send + 'static>(call: &Call, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    call.backend().node().compute(call.owner(), work).await
}

/// Returns the file at its start, and its size.
async fn write(
    call: &Call,
    connection: &Connection,
    dialect: Dialect,
) -> Result<Result<(File, u64), drey_rdb::Error>, Refusal> {
    let node = call.backend().node();
    let directory = drey_node::node::instruments::data_directory(node).unwrap_or_else(std::env::temp_dir);
    #[cfg(feature = "scripts")]
    let libraries = super::functions::of_all_databases(call).await?;
    #[cfg(not(feature = "scripts"))]
    let libraries = Vec::new();
    let mut dump = off_executor(call, move || Dump::begin(directory, dialect, &libraries)).await?;
    let mut checked_at = Instant::now();
    let databases = all_after(&first_of(call));
    for (number, bucket) in (0..).zip(databases.clone()) {
        let mut pages = scan_elements(call, bucket.clone(), ReadMode::Linearizable, KeyRange::default(), 0).await?;
        while dump.is_ok()
            && let Some(page) = pages.next().await
        {
            let (page, _reservation) = match page {
                Err(error) if is_unwritten(&bucket, &error) => break,
                page => page?,
            };
            let now_ms = runtime::now().wall_ms;
            dump = off_executor(call, move || dump?.add(number, page.entries, now_ms)).await?;
            if checked_at.elapsed() > CHECK_EVERY {
                checked_at = Instant::now();
                push(call, connection, Bytes::from_static(b"\n"));
                let (space, _) = node.status().await?.disk_space;
                if space.free_bytes / 3 < space.reserve_bytes {
                    return Err(Refusal::limit("the node's disk has no room for the dump: use `drey export dump.rdb`"));
                }
            }
        }
    }
    let is_empty = dump.as_ref().is_ok_and(|dump| dump.database.is_none());
    if is_empty {
        let states = drey_node::calls::states::among(node, &databases).await?;
        if let Some(state) = states.values().find(|state| state.import.is_some()) {
            let bucket = &state.info.name;
            return Err(Refusal::error(format_args!(
                "the dump would be empty: bucket {bucket} is importing, and has no keys yet"
            )));
        }
    }
    if is_empty && let Some(others) = name_filled_buckets(call).await? {
        return Err(Refusal::error(format_args!(
            "the dump would be empty: the numbered databases have no keys, but other buckets have ({others}). `drey \
             backup save` saves all of them, and `drey export BUCKET dump.rdb` writes one as an RDB file"
        )));
    }
    Ok(off_executor(call, move || dump?.finish()).await?)
}

impl Dump {
    fn begin(directory: PathBuf, dialect: Dialect, libraries: &[Bytes]) -> Result<Dump, drey_rdb::Error> {
        let mut file =
            FileWriter::new(BufWriter::with_capacity(CHUNK_BYTES, tempfile::tempfile_in(&directory)?), dialect);
        libraries.iter().try_for_each(|code| file.library(code))?;
        Ok(Dump { directory, dialect, file, database: None, collection: None })
    }

    fn add(mut self, database: u64, entries: Vec<Entry>, now_ms: u64) -> Result<Dump, drey_rdb::Error> {
        let expiry = |ttl_ms: Option<u64>| ttl_ms.map(|ttl_ms| now_ms + ttl_ms);
        for entry in entries {
            if self.database.replace(database) != Some(database) {
                self.file.database(database)?;
            }
            let Some(part) = entry.collection_part() else {
                self.file.string(&entry.key, &entry.value, expiry(entry.ttl_ms))?;
                continue;
            };
            let body = || SpooledTempFile::new_in(HELD_BYTES_MAX, &self.directory);
            let mut value =
                self.collection.take().unwrap_or_else(|| ValueWriter::new(part.summary.kind, self.dialect, body()));
            value.add(&part.elements, part.more, now_ms)?;
            match part.more {
                true => self.collection = Some(value),
                false => self.file.collection(part.key.as_bytes(), value, expiry(part.ttl_ms))?,
            }
        }
        Ok(self)
    }

    fn finish(self) -> Result<(File, u64), drey_rdb::Error> {
        let mut file = self.file.finish()?.into_inner().map_err(std::io::IntoInnerError::into_error)?;
        let bytes = file.stream_position()?;
        file.rewind()?;
        Ok((file, bytes))
    }
}
