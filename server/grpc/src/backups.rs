//! The calls for backups and snapshots.

use std::time::Duration;

use drey_client::proto::{
    self, BackupChunk, BackupRequest, CheckBackupPlaceRequest, CheckBackupPlaceResponse, DeleteSnapshotRequest,
    DeleteSnapshotResponse, FlushBackupRequest, FlushBackupResponse, ListSnapshotsRequest, ListSnapshotsResponse,
    RecordVerificationRequest, RecordVerificationResponse, RestoreResponse, RestoreSnapshotRequest, SetBackupRequest,
    SetBackupResponse, SnapshotInfo, SnapshotRequest,
};
use drey_core::Error;
use drey_node::backup::{RestoreReport, WithIdentities};
use drey_node::{RestoreOptions, Restored, Snapshot, runtime};
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use futures_lite::{future, stream};

use crate::body::Messages;
use crate::message::frame;
use crate::refusal::Refusal;
use crate::requests::{RequestBody, Requests};

/// The time limit for the next part of an archive.
const PART_TIMEOUT: Duration = Duration::from_secs(60);

/// `Cluster.Backup`.
pub(crate) async fn backup(call: &Call, request: BackupRequest) -> Result<Messages, Refusal> {
    let backup = call.administration().await?.backup(request.buckets).await?;
    let call = call.new_part(TIMEOUT_DEFAULT_MS);
    Ok(Box::pin(stream::try_unfold((backup, call), |(mut backup, call)| async move {
        let Some(data) = backup.next().await? else { return Ok(None) };
        let chunk = call.reply_part(frame(&BackupChunk { data, options: None })?);
        Ok(Some((chunk, (backup, call))))
    })))
}

/// `Cluster.Restore`. Passes on the archive as it arrives, so that it takes no memory here.
pub(crate) async fn restore(call: &Call, body: RequestBody) -> Result<RestoreResponse, Refusal> {
    let administration = call.administration().await?;
    let mut chunks: Requests<BackupChunk> = Requests::new(call.client(), body, USUAL_BYTES_MAX);
    let mut upload = None;
    loop {
        let late = async {
            runtime::sleep(PART_TIMEOUT).await;
            Some(Err(Error::DeadlineExceeded.into()))
        };
        let Some(BackupChunk { data, options }) = future::or(chunks.next(), late).await.transpose()? else { break };
        let upload = match &upload {
            Some(upload) => upload,
            None => {
                let (options, with) = restore_options(options);
                upload.insert(administration.restore_with(options, with)?)
            }
        };
        if !upload.write(data).await {
            break;
        }
    }
    let upload = upload.ok_or_else(|| Refusal::invalid("the request has no archive"))?;
    Ok(restored(administration.finish_restore_with_identities(upload).await?))
}

/// `Cluster.Snapshot`.
pub(crate) async fn snapshot(call: &Call, request: SnapshotRequest) -> Result<SnapshotInfo, Error> {
    let name = Some(request.id.as_str()).filter(|name| !name.is_empty());
    call.administration().await?.snapshot(name).await.map(info)
}

/// `Cluster.ListSnapshots`.
pub(crate) async fn list(call: &Call, _: ListSnapshotsRequest) -> Result<ListSnapshotsResponse, Error> {
    let snapshots = call.administration().await?.snapshots()?;
    Ok(ListSnapshotsResponse { snapshots: snapshots.into_iter().map(info).collect() })
}

/// `Cluster.RestoreSnapshot`.
pub(crate) async fn restore_snapshot(call: &Call, request: RestoreSnapshotRequest) -> Result<RestoreResponse, Error> {
    let (options, with) = restore_options(request.options);
    call.administration().await?.restore_snapshot_with(&request.id, options, with).await.map(restored)
}

/// `Cluster.DeleteSnapshot`.
pub(crate) async fn delete(call: &Call, request: DeleteSnapshotRequest) -> Result<DeleteSnapshotResponse, Error> {
    call.administration().await?.delete_snapshot(&request.id).await?;
    Ok(DeleteSnapshotResponse {})
}

/// `Cluster.SetBackup`.
pub(crate) async fn set(call: &Call, request: SetBackupRequest) -> Result<SetBackupResponse, Error> {
    call.administration().await?.set_backup(request).await
}

/// `Cluster.CheckBackupPlace`.
pub(crate) async fn check_place(
    call: &Call,
    request: CheckBackupPlaceRequest,
) -> Result<CheckBackupPlaceResponse, Error> {
    call.administration().await?.check_backup_place(request).await.map(|()| CheckBackupPlaceResponse {})
}

/// `Cluster.FlushBackup`.
pub(crate) async fn flush(call: &Call, _: FlushBackupRequest) -> Result<FlushBackupResponse, Error> {
    Ok(FlushBackupResponse { is_complete: call.administration().await?.flush_backup().await? })
}

/// `Cluster.RecordVerification`.
pub(crate) async fn record_verification(
    call: &Call,
    request: RecordVerificationRequest,
) -> Result<RecordVerificationResponse, Error> {
    call.administration().await?.record_verification(request).await.map(|()| RecordVerificationResponse {})
}

fn restore_options(options: Option<proto::RestoreOptions>) -> (RestoreOptions, WithIdentities) {
    let proto::RestoreOptions { buckets, replace, identities } = options.unwrap_or_default();
    (RestoreOptions { buckets: buckets.into_iter().collect(), replace }, identities.into())
}

fn restored((Restored { buckets, keys }, report): (Restored, RestoreReport)) -> RestoreResponse {
    RestoreResponse {
        buckets,
        keys,
        identities: report.identities.added,
        omitted_identities: report.identities.omitted.len() as u64,
        omitted_buckets: report.omissions.iter().filter(|omission| omission.is_whole).count() as u64,
        omitted_imports: report.omissions.iter().filter(|omission| !omission.is_whole).count() as u64,
    }
}

fn info(Snapshot { name, bytes, created_ms }: Snapshot) -> SnapshotInfo {
    SnapshotInfo { id: name, bytes, created_ms }
}
