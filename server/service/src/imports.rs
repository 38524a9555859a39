//! The [importing state](drey_core::internal::replication) of buckets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_core::internal::replication::{ImportInfo, Token};
use drey_core::internal::{Operation, ReadOp, Reply};
use drey_core::name::BucketName;
use drey_core::operation::ReadMode;
use drey_core::placement::group_of;
use drey_core::system::Permission;
use drey_core::{Error, GroupId};
use drey_io::NodeHandle;
use drey_io::calls::Ask;
use drey_io::calls::buckets::join_all;
use prost::Message;

use crate::programs::{Advance, Line, Program, Report};
use crate::{Backend, Call, wrong_reply};

/// Imports by the names of their buckets.
pub type Imports = BTreeMap<BucketName, ImportInfo>;

/// Returns the imports of these buckets. Only a single bucket is sure to have its progress. The caller must have
/// checked that it may see them.
pub async fn among<'a>(call: &Call, buckets: impl IntoIterator<Item = &'a BucketName>) -> Result<Imports, Error> {
    let Ok(node) = call.backend().node() else { return Ok(Imports::new()) };
    let asked: BTreeSet<&BucketName> = buckets.into_iter().collect();
    let groups = asked.iter().map(|name| (group_of(name, call.groups()), (*name).clone())).collect();
    let mut imports = of_groups(node, ReadMode::Linearizable, groups).await?;
    imports.retain(|name, _| asked.contains(name));
    Ok(imports)
}

pub(crate) async fn of_groups(
    node: &NodeHandle,
    mode: ReadMode,
    groups: BTreeMap<GroupId, BucketName>,
) -> Result<Imports, Error> {
    let read = |(group, bucket)| Ask::request(node, Operation::Read(group, mode, ReadOp::Imports { bucket }));
    let mut imports = Imports::new();
    for reply in join_all(groups.into_iter().map(read)).await {
        let entries = match reply? {
            Reply::Entries(entries) => entries,
            other => return Err(wrong_reply(&other)),
        };
        for entry in entries.into_iter().flatten() {
            let info = ImportInfo::decode(entry.value).map_err(|error| Error::DataLoss(error.to_string()))?;
            imports.insert(BucketName::new(entry.key)?, info);
        }
    }
    Ok(imports)
}

/// Runs commands of a Redis's replication stream, and stores the progress with their effects. Returns the positions
/// of those that were refused, and why the first one was.
pub async fn replay(
    call: &Call,
    bucket: &BucketName,
    Token { claim, sequence }: Token,
    commands: impl Iterator<Item = Vec<Bytes>>,
    progress: Bytes,
) -> Result<(Vec<u32>, String), Error> {
    call.require(Permission::Write, bucket, "batch")?;
    let line = |words: Vec<Bytes>| {
        let mut words = words.into_iter();
        Line { name: words.next().unwrap_or_default(), arguments: words.collect(), ..Line::default() }
    };
    let advance = Advance { claim, sequence, progress, lines: commands.map(line).collect() };
    let program = Program { advance: Some(Box::new(advance)), ..Program::default() }.encode_to_vec();
    let report = call.execute(bucket, None, program.into(), None).await?;
    let report = Report::decode(report).map_err(|error| Error::DataLoss(error.to_string()))?;
    Ok((report.refused_lines, report.limit.unwrap_or_default()))
}
