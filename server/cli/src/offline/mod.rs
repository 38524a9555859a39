//! `drey check`, `drey recover` and `drey log`: the commands that read the files of a stopped node.

pub(crate) mod recovered;
pub(crate) mod recovery_plan;
mod saved_file;
mod saved_state;

use std::io::{self, Write};
use std::path::PathBuf;

use bytes::Bytes;
use clap::{Args, Subcommand};
use drey_core::log::DumpLine;
use drey_core::recovery::salvage::Salvaged;
use drey_node::{NodeFiles, SalvagedEntry, StartError};
use drey_service::json::JsonBytes;
use drey_service::json::collections::JsonPart;
use drey_service::text::numbers::format_bytes;
use serde::Serialize;

use crate::output::spinner::Spinner;
use crate::output::{Output, printable};
use crate::{CommonArgs, Exit, Failure};
use recovery_plan::PlanArgs;
use saved_file::SavedFile;

/// How many gaps of a bucket the command lists individually.
const GAPS_SHOWN: usize = 20;

/// The directories of a node.
#[derive(Debug, Args)]
pub(crate) struct FilesArgs {
    /// Data directory of the node
    #[arg(long, env = "DREY_DATA_DIR", value_name = "DIR", default_value = "drey-data", hide_env_values = true)]
    data_dir: PathBuf,
    /// Directory of the write-ahead log, if it is not in the data directory
    #[arg(long, env = "DREY_LOG_DIR", value_name = "DIR", hide_env_values = true)]
    log_dir: Option<PathBuf>,
}

impl FilesArgs {
    fn open(&self, command: &str) -> Result<NodeFiles, Failure> {
        NodeFiles::open(&self.data_dir, self.log_dir.as_deref()).map_err(|error| {
            failure("cannot open the data directory", &error, &format!("drey {command} --data-dir DIR"))
        })
    }
}

/// Arguments of `drey check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    #[command(flatten)]
    files: FilesArgs,
}

/// Arguments of `drey recover`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct RecoverArgs {
    #[command(subcommand)]
    command: Option<RecoverCommand>,
    #[command(flatten)]
    files: FilesArgs,
    /// Save the readable data to this new file
    ///
    /// Each line is a JSON object with bucket, key, value, version and time to live. Without this
    /// option, the command only reports what is readable. Buckets with history also go to the backup
    /// FILE.history.
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

/// Subcommands of `drey recover`.
#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// Find the node that should continue after the majority was lost for good
    ///
    /// It compares the data of stopped nodes, and changes nothing.
    #[command(after_help = recovery_plan::EXAMPLES)]
    Plan(PlanArgs),
}

/// Subcommands of `drey log`.
#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print each batch of the log, and each record in it
    Dump(DumpArgs),
}

/// Arguments of `drey log dump`.
#[derive(Debug, Args)]
pub struct DumpArgs {
    #[command(flatten)]
    files: FilesArgs,
    /// Print only the records of this group (0 is the system group)
    #[arg(long, value_name = "N")]
    group: Option<u32>,
    /// Print only these segments, given by file name
    #[arg(value_name = "SEGMENT")]
    segments: Vec<String>,
}

/// Runs `drey check`.
pub fn check(common: &CommonArgs, args: &CheckArgs) -> Exit {
    report(check_files(common, args))
}

/// Runs `drey recover`.
pub fn recover(common: &CommonArgs, args: &RecoverArgs) -> Exit {
    report(match &args.command {
        Some(RecoverCommand::Plan(args)) => recovery_plan::run(common, args),
        None => salvage(common, args),
    })
}

/// Runs `drey log`.
pub fn log(common: &CommonArgs, LogCommand::Dump(args): &LogCommand) -> Exit {
    report(dump(common, args))
}

fn report(outcome: Result<(), Failure>) -> Exit {
    match outcome {
        // `drey log dump | head` closes the pipe, which is not an error.
        Err(failure) if !failure.is_closed_pipe() => {
            failure.report();
            failure.exit
        }
        _ => Exit::Success,
    }
}

fn failure(what: &str, error: &StartError, next: &str) -> Failure {
    Failure::new(Exit::Refused, what, error.to_string(), next)
}

