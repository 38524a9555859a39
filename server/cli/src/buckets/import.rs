//! `drey import`: writes the rows of a file to a bucket. It sends several batches at the same time.
//!
//! If a key occurs more than once, its last row wins. Therefore no two pending batches have a key
//! in common.

use std::cell::Cell;
use std::collections::{HashSet, VecDeque};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::Args;
use drey_client::proto::{BatchResponse, PutOp, op::Op};
use drey_client::{Batch, Bucket, Code, Error};
use drey_service::text::numbers::{format_count, format_quantity};
use flate2::read::MultiGzDecoder;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use xxhash_rust::xxh3::xxh3_64;

use super::checkpoint;
use super::rows::{Row, RowFormat, Rows, is_gzip};
use crate::keys::key_path::BUCKET_DEFAULT;
use crate::output::progress::Progress;
use crate::output::shell_word;
use crate::{Context, Exit, Failure};

/// The limits of one batch: the number of rows, and the approximate number of bytes.
const BATCH_ROWS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The most pending batches.
const PENDING_MAX: usize = 8;

/// How often the progress is saved.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// The shortest timeout of a batch. A batch waits for those before it, so a short `--timeout` would
/// fail.
const TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// Arguments of `drey import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The bucket [default: default]
    bucket: Option<String>,
    /// File to read; - means stdin
    file: PathBuf,
    /// Format of the file [default: csv if its name ends so, with or without .gz, else json]
    #[arg(long, value_enum)]
    format: Option<RowFormat>,
    /// Continue where an interrupted import of this file stopped
    ///
    /// drey notes its progress in FILE.progress every second, and removes that file at the end.
    /// Without such a file, the import starts at the beginning.
    #[arg(long)]
    resume: bool,
}

/// The progress of an import.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Checkpoint {
    bucket: String,
    /// The number of rows that are in the cluster. They are the first ones of the file.
    rows: u64,
    /// The size and the modification time of the file, to recognize it.
    bytes: u64,
    modified_ms: u64,
}

/// The input file, with the number of bytes that were read.
struct Input {
    data: Box<dyn Read>,
    /// The size and the modification time; none for a pipe.
    file: Option<(u64, u64)>,
    bytes_read: Rc<Cell<u64>>,
}

pub(crate) async fn import(context: &mut Context, args: ImportArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Imported<'a> {
        bucket: &'a str,
        rows: u64,
    }
    let name = args.bucket.unwrap_or_else(|| BUCKET_DEFAULT.to_owned());
    let path = args.file;
    let input = open(&path)?;
    let mut state = Checkpoint { bucket: name.clone(), rows: 0, bytes: 0, modified_ms: 0 };
    (state.bytes, state.modified_ms) = input.file.unwrap_or_default();
    // A pipe cannot be read again, so it has no checkpoint.
    let is_resumable = input.file.is_some();
    if args.resume {
        state.rows = rows_done(&path, &state, is_resumable)?;
    }
    let invalid = |why: String| {
        let what = format!("cannot import {}", path.display());
        Failure::usage(&what, &why, "drey import --help")
    };
    let format = args.format.unwrap_or_else(|| RowFormat::of(&path));
    let mut rows = Rows::new(format, input.data).map_err(invalid)?;
    for _ in 0..state.rows {
        rows.next().map_err(invalid)?;
    }

    let progress = Progress::new(true, input.file.map(|(bytes, _)| bytes), "rows", state.rows);
    progress.skip_bytes(input.bytes_read.get());
    let client = context.client.with_timeout(context.client.timeout().max(TIMEOUT_MIN));
    let mut batches = Batches::new(client.bucket(&name), state.rows);
    let started = Instant::now();
    let mut saved = started;
    let outcome = loop {
        let (batch, end) = match next_batch(&mut rows) {
            Ok(batch) if batch.is_empty() => break batches.finish().await.map_err(|error| (error, None)),
            Ok(batch) => (batch, None),
            Err((batch, why)) => (batch, Some(why)),
        };
        let mut sent = batches.send(batch).await;
        if end.is_some() && sent.is_ok() {
            sent = batches.finish().await;
        }
        match (sent, end) {
            (Err(error), _) => break Err((error, None)),
            (Ok(()), Some(why)) => break Err((Error::new(Code::InvalidArgument, why.clone()), Some(why))),
            (Ok(()), None) => {}
        }
        progress.set_bytes(input.bytes_read.get());
        progress.set(batches.rows_done);
        if is_resumable && saved.elapsed() >= SAVE_EVERY {
            checkpoint::save(&path, &Checkpoint { rows: batches.rows_done, ..state.clone() })?;
            saved = Instant::now();
        }
    };
    drop(progress);
    let done = batches.rows_done;
    match outcome {
        Ok(()) => {
            if is_resumable {
                checkpoint::remove(&path)?;
            }
            if context.output.is_json() {
                context.output.json(&Imported { bucket: &name, rows: done })?;
            } else {
                let seconds = started.elapsed().as_secs_f64();
                let rate = format_count(((done - state.rows) as f64 / seconds.max(0.001)) as u64);
                let rows = format_quantity(done, "row");
                context.output.line(&format!("imported {rows} into bucket `{name}` in {seconds:.1}s ({rate}/s)"))?;
            }
            Ok(())
        }
        Err((_, Some(why))) => {
            let why = format!("{why}\nimported {} before it", format_quantity(done, "row"));
            Err(invalid(why))
        }
        Err((error, None)) => {
            if is_resumable && done > 0 {
                checkpoint::save(&path, &Checkpoint { rows: done, ..state })?;
            }
            Err(failed(context, &name, &path, (done, is_resumable), &error))
        }
    }
}

