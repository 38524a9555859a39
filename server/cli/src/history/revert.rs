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
pub struct RevertArgs {
    #[command(flatten)]
    selection: Selection,
    /// The state to return to: a version, or a time such as '10m ago'
    #[arg(long, value_name = "WHEN", value_parser = parse_moment)]
    to: Moment,
    /// Show all changes, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Also change and delete keys that have a time to live now
    ///
    /// Such a key may be a lock, which would get a second holder. Without this option, it is only
    /// reverted if you name it. A key with a lease of etcd or a lock of Consul always stays.
    #[arg(long)]
    expiring: bool,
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
    #[serde(flatten)]
    left_out: LeftOut,
    written: bool,
}

/// The numbers of the differences that a revert does not write.
#[derive(Clone, Copy, Default, Serialize)]
struct LeftOut {
    expired: u64,
    /// Those of the `expired` that exist now, with another value.
    #[serde(skip)]
    outlived: u64,
    held: u64,
    expiring: u64,
}

impl LeftOut {
    /// Counts a difference and returns true, if the revert must leave it out.
    fn takes(&mut self, difference: &Difference, args: &RevertArgs) -> bool {
        let Difference { before: present, after: earlier, facts: [now, then], .. } = difference;
        let may_be_lock = present.as_ref().is_some_and(|entry| entry.ttl_ms.is_some());
        // Whatever has ended must not come back, nor outlive its holder.
        let count = if now.is_held {
            &mut self.held
        } else if then.ends_with_holder || earlier.as_ref().is_some_and(|entry| entry.ttl_ms == Some(1)) {
            self.outlived += u64::from(present.is_some());
            &mut self.expired
        } else if may_be_lock && !args.expiring && !args.selection.names_key() {
            &mut self.expiring
        } else {
            return false;
        };
        *count += 1;
        true
    }

    fn lines(self) -> impl Iterator<Item = String> {
        let kinds = [
            (self.expired, "whose earlier value has expired, or had a lease"),
            (self.held, "that a lease or a lock holds"),
            (self.expiring, "with a time to live, which may be locks; --expiring includes them"),
        ];
        kinds
            .into_iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, why)| format!("{} {why}", format_quantity(count, "key")))
    }

    /// Fails if a key that exists keeps a value which the revert would have changed.
    fn check(self, next: String) -> Result<(), Failure> {
        let why = LeftOut { expired: self.outlived, ..self }.lines().collect::<Vec<_>>().join("; ");
        if why.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Exit::ConditionFailed, "some keys were not reverted", format!("left out: {why}"), next))
    }
}

pub(super) async fn revert(context: &mut Context, args: RevertArgs) -> Result<(), Failure> {
    let (name, word) = (&args.selection.bucket, shell_word(args.selection.bucket.as_bytes(), "BUCKET"));
    let to_version = version_at(context, name, args.to, ReadMode::Linearizable).await?;
    let from_version = version_at(context, name, Moment::now(), ReadMode::Linearizable).await?;
    let differences = |context: &Context| Differences::new(context, &args.selection, from_version, to_version);
    let (counts, left_out) = preview(differences(context)?, context, &args).await?;
    let mut summary = Summary { bucket: name, from_version, to_version, counts, left_out, written: false };
    let show_rest = context.suggest(&format!("diff {word} {}--since {to_version}", args.selection.typed()));
    if args.dry_run || counts.total() == 0 {
        let text = format!("nothing was written; a revert to version {to_version} means {counts}");
        summary.print(&mut context.output, &text)?;
        return if args.dry_run { Ok(()) } else { left_out.check(show_rest) };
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
    let written = write_all(&mut writer, context, &args, differences(context)?).await;
    summary = Summary { counts: writer.written, written: true, ..summary };
    written.map_err(|failure| {
        let done = format_quantity(writer.written.total(), "key");
        failure.and_because(&format!(
            "reverted so far: {done}; --to {to_version} continues, --to {from_version} --expiring goes back"
        ))
    })?;
    let text =
        format!("reverted to version {to_version}: {}; --to {from_version} --expiring undoes this", writer.written);
    summary.print(&mut context.output, &text)?;
    let Some((key, count)) = writer.conflicts else { return left_out.check(show_rest) };
    let why = format!(
        "somebody has changed or locked {} meanwhile, such as `{}`",
        format_quantity(count, "key"),
        printable(&key)
    );
    Err(Failure::new(Exit::ConditionFailed, "some keys were not reverted", why, show_rest))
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

/// Prints the changes. Returns their numbers, and those of the keys that stay as they are.
async fn preview(
    mut differences: Differences,
    context: &mut Context,
    args: &RevertArgs,
) -> Result<(Counts, LeftOut), Failure> {
    let shown_max = if args.dry_run || context.output.is_json() { u64::MAX } else { SHOWN_MAX };
    let mut counts = Counts::default();
    let mut left_out = LeftOut::default();
    while let Some(difference) = differences.next(context).await? {
        if left_out.takes(&difference, args) {
            continue;
        }
        counts.add(&difference);
        if counts.total() <= shown_max {
            difference.print(&mut context.output, args.secrets)?;
        }
    }
    if counts.total() > shown_max {
        let rest = format_quantity(counts.total() - shown_max, "more key");
        context.output.line(&format!("and {rest}, which --dry-run shows"))?;
    }
    if !context.output.is_json() {
        left_out.lines().try_for_each(|line| context.output.line(&format!("not reverted: {line}")))?;
    }
    Ok((counts, left_out))
}

async fn write_all(
    writer: &mut Writer,
    context: &Context,
    args: &RevertArgs,
    mut differences: Differences,
) -> Result<(), Failure> {
    let name = &args.selection.bucket;
    let failed =
        |error| Failure::of_call(format!("cannot revert bucket `{name}`"), &error, |code| context.suggest_for(code));
    while let Some(one) = differences.next(context).await? {
        if !LeftOut::default().takes(&one, args) {
            writer.push(one).await.map_err(failed)?;
        }
    }
    writer.flush().await.map_err(failed)
}
