//! `drey backup save`: writes an archive to a file or to S3, and verifies it meanwhile.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use clap::Args;
use drey_backup::{Place, PublicKeys, Upload};
use drey_client::Client;
use drey_client::proto::{Member, member::Role};
use drey_core::archive::ArchiveError;
use drey_service::text::numbers::format_bytes;
use drey_service::text::{moment, size};
use serde::Serialize;

use super::archive::Contents;
use super::input::place_of_url;
use super::{damaged, next, refused, warn};
use crate::output::file::OutputFile;
use crate::output::progress::Progress;
use crate::{Context, Exit, Failure};

/// The most parts of an archive that wait to be verified.
const PARTS_WAITING_MAX: usize = 4;

/// Arguments of `drey backup save`.
#[derive(Debug, Args)]
pub struct SaveArgs {
    /// File to write, a directory, or s3://BUCKET/NAME; - means stdout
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
    /// Encrypt to this public key of age; repeat it for several
    #[arg(long, value_name = "KEY")]
    encrypt_to: Vec<String>,
}

/// Where an archive goes. It replaces an earlier one only when it is complete.
enum Target {
    File(OutputFile),
    Object(Box<dyn Upload>),
}

pub(super) async fn save(context: &mut Context, args: SaveArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Saved<'a> {
        file: &'a str,
        bytes: u64,
        contents: &'a str,
    }
    let SaveArgs { file: path, buckets, from, rate, encrypt_to } = args;
    let is_stdout = path.as_os_str() == "-";
    if is_stdout && context.output.is_terminal() {
        let next = "drey backup save FILE";
        return Err(Failure::usage("cannot write an archive to a terminal", "it is not text", next));
    }
    let keys = PublicKeys::parse(&encrypt_to);
    let keys = keys.map_err(|why| Failure::usage("invalid --encrypt-to", &why, "drey backup key FILE"))?;
    let what = "cannot back up the cluster";
    let client = reader(context, from.as_deref()).await?;
    let backup = client.backup(buckets).await;
    let mut backup = backup.map_err(|error| Failure::of_call(what, &error, |code| next(context, code)))?;

    let started = Instant::now();
    let (mut target, name) = Target::begin(&path)?;
    // Unlike `Failure::local`, this reports a closed pipe: a part of an archive is of no use.
    let cannot_write = |error: io::Error| {
        refused(&format!("cannot write {}", if is_stdout { "the whole archive to stdout" } else { &name }), error)
    };
    let (parts, verified) = verify_parts();
    let progress = Progress::new(true, None, "MiB", 0);
    let mut bytes = 0;
    let mut copy_to = async |output: &mut dyn Write| {
        while let Some(part) =
            backup.next_part().await.map_err(|error| Failure::of_call(what, &error, |code| next(context, code)))?
        {
            output.write_all(&part).map_err(cannot_write)?;
            bytes += part.len() as u64;
            progress.set(bytes >> 20);
            // Sending fails if the verification has found an error. It is reported at the end.
            drop(parts.send(part));
            if let Some(due) = bytes.saturating_mul(1_000).checked_div(rate) {
                tokio::time::sleep(Duration::from_millis(due).saturating_sub(started.elapsed())).await;
            }
        }
        Ok::<(), Failure>(())
    };
    if keys.is_empty() {
        copy_to(target.output()).await?;
    } else {
        let mut encrypted = keys.encrypt(target.output()).map_err(cannot_write)?;
        copy_to(&mut encrypted).await?;
        encrypted.finish().map_err(cannot_write)?;
    }
    drop((parts, progress));
    let verified = verified.join().map_err(|_| refused(what, "the verification panicked"))?;
    let contents = verified.map_err(|error| damaged("the archive is unusable", &error))?;
    target.complete().map_err(cannot_write)?;
    warn(&contents.omissions);
    if is_stdout {
        return Ok(());
    }
    let summary = contents.summary();
    if context.output.is_json() {
        return Ok(context.output.json(&Saved { file: &name, bytes, contents: &summary })?);
    }
    let (size, seconds) = (format_bytes(bytes), started.elapsed().as_secs_f64());
    Ok(context.output.line(&format!("saved {summary} to {name} ({size}) in {seconds:.1}s"))?)
}

impl Target {
    /// Also returns the name of the archive. In a folder, that is the time.
    fn begin(path: &Path) -> Result<(Target, String), Failure> {
        let now = moment::format_time(drey_node::runtime::now().wall_ms).replace(['-', ':', '.'], "");
        let by_time = format!("{now}.drey");
        let mut path = match place_of_url(path)? {
            Some(place @ Place::S3 { .. }) => {
                let failed = |error| refused(&format!("cannot write to {place}"), error);
                let has_objects = !place.open().and_then(|store| store.children("")).map_err(failed)?.is_empty();
                let is_folder = has_objects || path.to_string_lossy().ends_with('/');
                let (folder, name) = place.split().filter(|_| !is_folder).unwrap_or((place.clone(), &by_time));
                let upload = folder.open().and_then(|store| store.upload(name)).map_err(failed)?;
                return Ok((Target::Object(upload), folder.join(name).to_string()));
            }
            Some(Place::Directory(path)) => path,
            None => path.to_owned(),
        };
        if path.as_os_str() != "-" && path.is_dir() {
            path.push(by_time);
        }
        let name = path.display().to_string();
        let file = OutputFile::create(&path).and_then(|file| file.discard_after_signal().map(|()| file));
        Ok((Target::File(file.map_err(|error| refused(&format!("cannot write {name}"), error))?), name))
    }

    fn output(&mut self) -> &mut dyn Write {
        match self {
            Target::File(file) => &mut file.file,
            Target::Object(upload) => upload,
        }
    }

    fn complete(self) -> io::Result<()> {
        match self {
            Target::File(file) => file.complete(),
            Target::Object(upload) => upload.complete().map_err(io::Error::other),
        }
    }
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
pub(super) fn verify_parts() -> (mpsc::SyncSender<Bytes>, thread::JoinHandle<Result<Contents, ArchiveError>>) {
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
