//! `drey import`: writes the rows of a [`mod@file`], or the keys of [`redis`], to a bucket, in [`batches`]. An
//! [`etcd`] is copied with its revisions. [`binary`] recognizes the files of both. A [`consul`] is read like its export.
//!
//! [`visibility`] says if the clients of the exported store would not find its keys.
//!
//! An import that follows its source switches once that is [`quiet`], and after a [`compare`]. [`abort`] ends it
//! without its source.

mod abort;
mod args;
mod batches;
mod binary;
mod compare;
mod consul;
mod etcd;
mod file;
mod losses;
mod quiet;
mod redis;
mod users;
mod visibility;
mod writer;

use std::io::Write;
use std::time::{Duration, Instant};

use drey_client::proto::CreateBucketRequest;
use drey_client::{Code, Error};
use drey_core::limits::HISTORY_MS_MAX;
use drey_rows::{Notes, Row};
use drey_service::text::numbers::{format_count, format_quantity};
use serde::Serialize;

use crate::habits::homes::{CONSUL, ETCD};
use crate::keys::key_path::implied_bucket;
use crate::output::progress::Progress;
use crate::output::{note, shell_word};
use crate::{Context, Exit, Failure};
pub(crate) use args::{ImportArgs, SourceArgs};
use batches::Batches;
use binary::Recognized;
pub(crate) use compare::CompareCommand;
use losses::Losses;
use redis::RedisUrl;
pub(crate) use redis::SENTINEL_PASSWORD_VARIABLE;
use visibility::Placement;
pub(crate) use writer::Writer;

/// The limits of one batch: the number of rows, and the approximate number of bytes. The largest row
/// must still fit on top of them.
const BATCH_ROWS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 448 << 10;

/// How often the progress is saved.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// How often an import that follows its source shows that it is not abandoned.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(3);

/// The shortest timeout of a batch. A batch waits for those before it, so a short `--timeout` would
/// fail.
const TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// Where the rows come from.
trait Source {
    fn next_row(&mut self) -> Result<Option<Row>, Failure>;

    /// Returns what the source is, and what was left out.
    fn describe(&self) -> (String, &Notes);

    /// Returns the flags of the last row, if it is one of Consul and the bucket stores them.
    fn flags(&self) -> Option<u64> {
        None
    }

    /// Takes the keys that it has left out so far.
    fn take_losses(&mut self) -> Losses {
        Losses::default()
    }

    /// Returns the number of bytes that were read, and of all bytes, if the source knows them.
    fn bytes(&self) -> Option<(u64, u64)> {
        None
    }

    /// Notes that this many rows are in the cluster. Returns the command that continues there.
    fn save_progress(&self, _rows: u64) -> Option<String> {
        None
    }
}

/// The rows of a source, counted.
struct Counted<'a> {
    source: &'a mut dyn Source,
    rows: u64,
    /// Unlike `rows`, these count a collection once.
    keys: u64,
    expiring: u64,
    /// The flags of the rows in the last batch.
    flags: Vec<u64>,
}

#[derive(Serialize)]
struct Summary {
    bucket: String,
    rows: u64,
    /// The number of rows that expire.
    expiring: u64,
    recognized: String,
    notes: Vec<String>,
    dry_run: bool,
    left_out: Losses,
    /// How programs find the data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    settings: Vec<String>,
}

