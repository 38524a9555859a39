//! The keyspace into which an etcd is imported, step by step.

use std::collections::{BTreeMap, BTreeSet};

use drey_client::proto::import_request::{Key, Lease, Step};
use drey_client::proto::{ImportRequest, ImportResponse};
use drey_client::{Bucket, Error};
use drey_etcd_api::KeyValue;
use drey_service::keyspace::DEFAULT_NAME;
use serde_json::json;

use crate::buckets::import::visibility::{Placement, Store};
use crate::buckets::import::{BATCH_BYTES_MAX, BATCH_ROWS_MAX, Losses, SourceArgs, TIMEOUT_MIN, say};
use crate::output::note::{self, Note};
use crate::output::printable;
use crate::{Context, Failure};

#[derive(Clone)]
pub(in crate::buckets::import) struct Target {
    pub bucket: Bucket,
    /// The id of etcd's cluster, or the hash of a file.
    pub source: u64,
}

pub(super) fn key(found: KeyValue) -> Key {
    let [version, created, puts, lease] =
        [found.mod_revision, found.create_revision, found.version, found.lease].map(i64::cast_unsigned);
    Key { key: found.key, value: found.value, version, created, puts, lease, ..Key::default() }
}

/// Notes a key that no keyspace can hold.
pub(super) fn check(key: &KeyValue, losses: &mut Losses) {
    if drey_core::name::Key::new(key.key.clone()).is_err() {
        losses.add(&key.key, "its name is too long");
    } else if key.value.len() > drey_core::limits::VALUE_BYTES_MAX {
        losses.add(&key.key, "its value is too large");
    }
}

impl Target {
    pub(super) fn new(context: &Context, args: &SourceArgs) -> Target {
        let client = context.client.with_timeout(context.client.timeout().max(TIMEOUT_MIN));
        Target { bucket: client.bucket(args.bucket.as_deref().unwrap_or(DEFAULT_NAME)), source: 0 }
    }

    pub(super) async fn step(&self, step: Step, request: ImportRequest) -> Result<ImportResponse, Error> {
        self.bucket.import(ImportRequest { source: self.source, step: step.into(), ..request }).await
    }

    /// Sends keys in steps of a bounded size.
    pub(super) async fn send(&self, step: Step, request: &ImportRequest, mut rest: &[Key]) -> Result<(), Error> {
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take(BATCH_ROWS_MAX).take_while(|key| {
                bytes += key.key.len() + key.value.len();
                bytes <= BATCH_BYTES_MAX
            });
            // Between the parts of one revision, the keyspace cannot be read.
            let count = fitting.count().max(1);
            let (batch, later) =
                rest.split_at(rest[..count].iter().rposition(|key| key.is_last).map_or(count, |at| at + 1));
            self.step(step, ImportRequest { keys: batch.to_vec(), ..request.clone() }).await?;
            rest = later;
        }
        Ok(())
    }

    /// Takes over the leases of an interrupted import, and starts their times again: their holders may
    /// have renewed them just now.
    pub(super) async fn adopt_leases(&self) -> Result<BTreeSet<u64>, Error> {
        let mut ids = BTreeSet::new();
        let mut next = Some(0);
        while let Some(first_lease) = next {
            let page = self.step(Step::Describe, ImportRequest { first_lease, ..ImportRequest::default() }).await?;
            ids.extend(page.leases.iter().map(|lease| lease.id));
            let leases = page.leases.iter().map(|lease| Lease { left_ms: lease.ttl_ms, ..*lease }).collect();
            self.step(Step::Leases, ImportRequest { leases, ..ImportRequest::default() }).await?;
            next = page.next_lease;
        }
        Ok(ids)
    }

    /// Switches without etcd. None: no import has its first state.
    pub(in crate::buckets::import) async fn finish_alone(&mut self) -> Result<Option<i64>, Error> {
        let state = self.step(Step::Describe, ImportRequest::default()).await?;
        let Some((cluster, copied)) = state.source.zip(state.complete_version) else { return Ok(None) };
        if state.version > copied {
            say(&format!("warning: only a part of revision {} was copied", state.version));
        }
        self.source = cluster;
        self.adopt_leases().await?;
        self.step(Step::End, ImportRequest::default()).await.map(|_| Some(state.version.cast_signed()))
    }

    /// Prints the last lines of an import: where the keys are, and who would not see them.
    pub(super) async fn print_switch(
        &self,
        context: &mut Context,
        revision: i64,
        notes: &[String],
    ) -> Result<(), Failure> {
        let bucket = self.bucket.name();
        let elsewhere = identities_elsewhere(context, bucket).await;
        let scheme = if context.login.credentials.is_some() { "https" } else { "http" };
        let members = context.client.status().await.map(|status| status.members).unwrap_or_default();
        let addresses = if members.len() > 1 {
            members.into_iter().map(|it| it.address).collect()
        } else {
            context.servers.clone()
        };
        let endpoints =
            Vec::from_iter(addresses.iter().map(|address| format!("{scheme}://{}", printable(address.as_bytes()))));
        if !context.output.is_terminal() {
            let problem = Placement { store: Store::Etcd, bucket, is_served: true }.problem();
            note::report(problem.map(Note::new));
        }
        let output = &mut context.output;
        if output.is_json() {
            let line = json!({ "bucket": bucket, "revision": revision, "identities_elsewhere": elsewhere, "endpoints": endpoints, "notes": notes });
            return Ok(output.json(&line)?);
        }
        output.line(&format!("switched at revision {revision}: bucket `{bucket}` takes writes now"))?;
        notes.iter().try_for_each(|note| output.line(&format!("  note: {note}")))?;
        for (identity, keyspace) in &elsewhere {
            output
                .line(&format!("  note: `{identity}` uses the keyspace `{keyspace}`, and will not see these keys"))?;
        }
        if bucket != DEFAULT_NAME {
            output.line(&format!("  note: a program finds these keys if the home of its identity is `{bucket}`"))?;
        }
        Ok(output.line(&format!("  programs find it at the endpoints {}", endpoints.join(",")))?)
    }
}

/// Returns the identities with grants whose own keyspace is another one. Only an administrator sees them.
async fn identities_elsewhere(context: &Context, bucket: &str) -> BTreeMap<String, String> {
    let tokens = context.client.list_tokens().await.unwrap_or_default();
    let with_grants = tokens.iter().filter(|token| !token.grants.is_empty() || !token.roles.is_empty());
    let keyspaces = with_grants.map(|token| {
        let keyspace = token.home.as_ref().map_or(DEFAULT_NAME, |home| &home.etcd);
        (printable(token.name.as_bytes()), printable(keyspace.as_bytes()))
    });
    keyspaces.filter(|(_, keyspace)| keyspace != bucket).collect()
}
