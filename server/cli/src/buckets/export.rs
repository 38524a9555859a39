//! `drey export`: writes a bucket to a file, in the order of the keys.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use drey_client::proto::KeyRange;
use drey_client::proto::ScanChunk;
use drey_client::{Bucket, Code, Error, Scan, ScanStream};
use drey_core::archive;
use drey_core::name::BucketName;
use drey_service::json;
use drey_service::text::numbers::{format_count, format_quantity};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use super::checkpoint;
use super::export_format::{FlagsByKey, Format, FormatName, RowFormat, is_gzip};
use super::export_rdb::RdbExport;
use crate::buckets::flags::first_flagged_key;
use crate::habits::elsewhere::Sought;
use crate::habits::words;
use crate::keys::key_path::implied_bucket;
use crate::keys::scan::{AFTER_LOST_SNAPSHOT, SnapshotOption};
use crate::output::file::OutputFile;
use crate::output::progress::Progress;
use crate::output::{note, printable, shell_word};
use crate::resp::database_of_bucket;
use crate::{Context, Exit, Failure};

/// How often the progress is saved. Before that, the file is synced to disk.
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// How often an export to a file begins again after it has lost its snapshot.
const RESTARTS_MAX: u32 = 3;

/// Arguments of `drey export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// The bucket [default: default; for RDB, also db1 to db15]
    bucket: Option<String>,
    /// File to write; - means stdout
    file: PathBuf,
    /// Format of the file [default: csv or rdb if its name ends so, with or without .gz, else json]
    #[arg(long, value_enum)]
    format: Option<FormatName>,
    /// Continue where an interrupted export to this file stopped
    ///
    /// An export writes to FILE.new, which replaces FILE at the end. It notes its progress in
    /// FILE.progress every few seconds. It starts at the beginning without that file, or if the
    /// bucket has changed and has no history.
    #[arg(long)]
    resume: bool,
    /// Write CSV or RDB even if keys have flags of Consul, which only JSON keeps
    #[arg(long)]
    accept_losses: bool,
    #[command(flatten)]
    snapshot: SnapshotOption,
}

/// The progress of an export.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Checkpoint {
    bucket: String,
    rows: u64,
    /// The size of the file up to the last complete row.
    bytes: u64,
    last_key: json::Bytes,
    /// The version of the snapshot.
    version: Option<u64>,
}

pub(crate) async fn export(context: &mut Context, args: ExportArgs) -> Result<(), Failure> {
    refuse_surprises(context, &args).await?;
    let bucket = args.bucket.as_deref().unwrap_or(implied_bucket()).to_owned();
    let file = args.file.as_os_str().as_encoded_bytes();
    let of_prefix = if args.bucket.is_none() { words::prefix_for_file(context, &bucket, file).await } else { None };
    let format = Format::of(args.format, &args.file);
    if args.bucket.is_none()
        && let Some(failure) = refusal_of_empty_dump(context, &bucket, matches!(format, Format::Rdb(_))).await
    {
        return Err(failure.with(of_prefix));
    }
    let exported = match format {
        Format::Rows(format) => export_rows(context, args, format).await,
        Format::Rdb(dialect) => export_rdb(context, args, dialect).await,
    };
    let keys = match exported {
        Ok(keys) => keys,
        Err(failure) => return Err(failure.with(of_prefix)),
    };
    context.output.finish()?;
    if keys == 0 && of_prefix.is_none() {
        note::report(words::empty_range(context, "export {} FILE", &bucket, Sought::prefix(Bytes::new())).await);
    }
    note::report(of_prefix);
    Ok(())
}

/// Fails if a key of the bucket has flags.
async fn refuse_flags(context: &Context, bucket: &str, file: &Path) -> Result<(), Failure> {
    let flagged = first_flagged_key(&context.client.bucket(bucket), KeyRange::default()).await;
    let Some(key) = flagged.map_err(|error| failed(context, bucket, file, None, &error))? else { return Ok(()) };
    let why = format!("`{}` has flags of Consul, for which this format has no place", printable(&key));
    let next = "the same command with --format json, or with --accept-losses";
    Err(Failure::new(Exit::Refused, "nothing was exported", why, next))
}

