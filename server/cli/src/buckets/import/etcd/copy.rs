//! Copies the keys, the changes and the leases of an etcd, each in bounded steps.

use std::collections::BTreeSet;

use bytes::Bytes;
use drey_client::proto::import_request::{Key, Lease, Step};
use drey_client::proto::{ImportRequest, ImportResponse};
use drey_etcd_api::{
    EmptyRequest, KeyValue, LeaseLeasesResponse, LeaseRequest, LeaseTimeToLiveResponse, WatchResponse,
};
use futures_util::future::try_join_all;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::renewals::Renewals;
use super::source::{ALL, Source, is_about_token};
use super::survey::Survey;
use super::target::{Target, check, key};
use crate::Failure;
use crate::buckets::import::quiet::StillWritten;
use crate::buckets::import::{BATCH_BYTES_MAX, BATCH_ROWS_MAX};
use crate::output::progress::Progress;

/// How many past revisions are copied. The time in which etcd sends them grows with the square of this.
const PAST_REVISIONS_MAX: i64 = 50_000;
/// The number of leases that are read at once.
const LEASES_MAX: usize = 128;

/// Why a copy has stopped.
pub(super) enum Stopped {
    Etcd(Status),
    Drey(drey_client::Error),
    /// etcd no longer has the revisions that come next.
    Compacted,
    /// The copy is not what etcd has at the same revision. This names a difference.
    Differs(String),
    /// A key was written after the switch was requested.
    StillWritten,
    /// This lease was renewed after that.
    StillRenewed(u64),
    /// This machine has failed.
    Failed(Failure),
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Stopped {
        Stopped::Failed(failure)
    }
}

impl From<StillWritten> for Stopped {
    fn from(StillWritten: StillWritten) -> Stopped {
        Stopped::StillWritten
    }
}

impl From<Status> for Stopped {
    fn from(status: Status) -> Stopped {
        let is_compacted = status.code() == Code::OutOfRange && status.message().ends_with("compacted");
        if is_compacted { Stopped::Compacted } else { Stopped::Etcd(status) }
    }
}

pub(super) struct Copy<'a> {
    pub source: &'a Source,
    pub target: Target,
    /// The leases that were copied.
    pub leases: BTreeSet<u64>,
    pub renewals: Renewals,
    /// The keys that have changed since they were compared with etcd. None: all keys are still to be compared.
    pub unverified: Option<BTreeSet<Bytes>>,
    /// The revision of a first state that is being copied, and its next key.
    pub unfinished: Option<(i64, Bytes)>,
    /// Whether the keyspace has all keys of some revision.
    pub is_complete: bool,
}

/// The changes that were received, and are not copied yet.
#[derive(Default)]
pub(super) struct Received {
    changes: Vec<Key>,
    bytes: usize,
    /// The revision of the last put.
    pub last_put: i64,
}

/// Fails if a keyspace cannot hold one of these keys. The error names that key.
fn check_all<'a>(keys: impl Iterator<Item = &'a KeyValue>) -> Result<(), Failure> {
    let mut survey = Survey::default();
    keys.for_each(|key| check(key, &mut survey.left_out));
    survey.check()
}

