//! `drey export`: writes a bucket to a file, in the order of the keys.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use drey_client::{Code, Error, Scan};
use drey_core::archive;
use drey_core::name::BucketName;
use drey_io::private_files;
use drey_service::json;
use drey_service::text::numbers::{format_count, format_quantity};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use super::checkpoint;
use super::export_format::{RowFormat, is_gzip};
use crate::keys::key_path::implied_bucket;
use crate::output::progress::Progress;
use crate::output::shell_word;
use crate::{Context, Exit, Failure};

/// How often the progress is saved. Before that, the file is synced to disk.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// Arguments of `drey export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// The bucket [default: default]
    bucket: Option<String>,
    /// File to write; - means stdout
    file: PathBuf,
    /// Format of the file [default: csv if its name ends so, with or without .gz, else json]
    #[arg(long, value_enum)]
    format: Option<RowFormat>,
    /// Continue where an interrupted export to this file stopped
    ///
    /// drey notes its progress in FILE.progress every few seconds, and removes that file at the
    /// end. Without such a file, the export starts at the beginning. The rest comes from a newer
    /// snapshot.
    #[arg(long)]
    resume: bool,
}

/// The progress of an export.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Checkpoint {
    bucket: String,
    rows: u64,
    /// The size of the file up to the last complete row.
    bytes: u64,
    last_key: json::Bytes,
}

pub(crate) async fn export(context: &mut Context, args: ExportArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Exported<'a> {
        bucket: &'a str,
        rows: u64,
    }
    refuse_surprises(context, &args).await?;
    let name = args.bucket.unwrap_or_else(|| implied_bucket().to_owned());
    let path = args.file;
    let is_stdout = path.as_os_str() == "-";
    let format = args.format.unwrap_or_else(|| RowFormat::of(&path));
    let before = if args.resume && !is_stdout { checkpoint::load::<Checkpoint>(&path)? } else { None };
    if let Some(before) = before.as_ref().filter(|before| before.bucket != name) {
        let what = format!("cannot continue the export to {}", path.display());
        let why = format!("it was of bucket `{}`", before.bucket);
        return Err(Failure::usage(&what, &why, "the same command without --resume"));
    }
    // An earlier export must not give way to one that cannot succeed.
    if format == RowFormat::Csv
        && path.is_file()
        && has_collections(context, &name).await.map_err(|error| failed(context, &name, &path, None, &error))?
    {
        return Err(not_for_csv(context, &name, format!("cannot export bucket `{name}`")));
    }
    let mut scan = Scan::all().elements();
    if let Some(before) = &before {
        scan = scan.start([&before.last_key.0[..], b"\0"].concat());
    }
    // Start the scan before the file is opened: the bucket may not exist.
    let stream = context.client.bucket(&name).scan(scan).await;
    let mut stream = stream.map_err(|error| failed(context, &name, &path, None, &error))?;

    let cannot_write = |error: io::Error| Failure::local(&format!("cannot write {}", path.display()), &error);
    let mut state = before.unwrap_or_else(|| Checkpoint { bucket: name.clone(), ..Checkpoint::default() });
    let mut target = Target::open(&path, state.bytes).map_err(cannot_write)?;
    if state.bytes == 0 {
        target.write(format.header()).map_err(cannot_write)?;
    }
    let is_shown = !(is_stdout && io::stdout().is_terminal());
    let progress = Progress::new(is_shown, None, "rows", state.rows);
    let started = Instant::now();
    let (mut saved, rows_before) = (started, state.rows);
    let outcome = loop {
        let chunk = match stream.next_chunk().await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };
        if format == RowFormat::Csv && !chunk.parts.is_empty() {
            return Err(not_for_csv(context, &name, format!("the export of bucket `{name}` is incomplete")));
        }
        state.rows += (chunk.entries.len() + chunk.parts.iter().filter(|part| !part.more).count()) as u64;
        target.write(&format.chunk_lines(chunk)?).map_err(cannot_write)?;
        state.last_key = stream.last_key().cloned().map_or(state.last_key, json::Bytes);
        progress.set(state.rows);
        if !is_stdout && saved.elapsed() >= SAVE_EVERY {
            state.bytes = target.complete().and_then(|bytes| target.sync().map(|()| bytes)).map_err(cannot_write)?;
            checkpoint::save(&path, &state)?;
            saved = Instant::now();
        }
    };
    drop(progress);
    state.bytes = target.complete().map_err(cannot_write)?;
    if let Err(error) = outcome {
        if !is_stdout && state.rows > 0 {
            checkpoint::save(&path, &state)?;
        }
        return Err(failed(context, &name, &path, Some(state.rows), &error));
    }
    if is_stdout {
        return Ok(());
    }
    checkpoint::remove(&path)?;
    if context.output.is_json() {
        context.output.json(&Exported { bucket: &name, rows: state.rows })?;
    } else {
        let seconds = started.elapsed().as_secs_f64();
        let rate = format_count(((state.rows - rows_before) as f64 / seconds.max(0.001)) as u64);
        let rows = format_quantity(state.rows, "row");
        context.output.line(&format!("exported {rows} of bucket `{name}` in {seconds:.1}s ({rate}/s)"))?;
    }
    Ok(())
}

