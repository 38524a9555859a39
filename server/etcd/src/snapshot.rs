//! `Maintenance.Snapshot`: streams the caller's keyspace as a file from which etcd can be restored.

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::operation::ReadMode;
use drey_core::operation::keyspace::{Lease, Query};
use drey_core::system::Permission;
use drey_core::{Error, Version};
use drey_etcd_api::{EmptyRequest, SnapshotResponse};
use drey_etcd_files::SnapshotWriter;
use drey_service::keys::described::name_filled_buckets;
use drey_service::keyspace::Keyspace;
use drey_service::rpc::{Code, TIMEOUT_DEFAULT_MS};
use drey_service::{Call, Outgoing, buckets, large_json};
use futures_lite::StreamExt;
use futures_lite::stream::BoxedLocal;

use crate::context::{Responder, StreamContext};
use crate::errors::{Failure, Served};
use crate::responses;

/// Most clients of gRPC take messages up to 4 MiB.
const BLOB_BYTES_MAX: usize = 1 << 20;
const LEASES_PER_STEP: usize = 4_096;
/// About the size of a stored lease.
const LEASE_BYTES: usize = 48;
/// etcd knows only leases. So a key with a TTL of its own gets a lease whose id is this number plus its seconds.
const FIRST_LEASE_OF_TTLS: u64 = 0x7d00 << 48;
/// A key's TTL in seconds is rounded up to this many binary digits, which bounds the number of such leases.
const TTL_DIGITS: u32 = 6;

pub(crate) struct Snapshot {
    context: StreamContext,
    request: Option<BoxedLocal<Served<EmptyRequest>>>,
    /// The second pass, until its end.
    pass: Option<Pass>,
    unsent: Bytes,
    /// The size of the database that is not sent yet. Some clients stop reading when a message says that it is 0.
    remaining_bytes: u64,
    /// etcd sends it in a message of its own.
    checksum: Option<Bytes>,
}

/// One walk through the keys of a revision, and then through the leases.
struct Pass {
    writer: SnapshotWriter,
    version: Version,
    next_keys: Option<Query>,
    /// In the order of their ids.
    leases: Vec<Lease>,
    next_lease: usize,
    /// Whether it is the first pass. The second one must have the same leases.
    is_measuring: bool,
    /// The part of the call that has reserved the memory of the leases.
    lease_memory: Call,
}

fn all_keys(version: Version) -> Option<Query> {
    let mut all = Query::new(KeyRange::default());
    all.read.at = Some(version);
    Some(all)
}

impl Pass {
    /// Makes the first pass, and returns the second one with the size of the database.
    async fn after_measuring(keyspace: Keyspace<'_>) -> Served<(Pass, u64)> {
        keyspace.call.require(Permission::Admin, keyspace.name, "snapshot")?;
        refuse_empty(Keyspace { call: &keyspace.call.new_part(TIMEOUT_DEFAULT_MS), ..keyspace }).await?;
        let lease_memory = keyspace.call.new_part(TIMEOUT_DEFAULT_MS);
        let (header, leases) = Keyspace { call: &lease_memory, ..keyspace }.leases().await?;
        let version = header.version;
        let writer = SnapshotWriter::measuring(version.0.cast_signed());
        let mut pass = Pass {
            writer,
            version,
            next_keys: all_keys(version),
            leases,
            next_lease: 0,
            is_measuring: true,
            lease_memory,
        };
        while pass.step(Keyspace { call: &keyspace.call.new_part(TIMEOUT_DEFAULT_MS), ..keyspace }).await?.1 {}
        let bytes = pass.writer.database_bytes();
        Ok((
            Pass {
                writer: pass.writer.second_pass(),
                next_keys: all_keys(version),
                next_lease: 0,
                is_measuring: false,
                ..pass
            },
            bytes,
        ))
    }

    /// Returns the next bytes of the file, and whether more follow.
    async fn step(&mut self, keyspace: Keyspace<'_>) -> Served<(Bytes, bool)> {
        let Some(query) = self.next_keys.take() else { return Ok(self.step_of_leases().await) };
        let (_, mut page) = keyspace.page(ReadMode::Linearizable, query.clone()).await.map_err(explain)?;
        self.next_keys = query.after(&page, self.version);
        for id in page.entries.iter().map(|entry| entry.lease).filter(|id| *id != 0) {
            if let Err(place) = self.leases.binary_search_by_key(&id, |lease| lease.id) {
                // It has changed while the leases were listed. Without it, etcd would keep the key for ever.
                let part = self.lease_memory.new_part(TIMEOUT_DEFAULT_MS);
                let (_, lease) = Keyspace { call: &part, ..keyspace }.lease(id, None).await?;
                self.leases.insert(place, Lease::new(id, lease.ttl_ms, 0));
            }
        }
        for key in page.entries.iter_mut().filter(|key| key.lease == 0) {
            key.lease = key.entry.ttl_ms.map_or(0, |ttl_ms| self.lease_for_ttl(ttl_ms));
        }
        let size = page.entries.iter().map(|key| key.entry.key.len() + key.entry.value.len()).sum();
        let write = || {
            page.entries.into_iter().for_each(|entry| self.writer.add_key(&responses::key_value(entry)));
            self.writer.take()
        };
        Ok((large_json::process(size, write).await, true))
    }

