//! `drey backup`: saves buckets to an archive file, verifies it, and restores it.

pub(crate) mod archive;
pub(crate) mod snapshot;

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use drey_client::proto::{Member, RestoreOptions, RestoreResponse, member::Role};
use drey_client::{Client, Code, Error};
use drey_core::archive::ArchiveError;
use drey_service::text::numbers::{format_bytes, format_quantity};
use drey_service::text::size;
use futures_lite::stream;
use serde::Serialize;

use crate::offline::recovered::RecoveredFile;
use crate::output::file::OutputFile;
use crate::output::progress::Progress;
use crate::output::shell_word;
use crate::{Context, Exit, Failure};
use archive::{Contents, format_identities};

pub(crate) const EXAMPLES: &str = "\
Examples:
  drey backup save monday.drey                     Save all buckets
  drey backup verify monday.drey                   Check the file, and list what it has
  drey backup restore monday.drey                  Load all buckets into an empty cluster
  drey backup restore monday.drey users=old-users  Load one bucket under another name";

/// The most parts of an archive that wait to be verified.
const PARTS_WAITING_MAX: usize = 4;

/// The size of the parts in which a file is read and sent.
const PART_BYTES: usize = 256 << 10;

/// The commands about backups.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Save all buckets, or some, while the cluster serves
    ///
    /// Each bucket is consistent. The archive is compressed, and has checksums. With all buckets, it
    /// also has the identities.
    Save(SaveArgs),
    /// Verify an archive, and list its buckets
    Verify(VerifyArgs),
    /// Load buckets from an archive, or from a file of `drey recover --save`
    ///
    /// If the archive is damaged or does not fit, nothing changes. The time since the backup counts
    /// for keys that expire.
    Restore(RestoreArgs),
}

/// Arguments of `drey backup save`.
#[derive(Debug, Args)]
pub struct SaveArgs {
    /// File to write; - means stdout
    file: PathBuf,
    /// Save only these buckets
    #[arg(value_name = "BUCKET")]
    buckets: Vec<String>,
    /// Member to read from [default: the one that leads the fewest groups]
    #[arg(long, value_name = "NAME")]
    from: Option<String>,
    /// Read at most this much per second, such as 20MiB; 0 means no limit
    #[arg(long, value_name = "SIZE", default_value = "0", value_parser = size::parse_rate)]
    rate: u64,
}

/// Arguments of `drey backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// File to read; - means stdin
    file: PathBuf,
}

/// Arguments of `drey backup restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// File to read; - means stdin
    file: PathBuf,
    #[command(flatten)]
    selection: Selection,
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
    /// Add the archive's identities, also to a cluster that is in use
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
        match self {
            BackupCommand::Save(args) => save(context, args).await,
            BackupCommand::Verify(args) => verify(context, &args),
            BackupCommand::Restore(args) => restore(context, args).await,
        }
    }
}

async fn save(context: &mut Context, args: SaveArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Saved<'a> {
        file: &'a Path,
        bytes: u64,
        contents: &'a str,
    }
    let SaveArgs { file: path, buckets, from, rate } = args;
    let is_stdout = path.as_os_str() == "-";
    if is_stdout && context.output.is_terminal() {
        let next = "drey backup save FILE";
        return Err(Failure::usage("cannot write an archive to a terminal", "it is not text", next));
    }
    let what = "cannot back up the cluster";
    let client = reader(context, from.as_deref()).await?;
    let backup = client.backup(buckets).await;
    let mut backup = backup.map_err(|error| Failure::of_call(what, &error, |code| next(context, code)))?;

    let started = Instant::now();
    // Unlike `Failure::local`, this reports a closed pipe: a part of an archive is of no use.
    let cannot_write = |error: io::Error| {
        let target = if is_stdout { "the whole archive to stdout".to_owned() } else { path.display().to_string() };
        Failure::new(Exit::Refused, format!("cannot write {target}"), error.to_string(), "")
    };
    let mut target = OutputFile::create(&path).map_err(cannot_write)?;
    target.discard_after_signal().map_err(cannot_write)?;
    let (parts, verified) = verify_parts();
    let progress = Progress::new(true, None, "MiB", 0);
    let mut bytes = 0;
    while let Some(part) =
        backup.next_part().await.map_err(|error| Failure::of_call(what, &error, |code| next(context, code)))?
    {
        target.file.write_all(&part).map_err(cannot_write)?;
        bytes += part.len() as u64;
        progress.set(bytes >> 20);
        // Sending fails if the verification has found an error. It is reported at the end.
        drop(parts.send(part));
        if let Some(due) = bytes.saturating_mul(1_000).checked_div(rate) {
            tokio::time::sleep(Duration::from_millis(due).saturating_sub(started.elapsed())).await;
        }
    }
    drop((parts, progress));
    let verified = verified.join().map_err(|_| Failure::new(Exit::Refused, what, "the verification panicked", ""))?;
    let contents = verified.map_err(|error| damaged("the archive is unusable", &error))?;
    target.complete().map_err(cannot_write)?;
    if is_stdout {
        return Ok(());
    }
    let summary = contents.summary();
    if context.output.is_json() {
        return Ok(context.output.json(&Saved { file: &path, bytes, contents: &summary })?);
    }
    let (size, seconds) = (format_bytes(bytes), started.elapsed().as_secs_f64());
    Ok(context.output.line(&format!("saved {summary} to {} ({size}) in {seconds:.1}s", path.display()))?)
}

