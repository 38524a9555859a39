//! `drey copy`: brings keys from one bucket into another, such as from a restored one into the live one.
//!
//! Each key is written whole or not at all, and only `--replace` changes one that exists. For a collection,
//! only `RESTORE` and `RENAME` give that guarantee, so collections take Redis's protocol.

use std::collections::HashMap;
use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use drey_client::proto::{Condition, Entry, KeyRange};
use drey_client::{Batch, Code, Error, Scan, Txn};
use drey_service::text::numbers::{format_count, format_quantity};
use redis_protocol::resp2::types::OwnedFrame;
use serde::Serialize;

use super::diff::{Difference, after, range_of};
use super::staged_copy::StagedCopy;
use super::writer::Writer;
use crate::buckets::flags::first_flagged_key;
use crate::output::printable;
use crate::output::progress::Progress;
use crate::resp::Connection;
use crate::{Context, Exit, Failure};

pub(super) const EXAMPLES: &str = "\
Examples:
  drey backup restore monday.drey users=monday  Load a backup beside the live bucket
  drey copy monday users alice                  Bring one key back
  drey copy monday users --prefix team/         Bring back those that are missing
  drey copy monday users alice --replace        Overwrite the present value

A large collection has a temporary key, KEY.drey-copy-NUMBER, until it is complete.";

#[derive(Debug, Args)]
pub struct CopyArgs {
    /// The bucket to read
    from: String,
    /// The bucket to write
    to: String,
    /// Only this key
    #[arg(allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Only keys that start with this prefix
    #[arg(long, value_name = "PREFIX", conflicts_with = "key")]
    prefix: Option<OsString>,
    /// Overwrite keys that exist
    #[arg(long)]
    replace: bool,
    /// Copy keys although they lose their flags of Consul; an export and an import keep those
    #[arg(long)]
    accept_losses: bool,
}

#[derive(Clone, Copy, Default, Serialize)]
struct Counts {
    copied: u64,
    /// The keys that the target had, and still has.
    kept: u64,
    /// The collections that cannot be copied.
    failed: u64,
}

pub(super) async fn copy(context: &mut Context, args: CopyArgs) -> Result<(), Failure> {
    let range = range_of(&args.from, args.key.as_ref(), args.prefix.as_ref())?;
    if args.from == args.to {
        return Err(Failure::usage("cannot copy", "both buckets are the same", "drey copy --help"));
    }
    let target = context.client.describe_bucket(&args.to).await.map_err(|error| failed(context, &args, &error))?;
    let source = context.client.describe_bucket(&args.from).await.map_err(|error| failed(context, &args, &error))?;
    if source.has_flags && !args.accept_losses {
        refuse_flags(context, &args, range.clone()).await?;
    }
    let mut copier = Copier {
        context,
        args: &args,
        has_default_ttl: target.default_ttl_ms.is_some(),
        copies_default_ttls: source.had_default_ttl,
        values: Writer::new(context.client.bucket(&args.to), &source, &target),
        connections: [context.redis_connection(), context.redis_connection()],
        counts: Counts::default(),
        first_refusal: None,
    };
    let outcome = copier.copy_all(range).await;
    let (counts, first_refusal) = (copier.counts(), copier.first_refusal.take());
    let conflicts = copier.values.conflicts.take_if(|_| args.replace);
    let copied = format_quantity(counts.copied, "key");
    outcome.map_err(|failure| match counts.copied {
        0 => failure,
        _ => failure.and_because(&format!("copied so far: {copied}; the same command continues")),
    })?;
    if counts.copied + counts.kept + counts.failed == 0 {
        let why = format!("bucket `{}` has no such key", args.from);
        return Err(Failure::new(Exit::NotFound, "nothing was copied", why, "drey scan BUCKET"));
    }
    match counts.kept {
        _ if context.output.is_json() => context.output.json(&counts),
        0 => context.output.line(&format!("copied {copied}")),
        kept => {
            let (kept, to) = (format_count(kept), &args.to);
            context.output.line(&format!("copied {copied}, and kept {kept} that `{to}` has: --replace overwrites them"))
        }
    }?;
    context.output.finish()?;
    if let Some((key, count)) = conflicts {
        let why =
            format!("somebody has changed {} meanwhile, such as `{}`", format_quantity(count, "key"), printable(&key));
        return Err(Failure::new(Exit::ConditionFailed, "some keys were not replaced", why, "the same command"));
    }
    let Some(why) = first_refusal else { return Ok(()) };
    let what = format!("cannot copy {}", format_quantity(counts.failed, "collection"));
    Err(Failure::new(Exit::Refused, what, why, "drey copy --help"))
}