/// An export that names no bucket stands for all data. If it has none of that, it must not replace an earlier file.
async fn refusal_of_empty_dump(context: &Context, bucket: &str, is_rdb: bool) -> Option<Failure> {
    // If this fails, the export itself says why.
    let all = context.client.list_buckets("").await.ok()?;
    let has_databases = is_rdb && bucket == "default";
    let (exported, others): (Vec<_>, Vec<_>) =
        all.iter().partition(|it| it.name == bucket || (has_databases && database_of_bucket(&it.name).is_some()));
    if exported.iter().any(|it| it.keys_estimate > 0) {
        return None;
    }
    if let Some(importing) = exported.iter().find(|it| it.importing.is_some()) {
        let why = format!("bucket `{}` is importing, and has no keys yet", importing.name);
        return Some(Failure::new(Exit::Refused, "the export would be empty", why, context.suggest("ls")));
    }
    let other = &others.iter().find(|it| it.keys_estimate > 0)?.name;
    let why = format!("bucket `{bucket}` has no keys, but `{other}` has");
    let failure =
        Failure::new(Exit::Refused, "the export would be empty", why, context.suggest(&format!("export {other} FILE")));
    Some(failure.or(context.suggest("backup save FILE")))
}

/// Returns the number of keys in the file.
async fn export_rows(context: &mut Context, args: ExportArgs, format: RowFormat) -> Result<u64, Failure> {
    let mut restarts_left = RESTARTS_MAX;
    loop {
        if let Some(rows) = attempt(context, &args, format, restarts_left > 0).await? {
            return Ok(rows);
        }
        restarts_left -= 1;
    }
}

/// Opens the scan of the rest of an interrupted export. `None`: its snapshot is gone.
async fn scan_of_rest(
    context: &Context,
    scan: Scan,
    before: &Checkpoint,
    may_mix: bool,
) -> Result<Option<ScanStream>, Error> {
    let bucket = context.client.bucket(&before.bucket);
    let scan = scan.start([&before.last_key.0[..], b"\0"].concat());
    let present = bucket.scan(scan.clone()).await?;
    match before.version {
        version if may_mix || version == Some(present.version()) => Ok(Some(present)),
        Some(version) => Ok(bucket.scan(scan.at_version(version)).await.ok()),
        None => Ok(None),
    }
}

/// Returns the next chunk, with the flags that its keys have in `source_of_flags`.
async fn next_chunk(
    stream: &mut ScanStream,
    source_of_flags: Option<&Bucket>,
) -> Result<Option<(ScanChunk, FlagsByKey)>, Error> {
    let Some(chunk) = stream.next_chunk().await? else { return Ok(None) };
    let mut flags = FlagsByKey::new();
    let (Some(bucket), Some(last)) = (source_of_flags, chunk.entries.last()) else { return Ok(Some((chunk, flags))) };
    let end = Bytes::from([&last.key[..], b"\0"].concat());
    let mut next = Some(chunk.entries[0].key.clone());
    while let Some(start) = next {
        let page = match bucket.scan_flags(start.clone(), Some(end.clone()), Some(stream.version())).await {
            // The scan has kept its view, but the caller can no longer name that version.
            Err(error) if matches!(error.code, Code::Compacted | Code::PermissionDenied) => {
                bucket.scan_flags(start, Some(end.clone()), None).await?
            }
            page => page?,
        };
        flags.extend(page.entries.into_iter().filter(|entry| entry.flags != 0).map(|entry| (entry.key, entry.flags)));
        next = page.next;
    }
    Ok(Some((chunk, flags)))
}