pub(crate) async fn import(context: &mut Context, args: ImportArgs) -> Result<(), Failure> {
    if let Some(url) = consul::url(&args.source) {
        return Box::pin(import_consul(context, &args, url)).await;
    }
    if args.users {
        return Box::pin(users::import(context, &args)).await;
    }
    if args.abort {
        return abort::run(context, &args.source).await;
    }
    if let Some(url) = etcd::url(&args.source) {
        return Box::pin(etcd::import(context, &args, url)).await;
    }
    let (url, started) = (RedisUrl::parse(&args.source, context.client.timeout())?, Instant::now());
    let refused = |why| Err(Failure::usage("cannot import", why, "drey import --help"));
    let follows = args.follow || args.once || args.finish;
    let summary = match url {
        Some(_) if args.resume => return refused("--resume is for files"),
        Some(url) if follows && !args.dry_run => return Box::pin(redis::follow::import(context, &args, &url)).await,
        Some(url) => redis::import(context, &args, &url).await?,
        None if follows => return refused("--follow, --once and --finish are for redis:// and etcd://"),
        None => match binary::open(&args.source)? {
            Recognized::Etcd(file, path) => {
                return Box::pin(etcd::file::import(context, &args, file, &path)).await;
            }
            Recognized::Rdb(file) => redis::import_file(context, &args, &file).await?,
            Recognized::Text(pipe) => import_text(context, &args, pipe).await?,
        },
    };
    conclude(context, &args, &summary, started)
}

fn conclude(context: &mut Context, args: &ImportArgs, summary: &Summary, started: Instant) -> Result<(), Failure> {
    print(context, summary, started.elapsed())?;
    if args.accept_losses { Ok(()) } else { summary.left_out.check() }
}

async fn import_consul(context: &mut Context, args: &ImportArgs, url: (&str, bool)) -> Result<(), Failure> {
    if args.users || args.abort || args.resume || args.follow || args.once || args.finish {
        let why = "consul:// copies the present keys once, without users";
        return Err(Failure::usage("cannot import", why, "the same command without that option"));
    }
    let started = Instant::now();
    let download = consul::download(&args.source, url).await?;
    if !args.accept_losses && !args.dry_run {
        download.losses.check().map_err(|failure| failure.and_because("nothing was imported"))?;
    }
    let args = ImportArgs { source: download.args, ..args.clone() };
    let mut summary = import_text(context, &args, Some(download.pipe)).await?;
    "a running Consul".clone_into(&mut summary.recognized);
    summary.left_out.extend(download.losses);
    conclude(context, &args, &summary, started)
}

/// A missing bucket is created if it is that of etcd's or Consul's clients, or if the source is a running Consul.
async fn import_text(context: &Context, args: &ImportArgs, pipe: Option<binary::Pipe>) -> Result<Summary, Failure> {
    let bucket = args.source.bucket.as_deref().unwrap_or(implied_bucket());
    let is_for_consul = bucket == CONSUL || consul::url(&args.source).is_some();
    let may_create = is_for_consul || bucket == ETCD;
    let purpose = if args.dry_run { file::Use::DryRun } else { file::Use::Import };
    let mut input = file::Input::open(&args.source, pipe, purpose, bucket, context.connection_options.clone())?;
    if args.dry_run {
        // A dry run needs no cluster.
        input.keeps_flags = may_create;
        let mut rows = input.rows()?;
        let summary = check(bucket, &mut rows)?;
        if let Some(store) = rows.store() {
            let placement = Placement { store, bucket, is_served: may_create };
            note::report(placement.note(context, "import --dry-run", &args.source));
        }
        return Ok(summary);
    }
    let rows_done = if args.resume { input.rows_done()? } else { 0 };
    // A wrong bucket or address shows before the check of a large file.
    let described = match context.client.describe_bucket(bucket).await {
        Err(error) if may_create && error.code == Code::BucketNotFound => None,
        Err(error) => return Err(failed(context, bucket, format!("cannot import into bucket `{bucket}`"), &error)),
        Ok(described) => Some(described),
    };
    input.keeps_flags = described.as_ref().is_none_or(|described| described.has_flags);
    if input.can_be_read_twice() {
        let checked = input.rows().and_then(|mut rows| check(bucket, &mut rows));
        let checked = checked.and_then(|summary| if args.accept_losses { Ok(()) } else { summary.left_out.check() });
        checked.map_err(|failure| failure.and_because("nothing was imported"))?;
    }
    input.stops_at_loss = !args.accept_losses;
    match described {
        None if is_for_consul => consul::create_bucket(context, bucket).await?,
        None => create_keyspace(context, bucket).await?,
        Some(_) => {}
    }
    let mut rows = input.rows()?;
    let mut summary = copy(context, bucket, &mut rows, rows_done).await?;
    if let Some(store) = rows.store() {
        let is_served = described.as_ref().is_none_or(|described| store.is_served_from(described));
        summary.notes.extend(Placement { store, bucket, is_served }.report(context, "import", &args.source));
    }
    input.forget_progress().map(|()| summary)
}

