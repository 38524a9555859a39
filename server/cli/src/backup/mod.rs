//! `drey backup`: declares its commands, and has what several of them share.

pub(crate) mod archive;
mod continuous;
mod input;
mod restore;
mod save;
mod scratch;
pub(crate) mod snapshot;
mod verify;

use std::collections::HashMap;
use std::time::Instant;

use clap::{Args, Subcommand};
use drey_client::proto::{RestoreOptions, RestoreResponse};
use drey_client::{Code, Error};
use drey_core::archive::ArchiveError;
use drey_service::text::moment;
use drey_service::text::numbers::format_quantity;
use serde::Serialize;

use crate::output::{Output, printable};
use crate::{Context, Exit, Failure};
use archive::format_identities;

pub(crate) const EXAMPLES: &str = "\
Examples:
  drey backup to s3://company/drey --keep 14d      Back up continuously from now on
  drey backup status                               Show how far back and how far behind that is
  drey backup restore s3://company/drey            Load the latest state into an empty cluster
  drey backup restore s3://company/drey --at '10m ago' jobs=before
  drey backup save monday.drey                     Save all buckets
  drey backup verify monday.drey                   Check the file, and list what it has
  drey backup restore monday.drey                  Load all buckets into an empty cluster
  drey backup restore monday.drey users=old-users  Load one bucket under another name";

/// The commands about backups.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Have the cluster back itself up continuously
    ///
    /// Each write is in the backup a few seconds later, and any bucket can be restored as it was at any
    /// moment. The nodes take the credentials for S3 from their own variables AWS_* or from ~/.aws.
    To(continuous::ToArgs),
    /// Show how far back the continuous backup reaches, and how far behind it is
    ///
    /// It exits with 3 if there is none, if it is late, or if it has a second writer.
    Status,
    /// Make a key for encrypted backups
    ///
    /// It writes the private key to a file, and prints the public one. Keys of age-keygen work, too.
    Key(continuous::KeyArgs),
    /// Save all buckets, or some, while the cluster serves
    ///
    /// Each bucket is consistent. The archive is compressed, and has checksums. With all buckets, it
    /// also has the identities.
    Save(save::SaveArgs),
    /// Verify an archive or a continuous backup, and list its buckets
    ///
    /// It reads all objects of a continuous backup, and tests a restore of its latest state without changing any
    /// bucket. If it can reach the backup's cluster, it records the result there.
    Verify(verify::VerifyArgs),
    /// Load buckets from a continuous backup, an archive, or a file of `drey recover --save`
    ///
    /// If the backup is damaged or does not fit, nothing changes. The time since the backup counts
    /// for keys that expire.
    Restore(restore::RestoreArgs),
}

/// What to restore.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Restore only these buckets, each under its own name or a new one
    #[arg(value_name = "BUCKET[=NEW_NAME]")]
    buckets: Vec<String>,
    /// Replace buckets that exist
    #[arg(long)]
    replace: bool,
    /// Add the archive's identities, also to a cluster that is in use, or if they are older than the data
    ///
    /// A new cluster gets them anyway, unless you name buckets. No identity is changed, and no
    /// revoked name comes back.
    #[arg(long)]
    identities: bool,
    /// Add no identities, even to a new cluster
    #[arg(long, conflicts_with = "identities")]
    no_identities: bool,
}

impl Selection {
    pub(crate) fn options(self) -> Result<RestoreOptions, Failure> {
        let renamed = |bucket: &String| match bucket.split_once('=') {
            Some((from, to)) => (from.to_owned(), to.to_owned()),
            None => (bucket.clone(), bucket.clone()),
        };
        let buckets: HashMap<String, String> = self.buckets.iter().map(renamed).collect();
        if buckets.len() < self.buckets.len() {
            let next = "drey backup restore FILE NAME=NEW_NAME";
            return Err(Failure::usage("cannot restore", "a bucket is named twice", next));
        }
        let identities = (self.identities || self.no_identities).then_some(self.identities);
        Ok(RestoreOptions { buckets, replace: self.replace, identities })
    }
}

