//! `drey backup verify`: reads all of an archive or of a continuous backup. It needs no cluster.

use std::ops::ControlFlow;

use clap::Args;
use drey_backup::{At, Request, Source, Span};
use drey_service::text::moment::format_time;
use drey_service::text::numbers::{format_bytes, format_quantity};

use super::archive::{Contents, Reach};
use super::input::{Input, InputArgs};
use super::save::verify_parts;
use super::{damaged, refused};
use crate::output::progress::Progress;
use crate::{Context, Failure};

/// How many damaged or missing objects are named.
const PROBLEMS_SHOWN_MAX: usize = 10;

/// Arguments of `drey backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    input: InputArgs,
}

pub(super) fn verify(context: &mut Context, VerifyArgs { input }: &VerifyArgs) -> Result<(), Failure> {
    let opened = input.open(None)?;
    let what = format!("cannot use {}", input.name());
    match opened {
        Input::Archive(archive) => {
            Contents::read(archive).map_err(|error| damaged(&what, &error))?.print(&mut context.output, None)
        }
        Input::Continuous(mut source) => {
            let reach = read_objects(&source, &what)?;
            let scratch = input.scratch()?;
            let request = Request {
                buckets: &[],
                at: At::Latest,
                with_identities: true,
                is_running: false,
                scratch: scratch.path(),
            };
            let (parts, verified) = verify_parts();
            let mut send = move |part| parts.send(part).map_or(ControlFlow::Break(()), ControlFlow::Continue);
            let restored = source.restore(&request, &mut send);
            drop(send);
            restored.map_err(|error| refused(&what, error))?;
            let contents = verified.join().map_err(|_| refused(&what, "the verification panicked"))?;
            contents.map_err(|error| damaged(&what, &error))?.print(&mut context.output, Some(&reach))
        }
    }
}

/// Fails if an object is damaged or missing.
fn read_objects(source: &Source, what: &str) -> Result<Reach, Failure> {
    let progress = Progress::new(true, None, "objects", 0);
    let report = source.verify(&|report| progress.set(report.objects)).map_err(|error| refused(what, error))?;
    let span = |span: &Span| format!("from {} to {}", format_time(span.from_ms), format_time(span.until_ms));
    let times = match report.spans.iter().map(span).collect::<Vec<_>>() {
        spans if spans.is_empty() => "there is no time to which all buckets can be restored".to_owned(),
        spans => format!("all buckets can be restored to any time {}", spans.join(", and ")),
    };
    if report.problems.is_empty() {
        let (objects, bytes) = (format_quantity(report.objects, "object"), format_bytes(report.bytes));
        return Ok(Reach { text: format!("{objects} with {bytes}: {times}"), spans: report.spans });
    }
    let failure = refused(what, format_quantity(report.problems.len() as u64, "problem"));
    let lines = report.problems.iter().take(PROBLEMS_SHOWN_MAX).chain([&times]);
    Err(lines.fold(failure, |failure, line| failure.and_because(line)))
}