/// Creates a bucket that keeps its changes until a client compacts them, as the first write of etcd's API would.
async fn create_keyspace(context: &Context, bucket: &str) -> Result<(), Failure> {
    let request = CreateBucketRequest {
        name: bucket.to_owned(),
        history_ms: Some(HISTORY_MS_MAX),
        if_not_exists: true,
        ..CreateBucketRequest::default()
    };
    let created = context.client.create_bucket_with(request).await;
    created.map(drop).map_err(|error| failed(context, bucket, format!("cannot create bucket `{bucket}`"), &error))
}

/// Reports progress, apart from the result.
fn say(line: &str) {
    drop(writeln!(std::io::stderr(), "{line}"));
}

/// Reads all rows, and writes none.
fn check(bucket: &str, source: &mut dyn Source) -> Result<Summary, Failure> {
    let mut rows = Counted { source, rows: 0, keys: 0, expiring: 0, flags: Vec::new() };
    let (progress, mut batch) = (rows.progress("rows checked"), Vec::new());
    while rows.fill(&mut batch)? {
        batch.clear();
        rows.show(&progress, rows.rows);
    }
    Ok(Summary { dry_run: true, ..rows.summary(bucket) })
}

/// Writes all rows after the first `rows_done`.
async fn copy(context: &Context, bucket: &str, source: &mut dyn Source, rows_done: u64) -> Result<Summary, Failure> {
    let all_expire = has_default_ttl(context, bucket).await?;
    let client = context.client.with_timeout(context.client.timeout().max(TIMEOUT_MIN));
    let mut summary = copy_with(context, Writer::plain(client.bucket(bucket)), source, rows_done).await?;
    if all_expire && summary.expiring < summary.rows {
        summary.notes.push(format!("rows that get the bucket's time to live: {}", summary.rows - summary.expiring));
        summary.expiring = summary.rows;
    }
    Ok(summary)
}

async fn copy_with(
    context: &Context,
    writer: Writer,
    source: &mut dyn Source,
    rows_done: u64,
) -> Result<Summary, Failure> {
    let bucket = writer.bucket.name();
    let mut rows = Counted { source, rows: 0, keys: 0, expiring: 0, flags: Vec::new() };
    while rows.rows < rows_done && rows.next()?.is_some() {}
    let mut batches = Batches::new(writer.clone(), rows.rows);
    let outcome = send_all(&mut rows, &mut batches).await;
    let done = format_quantity(batches.rows_done, "row");
    let read = outcome.map_err(|error| {
        let resume = (batches.rows_done > 0).then(|| rows.source.save_progress(batches.rows_done)).flatten();
        let failure =
            failed(context, bucket, format!("the import into bucket `{bucket}` stopped after {done}"), &error);
        resume.iter().fold(failure, |failure, resume| failure.or(context.suggest(resume)))
    })?;
    read.map_err(|failure| failure.and_because(&format!("imported {done} before it")))?;
    Ok(rows.summary(bucket))
}

/// The inner error is that of the source. All rows before it are written.
async fn send_all(rows: &mut Counted<'_>, batches: &mut Batches) -> Result<Result<(), Failure>, Error> {
    let (progress, mut saved) = (rows.progress("rows"), Instant::now());
    loop {
        let mut batch = Vec::new();
        let has_more = rows.fill(&mut batch);
        batches.send(batch, std::mem::take(&mut rows.flags)).await?;
        if !matches!(has_more, Ok(true)) {
            return batches.finish().await.map(|()| has_more.map(drop));
        }
        rows.show(&progress, batches.rows_done);
        if saved.elapsed() >= SAVE_EVERY {
            rows.source.save_progress(batches.rows_done);
            saved = Instant::now();
        }
    }
}