impl BackupCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        drey_backup::wait_out_outages(|error| eprintln!("warning: {error}; retrying"));
        match self {
            BackupCommand::To(args) => continuous::to(context, args).await,
            BackupCommand::Status => continuous::status(context).await,
            BackupCommand::Key(args) => continuous::key(context, &args),
            BackupCommand::Save(args) => Box::pin(save::save(context, args)).await,
            BackupCommand::Verify(args) => Box::pin(verify::verify(context, args)).await,
            BackupCommand::Restore(args) => Box::pin(restore::restore(context, args)).await,
        }
    }
}

pub(crate) fn print_restored(
    context: &mut Context,
    response: RestoreResponse,
    started: Instant,
    as_of_ms: Option<u64>,
    notes: &[String],
) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Restored<'a> {
        buckets: u64,
        keys: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        identities: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        omitted_identities: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        as_of_ms: Option<u64>,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        notes: &'a [String],
    }
    let RestoreResponse { buckets, keys, identities, omitted_identities, omitted_buckets, omitted_imports } = response;
    let omissions = [
        (omitted_buckets, "the backup leaves out", "whose first copy from etcd was not complete"),
        (omitted_imports, "the restore does not resume the import into", "of the backup"),
    ];
    for (count, before, after) in omissions.into_iter().filter(|(count, ..)| *count > 0) {
        warn(&[format!("{before} {} {after}: the node's log has the details", format_quantity(count, "bucket"))]);
    }
    let output = &mut context.output;
    if output.is_json() {
        let [identities, omitted_identities] =
            [identities, omitted_identities].map(|count| (count > 0).then_some(count));
        return Ok(output.json(&Restored { buckets, keys, identities, omitted_identities, as_of_ms, notes })?);
    }
    let (buckets, keys) = (format_quantity(buckets, "bucket"), format_quantity(keys, "key"));
    let seconds = started.elapsed().as_secs_f64();
    let as_of = as_of_ms.map(|time_ms| format!(", as of {}", moment::format_time(time_ms))).unwrap_or_default();
    output.line(&format!("restored {buckets} with {keys} in {seconds:.1}s{as_of}"))?;
    if identities > 0 {
        output
            .line(&format!("added {}: calls need a token, as in the saved cluster", format_identities(identities)))?;
    }
    if omitted_identities > 0 {
        let omitted = format_identities(omitted_identities);
        output.line(&format!("did not restore {omitted}: the node's audit log has the names"))?;
        output
            .line("a cluster in use gets identities only with --identities, and none whose name it has or has had")?;
    }
    print_notes(output, notes)
}

fn print_notes(output: &mut Output, notes: &[String]) -> Result<(), Failure> {
    Ok(notes.iter().try_for_each(|note| output.line(&format!("note: {}", printable(note.as_bytes()))))?)
}

/// Returns the error of a failed restore, with a command that helps.
pub(crate) fn failed_restore(context: &Context, what: String, error: &Error) -> Failure {
    Failure::of_call(what, error, |code| match code {
        Code::BucketExists => "BUCKET=NEW_NAME to restore it under another name, or --replace".to_owned(),
        Code::DataLoss | Code::NotFound => "drey backup verify FILE".to_owned(),
        Code::InvalidArgument => "drey backup restore --help".to_owned(),
        Code::OutcomeUnknown => "drey ls, which shows the buckets that are restored".to_owned(),
        code => next(context, code),
    })
}

fn next(context: &Context, code: Code) -> String {
    match code {
        Code::BucketNotFound => context.suggest("ls"),
        code => context.suggest_for(code),
    }
}

/// Returns the failure of a place, whose message says what to do.
fn refused(what: &str, why: impl ToString) -> Failure {
    Failure::new(Exit::Refused, what, why.to_string(), "drey backup --help")
}

fn damaged(what: &str, error: &ArchiveError) -> Failure {
    Failure::new(Exit::Refused, what, error.to_string(), "")
}

fn warn<'a>(warnings: impl IntoIterator<Item = &'a String>) {
    warnings.into_iter().for_each(|warning| eprintln!("warning: {}", printable(warning.as_bytes())));
}