fn check_files(common: &CommonArgs, args: &CheckArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Part<'a> {
        part: &'a str,
        whole: bool,
        found: &'a str,
    }
    let for_health = "drey cluster --check, for the health of running nodes";
    let files = args.files.open("check").map_err(|failure| failure.or(for_health))?;
    let spinner = Spinner::new("reading all files and verifying their checksums");
    let findings = files.check().map_err(|error| failure("cannot check the files", &error, for_health))?;
    drop(spinner);
    let mut output = Output::stdout(common.output);
    for finding in &findings {
        let (whole, found) = match &finding.found {
            Ok(found) => (true, found),
            Err(found) => (false, found),
        };
        if output.is_json() {
            output.json(&Part { part: finding.part, whole, found })?;
        } else {
            let verdict = if whole { "ok" } else { "DAMAGED" };
            output.line(&format!("{:<10}{verdict}: {}", finding.part, printable(found.as_bytes())))?;
        }
    }
    output.finish()?;
    let damaged: Vec<&str> =
        findings.iter().filter(|finding| finding.found.is_err()).map(|finding| finding.part).collect();
    if damaged.is_empty() {
        return Ok(());
    }
    let next =
        "drey remove NAME --server ADDR, if the cluster has other members; then join again with an empty directory";
    Err(Failure::new(Exit::Refused, "the node has damaged files", damaged.join(", "), next))
}

/// A line of the file that `drey recover` writes.
#[derive(Serialize)]
struct Saved<'a> {
    bucket: &'a str,
    key: JsonBytes<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<JsonBytes<'a>>,
    /// Sorted lines have the newest version of a collection first, with its parts in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    collection: Option<JsonPart>,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_false")]
    set_aside: bool,
    /// See [`saved_state`].
    #[serde(skip_serializing_if = "Option::is_none")]
    applied: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket_ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket_max_bytes: Option<u64>,
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// The readable part of a bucket, in JSON.
#[derive(Serialize)]
struct SavedBucket<'a> {
    bucket: &'a str,
    keys: u64,
    bytes: u64,
    gaps: usize,
    #[serde(skip_serializing_if = "is_false")]
    set_aside: bool,
}

fn salvage(common: &CommonArgs, args: &RecoverArgs) -> Result<(), Failure> {
    let files = args.files.open("recover")?;
    let (mut file, mut archive) = (args.save.clone().map(SavedFile::create), None);
    file.iter_mut().try_for_each(SavedFile::sync)?;
    let spinner = Spinner::counting("reading the data of the node", "keys");
    let mut save_entry = |salvaged: SalvagedEntry| {
        let SalvagedEntry { bucket, entry, is_divergent: set_aside, applied, default_ttl_ms, max_bytes } = salvaged;
        spinner.add();
        let Some(file) = &mut file else { return };
        let part = entry.collection_part();
        let entry = part.as_ref().map_or(entry, |part| {
            drey_core::operation::Entry::of_collection(
                part.key.as_bytes().clone(),
                &part.summary,
                part.version,
                part.ttl_ms,
            )
        });
        let (order, collection) =
            part.as_ref().map(|part| (format!("{:016x}{:016x}", !part.version.0, part.position), part.into())).unzip();
        let (key, value) = (JsonBytes(&entry.key), part.is_none().then_some(JsonBytes(&entry.value)));
        let (bucket, version, ttl_ms) = (bucket.as_str(), entry.version.0, entry.ttl_ms);
        file.write(|file| {
            serde_json::to_writer(
                &mut *file,
                &Saved {
                    bucket,
                    key,
                    value,
                    order,
                    collection,
                    version,
                    ttl_ms,
                    set_aside,
                    applied: applied.map(|index| index.0),
                    bucket_ttl_ms: default_ttl_ms,
                    bucket_max_bytes: max_bytes,
                },
            )?;
            file.write_all(b"\n")
        });
    };
    let mut save_history = |part: Bytes| {
        let Some(path) = &args.save else { return };
        let archive = archive.get_or_insert_with(|| SavedFile::create(path.with_added_extension("history")));
        archive.write(|file| file.write_all(&part));
    };
    let report = files.salvage_with_histories(&mut save_entry, &mut save_history);
    let report = report.map_err(|error| failure("cannot read the data", &error, ""))?;
    drop(spinner);
    if let Some(file) = &mut file
        && report.has_other_members
    {
        for state in saved_state::states_of(&report) {
            file.write(|file| {
                serde_json::to_writer(&mut *file, &state)?;
                file.write_all(b"\n")
            });
        }
    }
    file.iter_mut().chain(&mut archive).try_for_each(SavedFile::sync)?;
    let mut output = Output::stdout(common.output);
    for (name, salvaged) in &report.buckets {
        let gaps = salvaged.gaps.len();
        if output.is_json() {
            let Salvaged { keys, bytes, .. } = *salvaged;
            output.json(&SavedBucket { bucket: name.as_str(), keys, bytes, gaps, set_aside: false })?;
            continue;
        }
        let readable = format!("{} keys, {}", salvaged.keys, format_bytes(salvaged.bytes));
        output.line(&format!("{name:<20} {readable}"))?;
        for gap in salvaged.gaps.iter().take(GAPS_SHOWN) {
            let key = |key: &Option<Bytes>, end: &str| key.as_ref().map_or(end.to_owned(), |key| printable(key));
            let (after, before) = (key(&gap.after, "the beginning"), key(&gap.before, "the end"));
            output.line(&format!("  LOST: any keys between {after} and {before}"))?;
        }
        if gaps > GAPS_SHOWN {
            output.line(&format!("  LOST: any keys in {} more gaps", gaps - GAPS_SHOWN))?;
        }
    }
    for (name, &Salvaged { keys, bytes, .. }) in &report.divergent {
        if output.is_json() {
            output.json(&SavedBucket { bucket: name.as_str(), keys, bytes, gaps: 0, set_aside: true })?;
            continue;
        }
        let kept = format!("{keys} keys, {}, which the cluster does not have", format_bytes(bytes));
        output.line(&format!("{name:<20} {kept}"))?;
    }
    for (file, what) in [(file, "the readable data"), (archive, "a backup of the buckets with history")] {
        if let Some(file) = file.filter(|_| !output.is_json()) {
            output.line(&format!("saved {what} to {}", file.path.display()))?;
        }
    }
    output.finish()?;
    let mut lost = report.lost;
    let gaps: usize = report.buckets.iter().map(|(_, salvaged)| salvaged.gaps.len()).sum();
    if gaps > 0 {
        lost.push(format!("the keys in {gaps} gaps"));
    }
    if lost.is_empty() {
        return Ok(());
    }
    let why = printable(lost.join("; ").as_bytes());
    let failure = Failure::new(Exit::Refused, "some data is lost", why, "drey check, to see the damaged files");
    Err(if args.save.is_some() { failure } else { failure.or("drey recover --save FILE, to save the readable data") })
}

