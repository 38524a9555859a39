//! `drey snapshot`: creates, lists, restores and deletes snapshots, which are backup archives that
//! a node keeps.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use drey_client::Code;
use drey_client::proto::SnapshotInfo;
use drey_service::text::duration;
use drey_service::text::numbers::format_bytes;
use serde::Serialize;

use super::{Selection, failed_restore, print_restored};
use crate::output::spinner::Spinner;
use crate::{Context, Failure};

/// Arguments of `drey snapshot`.
#[derive(Debug, Args)]
pub struct SnapshotArgs {
    #[command(subcommand)]
    command: Option<SnapshotCommand>,
}

/// The commands about snapshots.
#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Make a snapshot (the default)
    Create {
        /// Name of the snapshot [default: the time]
        id: Option<String>,
    },
    /// List the snapshots of the node
    Ls,
    /// Load buckets from a snapshot of the node
    Restore {
        /// Name of the snapshot
        id: String,
        #[command(flatten)]
        selection: Selection,
    },
    /// Delete a snapshot of the node
    Rm {
        /// Name of the snapshot
        id: String,
    },
}

#[derive(Serialize)]
struct SnapshotLine<'a> {
    id: &'a str,
    bytes: u64,
    created_ms: u64,
}

impl<'a> From<&'a SnapshotInfo> for SnapshotLine<'a> {
    fn from(SnapshotInfo { id, bytes, created_ms }: &'a SnapshotInfo) -> SnapshotLine<'a> {
        SnapshotLine { id, bytes: *bytes, created_ms: *created_ms }
    }
}

impl SnapshotArgs {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self.command.unwrap_or(SnapshotCommand::Create { id: None }) {
            SnapshotCommand::Create { id } => create(context, &id.unwrap_or_default()).await,
            SnapshotCommand::Ls => ls(context).await,
            SnapshotCommand::Restore { id, selection } => restore(context, &id, selection).await,
            SnapshotCommand::Rm { id } => rm(context, &id).await,
        }
    }
}

async fn create(context: &mut Context, id: &str) -> Result<(), Failure> {
    let spinner = Spinner::new("the node writes the snapshot");
    let created = context.client.snapshot(id).await;
    drop(spinner);
    let created = created.map_err(|error| {
        Failure::of_call("cannot make a snapshot", &error, |code| match code {
            Code::Refused => context.suggest("snapshot ls"),
            code => context.suggest_for(code),
        })
    })?;
    if context.output.is_json() {
        return Ok(context.output.json(&SnapshotLine::from(&created))?);
    }
    Ok(context.output.line(&format!("created snapshot {} ({})", created.id, format_bytes(created.bytes)))?)
}

async fn ls(context: &mut Context) -> Result<(), Failure> {
    let listed = context.client.list_snapshots().await;
    let snapshots = listed
        .map_err(|error| Failure::of_call("cannot list the snapshots", &error, |code| context.suggest_for(code)))?;
    if context.output.is_json() {
        return Ok(snapshots.iter().try_for_each(|snapshot| context.output.json(&SnapshotLine::from(snapshot)))?);
    }
    if snapshots.is_empty() {
        return Ok(context.output.line("This node has no snapshots. `drey snapshot` makes one.")?);
    }
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let row = |SnapshotInfo { id, bytes, created_ms }: &SnapshotInfo| {
        vec![id.clone(), format_bytes(*bytes), duration::format(now_ms.saturating_sub(*created_ms))]
    };
    Ok(context.output.table(&["SNAPSHOT", "SIZE", "AGE"], &[1, 2], snapshots.iter().map(row).collect())?)
}

async fn restore(context: &mut Context, id: &str, selection: Selection) -> Result<(), Failure> {
    let started = Instant::now();
    let options = selection.options()?;
    let spinner = Spinner::new("the node restores the snapshot");
    let restored = context.client.restore_snapshot(id, options).await;
    drop(spinner);
    let what = format!("cannot restore snapshot {id}");
    let restored = restored.map_err(|error| match error.code {
        Code::NotFound => Failure::of_call(what, &error, |_| context.suggest("snapshot ls")),
        _ => failed_restore(context, what, &error),
    })?;
    print_restored(context, restored, started, None, &[])
}

async fn rm(context: &mut Context, id: &str) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Deleted<'a> {
        id: &'a str,
    }
    let deleted = context.client.delete_snapshot(id).await;
    let what = format!("cannot delete snapshot {id}");
    deleted.map_err(|error| {
        Failure::of_call(what, &error, |code| match code {
            Code::NotFound => context.suggest("snapshot ls"),
            code => context.suggest_for(code),
        })
    })?;
    if context.output.is_json() {
        return Ok(context.output.json(&Deleted { id })?);
    }
    Ok(context.output.line(&format!("deleted snapshot {id}"))?)
}
