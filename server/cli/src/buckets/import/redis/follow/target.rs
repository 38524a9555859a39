//! A bucket in the importing state, and the steps that change it. Each is applied exactly once.

use std::time::Duration;

use drey_client::proto::replicate_request::Step;
use drey_client::proto::{ReplicateRequest, ReplicateResponse};
use drey_client::{Bucket, Client, Code, Error, replicate};
use prost::Message;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::progress::Progress;
use crate::Exit;
use crate::buckets::import::Writer;
use crate::buckets::import::{HEARTBEAT_EVERY, say};
use crate::output::printable;

/// How long a step waits for a cluster that is unavailable. The link to the source stays up meanwhile.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Target {
    client: Client,
    pub bucket: Bucket,
    claim: u64,
    sequence: u64,
    pub progress: Option<Progress>,
    pub advanced_at: Instant,
    /// Whether a step has an unknown outcome. Only a new claim can tell the progress then.
    pub is_lost: bool,
    heartbeats: JoinHandle<()>,
}

impl Target {
    /// Sends a claim, which fences off all earlier steps. So the progress that is read afterwards is final.
    pub(super) async fn claim(client: &Client, name: &str, request: ReplicateRequest) -> Result<Target, Error> {
        let bucket = client.bucket(name);
        let heartbeat = ReplicateRequest { step: Step::Heartbeat.into(), claim: request.claim, ..Default::default() };
        replicate(&bucket, ReplicateRequest { step: Step::Claim.into(), ..request }).await?;
        let import = client.describe_bucket(name).await?.importing.unwrap_or_default();
        Ok(Target {
            client: client.clone(),
            bucket: bucket.clone(),
            claim: heartbeat.claim,
            sequence: 0,
            progress: Progress::of(&import.progress),
            advanced_at: Instant::now(),
            is_lost: false,
            heartbeats: tokio::spawn(async move {
                loop {
                    sleep(HEARTBEAT_EVERY).await;
                    // The next step meets the same error, and reports it.
                    drop(replicate(&bucket, heartbeat.clone()).await);
                }
            }),
        })
    }

    pub(super) fn request(&self, step: Step) -> ReplicateRequest {
        ReplicateRequest { step: step.into(), claim: self.claim, sequence: self.sequence, ..Default::default() }
    }

    /// Returns a writer of keys, which is valid until the next [`Target::advance`].
    pub(super) fn writer(&self, is_staged: bool) -> Writer {
        Writer { bucket: self.bucket.clone(), step: Some(ReplicateRequest { is_staged, ..self.request(Step::Keys) }) }
    }

    /// Sends a step that increments the sequence number, or ends the import. None: it was applied, but its reply is lost.
    pub(super) async fn advance(
        &mut self,
        request: ReplicateRequest,
        progress: Option<Progress>,
    ) -> Result<Option<ReplicateResponse>, Error> {
        let encoded = progress.as_ref().map(Progress::encode_to_vec).unwrap_or_default();
        let request = ReplicateRequest { progress: encoded.into(), ..request };
        let began = Instant::now();
        if self.is_lost {
            return Err(Error::new(Code::OutcomeUnknown, "drey has not answered an earlier step"));
        }
        let mut is_in_doubt = request.step() != Step::End;
        let response = loop {
            let error = match replicate(&self.bucket, request.clone()).await {
                Ok(response) => break Some(response),
                Err(error) => error,
            };
            let is_temporary = Exit::from(error.code) == Exit::Unavailable || error.code == Code::SessionExpired;
            // If the end was clearly refused, somebody else has ended the import.
            is_in_doubt |= is_temporary;
            match self.was_applied(&request).await {
                Ok(true) if is_in_doubt => break None,
                Err(unread) if Exit::from(unread.code) == Exit::Unavailable => {}
                _ if !is_temporary => return Err(error),
                _ => {}
            }
            self.is_lost = began.elapsed() > OUTAGE_MAX;
            if self.is_lost {
                return Err(error);
            }
            say(&format!("waiting for drey: {}", printable(error.message.as_bytes())));
            sleep(RETRY_PAUSE).await;
        };
        self.sequence += 1;
        self.advanced_at = Instant::now();
        self.progress = progress.or(self.progress.take());
        Ok(response)
    }

    async fn was_applied(&self, request: &ReplicateRequest) -> Result<bool, Error> {
        let Some(import) = self.client.describe_bucket(self.bucket.name()).await?.importing else {
            return Ok(request.step() == Step::End);
        };
        Ok(import.claim == request.claim
            && import.sequence == request.sequence + 1
            && (request.step() == Step::Stage || import.progress == request.progress))
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        self.heartbeats.abort();
    }
}