    /// Returns a lease that lasts at least as long as a TTL. In the second pass, that TTL has become shorter.
    fn lease_for_ttl(&mut self, ttl_ms: u64) -> u64 {
        let exact_s = ttl_ms.div_ceil(1_000).max(1);
        let ttl_s = exact_s.next_multiple_of(1 << (exact_s.ilog2() + 1).saturating_sub(TTL_DIGITS));
        let id = FIRST_LEASE_OF_TTLS + ttl_s;
        match self.leases.binary_search_by_key(&id, |lease| lease.id) {
            Err(place) if self.is_measuring => self.leases.insert(place, Lease::new(id, ttl_s * 1_000, 0)),
            Err(place) => return self.leases.get(place).map_or(id, |longer| longer.id),
            Ok(_) => {}
        }
        id
    }

    async fn step_of_leases(&mut self) -> (Bytes, bool) {
        let end = self.leases.len().min(self.next_lease + LEASES_PER_STEP);
        let leases = &self.leases[std::mem::replace(&mut self.next_lease, end)..end];
        let has_more = end < self.leases.len();
        let write = || {
            for lease in leases {
                let ttl_s = lease.ttl_ms.div_ceil(1_000).max(1).cast_signed();
                self.writer.add_lease(drey_etcd_files::Lease { id: lease.id.cast_signed(), ttl_s, left_s: 0 });
            }
            if !has_more {
                self.writer.finish();
            }
            self.writer.take()
        };
        (large_json::process(leases.len() * LEASE_BYTES, write).await, has_more)
    }
}

/// Fails if the caller's keyspace has no keys while another bucket has. Such a snapshot would pass for a backup.
async fn refuse_empty(Keyspace { call, name }: Keyspace<'_>) -> Served<()> {
    // The list needs a quorum in every group, which the snapshot of a keyspace with keys does not.
    match buckets::describe(call, name.clone()).await {
        Ok(own) if own.keys_estimate > 0 => return Ok(()),
        Err(error) if !matches!(error.plain(), Error::BucketNotFound(_)) => return Err(error.into()),
        _ => {}
    }
    let Some(others) = name_filled_buckets(call).await? else { return Ok(()) };
    let why = format!(
        "the snapshot would be empty: this user's keyspace `{name}` has no keys, but other buckets have ({others}). \
         `drey backup save` saves all of them; for another keyspace in etcd's format, log in with a token that has \
         only the grant KEYSPACE:admin"
    );
    Err(Failure::new(Code::FailedPrecondition, why))
}

fn explain(error: Error) -> Failure {
    match error {
        Error::Compacted(_) => Failure::new(Code::Aborted, "a compaction has overtaken the snapshot: repeat it"),
        error => error.into(),
    }
}

impl Responder for Snapshot {
    type Request = EmptyRequest;

    fn new(context: StreamContext, requests: BoxedLocal<Served<EmptyRequest>>) -> Snapshot {
        Snapshot {
            context,
            request: Some(requests),
            pass: None,
            unsent: Bytes::new(),
            remaining_bytes: 0,
            checksum: None,
        }
    }

    async fn next(&mut self) -> Served<Option<Outgoing>> {
        let keyspace = self.context.keyspace();
        if let Some(mut requests) = self.request.take() {
            requests.try_next().await?;
            let (pass, database_bytes) = Box::pin(Pass::after_measuring(keyspace)).await?;
            self.pass = Some(pass);
            self.remaining_bytes = database_bytes;
            keyspace.call.audit_export("etcd snapshot", keyspace.name);
        }
        while self.unsent.is_empty() {
            let Some(mut pass) = self.pass.take() else {
                let Some(checksum) = self.checksum.take() else { return Ok(None) };
                self.unsent = checksum;
                break;
            };
            let has_more;
            (self.unsent, has_more) = Box::pin(pass.step(keyspace)).await?;
            if has_more {
                self.pass = Some(pass);
            } else {
                self.checksum = Some(pass.writer.checksum());
            }
        }
        let blob = self.unsent.split_to(self.unsent.len().min(BLOB_BYTES_MAX));
        // The checksum comes after the database, and is not counted.
        self.remaining_bytes = self.remaining_bytes.saturating_sub(blob.len() as u64);
        self.context.part(SnapshotResponse { remaining_bytes: self.remaining_bytes, blob }).await
    }
}
