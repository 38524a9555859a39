//! `drey backup restore`: sends an archive to a node. A continuous backup becomes an archive on this machine, so
//! its private key never reaches the cluster.

use std::io::{self, BufRead};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use bytes::Bytes;
use clap::Args;
use drey_backup::{At, Request, Source};
use drey_client::proto::RestoreOptions;
use drey_core::Version;
use drey_core::name::BucketName;
use drey_core::operation::Moment;
use drey_service::text::moment;
use futures_lite::{StreamExt, stream};

use super::input::{Input, InputArgs};
use super::{Selection, failed_restore, print_restored, refused};
use crate::offline::recovered::RecoveredFile;
use crate::output::progress::Progress;
use crate::{Context, Exit, Failure};

/// The most parts of an archive that wait to be sent.
const PARTS_WAITING_MAX: usize = 4;

/// Arguments of `drey backup restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    input: InputArgs,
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
    let RestoreArgs { input, selection, at, before } = args;
    let now_ms = drey_io::runtime::now().wall_ms;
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
        cluster = status.map_err(|error| failed_restore(context, "cannot restore".to_owned(), &error))?.unique_id;
    }
    // A new cluster may already back itself up to the place from which it is to be filled.
    let preferred = cluster.as_deref().filter(|_| !options.buckets.is_empty() || options.replace);
    match input.open(preferred)? {
        Input::Continuous(source) => {
            let is_running = cluster.as_ref() == Some(&source.cluster);
            restore_continuous(context, &input, *source, (at, is_running), options).await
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
    (at, is_running): (At, bool),
    options: RestoreOptions,
) -> Result<(), Failure> {
    let (what, started) = (format!("cannot restore {}", input.name()), Instant::now());
    let buckets = options.buckets.keys().map(|name| BucketName::new(name.clone())).collect::<Result<Vec<_>, _>>();
    let buckets = buckets.map_err(|error| Failure::usage(&what, &error.to_string(), "drey backup restore --help"))?;
    let with_identities = options.identities.unwrap_or(buckets.is_empty());
    source.warning.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let scratch = input.scratch()?;
    let (sender, mut parts) = tokio::sync::mpsc::channel(PARTS_WAITING_MAX);
    let (done, replayed) = tokio::sync::oneshot::channel();
    let replay = move || {
        let request = Request { buckets: &buckets, at, with_identities, is_running, scratch: scratch.path() };
        let mut send = |part| sender.blocking_send(part).map_or(ControlFlow::Break(()), ControlFlow::Continue);
        let time_ms = source.restore(&request, &mut send);
        drop(scratch);
        // After an error, the archive just ends. The node does not restore an incomplete one.
        drop(done.send((time_ms, sender.is_closed())));
    };
    thread::Builder::new().spawn(replay).map_err(|error| Failure::local(&what, &error))?;
    let (progress, mut bytes) = (Progress::new(true, None, "MiB sent", 0), 0);
    let parts = stream::poll_fn(move |context| parts.poll_recv(context)).inspect(move |part: &Bytes| {
        bytes += part.len() as u64;
        progress.set(bytes >> 20);
    });
    let restored = context.client.restore(options, parts).await;
    match (restored, replayed.await) {
        (_, Ok((Err(error), false))) => Err(refused(&what, error)),
        (Err(error), _) => Err(failed_restore(context, what, &error)),
        (Ok(restored), replayed) => {
            print_restored(context, restored, started, replayed.ok().and_then(|(time_ms, _)| time_ms.ok()))
        }
    }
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
    print_restored(context, restored.map_err(|error| failed_restore(context, what, &error))?, started, None)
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
