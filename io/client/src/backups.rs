//! Backups, the snapshots that nodes keep, and the protection of buckets.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::{Stream, StreamExt, stream};
use tonic::{Response, Status, Streaming};

use crate::logic::Kind;
use crate::proto::{
    BackupChunk, BackupRequest, CheckBackupPlaceRequest, DeleteSnapshotRequest, FlushBackupRequest,
    ListSnapshotsRequest, ProtectRequest, RecordVerificationRequest, RestoreOptions, RestoreResponse,
    RestoreSnapshotRequest, SetBackupRequest, SetBackupResponse, SnapshotInfo, SnapshotRequest,
};
use crate::transport::{self, Stubs};
use crate::{Bucket, Client, Code, Error};

/// The time limit of a snapshot or a restore. It is long because the duration depends on the size
/// of the data.
const TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The time limit for the next part of a backup.
const PART_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of the messages of a restore. A node refuses much larger ones.
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The time that a node gets to try the place of a continuous backup.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// An archive that a node is sending. Made by [`Client::backup`].
#[derive(Debug)]
pub struct BackupStream {
    chunks: Streaming<BackupChunk>,
}

impl BackupStream {
    /// Returns the next part of the archive. `None` means that it is complete.
    ///
    /// # Errors
    /// The node failed, or sent nothing for a minute. The archive is then incomplete.
    pub async fn next_part(&mut self) -> Result<Option<Bytes>, Error> {
        match tokio::time::timeout(PART_TIMEOUT, self.chunks.message()).await {
            Ok(Ok(chunk)) => Ok(chunk.map(|chunk| chunk.data)),
            Ok(Err(status)) => Err(transport::classify(&status, "the node").1),
            Err(_) => Err(Error::new(Code::DeadlineExceeded, format!("nothing was received for {PART_TIMEOUT:?}"))),
        }
    }
}

impl Client {
    /// Starts a backup of these buckets, or of all buckets if the list is empty. Each bucket is
    /// backed up as it is at one moment.
    ///
    /// # Errors
    /// [`Code::BucketNotFound`], [`Code::PermissionDenied`], and the errors of every read (see
    /// [`Client`]).
    pub async fn backup(&self, buckets: Vec<String>) -> Result<BackupStream, Error> {
        let chunks = self.attempts(Kind::LocalRead, None, |mut stubs, _| {
            // No `grpc-timeout`: it would limit the whole stream.
            let request = self.request(BackupRequest { buckets: buckets.clone() });
            async move { stubs.cluster.backup(request).await }
        });
        Ok(BackupStream { chunks: chunks.await? })
    }