fn failed(context: &Context, bucket: &str, path: &Path, (done, is_resumable): (u64, bool), error: &Error) -> Failure {
    let bucket_word = shell_word(bucket.as_bytes(), "BUCKET");
    if error.code == Code::BucketNotFound {
        let what = format!("bucket `{bucket}` does not exist");
        let next = context.suggest(&format!("create {bucket_word}"));
        return Failure::new(Exit::NotFound, what, "an import needs its bucket", next);
    }
    let what = format!("the import into bucket `{bucket}` stopped after {}", format_quantity(done, "row"));
    Failure::of_call(what, error, |code| {
        if is_resumable {
            let file = shell_word(path.as_os_str().as_encoded_bytes(), "FILE");
            context.suggest(&format!("import {bucket_word} {file} --resume"))
        } else {
            context.suggest_for(code)
        }
    })
}

/// Returns how many rows of this file an interrupted import has written.
fn rows_done(path: &Path, state: &Checkpoint, is_resumable: bool) -> Result<u64, Failure> {
    let refused = |why: &str| {
        let what = format!("cannot continue the import of {}", path.display());
        Err(Failure::usage(&what, why, "the same command without --resume"))
    };
    if !is_resumable {
        return refused("only a file can be read again, no pipe");
    }
    match checkpoint::load::<Checkpoint>(path)? {
        None => Ok(0),
        Some(before) if before.bucket != state.bucket => refused(&format!("it was into bucket `{}`", before.bucket)),
        Some(before) if (before.bytes, before.modified_ms) != (state.bytes, state.modified_ms) => {
            refused("the file was changed since")
        }
        Some(before) => Ok(before.rows),
    }
}

fn open(path: &Path) -> Result<Input, Failure> {
    let bytes_read = Rc::new(Cell::new(0));
    if path.as_os_str() == "-" {
        return Ok(Input { data: Box::new(io::stdin()), file: None, bytes_read });
    }
    let failed = |error: io::Error| {
        let what = format!("cannot read {}", path.display());
        Failure::new(Exit::Usage, what, error.to_string(), "drey import --help")
    };
    let file = File::open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    let modified_ms = u64::try_from(modified.as_millis()).unwrap_or_default();
    let counted = Counted { file, bytes: Rc::clone(&bytes_read) };
    let data: Box<dyn Read> = if is_gzip(path) { Box::new(MultiGzDecoder::new(counted)) } else { Box::new(counted) };
    Ok(Input { data, file: metadata.is_file().then_some((metadata.len(), modified_ms)), bytes_read })
}

/// A file that counts the bytes that are read.
struct Counted {
    file: File,
    bytes: Rc<Cell<u64>>,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.bytes.set(self.bytes.get() + read as u64);
        Ok(read)
    }
}

/// Reads the next batch, which is empty at the end of the file. An error comes with the valid rows
/// before it.
fn next_batch(rows: &mut Rows) -> Result<Vec<Row>, (Vec<Row>, String)> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < BATCH_ROWS_MAX && bytes < BATCH_BYTES_MAX {
        match rows.next() {
            Ok(Some(row)) => {
                bytes += row.key.len() + row.value.len();
                batch.push(row);
            }
            Ok(None) => break,
            Err(why) => return Err((batch, why)),
        }
    }
    Ok(batch)
}

/// The pending batches, oldest first.
struct Batches {
    bucket: Bucket,
    pending: VecDeque<PendingBatch>,
    /// The hashes of all keys in pending batches.
    keys: HashSet<u64>,
    /// The number of rows that are in the cluster.
    rows_done: u64,
}

struct PendingBatch {
    reply: JoinHandle<Result<BatchResponse, Error>>,
    keys: Vec<u64>,
    rows: u64,
}

impl Batches {
    fn new(bucket: Bucket, rows_done: u64) -> Batches {
        Batches { bucket, pending: VecDeque::new(), keys: HashSet::new(), rows_done }
    }

    async fn send(&mut self, rows: Vec<Row>) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        let keys: Vec<u64> = rows.iter().map(|row| xxh3_64(&row.key)).collect();
        if keys.iter().any(|key| self.keys.contains(key)) {
            self.finish().await?;
        }
        while self.pending.len() >= PENDING_MAX {
            self.receive().await?;
        }
        self.keys.extend(&keys);
        let count = rows.len() as u64;
        let put = |Row { key, value, ttl_ms }| Op::Put(PutOp { key, value, ttl_ms, keep_ttl: false });
        let batch = rows.into_iter().fold(Batch::new(), |batch, row| batch.op(put(row)));
        let bucket = self.bucket.clone();
        let reply = tokio::spawn(async move { bucket.batch(batch).await });
        self.pending.push_back(PendingBatch { reply, keys, rows: count });
        // Let the task send the batch before the next rows are read.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Waits until the oldest batch is written.
    async fn receive(&mut self) -> Result<(), Error> {
        let Some(batch) = self.pending.pop_front() else { return Ok(()) };
        batch.reply.await.map_err(|error| Error::new(Code::Internal, error.to_string()))??;
        for key in &batch.keys {
            self.keys.remove(key);
        }
        self.rows_done += batch.rows;
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), Error> {
        while !self.pending.is_empty() {
            self.receive().await?;
        }
        Ok(())
    }
}
