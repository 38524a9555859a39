//! A drill in which an import replaces a bucket that has a history, limits and protection.

use bytes::Bytes;
use drey_core::internal::replication::{ReplicationStep, Token, staged_name};
use drey_core::internal::{self, LimitsChange};
use drey_core::name::KeyRange;
use drey_core::operation::{ExtendedRead, ExtendedReply, ExtendedWrite, Moment, Operation};

use crate::drills::client::{DrillClient, Stop, ensure, key, put};

const BOUND_BYTES: u64 = 1 << 20;

pub(super) fn imports(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.create(None, None)?;
    client.extended(ExtendedWrite::SetHistory { keep_ms: Some(3_600_000) })?;
    client.apply([put("replaced", "1")])?;
    let claim = ReplicationStep::Claim { source: "a drill".to_owned(), former: 0, adopts_keys: true };
    client.succeeds(step(client, 0, claim))?;
    let copy = staged_name(&client.bucket, client.plan.groups);
    needs_no_protection(client, step(client, 0, ReplicationStep::Stage { copy: copy.clone() }))?;
    client.succeeds(step(client, 1, ReplicationStep::of_ops(Some(copy), vec![put("copied", "1")], None)))?;
    let limits = LimitsChange::new(None, Some(BOUND_BYTES), None);
    client.succeeds(client.write(internal::Write::SetLimits(limits).into()))?;
    needs_no_protection(client, step(client, 1, ReplicationStep::Swap { progress: Bytes::new() }))?;
    client.succeeds(step(client, 2, ReplicationStep::End))?;

    let found = client.list(KeyRange::default())?;
    ensure("a staged copy replaces all keys", found.iter().map(|entry| &entry.key).eq(["copied"]), found)?;
    let described = client.describe()?;
    ensure("a staged copy has the latest limits", described.max_bytes == Some(BOUND_BYTES), described)?;
    let at = Moment::Version(client.apply([put("copied", "2")])?);
    client.apply([put("copied", "3")])?;
    let past = ExtendedRead::GetAt { keys: vec![key("copied")], at };
    let past = client.succeeds(client.read(past.of(client.bucket.clone())))?;
    let is_kept = matches!(past.extended(), Some(ExtendedReply::Entries { entries, .. })
        if entries.iter().flatten().map(|it| &it.value).eq(["2"]));
    ensure("a staged copy keeps a history", is_kept, past)
}

fn step(client: &DrillClient<'_>, sequence: u64, step: ReplicationStep) -> Operation {
    client.write(internal::Write::Replicate { token: Token { claim: 1, sequence }, step }.into())
}

/// Sends a step that must fail while the bucket is protected, and succeed afterwards.
fn needs_no_protection(client: &mut DrillClient<'_>, step: Operation) -> Result<(), Stop> {
    client.extended(ExtendedWrite::Protect { is_protected: true })?;
    client.fails("an import does not replace a protected bucket", step.clone(), "refused")?;
    client.extended(ExtendedWrite::Protect { is_protected: false })?;
    client.succeeds(step).map(drop)
}
