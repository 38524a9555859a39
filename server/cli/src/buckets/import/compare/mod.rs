//! `drey compare`: names the keys in which a source and its buckets differ.
//!
//! A [`comparison`] reduces each key of both sides to a [`fingerprint`], and pairs these in [`piles`].

mod comparison;
mod fingerprint;
mod piles;

use bytes::Bytes;
use clap::Subcommand;
use drey_service::json::JsonBytes;
use drey_service::text::numbers::format_quantity;
use serde::Serialize;

use super::binary::{self, Recognized};
use super::redis::{self, RedisUrl};
use super::visibility::Placement;
use super::{Losses, SourceArgs, consul, etcd, file};
use crate::keys::key_path::implied_bucket;
use crate::{Context, Exit, Failure};
pub(super) use comparison::{Comparison, Difference, Times};
pub(super) use fingerprint::Fingerprint;
pub(super) use piles::OF_DREY;

#[derive(Debug, Subcommand)]
pub enum CompareCommand {
    /// Compare drey with a source of `drey import`, and name the keys that differ
    ///
    /// It compares all keys, values, types and expiries, the revisions of etcd and the flags of Consul. It changes
    /// nothing, and exits with 3 if there are differences. Keys that are written meanwhile can differ.
    #[command(allow_missing_positional = true)]
    Compare(SourceArgs),
}

/// The result for all buckets so far.
#[derive(Default, Serialize)]
pub(super) struct Report {
    pub buckets: Vec<String>,
    keys: u64,
    differences: u64,
    left_out: Losses,
    pub notes: Vec<String>,
}

#[derive(Serialize)]
struct DifferenceLine<'a> {
    bucket: &'a str,
    key: JsonBytes<'a>,
    difference: &'a str,
}

impl Report {
    /// Prints the differences of a bucket.
    pub(super) fn add(
        &mut self,
        context: &mut Context,
        bucket: &str,
        mut comparison: Comparison,
    ) -> Result<(), Failure> {
        let output = &mut context.output;
        while let Some(differences) = comparison.next_differences()? {
            self.differences += differences.len() as u64;
            for difference in differences {
                match output.is_json() {
                    true => output.json(&DifferenceLine {
                        bucket,
                        key: JsonBytes(&difference.key),
                        difference: &difference.how,
                    })?,
                    false => output.line(&format!("{bucket}: {difference}"))?,
                }
            }
        }
        self.notes.extend(comparison.is_unfinished.then(|| format!("an import into `{bucket}` has not switched")));
        self.keys += comparison.keys();
        self.left_out.extend(comparison.losses);
        self.buckets.push(bucket.to_owned());
        Ok(())
    }

    fn finish(self, context: &mut Context) -> Result<(), Failure> {
        let (output, count) = (&mut context.output, self.differences + self.left_out.count());
        if output.is_json() {
            output.json(&self)?;
        } else {
            self.left_out.lines().try_for_each(|line| output.line(&format!("left out: {line}")))?;
            let result = if count == 0 { "no difference".to_owned() } else { format_quantity(count, "difference") };
            output.line(&format!(
                "compared {} with bucket `{}`: {result}",
                format_quantity(self.keys, "key"),
                self.buckets.join("`, `")
            ))?;
            self.notes.iter().try_for_each(|note| output.line(&format!("  note: {note}")))?;
        }
        if count == 0 {
            return Ok(());
        }
        let next = "the same command while nothing writes to either side, or drey import again";
        Err(Failure::new(Exit::ConditionFailed, "drey differs from the source", format!("differences: {count}"), next))
    }
}

impl CompareCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        let (CompareCommand::Compare(args), mut report) = (self, Report::default());
        if let Some(url) = etcd::url(&args) {
            Box::pin(etcd::compare::with_running(context, &args, url, &mut report)).await?;
        } else if let Some(url) = consul::url(&args) {
            let download = consul::download(&args, url).await?;
            report.left_out = download.losses;
            compare_text(context, &download.args, Some(download.pipe), download.prefix.into(), &mut report).await?;
        } else if let Some(url) = RedisUrl::parse(&args, context.client.timeout())? {
            redis::comparison::compare(context, &args, &url, &mut report).await?;
        } else {
            match binary::open(&args)? {
                Recognized::Rdb(file) => redis::comparison::compare_file(context, &args, &file, &mut report).await?,
                Recognized::Etcd(file, _) => etcd::compare::with_file(context, &args, file, &mut report).await?,
                Recognized::Text(pipe) => compare_text(context, &args, pipe, Bytes::new(), &mut report).await?,
            }
        }
        report.finish(context)
    }
}

/// Compares a file with the keys that have a prefix.
async fn compare_text(
    context: &mut Context,
    args: &SourceArgs,
    pipe: Option<binary::Pipe>,
    prefix: Bytes,
    report: &mut Report,
) -> Result<(), Failure> {
    let bucket = args.bucket.as_deref().unwrap_or(implied_bucket());
    let mut input = file::Input::open(args, pipe, file::Use::Comparison, bucket, context.connection_options.clone())?;
    let described = context.client.describe_bucket(bucket).await.ok();
    input.keeps_flags = described.as_ref().is_some_and(|described| described.has_flags);
    let mut comparison = Comparison::new(Times::Present);
    comparison.prefix = prefix;
    comparison.has_default_ttl = described.as_ref().is_some_and(|described| described.default_ttl_ms.is_some());
    let mut rows = input.rows()?;
    comparison.add_source(&mut rows, 0)?;
    if let Some((store, described)) = rows.store().zip(described) {
        let placement = Placement { store, bucket, is_served: store.is_served_from(&described) };
        report.notes.extend(placement.report(context, "compare", args));
    }
    comparison.add_bucket(context, bucket).await?;
    report.add(context, bucket, comparison)
}
