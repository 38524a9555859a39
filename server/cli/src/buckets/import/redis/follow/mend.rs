//! Compares the buckets with their databases before a switch, and copies the keys again that differ.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_client::Batch;

use super::claims::Claims;
use crate::buckets::import::compare::Difference;
use crate::buckets::import::redis::comparison;
use crate::buckets::import::redis::scan::Scanner;
use crate::buckets::import::redis::topology::Topology;
use crate::buckets::import::{BATCH_ROWS_MAX, Losses, copy};
use crate::{Context, Failure};

/// What a comparison of all buckets has found.
#[derive(Default)]
pub(super) struct Findings {
    pub keys: u64,
    pub differences: u64,
    pub first: Option<String>,
    pub losses: Losses,
}

/// With `mends`, it also removes the differences.
pub(super) async fn compare(
    context: &Context,
    topology: &Topology,
    claims: &Claims<'_>,
    mends: bool,
) -> Result<Findings, Failure> {
    let mut findings = Findings::default();
    for target in claims.targets() {
        let mut comparison = comparison::read(context, topology, &target).await?;
        while let Some(differences) = comparison.next_differences()? {
            findings.differences += differences.len() as u64;
            findings.first = findings.first.or_else(|| differences.first().map(ToString::to_string));
            if mends {
                mend(context, topology, claims, &target, differences).await?;
            }
        }
        findings.keys += comparison.keys();
        findings.losses.extend(comparison.losses);
    }
    Ok(findings)
}

async fn mend(
    context: &Context,
    topology: &Topology,
    claims: &Claims<'_>,
    (database, bucket): &(u32, String),
    differences: Vec<Difference>,
) -> Result<(), Failure> {
    let mut by_origin = BTreeMap::<Option<u16>, Vec<Bytes>>::new();
    for difference in differences {
        by_origin.entry(difference.origin).or_default().push(difference.key);
    }
    for (origin, keys) in by_origin {
        let Some(origin) = origin else {
            for keys in keys.chunks(BATCH_ROWS_MAX) {
                let deletes = keys.iter().cloned().fold(Batch::new(), Batch::delete);
                claims.bucket(bucket).batch(deletes).await.map_err(|error| claims.failed(bucket, &error))?;
            }
            continue;
        };
        copy(context, bucket, &mut Scanner::of_keys(&topology.primaries[usize::from(origin)], *database, keys)?, 0)
            .await?;
    }
    Ok(())
}