/// Returns the number of keys in the file, or `None` if the export must begin again.
async fn attempt(
    context: &mut Context,
    args: &ExportArgs,
    format: RowFormat,
    may_restart: bool,
) -> Result<Option<u64>, Failure> {
    #[derive(Serialize)]
    struct Exported<'a> {
        bucket: &'a str,
        rows: u64,
    }
    let name = args.bucket.clone().unwrap_or_else(|| implied_bucket().to_owned());
    let path = args.file.clone();
    let is_stdout = path.as_os_str() == "-";
    let before = if args.resume && !is_stdout { checkpoint::load::<Checkpoint>(&path)? } else { None };
    if let Some(before) = before.as_ref().filter(|before| before.bucket != name) {
        let what = format!("cannot continue the export to {}", path.display());
        let why = format!("it was of bucket `{}`", before.bucket);
        return Err(Failure::usage(&what, &why, "the same command without --resume"));
    }
    // Start the scan before the file is opened: the bucket may not exist.
    let scan = Scan::all().elements().consistent(args.snapshot.consistent);
    let unreadable = |error| failed(context, &name, &path, None, &error);
    let rest = match &before {
        Some(before) => {
            scan_of_rest(context, scan.clone(), before, !args.snapshot.consistent).await.map_err(unreadable)?
        }
        None => None,
    };
    let (mut stream, before) = match rest {
        Some(rest) => (rest, before),
        None => (context.client.bucket(&name).scan(scan).await.map_err(unreadable)?, None),
    };

    let has_flags = context.client.describe_bucket(&name).await.map_err(unreadable)?.has_flags;
    if has_flags && format != RowFormat::Json && !args.accept_losses {
        refuse_flags(context, &name, &path).await?;
    }
    let source_of_flags = (has_flags && format == RowFormat::Json).then(|| context.client.bucket(&name));

    let cannot_write = |error: io::Error| Failure::local(&format!("cannot write {}", path.display()), &error);
    let output = match &before {
        None => OutputFile::create(&path),
        Some(before) => OutputFile::resume(&path, before.bytes),
    };
    let output = output.map_err(cannot_write)?;
    if before.is_none() && !is_stdout {
        // The progress of an earlier export does not describe the new draft.
        checkpoint::remove(&path)?;
    }
    // The rows of an export that may mix moments are of no version.
    let version = args.snapshot.consistent.then(|| stream.version());
    let mut state = Checkpoint { bucket: name.clone(), version, ..before.unwrap_or_default() };
    let is_draft = output.is_draft();
    let gzip = is_gzip(&path).then(|| GzEncoder::new(Vec::new(), Compression::default()));
    let mut target = Target { output, bytes: state.bytes, gzip };
    if state.bytes == 0 {
        target.write(format.header()).map_err(cannot_write)?;
    }
    let is_shown = !(is_stdout && io::stdout().is_terminal());
    let progress = Progress::new(is_shown, None, "rows", state.rows);
    let started = Instant::now();
    let (mut saved, rows_before) = (started, state.rows);
    let outcome = loop {
        let (chunk, flags) = match next_chunk(&mut stream, source_of_flags.as_ref()).await {
            Ok(Some(flagged)) => flagged,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };
        if format == RowFormat::Csv && !chunk.parts.is_empty() {
            if !is_stdout {
                target.output.discard();
                checkpoint::remove(&path)?;
            }
            return Err(not_for_csv(context, &name));
        }
        state.rows += (chunk.entries.len() + chunk.parts.iter().filter(|part| !part.more).count()) as u64;
        target.write(&format.chunk_lines(chunk, &flags)?).map_err(cannot_write)?;
        state.last_key = stream.last_key().cloned().map_or(state.last_key, json::Bytes);
        progress.set(state.rows);
        if is_draft && saved.elapsed() >= SAVE_EVERY {
            state.bytes = target.sync().map_err(cannot_write)?;
            checkpoint::save(&path, &state)?;
            target.output.keep_draft();
            saved = Instant::now();
        }
    };
    drop(progress);
    state.bytes = target.sync().map_err(cannot_write)?;
    if let Err(error) = outcome {
        if error.code == Code::Compacted && is_draft && may_restart {
            target.output.discard();
            return checkpoint::remove(&path).map(|()| None);
        }
        if is_draft && state.rows > 0 {
            checkpoint::save(&path, &state)?;
            target.output.keep_draft();
        }
        return Err(failed(context, &name, &path, Some(state.rows), &error));
    }
    target.output.complete().map_err(cannot_write)?;
    if is_stdout {
        return Ok(Some(state.rows));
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
    Ok(Some(state.rows))
}