/// Fails if a key of the source has flags, which no conditional write can carry.
async fn refuse_flags(context: &Context, args: &CopyArgs, range: KeyRange) -> Result<(), Failure> {
    let flagged = first_flagged_key(&context.client.bucket(&args.from), range).await;
    let Some(key) = flagged.map_err(|error| failed(context, args, &error))? else { return Ok(()) };
    let why = format!("`{}` has flags of Consul, which a copy would lack", printable(&key));
    let next = "drey export and drey import, which keep them; or the same command with --accept-losses";
    Err(Failure::new(Exit::Refused, "nothing was copied", why, next))
}

fn failed(context: &Context, args: &CopyArgs, error: &Error) -> Failure {
    Failure::of_call(format!("cannot copy from `{}` to `{}`", args.from, args.to), error, |code| match code {
        Code::BucketNotFound => context.suggest("ls"),
        code => context.suggest_for(code),
    })
}

struct Copier<'a> {
    context: &'a Context,
    args: &'a CopyArgs,
    has_default_ttl: bool,
    copies_default_ttls: bool,
    values: Writer,
    /// To the source and to the target.
    connections: [Connection; 2],
    /// Without what `values` counts.
    counts: Counts,
    first_refusal: Option<String>,
}

impl Copier<'_> {
    fn counts(&self) -> Counts {
        let changed_meanwhile = self.values.conflicts.as_ref().map_or(0, |(_, count)| *count);
        let Counts { copied, kept, failed } = self.counts;
        Counts { copied: copied + self.values.written.total(), kept: kept + changed_meanwhile, failed }
    }

    async fn copy_all(&mut self, range: KeyRange) -> Result<(), Failure> {
        let (context, args) = (self.context, self.args);
        let failed = |error| failed(context, args, &error);
        let mut chunks = context.client.bucket(&args.from).scan(Scan::range(range)).await.map_err(failed)?;
        let progress = Progress::count(true, "keys");
        while let Some(chunk) = chunks.next_chunk().await.map_err(failed)? {
            let mut present = self.present(&chunk.entries).await.map_err(failed)?;
            for entry in chunk.entries {
                match present.remove(&entry.key) {
                    Some(_) if !args.replace => self.counts.kept += 1,
                    _ if entry.collection.is_some() => self.copy_collection(entry).await?,
                    before => {
                        let difference =
                            Difference { key: entry.key.clone(), before, after: Some(entry), ..Difference::default() };
                        self.values.push(difference).await.map_err(failed)?;
                    }
                }
            }
            self.values.flush().await.map_err(failed)?;
            progress.set(self.counts().copied);
        }
        Ok(())
    }

    /// Returns what the target has under the keys of these entries, which are in order, without the values.
    async fn present(&self, entries: &[Entry]) -> Result<HashMap<Bytes, Entry>, Error> {
        let mut present = HashMap::new();
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(present) };
        let scan = Scan::range(KeyRange::between(first.key.clone(), after(&last.key))).keys_only(true);
        let mut chunks = self.context.client.bucket(&self.args.to).scan(scan).await?;
        while let Some(chunk) = chunks.next_chunk().await? {
            let is_wanted = |found: &Entry| entries.binary_search_by(|entry| entry.key.cmp(&found.key)).is_ok();
            present.extend(chunk.entries.into_iter().filter(is_wanted).map(|found| (found.key.clone(), found)));
        }
        Ok(present)
    }

    async fn copy_collection(&mut self, Entry { key, ttl_ms, .. }: Entry) -> Result<(), Failure> {
        let [source, target] = &mut self.connections;
        match source.select(&self.args.from).and_then(|()| target.select(&self.args.to)) {
            Err(failure) if failure.exit == Exit::Refused => {
                self.count_refusal(&key, &failure.reason());
                return Ok(());
            }
            selected => selected?,
        }
        let reply = match source.run(&["DUMP".into(), key.clone()])? {
            OwnedFrame::BulkString(payload) => {
                let ttl = ttl_ms.unwrap_or(0).to_string();
                let mut restore = vec!["RESTORE".into(), key.clone(), ttl.into(), payload.into()];
                restore.extend(self.args.replace.then(|| Bytes::from("REPLACE")));
                match target.run(&restore)? {
                    OwnedFrame::SimpleString(_) if self.has_default_ttl && ttl_ms.is_none() => {
                        target.run(&["PERSIST".into(), key.clone()])?
                    }
                    reply => reply,
                }
            }
            // It has expired, or was deleted.
            OwnedFrame::Null => return Ok(()),
            reply => reply,
        };
        match reply {
            OwnedFrame::Error(error) if error.starts_with("BUSYKEY") => self.counts.kept += 1,
            // All limits have this class of error. A refusal for another reason recurs with the first part.
            OwnedFrame::Error(error) if error.starts_with("ERR ") => Box::pin(self.copy_in_parts(&key)).await?,
            OwnedFrame::Error(error) => self.count_refusal(&key, &error),
            _ => self.finish_collection(&key).await?,
        }
        Ok(())
    }

    async fn copy_in_parts(&mut self, key: &Bytes) -> Result<(), Failure> {
        let source = self.context.client.bucket(&self.args.from);
        let mut staged = StagedCopy::new(self.context.client.bucket(&self.args.to), key.clone());
        let loaded = staged.load(&source).await;
        let [_, target] = &mut self.connections;
        let reply = match loaded {
            Ok(true) => staged.rename(target, self.args.replace).map_err(Failure::from),
            Ok(false) => Ok(OwnedFrame::Null),
            Err(error) if error.code == Code::InvalidArgument => Ok(OwnedFrame::Error(error.to_string())),
            Err(error) => Err(failed(self.context, self.args, &error)),
        };
        let discarded = staged.discard().await;
        match reply? {
            // It has expired, or was deleted.
            OwnedFrame::Null => {}
            OwnedFrame::Integer(0) => self.counts.kept += 1,
            OwnedFrame::Error(error) => self.count_refusal(key, &error),
            _ => self.finish_collection(key).await?,
        }
        discarded.map_err(|error| failed(self.context, self.args, &error))
    }

    /// Counts a copied collection. The commands of Redis cannot say that its time to live may be a default.
    async fn finish_collection(&mut self, key: &Bytes) -> Result<(), Failure> {
        let failed = |error| failed(self.context, self.args, &error);
        if self.copies_default_ttls
            && let mut present =
                self.present(&[Entry { key: key.clone(), ..Entry::default() }]).await.map_err(failed)?
            && let Some(Entry { ttl_ms: Some(ttl_ms), version, .. }) = present.remove(key)
        {
            let expire = Batch::new().expire(key.clone(), Some(Duration::from_millis(ttl_ms)));
            let txn = Txn::new().when(key.clone(), Condition::version_is(version)).then(expire);
            self.context.client.bucket(&self.args.to).txn(txn.copies_default_ttls(true)).await.map_err(failed)?;
        }
        self.counts.copied += 1;
        Ok(())
    }

    fn count_refusal(&mut self, key: &[u8], why: &str) {
        self.counts.failed += 1;
        self.first_refusal.get_or_insert_with(|| format!("`{}`: {why}", printable(key)));
    }
}
