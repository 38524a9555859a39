//! `drey backup verify`: reads all of an archive or of a continuous backup. It needs no cluster, but records its
//! result in that of the backup.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use clap::Args;
use drey_backup::{At, Place, Report, Request, Source, Span};
use drey_client::proto::RecordVerificationRequest;
use drey_service::json::backup::BackupView;
use drey_service::text::moment::format_time;
use drey_service::text::numbers::{format_bytes, format_quantity};

use super::archive::{Contents, Reach};
use super::input::{Input, InputArgs, InputOptions};
use super::save::verify_parts;
use super::{damaged, refused, warn};
use crate::output::progress::Progress;
use crate::{Context, Exit, Failure};

/// How many damaged or missing objects are named.
const PROBLEMS_SHOWN_MAX: usize = 10;

/// Arguments of `drey backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Archive, or destination of a continuous backup: a path, or s3://BUCKET/NAME; - means stdin [default: the
    /// cluster's continuous backup]
    file: Option<PathBuf>,
    #[command(flatten)]
    options: InputOptions,
}

pub(super) async fn verify(context: &mut Context, VerifyArgs { file, options }: VerifyArgs) -> Result<(), Failure> {
    let (file, cluster) = match file {
        Some(file) => (file, None),
        None => {
            let status = super::continuous::cluster_status(context, "cannot find the backup").await?;
            let backup = status.backup.as_ref().ok_or_else(|| super::continuous::no_backup(context))?;
            if let BackupView { latest_ms: None, is_late: false, .. } = BackupView::from(backup) {
                let why = "its first full backup is still being written";
                let next = context.suggest("backup status");
                return Err(Failure::new(Exit::NotFound, "cannot verify the backup yet", why, next));
            }
            (PathBuf::from(&backup.place).join(status.cluster_id()), Some(status))
        }
    };
    let input = InputArgs { file, options };
    let opened = input.open(cluster.as_ref())?;
    let what = format!("cannot use {}", input.name());
    match opened {
        Input::Archive(archive) => {
            Contents::read(archive).map_err(|error| damaged(&what, &error))?.print(&mut context.output, None)
        }
        Input::Continuous(mut source) => {
            // A missing key or a wrong directory says nothing about the backup, so these errors are not recorded.
            let scratch = input.scratch()?;
            let progress = Progress::new(true, None, "objects", 0);
            let report =
                source.verify(&|report| progress.set(report.objects)).map_err(|error| refused(&what, error))?;
            drop(progress);
            let verified = verify_continuous(&mut source, report, scratch.path(), &what);
            let recorded = record(context, &source, verified.as_ref().err()).await;
            let (contents, mut reach) = verified?;
            reach.notes.extend(recorded.err().map(|why| format!("the result is not recorded in the cluster: {why}")));
            contents.print(&mut context.output, Some(&reach))
        }
    }
}

fn verify_continuous(
    source: &mut Source,
    report: Report,
    scratch: &Path,
    what: &str,
) -> Result<(Contents, Reach), Failure> {
    let reach = judge_objects(source, report, what)?;
    let request = Request { buckets: &[], at: At::Latest, identities: None, running_at_ms: None, scratch };
    let (parts, verified) = verify_parts();
    let mut is_refused = false;
    let restored = source.restore(&request, &mut |part| {
        is_refused = parts.send(part).is_err();
        if is_refused { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    drop(parts);
    // If the archive was refused, its reader knows why.
    if !is_refused {
        warn(&restored.map_err(|error| refused(what, error))?.warnings);
    }
    let contents = verified.join().map_err(|_| refused(what, "the verification panicked"))?;
    Ok((contents.map_err(|error| damaged(what, &error))?, reach))
}

/// A copy of the objects in another place proves nothing about the cluster's own.
async fn record(context: &Context, source: &Source, failure: Option<&Failure>) -> Result<(), String> {
    let status = context.client.status().await.map_err(|error| error.message)?;
    let is_verified = |place: Place| match (place.join(status.cluster_id()), &source.place) {
        (Place::Directory(own), Place::Directory(read)) => own.canonicalize().ok() == read.canonicalize().ok(),
        (own, read) => own == *read,
    };
    let own = status.backup.as_ref().filter(|backup| Place::parse(&backup.place).is_ok_and(is_verified));
    let place = own.ok_or("the cluster that answers does not write this backup")?.place.clone();
    let failure = failure.map(Failure::reasons).unwrap_or_default();
    let request = RecordVerificationRequest { place, fork: source.fork, failure };
    context.client.record_verification(request).await.map_err(|error| error.message)
}

/// Fails if an object is damaged or missing.
fn judge_objects(source: &Source, report: Report, what: &str) -> Result<Reach, Failure> {
    let span = |span: &Span| format!("from {} to {}", format_time(span.from_ms), format_time(span.until_ms));
    let times = match report.spans.iter().map(span).collect::<Vec<_>>() {
        spans if spans.is_empty() => "there is no time to which all buckets can be restored".to_owned(),
        spans => format!("all buckets can be restored to any time {}", spans.join(", and ")),
    };
    if report.problems.is_empty() {
        let (objects, bytes) = (format_quantity(report.objects, "object"), format_bytes(report.bytes));
        return Ok(Reach {
            text: format!("{objects} with {bytes}: {times}"),
            spans: report.spans,
            notes: source.alternatives.clone(),
        });
    }
    let failure = refused(what, format_quantity(report.problems.len() as u64, "problem"));
    let lines = report.problems.iter().take(PROBLEMS_SHOWN_MAX).chain([&times]);
    Err(lines.fold(failure, |failure, line| failure.and_because(line)))
}