    /// Restores buckets from an archive, which can be split into parts of any size. If the archive
    /// is damaged or does not fit, nothing changes.
    ///
    /// # Errors
    /// [`Code::DataLoss`] for a damaged archive, [`Code::BucketExists`], and the errors of every
    /// write (see [`Client`]).
    pub async fn restore(
        &self,
        options: RestoreOptions,
        archive: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<RestoreResponse, Error> {
        let archive = Arc::new(Archive { parts: Mutex::new(Box::pin(archive)), is_begun: AtomicBool::new(false) });
        self.long_call(|mut stubs| {
            if archive.is_begun.load(Ordering::Relaxed) {
                return None;
            }
            let first = stream::once(BackupChunk { data: Bytes::new(), options: Some(options.clone()) });
            let chunks = first.chain(archive.parts().flat_map(split).map(|data| BackupChunk { data, options: None }));
            let request = self.request(chunks);
            Some(async move { stubs.cluster.restore(request).await })
        })
        .await
    }

    /// Makes a snapshot of all buckets. The node that serves the call keeps it. If `id` is empty,
    /// the node derives an id from the time.
    ///
    /// # Errors
    /// [`Code::Refused`] if the id is taken, [`Code::PermissionDenied`], and the errors of every
    /// read (see [`Client`]).
    pub async fn snapshot(&self, id: &str) -> Result<SnapshotInfo, Error> {
        self.long_call(|mut stubs| {
            let request = self.request(SnapshotRequest { id: id.to_owned() });
            Some(async move { stubs.cluster.snapshot(request).await })
        })
        .await
    }

    /// Lists the snapshots of the node that serves the call.
    ///
    /// # Errors
    /// [`Code::PermissionDenied`], and the errors of every read (see [`Client`]).
    pub async fn list_snapshots(&self) -> Result<Vec<SnapshotInfo>, Error> {
        self.call(Kind::LocalRead, None, ListSnapshotsRequest {}).await.map(|response| response.snapshots)
    }

    /// Restores buckets from a snapshot of the node that serves the call.
    ///
    /// # Errors
    /// [`Code::NotFound`] if the node has no such snapshot, and those of [`Client::restore`].
    pub async fn restore_snapshot(&self, id: &str, options: RestoreOptions) -> Result<RestoreResponse, Error> {
        self.long_call(|mut stubs| {
            let request = RestoreSnapshotRequest { id: id.to_owned(), options: Some(options.clone()) };
            let request = self.request(request);
            Some(async move { stubs.cluster.restore_snapshot(request).await })
        })
        .await
    }

    /// Deletes a snapshot of the node that serves the call.
    ///
    /// # Errors
    /// [`Code::NotFound`] if the node has no such snapshot, and the errors of every write (see
    /// [`Client`]).
    pub async fn delete_snapshot(&self, id: &str) -> Result<(), Error> {
        let request = DeleteSnapshotRequest { id: id.to_owned() };
        self.call(Kind::Write, None, request).await.map(drop)
    }

    /// Has the cluster back itself up continuously, or ends that.
    ///
    /// # Errors
    /// [`Code::Refused`] if a member cannot use the place, [`Code::PermissionDenied`], and the errors of every
    /// write (see [`Client`]).
    pub async fn set_backup(&self, request: SetBackupRequest) -> Result<SetBackupResponse, Error> {
        self.with_timeout(self.timeout().max(2 * CHECK_TIMEOUT)).call(Kind::Write, None, request).await
    }

    /// Lets the node write all that the continuous backup lacks. Returns whether it has done so.
    pub async fn flush_backup(&self) -> Result<bool, Error> {
        Ok(self.with_timeout(CHECK_TIMEOUT).call(Kind::Write, None, FlushBackupRequest {}).await?.is_complete)
    }

    /// Stores the result of a verification of the continuous backup.
    pub async fn record_verification(&self, request: RecordVerificationRequest) -> Result<(), Error> {
        self.call(Kind::Write, None, request).await.map(drop)
    }

    /// Fails unless the node can write to a destination for backups.
    pub async fn check_backup_place(&self, request: CheckBackupPlaceRequest) -> Result<(), Error> {
        self.with_timeout(CHECK_TIMEOUT).call(Kind::Write, None, request).await.map(drop)
    }

    /// Makes a call whose duration depends on the size of the data. After an error, it is repeated
    /// only within the client's usual time limit, and as long as `attempt` returns a request.
    async fn long_call<Answer, Attempt>(&self, attempt: impl Fn(Stubs) -> Option<Attempt>) -> Result<Answer, Error>
    where
        Attempt: Future<Output = Result<Response<Answer>, Status>>,
    {
        let (begun, last, has_given_up) = (Instant::now(), Mutex::new(None), AtomicBool::new(false));
        let client = self.with_timeout(TIMEOUT);
        let answer = client.attempts(Kind::Write, None, |stubs, _| {
            let is_in_time = begun.elapsed() < self.timeout();
            let attempt = is_in_time.then(|| attempt(stubs)).flatten();
            let (last, has_given_up) = (&last, &has_given_up);
            async move {
                let Some(attempt) = attempt else {
                    has_given_up.store(true, Ordering::Relaxed);
                    return Err(Status::aborted("there is no further attempt"));
                };
                attempt.await.inspect_err(|status| *lock(last) = Some(transport::classify(status, "the node").1))
            }
        });
        let answer = answer.await;
        answer.map_err(|error| match has_given_up.load(Ordering::Relaxed) {
            true => lock(&last).take().unwrap_or(error),
            false => error,
        })
    }
}

impl Bucket {
    /// Refuses to drop, replace or empty the bucket from now on, or lifts that. Returns whether this has changed it.
    ///
    /// # Errors
    /// [`Code::Refused`] while a member runs a version without protection; otherwise as [`Bucket::put`].
    pub async fn protect(&self, is_protected: bool) -> Result<bool, Error> {
        let request = ProtectRequest { bucket: self.name().to_owned(), lift: !is_protected };
        Ok(self.client().call(Kind::Write, Some(self.name()), request).await?.changed)
    }
}

/// An archive that is sent to a node. It can be sent only once, but an attempt without a connection
/// does not take any part of it.
struct Archive {
    parts: Mutex<Pin<Box<dyn Stream<Item = Bytes> + Send>>>,
    is_begun: AtomicBool,
}

impl Archive {
    fn parts(self: &Arc<Self>) -> impl Stream<Item = Bytes> + Send + 'static {
        let archive = Arc::clone(self);
        stream::poll_fn(move |context| {
            archive.is_begun.store(true, Ordering::Relaxed);
            lock(&archive.parts).as_mut().poll_next(context)
        })
    }
}

/// An empty part stays, because it tells the node that the sender still works.
fn split(part: Bytes) -> impl Stream<Item = Bytes> {
    let starts = (0..part.len().max(1)).step_by(CHUNK_BYTES_MAX);
    stream::iter(starts.map(move |start| part.slice(start..part.len().min(start + CHUNK_BYTES_MAX))))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn long_calls_do_not_wait_long_for_a_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("its address").to_string();
        drop(listener);
        let client = Client::builder([address]).timeout(Duration::from_millis(300)).connect().expect("a valid address");
        let archive = stream::poll_fn(|_| panic!("a part is taken without a connection"));
        let calls = async {
            let restored = client.restore(RestoreOptions::default(), archive).await;
            (restored.expect_err("no node").code, client.snapshot("").await.expect_err("no node").code)
        };
        let codes = tokio::time::timeout(Duration::from_secs(30), calls).await;
        assert_eq!(codes, Ok((Code::Unreachable, Code::Unreachable)));
    }
}