/// Returns whether all keys of a bucket expire. Fails if it does not exist.
async fn has_default_ttl(context: &Context, name: &str) -> Result<bool, Failure> {
    let described = context.client.describe_bucket(name).await;
    let what = format!("cannot import into bucket `{name}`");
    Ok(described.map_err(|error| failed(context, name, what, &error))?.default_ttl_ms.is_some())
}

fn failed(context: &Context, bucket: &str, what: String, error: &Error) -> Failure {
    if error.code != Code::BucketNotFound {
        return Failure::of_call(what, error, |code| {
            if code == Code::Refused { context.suggest("ls") } else { context.suggest_for(code) }
        });
    }
    let next = context.suggest(&format!("create {}", shell_word(bucket.as_bytes(), "BUCKET")));
    Failure::new(Exit::NotFound, format!("bucket `{bucket}` does not exist"), "an import needs its bucket", next)
}

impl Counted<'_> {
    fn next(&mut self) -> Result<Option<Row>, Failure> {
        Ok(self.source.next_row()?.inspect(|row| {
            self.rows += 1;
            if row.part.as_ref().is_none_or(|part| !part.more && (part.position > 0 || !part.elements.is_empty())) {
                self.keys += 1;
                self.expiring += u64::from(row.ttl_ms.is_some());
            }
        }))
    }

    /// Fills an empty batch. Returns whether more rows may follow.
    fn fill(&mut self, batch: &mut Vec<Row>) -> Result<bool, Failure> {
        let mut bytes = 0;
        self.flags.clear();
        while batch.len() < BATCH_ROWS_MAX && bytes < BATCH_BYTES_MAX {
            let Some(row) = self.next()? else { return Ok(false) };
            bytes += row.key.len() + row.value.len() + row.part.as_ref().map_or(0, |part| part.size());
            batch.push(row);
            let flags = self.source.flags();
            if flags.is_some() || !self.flags.is_empty() {
                self.flags.resize(batch.len() - 1, 0);
                self.flags.push(flags.unwrap_or(0));
            }
        }
        Ok(true)
    }

    fn progress(&self, what: &'static str) -> Progress {
        let (read, all) = self.source.bytes().unzip();
        let progress = Progress::new(true, all, what, self.rows);
        progress.skip_bytes(read.unwrap_or(0));
        progress
    }

    fn show(&self, progress: &Progress, rows: u64) {
        progress.set_bytes(self.source.bytes().map_or(0, |(read, _)| read));
        progress.set(rows);
    }

    fn summary(&mut self, bucket: &str) -> Summary {
        let left_out = self.source.take_losses();
        let (recognized, notes) = self.source.describe();
        Summary {
            bucket: bucket.to_owned(),
            rows: self.keys,
            expiring: self.expiring,
            recognized,
            notes: notes.lines(),
            dry_run: false,
            left_out,
            settings: Vec::new(),
        }
    }
}

fn print(context: &mut Context, summary: &Summary, took: Duration) -> Result<(), Failure> {
    let output = &mut context.output;
    if output.is_json() {
        return Ok(output.json(summary)?);
    }
    let rows = format_quantity(summary.rows, "row");
    let expiring = match summary.expiring {
        0 => "none expires".to_owned(),
        1 => "1 expires".to_owned(),
        several => format!("{} expire", format_count(several)),
    };
    output.line(&match summary.dry_run {
        true => format!("checked {rows}, and imported nothing; {expiring}"),
        false => format!("imported {rows} into bucket `{}` in {:.1}s; {expiring}", summary.bucket, took.as_secs_f64()),
    })?;
    output.line(&format!("  read: {}", summary.recognized))?;
    summary.notes.iter().try_for_each(|note| output.line(&format!("  note: {note}")))?;
    summary.left_out.lines().try_for_each(|line| output.line(&format!("  left out: {line}")))?;
    Ok(summary.settings.iter().try_for_each(|line| output.line(&format!("  {line}")))?)
}