async fn has_collections(context: &Context, bucket: &str) -> Result<bool, Error> {
    let mut keys = context.client.bucket(bucket).scan(Scan::all().keys_only(true)).await?;
    while let Some(chunk) = keys.next_chunk().await? {
        if chunk.entries.iter().any(|entry| entry.collection.is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn not_for_csv(context: &Context, bucket: &str, what: String) -> Failure {
    let next = context.suggest(&format!("export {0} {0}.jsonl", shell_word(bucket.as_bytes(), "BUCKET")));
    Failure::new(Exit::Refused, what, "it has collections, which CSV cannot hold", next)
}

/// Fails if the file is probably not the one that the user means.
async fn refuse_surprises(context: &Context, args: &ExportArgs) -> Result<(), Failure> {
    if args.file.as_os_str() == "-" {
        return Ok(());
    }
    if let Some(name) =
        args.file.to_str().filter(|name| args.bucket.is_none() && BucketName::new(name.to_string()).is_ok())
        && context.client.describe_bucket(name).await.is_ok()
    {
        let why = format!("a single argument is the file, so the bucket `default` would go into a file named `{name}`");
        let of_bucket = context.suggest(&format!("export {name} {name}.jsonl"));
        let failure = Failure::usage(&format!("`{name}` is a bucket, and the export needs a file"), &why, &of_bucket);
        return Err(failure.or(context.suggest(&format!("export default {name}"))));
    }
    if is_backup(&args.file) {
        let bucket = shell_word(args.bucket.as_deref().unwrap_or(implied_bucket()).as_bytes(), "BUCKET");
        let next = context.suggest(&format!("export {bucket} {bucket}.jsonl"));
        let what = format!("cannot export to {}", args.file.display());
        return Err(Failure::new(
            Exit::Refused,
            what,
            "the file is a backup, and an export never overwrites one",
            next,
        ));
    }
    Ok(())
}

/// Returns whether a file is a backup, also a compressed one. A pipe is not read.
fn is_backup(path: &Path) -> bool {
    let begins_one = |file: &mut dyn Read| {
        let mut start = [0; archive::MAGIC.len()];
        file.read_exact(&mut start).is_ok() && start == *archive::MAGIC
    };
    path.is_file()
        && (File::open(path).is_ok_and(|mut file| begins_one(&mut file))
            || File::open(path).is_ok_and(|file| begins_one(&mut GzDecoder::new(file))))
}

fn failed(context: &Context, bucket: &str, path: &Path, done: Option<u64>, error: &Error) -> Failure {
    if error.code == Code::BucketNotFound && done.is_none() {
        let what = format!("bucket `{bucket}` does not exist");
        return Failure::new(Exit::NotFound, what, "it was never created, or it was dropped", context.suggest("ls"));
    }
    let what = match done {
        None => format!("cannot export bucket `{bucket}`"),
        Some(rows) => format!("the export of bucket `{bucket}` stopped after {}", format_quantity(rows, "row")),
    };
    Failure::of_call(what, error, |code| {
        if done.is_some() && path.as_os_str() != "-" {
            let bucket = shell_word(bucket.as_bytes(), "BUCKET");
            let file = shell_word(path.as_os_str().as_encoded_bytes(), "FILE");
            context.suggest(&format!("export {bucket} {file} --resume"))
        } else {
            context.suggest_for(code)
        }
    })
}

/// The output file. With gzip, it consists of several complete members, which every program reads
/// as one file. So an export can continue after any member.
struct Target {
    file: File,
    bytes: u64,
    is_file: bool,
    gzip: Option<GzEncoder<Vec<u8>>>,
}

impl Target {
    /// Opens the file, and truncates it to the given size.
    fn open(path: &Path, bytes: u64) -> io::Result<Target> {
        if path.as_os_str() == "-" {
            let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
            return Ok(Target { file, bytes: 0, is_file: false, gzip: None });
        }
        let mut file = private_files::options().write(true).create(true).truncate(bytes == 0).open(path)?;
        let metadata = file.metadata()?;
        if metadata.len() < bytes {
            return Err(io::Error::other("the file is shorter than when the export was interrupted"));
        }
        if bytes > 0 {
            file.set_len(bytes)?;
            io::Seek::seek(&mut file, io::SeekFrom::Start(bytes))?;
        }
        let gzip = is_gzip(path).then(|| GzEncoder::new(Vec::new(), Compression::default()));
        Ok(Target { file, bytes, is_file: metadata.is_file(), gzip })
    }

    fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match &mut self.gzip {
            None => self.write_through(data),
            Some(gzip) => {
                gzip.write_all(data)?;
                let compressed = std::mem::take(gzip.get_mut());
                self.write_through(&compressed)
            }
        }
    }

    fn write_through(&mut self, data: &[u8]) -> io::Result<()> {
        self.file.write_all(data)?;
        self.bytes += data.len() as u64;
        Ok(())
    }

    /// Writes everything to the file, including the end of the gzip member, and returns the size of
    /// the file.
    fn complete(&mut self) -> io::Result<u64> {
        if let Some(gzip) = self.gzip.take() {
            let rest = gzip.finish()?;
            self.write_through(&rest)?;
            self.gzip = Some(GzEncoder::new(Vec::new(), Compression::default()));
        }
        Ok(self.bytes)
    }

    /// Syncs the file, so that a power failure cannot remove rows that the saved progress includes.
    fn sync(&self) -> io::Result<()> {
        if self.is_file { self.file.sync_data() } else { Ok(()) }
    }
}