/// Returns the number of keys in the file.
async fn export_rdb(
    context: &mut Context,
    args: ExportArgs,
    dialect: Option<drey_rdb::Dialect>,
) -> Result<u64, Failure> {
    if args.resume {
        return Err(Failure::usage(
            "cannot continue the export",
            "an RDB file is of one moment",
            "the same command without --resume",
        ));
    }
    let bucket = args.bucket.or_else(|| Some(implied_bucket()).filter(|name| *name != "default").map(str::to_owned));
    if let Some(name) = &bucket
        && !args.accept_losses
    {
        match context.client.describe_bucket(name).await {
            Ok(described) if described.has_flags => refuse_flags(context, name, &args.file).await?,
            // The export itself decides what a missing bucket means.
            Err(error) if error.code != drey_client::Code::NotFound => {
                return Err(failed(context, name, &args.file, None, &error));
            }
            _ => {}
        }
    }
    let RdbExport { buckets, keys, notes, .. } = RdbExport::run(context, bucket, &args.file, dialect).await?;
    let output = &mut context.output;
    if args.file.as_os_str() == "-" {
        return Ok(keys);
    }
    if output.is_json() {
        output.json(&serde_json::json!({ "bucket": buckets[0], "buckets": buckets, "rows": keys, "notes": notes }))?;
        return Ok(keys);
    }
    output.line(&format!("exported {} of bucket `{}`", format_quantity(keys, "key"), buckets.join("`, `")))?;
    notes.iter().try_for_each(|note| output.line(&format!("  note: {note}")))?;
    Ok(keys)
}

fn not_for_csv(context: &Context, bucket: &str) -> Failure {
    let what = format!("cannot export bucket `{bucket}`");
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

pub(super) fn failed(context: &Context, bucket: &str, path: &Path, done: Option<u64>, error: &Error) -> Failure {
    if error.code == Code::BucketNotFound && done.is_none() {
        let what = format!("bucket `{bucket}` does not exist");
        return Failure::new(Exit::NotFound, what, "it was never created, or it was dropped", context.suggest("ls"));
    }
    let what = match done {
        None => format!("cannot export bucket `{bucket}`"),
        Some(rows) => format!("the export of bucket `{bucket}` stopped after {}", format_quantity(rows, "row")),
    };
    Failure::of_call(what, error, |code| {
        if done.is_some() && code == Code::Compacted {
            AFTER_LOST_SNAPSHOT.to_owned()
        } else if done.is_some() && path.as_os_str() != "-" {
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
    output: OutputFile,
    bytes: u64,
    gzip: Option<GzEncoder<Vec<u8>>>,
}

impl Target {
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
        self.output.file.write_all(data)?;
        self.bytes += data.len() as u64;
        Ok(())
    }

    /// Ends the gzip member and syncs the file, so that a power failure cannot remove rows that the
    /// saved progress includes. Returns the size of the file.
    fn sync(&mut self) -> io::Result<u64> {
        if let Some(gzip) = self.gzip.take() {
            let rest = gzip.finish()?;
            self.write_through(&rest)?;
            self.gzip = Some(GzEncoder::new(Vec::new(), Compression::default()));
        }
        if self.output.file.metadata()?.is_file() {
            self.output.file.sync_data()?;
        }
        Ok(self.bytes)
    }
}