impl Received {
    pub(super) fn add(&mut self, response: Option<WatchResponse>) -> Result<(), Stopped> {
        let response = response.ok_or_else(|| Status::unavailable("it has ended the watch"))?;
        if response.canceled {
            return Err(match response.cancel_reason {
                _ if response.compact_revision > 0 => Stopped::Compacted,
                reason if is_about_token(&reason) => Status::unauthenticated(reason).into(),
                reason => Status::aborted(reason).into(),
            });
        }
        check_all(response.events.iter().filter_map(|event| event.kv.as_ref()))?;
        for mut change in response.events.into_iter().filter_map(|event| event.kv).map(key) {
            if let Some(before) = self.changes.last_mut() {
                before.is_last = before.version != change.version;
                change.ordinal = if before.is_last { 0 } else { before.ordinal + 1 };
            }
            if change.puts > 0 {
                self.last_put = change.version.cast_signed();
            }
            self.bytes += change.key.len() + change.value.len();
            self.changes.push(change);
        }
        self.changes.last_mut().into_iter().for_each(|last| last.is_last = !response.fragment);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.changes.len() >= BATCH_ROWS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// Takes the changes of which it is known whether they end their revision.
    fn take(&mut self) -> Vec<Key> {
        let open = self.changes.pop_if(|last| !last.is_last);
        self.bytes = 0;
        std::mem::replace(&mut self.changes, open.into_iter().collect())
    }
}

impl<'a> Copy<'a> {
    pub(super) fn new(source: &'a Source, target: Target) -> Copy<'a> {
        Copy {
            source,
            target,
            leases: BTreeSet::new(),
            renewals: Renewals::default(),
            unverified: None,
            unfinished: None,
            is_complete: false,
        }
    }

    pub(super) async fn step(&self, step: Step, request: ImportRequest) -> Result<ImportResponse, Stopped> {
        self.target.step(step, request).await.map_err(Stopped::Drey)
    }

    /// Returns the revision from which to copy the past.
    pub(super) async fn oldest_revision(&self, current: i64) -> Result<i64, Stopped> {
        let (mut low, mut readable) = ((current - PAST_REVISIONS_MAX).max(1), current);
        while low < readable {
            let middle = low.midpoint(readable);
            match self.source.header_at(middle).await.map_err(Stopped::from) {
                Ok(_) => readable = middle,
                Err(Stopped::Compacted) => low = middle + 1,
                Err(stopped) => return Err(stopped),
            }
        }
        Ok(readable)
    }

    /// Begins the import with the keys at a revision, or continues with those that it lacks.
    pub(super) async fn first_state(&mut self, revision: i64) -> Result<(), Stopped> {
        let at = ImportRequest { version: revision.cast_unsigned(), ..ImportRequest::default() };
        self.step(Step::Begin, at.clone()).await?;
        self.is_complete = false;
        self.unverified = None;
        if self.unfinished.as_ref().is_none_or(|(begun, _)| *begun != revision) {
            self.leases.clear();
            self.unfinished = Some((revision, ALL));
        }
        let (progress, mut count) = (Progress::new(true, None, "keys", 0), 0);
        while let Some((_, start)) = self.unfinished.clone() {
            let (keys, next) = self.source.page(revision, start).await?;
            count += keys.len() as u64;
            check_all(keys.iter())?;
            self.send(Step::Keys, &at, keys.into_iter().map(key).collect()).await?;
            self.unfinished = next.map(|next| (revision, next));
            progress.set(count);
        }
        self.step(Step::LastKeys, at).await.map(|_| self.is_complete = true)
    }

    /// Returns the last revision that the changes complete.
    pub(super) async fn changes(&mut self, received: &mut Received) -> Result<Option<i64>, Stopped> {
        let changes = received.take();
        if let Some(keys) = &mut self.unverified {
            keys.extend(changes.iter().map(|change| Bytes::copy_from_slice(&change.key)));
        }
        let complete = changes.iter().rfind(|change| change.is_last).map(|change| change.version.cast_signed());
        self.send(Step::Changes, &ImportRequest::default(), changes).await.map(|()| complete)
    }

    /// The leases come first, so that no key can be left without its own.
    async fn send(&mut self, step: Step, request: &ImportRequest, keys: Vec<Key>) -> Result<(), Stopped> {
        self.copy_leases(keys.iter().map(|key| key.lease).filter(|id| *id != 0 && !self.leases.contains(id)).collect())
            .await?;
        self.target.send(step, request, &keys).await.map_err(Stopped::Drey)
    }

    /// Copies the leases that were granted or have ended, or else all, with the times that they have left.
    pub(super) async fn update_leases(&mut self, copies_all: bool) -> Result<(), Stopped> {
        let listed: LeaseLeasesResponse = self.source.call("/etcdserverpb.Lease/LeaseLeases", EmptyRequest {}).await?;
        let listed: BTreeSet<u64> = listed.leases.iter().map(|lease| lease.id.cast_unsigned()).collect();
        self.copy_leases(if copies_all { &listed | &self.leases } else { &listed ^ &self.leases }).await?;
        self.leases = listed;
        Ok(())
    }

    /// Returns whether no program seems to renew a lease any more. The first call says that the programs have stopped.
    pub(super) async fn are_leases_idle(&mut self) -> Result<bool, Stopped> {
        if self.renewals.requested_at.is_none() {
            self.renewals.requested_at = Some(Instant::now());
            self.update_leases(true).await?;
        } else {
            self.copy_leases(self.renewals.awaited().collect()).await?;
        }
        Ok(self.renewals.awaited().next().is_none())
    }

    async fn copy_leases(&mut self, ids: BTreeSet<u64>) -> Result<(), Stopped> {
        for ids in Vec::from_iter(ids).chunks(LEASES_MAX) {
            let began = Instant::now();
            let responses = try_join_all(ids.iter().map(|id| self.read_lease(*id))).await?;
            let read = began..Instant::now();
            let lease = |(&id, LeaseTimeToLiveResponse { ttl, granted_ttl, .. })| {
                self.renewals.see(id, granted_ttl, ttl, &read);
                let ms = |seconds: i64| seconds.max(0).cast_unsigned().saturating_mul(1_000);
                // etcd rounds down, and a lease must not end early.
                Lease { id, ttl_ms: ms(granted_ttl), left_ms: ms(ttl.saturating_add(1).min(granted_ttl)) }
            };
            let leases = ids.iter().zip(responses).map(lease).collect();
            self.step(Step::Leases, ImportRequest { leases, ..ImportRequest::default() }).await?;
            self.leases.extend(ids);
        }
        self.renewals.alive.map_or(Ok(()), |id| Err(Stopped::StillRenewed(id)))
    }

    async fn read_lease(&self, id: u64) -> Result<LeaseTimeToLiveResponse, Status> {
        let request = LeaseRequest { id: id.cast_signed(), keys: false };
        self.source.call("/etcdserverpb.Lease/LeaseTimeToLive", request).await
    }
}
