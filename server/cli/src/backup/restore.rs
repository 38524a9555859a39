//! `drey backup restore`: sends an archive to a node. A continuous backup becomes an archive on this machine, so
//! its private key never reaches the cluster.

use std::io::{self, BufRead};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use drey_backup::{At, ObjectError, Request, Source};
use drey_client::proto::RestoreOptions;
use drey_core::Version;
use drey_core::name::BucketName;
use drey_core::operation::Moment;
use drey_service::text::moment;
use drey_service::text::numbers::format_bytes;
use futures_lite::{StreamExt, stream};

use super::input::{Input, InputArgs, InputOptions};
use super::{Selection, failed_restore, print_restored, refused, warn};
use crate::offline::recovered::RecoveredFile;
use crate::output::progress::Progress;
use crate::{Context, Exit, Failure};

/// The most parts of an archive that wait to be sent.
const PARTS_WAITING_MAX: usize = 4;
/// While the store does not answer, the node gets an empty part so often. It would end the call otherwise.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);

/// Arguments of `drey backup restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Archive, or destination of a continuous backup: a path, or s3://BUCKET/NAME; - means stdin
    file: PathBuf,
    #[command(flatten)]
    options: InputOptions,
    #[command(flatten)]
    selection: Selection,
    /// Moment of a continuous backup: '10m ago', 2026-12-24T18:30:00Z, or a version of one bucket [default: the latest]
    #[arg(long, value_name = "WHEN", value_parser = moment::parse)]
    at: Option<Moment>,
    /// Restore one bucket as it was just before the write with this version
    #[arg(long, value_name = "VERSION", conflicts_with = "at", value_parser = clap::value_parser!(u64).range(1..))]
    before: Option<u64>,
}

pub(super) async fn restore(context: &mut Context, args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { file, options, selection, at, before } = args;
    let input = InputArgs { file, options };
    let now_ms = drey_node::runtime::now().wall_ms;
    let at = match at.or(before.map(|version| Moment::Version(Version(version - 1)))) {
        None => At::Latest,
        Some(Moment::Version(version)) => At::Version(version),
        Some(Moment::TimeMs(time_ms)) => At::TimeMs(time_ms),
        Some(Moment::AgoMs(ago_ms)) => At::TimeMs(now_ms.saturating_sub(ago_ms)),
        Some(_) => At::TimeMs(now_ms),
    };
    let options = selection.options()?;
    let mut cluster = None;
    if input.folder()?.is_some() {
        let status = context.client.status().await;
        cluster = Some(status.map_err(|error| failed_restore(context, "cannot restore".to_owned(), &error))?);
    }
    // A new cluster may already back itself up to the place from which it is to be filled. Nobody means to replace
    // all buckets by their own latest state.
    let may_be_own = !options.buckets.is_empty() || (options.replace && at != At::Latest);
    match input.open(if may_be_own { cluster.as_ref() } else { None })? {
        Input::Continuous(source) => {
            let is_running = cluster.is_some_and(|status| {
                status.cluster_id() == source.cluster && status.backup.is_some_and(|backup| backup.fork == source.fork)
            });
            if is_running {
                // If this fails, the restore still says how far it reaches.
                drop(context.client.flush_backup().await);
            }
            restore_continuous(context, &input, *source, (at, is_running.then_some(now_ms)), options).await
        }
        Input::Archive(_) if at != At::Latest => {
            let why = "an archive has only the moment at which it was saved";
            Err(Failure::usage("--at and --before need a continuous backup", why, "drey backup to --help"))
        }
        Input::Archive(archive) => {
            restore_archive(context, format!("cannot restore {}", input.name()), archive, options).await
        }
    }
}