/// A line of a dump, in JSON.
#[derive(Serialize)]
struct Dumped<'a> {
    segment: &'a str,
    offset: Option<u64>,
    group: Option<u32>,
    text: &'a str,
}

fn dump(common: &CommonArgs, args: &DumpArgs) -> Result<(), Failure> {
    let files = args.files.open("log dump")?;
    let unreadable = |error: StartError| failure("cannot read the log", &error, "drey log dump --log-dir DIR");
    let segments = files.segments().map_err(unreadable)?;
    let names: Vec<String> = segments.iter().map(ToString::to_string).collect();
    if let Some(unknown) = args.segments.iter().find(|wanted| !names.contains(wanted)) {
        let what = format!("segment `{unknown}` does not exist");
        let why = format!("the log has {} segments, and none of this name", names.len());
        return Err(Failure::new(Exit::NotFound, what, why, "drey log dump, to print all"));
    }
    let mut output = Output::stdout(common.output);
    for (segment, name) in segments.into_iter().zip(names) {
        if !args.segments.is_empty() && !args.segments.contains(&name) {
            continue;
        }
        let mut printed: io::Result<()> = Ok(());
        files
            .dump(segment, &mut |line| {
                if printed.is_err()
                    || args.group.is_some() && line.group.is_some_and(|group| Some(group.0) != args.group)
                {
                    return;
                }
                if output.is_json_explicit() {
                    let DumpLine { offset, group, text } = &line;
                    let object = Dumped { segment: &name, offset: *offset, group: group.map(|group| group.0), text };
                    printed = output.json(&object);
                    return;
                }
                printed = output.line(&match (line.offset, line.group) {
                    (None, _) => format!("{name}: {}", line.text),
                    (Some(offset), None) => format!("{offset:>10}  {}", line.text),
                    (Some(_), Some(group)) => format!("{:>10}  group {group}: {}", "", line.text),
                });
            })
            .map_err(unreadable)?;
        printed?;
    }
    Ok(output.finish()?)
}
