//! `drey revert`: shows the differences to an earlier state, and then writes them.

use std::io::{self, IsTerminal};

use clap::Args;
use drey_client::proto::Moment;
use drey_client::{Bucket, Error, ReadMode, Scan};
use drey_service::text::numbers::format_quantity;
use serde::Serialize;

use super::diff::{Counts, Difference, Differences, Selection};
use super::writer::Writer;
use super::{failed, parse_moment, version_at};
use crate::keys::object::SecretsOption;
use crate::output::{confirm, printable, shell_word};
use crate::{Context, Exit, Failure};

/// How many keys the command shows, except in a dry run.
const SHOWN_MAX: u64 = 50;

#[derive(Debug, Args)]
pub(crate) struct RevertArgs {
    #[command(flatten)]
    selection: Selection,
    /// The state to return to: a version, or a time such as '10m ago'
    #[arg(long, value_name = "WHEN", value_parser = parse_moment)]
    to: Moment,
    /// Show all changes, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short, conflicts_with = "dry_run")]
    yes: bool,
    #[command(flatten)]
    secrets: SecretsOption,
}

/// The last line in JSON.
#[derive(Serialize)]
struct Summary<'a> {
    bucket: &'a str,
    from_version: u64,
    to_version: u64,
    #[serde(flatten)]
    counts: Counts,
    expired: u64,
    written: bool,
}

/// Returns whether the time to live of the earlier value has ended since. A lock or a session must
/// not come back.
fn has_expired(difference: &Difference) -> bool {
    difference.after.as_ref().is_some_and(|entry| entry.ttl_ms == Some(1))
}

pub(super) async fn revert(context: &mut Context, args: RevertArgs) -> Result<(), Failure> {
    let (name, word) = (&args.selection.bucket, shell_word(args.selection.bucket.as_bytes(), "BUCKET"));
    let to_version = version_at(context, name, args.to, ReadMode::Linearizable).await?;
    let from_version = version_at(context, name, Moment::now(), ReadMode::Linearizable).await?;
    let differences = |context: &Context| Differences::new(context, &args.selection, from_version, to_version);
    let (counts, expired) = preview(differences(context)?, context, args.dry_run, args.secrets).await?;
    let mut summary = Summary { bucket: name, from_version, to_version, counts, expired, written: false };
    if args.dry_run || counts.total() == 0 {
        return summary.print(
            &mut context.output,
            &format!("nothing was written; a revert to version {to_version} means {counts}"),
        );
    }
    context.output.finish()?;
    let unreadable = |error| failed(context, "read", name, &error);
    let described = context.client.describe_bucket(name).await.map_err(unreadable)?;
    if described.is_protected
        && would_empty(context.client.bucket(name), from_version, counts).await.map_err(unreadable)?
    {
        let why = format!("bucket `{name}` is protected, and this would delete all its keys");
        return Err(Failure::new(
            Exit::Refused,
            "nothing was reverted",
            why,
            context.suggest(&format!("protect --off {word}")),
        ));
    }
    let question = format!("Revert to version {to_version} ({counts})?");
    if !(args.yes || (io::stdin().is_terminal() && confirm(&question))) {
        let next = format!("the same command with --to {to_version} --yes");
        return Err(Failure::new(Exit::Refused, "nothing was reverted", "the changes were not confirmed", next));
    }
    let mut writer = Writer::new(context.client.bucket(name), &described, &described);
    writer.flags_of_version = Some(to_version);
    let written = write_all(&mut writer, context, name, differences(context)?).await;
    summary = Summary { counts: writer.written, written: true, ..summary };
    written.map_err(|failure| {
        let done = format_quantity(writer.written.total(), "key");
        failure.and_because(&format!(
            "reverted so far: {done}; --to {to_version} continues, --to {from_version} goes back"
        ))
    })?;
    let text = format!("reverted to version {to_version}: {}; --to {from_version} undoes this", writer.written);
    summary.print(&mut context.output, &text)?;
    let Some((key, count)) = writer.conflicts else { return Ok(()) };
    let why = format!(
        "somebody has changed or locked {} meanwhile, such as `{}`",
        format_quantity(count, "key"),
        printable(&key)
    );
    let next = context.suggest(&format!("diff {word} --since {to_version}"));
    Err(Failure::new(Exit::ConditionFailed, "some keys were not reverted", why, next))
}

/// Returns whether the changes delete all keys of a version, and more than one, as a range may not. The nodes
/// cannot tell: they get a delete for each key.
async fn would_empty(bucket: Bucket, version: u64, counts: Counts) -> Result<bool, Error> {
    let Some(deleted) = counts.only_deleted().filter(|deleted| *deleted > 1) else { return Ok(false) };
    let mut chunks = bucket.scan(Scan::all().at_version(version).keys_only(true).limit(deleted + 1)).await?;
    let mut present = 0;
    while let Some(chunk) = chunks.next_chunk().await? {
        present += chunk.entries.len() as u64;
    }
    Ok(present <= deleted)
}

impl Summary<'_> {
    fn print(&self, output: &mut crate::output::Output, text: &str) -> Result<(), Failure> {
        if output.is_json() { output.json(self) } else { output.line(text) }?;
        Ok(output.finish()?)
    }
}

/// Prints the changes. Returns their numbers, and that of the values that have expired.
async fn preview(
    mut differences: Differences,
    context: &mut Context,
    shows_all: bool,
    secrets: SecretsOption,
) -> Result<(Counts, u64), Failure> {
    let shown_max = if shows_all || context.output.is_json() { u64::MAX } else { SHOWN_MAX };
    let (mut counts, mut expired) = (Counts::default(), 0);
    while let Some(difference) = differences.next(context).await? {
        if has_expired(&difference) {
            expired += 1;
            continue;
        }
        counts.add(&difference);
        if counts.total() <= shown_max {
            difference.print(&mut context.output, secrets)?;
        }
    }
    if counts.total() > shown_max {
        let rest = format_quantity(counts.total() - shown_max, "more key");
        context.output.line(&format!("and {rest}, which --dry-run shows"))?;
    }
    if expired > 0 && !context.output.is_json() {
        let expired = format_quantity(expired, "key");
        context
            .output
            .line(&format!("not reverted: {expired} whose earlier value has expired; `drey diff` shows which"))?;
    }
    Ok((counts, expired))
}

async fn write_all(
    writer: &mut Writer,
    context: &Context,
    name: &str,
    mut differences: Differences,
) -> Result<(), Failure> {
    let failed =
        |error| Failure::of_call(format!("cannot revert bucket `{name}`"), &error, |code| context.suggest_for(code));
    while let Some(one) = differences.next(context).await? {
        if !has_expired(&one) {
            writer.push(one).await.map_err(failed)?;
        }
    }
    writer.flush().await.map_err(failed)
}
