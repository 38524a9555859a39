//! Compares the databases of a running Redis, or of an RDB file, with their buckets.

use std::fs::File;

use super::databases::Databases;
use super::rdb::RdbRows;
use super::scan::Scanner;
use super::topology::Topology;
use super::{RedisUrl, advice};
use crate::buckets::import::compare::{Comparison, Report, Times};
use crate::buckets::import::{SourceArgs, check};
use crate::{Context, Failure};

/// Reads a database from all primaries, and its bucket. The origin of a key is the number of its primary.
async fn read(context: &Context, topology: &Topology, (number, bucket): &(u32, String)) -> Result<Comparison, Failure> {
    let mut comparison = Comparison::new(Times::Equal);
    for (origin, primary) in (0..).zip(&topology.primaries) {
        comparison.add_source(&mut Scanner::new(std::slice::from_ref(primary), *number)?, origin)?;
    }
    comparison.add_bucket(context, bucket).await.map(|()| comparison)
}

pub(in crate::buckets::import) async fn compare(
    context: &mut Context,
    args: &SourceArgs,
    url: &RedisUrl,
    report: &mut Report,
) -> Result<(), Failure> {
    let (topology, databases) = (Topology::find(url)?, Databases::new(args, url.database));
    let existing = databases.existing_targets(context).await?;
    for target in databases.targets(topology.numbers().chain(existing.into_iter().map(|(number, _)| number)))? {
        let comparison = read(context, &topology, &target).await?;
        report.add(context, &target.1, comparison)?;
    }
    report
        .notes
        .extend(advice::other_databases(&topology, &databases).into_iter().chain(advice::unknown_databases(&topology)));
    Ok(())
}

pub(in crate::buckets::import) async fn compare_file(
    context: &mut Context,
    args: &SourceArgs,
    file: &File,
    report: &mut Report,
) -> Result<(), Failure> {
    let (mut rows, databases) = (RdbRows::of_file(file, &args.file)?, Databases::new(args, args.database));
    while let Some(number) = rows.next_database()? {
        let Some(bucket) = databases.bucket_of(number)? else {
            report
                .notes
                .push(format!("keys in database {number}, which were not compared: {}", check("", &mut rows)?.rows));
            continue;
        };
        let mut comparison = Comparison::new(Times::Equal);
        comparison.add_source(&mut rows, 0)?;
        comparison.add_bucket(context, &bucket).await?;
        report.add(context, &bucket, comparison)?;
    }
    let mut unread = databases.existing_targets(context).await?;
    unread.retain(|(_, bucket)| !report.buckets.contains(bucket));
    for (_, bucket) in unread {
        let mut comparison = Comparison::new(Times::Equal);
        comparison.add_bucket(context, &bucket).await?;
        report.add(context, &bucket, comparison)?;
    }
    Ok(())
}