/// Connects to the member to read from: the one with this name, or the one that leads the fewest
/// groups, because reading slows it down.
async fn reader(context: &Context, name: Option<&str>) -> Result<Client, Failure> {
    let what = "cannot choose a member to read from";
    let status = context.client.status().await;
    let status = status.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))?;
    let is_candidate = |member: &&Member| match name {
        Some(name) => member.name == name,
        None => member.reachable && member.role() != Role::Leaving && !member.address.is_empty(),
    };
    let member = status.members.iter().filter(is_candidate).min_by_key(|member| (member.leader_count, member.id));
    match (member, name) {
        (None, Some(name)) => {
            let why = format!("no member is named {name}");
            Err(Failure::new(Exit::NotFound, what, why, context.suggest("cluster")))
        }
        (Some(member), _) if member.id != status.node => {
            let client = context.login.client([member.address.as_str()])?.timeout(context.client.timeout());
            let client = client.cluster_of(&status).discover(false).sessions(false).connect();
            let client = client.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))?;
            // The members' addresses may mean nothing, or other nodes, outside the cluster's
            // network. Then read from the node that the command is connected to.
            let within = if name.is_some() { client.timeout() } else { Duration::from_secs(1) };
            let why = match client.with_timeout(within).status().await {
                Ok(found) if found.node == member.id => return Ok(client),
                Ok(found) => format!("{} answers at {}", found.name, member.address),
                Err(error) => error.message,
            };
            let next = "drey backup save FILE without --from, or with --server and an address that reaches it";
            match name {
                Some(name) => Err(Failure::new(Exit::Unavailable, format!("cannot read from {name}"), why, next)),
                None => Ok(context.client.clone()),
            }
        }
        _ => Ok(context.client.clone()),
    }
}

/// Starts a thread that verifies an archive while it is written.
fn verify_parts() -> (mpsc::SyncSender<Bytes>, thread::JoinHandle<Result<Contents, ArchiveError>>) {
    struct Parts(mpsc::Receiver<Bytes>, Bytes);
    impl Read for Parts {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            while self.1.is_empty() {
                match self.0.recv() {
                    Ok(part) => self.1 = part,
                    Err(_) => return Ok(0),
                }
            }
            let length = buffer.len().min(self.1.len());
            self.1.copy_to_slice(&mut buffer[..length]);
            Ok(length)
        }
    }
    let (sender, parts) = mpsc::sync_channel(PARTS_WAITING_MAX);
    (sender, thread::spawn(move || Contents::read(Parts(parts, Bytes::new()))))
}

fn verify(context: &mut Context, args: &VerifyArgs) -> Result<(), Failure> {
    let contents = Contents::read(open(&args.file)?);
    let contents = contents.map_err(|error| damaged(&format!("cannot use {}", args.file.display()), &error))?;
    contents.print(&mut context.output)
}

async fn restore(context: &mut Context, args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { file: path, selection } = args;
    let options = selection.options()?;
    let what = format!("cannot restore {}", path.display());
    let started = Instant::now();
    let failed_part: Arc<Mutex<Option<String>>> = Arc::default();
    let progress = Progress::new(true, None, "MiB sent", 0);
    let mut parts = parts(open(&path)?).map_err(|error| Failure::local(&what, &error))?;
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
    print_restored(context, restored.map_err(|error| failed_restore(context, what, &error))?, started)
}

pub(crate) fn print_restored(
    context: &mut Context,
    RestoreResponse { buckets, keys, identities, omitted_identities }: RestoreResponse,
    started: Instant,
) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Restored {
        buckets: u64,
        keys: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        identities: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        omitted_identities: Option<u64>,
    }
    let output = &mut context.output;
    if output.is_json() {
        let [identities, omitted_identities] =
            [identities, omitted_identities].map(|count| (count > 0).then_some(count));
        return Ok(output.json(&Restored { buckets, keys, identities, omitted_identities })?);
    }
    let (buckets, keys) = (format_quantity(buckets, "bucket"), format_quantity(keys, "key"));
    let seconds = started.elapsed().as_secs_f64();
    output.line(&format!("restored {buckets} with {keys} in {seconds:.1}s"))?;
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
    Ok(())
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

fn damaged(what: &str, error: &ArchiveError) -> Failure {
    Failure::new(Exit::Refused, what, error.to_string(), "")
}

fn open(path: &Path) -> Result<Box<dyn BufRead + Send>, Failure> {
    if path.as_os_str() == "-" {
        if io::stdin().is_terminal() {
            return Err(Failure::usage("there is no archive", "stdin is a terminal", "drey backup --help"));
        }
        return Ok(Box::new(BufReader::with_capacity(PART_BYTES, io::stdin())));
    }
    let file = File::open(path).map_err(|error| {
        let path = shell_word(path.as_os_str().as_encoded_bytes(), "FILE");
        Failure::local(&format!("cannot read {path}"), &error)
    })?;
    Ok(Box::new(BufReader::with_capacity(PART_BYTES, file)))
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