async fn restore_continuous(
    context: &mut Context,
    input: &InputArgs,
    mut source: Source,
    (at, running_at_ms): (At, Option<u64>),
    options: RestoreOptions,
) -> Result<(), Failure> {
    let (what, started) = (format!("cannot restore {}", input.name()), Instant::now());
    let buckets = options.buckets.keys().map(|name| BucketName::new(name.clone())).collect::<Result<Vec<_>, _>>();
    let buckets = buckets.map_err(|error| Failure::usage(&what, &error.to_string(), "drey backup restore --help"))?;
    let identities = options.identities;
    let mut notes = source.alternatives.clone();
    let uncertain_end = source.warning.clone();
    let scratch = input.scratch()?;
    let downloads = scratch.path().parent().and_then(|parent| source.keep_downloads(parent));
    if let Some(bytes @ 1..) = downloads.as_ref().map(|downloads| downloads.bytes()) {
        eprintln!("resuming an interrupted restore, which has downloaded {}", format_bytes(bytes));
    }
    let (sender, parts) = tokio::sync::mpsc::channel(PARTS_WAITING_MAX);
    let (done, replayed) = tokio::sync::oneshot::channel();
    let replay = move || {
        let request = Request { buckets: &buckets, at, identities, running_at_ms, scratch: scratch.path() };
        let mut send = |part| sender.blocking_send(part).map_or(ControlFlow::Break(()), ControlFlow::Continue);
        let replayed = source.restore(&request, &mut send);
        drop(scratch);
        // After an error, the archive just ends. The node does not restore an incomplete one.
        drop(done.send((replayed, sender.is_closed())));
    };
    thread::Builder::new().spawn(replay).map_err(|error| Failure::local(&what, &error))?;
    let progress = Progress::new(true, None, "MiB sent", 0);
    let mut bytes = 0;
    let parts = stream::unfold(parts, |mut parts| async {
        let part = tokio::time::timeout(KEEPALIVE_EVERY, parts.recv()).await.unwrap_or(Some(Bytes::new()));
        Some((part?, parts))
    });
    let parts = parts.fuse().inspect(move |part: &Bytes| {
        bytes += part.len() as u64;
        progress.set(bytes >> 20);
    });
    let restored = context.client.restore(options, parts).await;
    let (outcome, is_interrupted) = match (restored, replayed.await) {
        (_, Ok((Err(error), false))) => (Err(refused(&what, &error)), matches!(error, ObjectError::Unavailable(_))),
        (Err(error), _) => (
            Err(failed_restore(context, what, &error)),
            error.code.is_safe_to_retry() || error.code.outcome_is_unknown(),
        ),
        (Ok(restored), replayed) => {
            let replayed = replayed.ok().and_then(|(replayed, _)| replayed.ok());
            warn(replayed.iter().flat_map(|replayed| &replayed.warnings));
            if replayed.as_ref().is_some_and(|replayed| !replayed.knows_versions) {
                notes
                    .push("the end of the backup cannot be read, so clients may have seen higher revisions".to_owned());
            }
            (print_restored(context, restored, started, replayed.map(|replayed| replayed.time_ms), &notes), false)
        }
    };
    match downloads {
        Some(kept) if is_interrupted => {
            eprintln!("the same command resumes with the downloads in {}", kept.path.display())
        }
        Some(downloads) => downloads.remove(),
        None => {}
    }
    outcome.map_err(|failure| {
        uncertain_end.iter().chain(&notes).fold(failure, |failure, note| failure.and_because(note))
    })?;
    let Some(why) = uncertain_end else { return Ok(()) };
    context.output.finish()?;
    Err(Failure::new(
        Exit::ConditionFailed,
        "the restored data may lack the last writes",
        why,
        "drey backup verify FILE",
    ))
}

async fn restore_archive(
    context: &mut Context,
    what: String,
    archive: Box<dyn BufRead + Send>,
    options: RestoreOptions,
) -> Result<(), Failure> {
    let started = Instant::now();
    let failed_part: Arc<Mutex<Option<String>>> = Arc::default();
    let progress = Progress::new(true, None, "MiB sent", 0);
    let mut parts = parts(archive).map_err(|error| refused(&what, error))?;
    let failure = Arc::clone(&failed_part);
    let mut bytes = 0;
    // After a read error the stream just ends. The node does not restore an incomplete archive.
    let parts = stream::iter(std::iter::from_fn(move || match parts.next()? {
        Ok(part) => {
            bytes += part.len() as u64;
            progress.set(bytes >> 20);
            Some(part)
        }
        Err(why) => {
            *failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(why);
            None
        }
    }));
    let restored = context.client.restore(options, parts).await;
    if let Some(why) = failed_part.lock().unwrap_or_else(PoisonError::into_inner).take() {
        return Err(Failure::new(Exit::Refused, what, why, "drey backup restore --help"));
    }
    print_restored(context, restored.map_err(|error| failed_restore(context, what, &error))?, started, None, &[])
}

type Parts = Box<dyn Iterator<Item = Result<Bytes, String>> + Send>;

/// Returns the parts of an archive. A file of `drey recover --save` is converted to an archive.
fn parts(mut input: Box<dyn BufRead + Send>) -> io::Result<Parts> {
    if input.fill_buf()?.first() == Some(&b'{') {
        return Ok(Box::new(RecoveredFile::new(input)));
    }
    Ok(Box::new(std::iter::from_fn(move || match input.fill_buf() {
        Ok([]) => None,
        Ok(part) => {
            let part = Bytes::copy_from_slice(part);
            input.consume(part.len());
            Some(Ok(part))
        }
        Err(error) => Some(Err(error.to_string())),
    })))
}
