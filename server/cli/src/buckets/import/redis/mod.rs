//! Redis and Valkey as sources.
//!
//! - [`url`] names a running one, [`topology`] finds its primaries, and [`link`] talks to one;
//! - [`scan`] reads its keys with commands, and [`collection`] their elements. [`rdb`] reads a file instead;
//! - [`databases`] decides on the buckets, and [`functions`] brings the libraries there;
//! - [`follow`] attaches as a replica, and [`comparison`] compares;
//! - [`advice`] says what would not work, and how programs find their data.

mod advice;
mod collection;
pub(super) mod comparison;
mod databases;
pub(super) mod follow;
mod functions;
mod link;
mod rdb;
mod scan;
mod topology;
mod url;
pub(super) mod users;

use std::fs::File;

use super::{ImportArgs, Source, Summary, check, copy};
use crate::{Context, Failure};
use databases::Databases;
use rdb::RdbRows;
use scan::Scanner;
use topology::Topology;
pub(super) use url::RedisUrl;
pub(crate) use url::SENTINEL_PASSWORD_VARIABLE;

const NOT_OF_ONE_MOMENT: &str = "a scan is not of one moment, so it is exact only if nothing has written meanwhile: \
                                 --follow and `drey compare` make sure";

/// The summaries of the databases so far. The counts are those of the first bucket.
#[derive(Default)]
struct Summaries {
    all: Option<Summary>,
    targets: Vec<(u32, String)>,
}

impl Summaries {
    /// Checks or copies the rows of a database.
    async fn add(
        &mut self,
        (context, args, databases): (&Context, &ImportArgs, &Databases),
        (number, bucket): (u32, String),
        rows: &mut dyn Source,
    ) -> Result<(), Failure> {
        let summary = if args.dry_run {
            check(&bucket, rows)?
        } else {
            databases.create(context, &bucket).await?;
            copy(context, &bucket, rows, 0).await?
        };
        match &mut self.all {
            None => self.all = Some(summary),
            Some(all) => {
                all.notes.push(format!("keys of database {number}, for bucket `{bucket}`: {}", summary.rows));
                all.notes.extend(summary.notes.iter().map(|note| format!("database {number}: {note}")));
                all.left_out.extend(summary.left_out);
            }
        }
        self.targets.push((number, bucket));
        Ok(())
    }

    async fn finish(self, context: &Context, libraries: &[bytes::Bytes]) -> Result<Summary, Failure> {
        let mut all = self.all.expect("there is a first database");
        if !libraries.is_empty() {
            all.notes.push(format!("libraries of functions: {}", libraries.len()));
        }
        if !all.dry_run {
            functions::load(context, &self.targets, libraries, &mut all.left_out)?;
            all.settings = advice::settings(context, &self.targets).await;
        }
        Ok(all)
    }
}

impl Summary {
    /// Takes the notes about the databases that were left out. If only these have keys, that was not meant.
    fn add_other_databases(&mut self, notes: Vec<String>) {
        if self.rows == 0 && !notes.is_empty() {
            self.left_out.add(b"all keys", "they are in other databases");
        }
        self.notes.extend(notes);
    }
}

/// Copies a running Redis with commands that read.
pub(super) async fn import(context: &Context, args: &ImportArgs, url: &RedisUrl) -> Result<Summary, Failure> {
    let (topology, databases) = (Topology::find(url)?, Databases::new(&args.source, url.database));
    let mut summaries = Summaries::default();
    for target in databases.targets(topology.numbers())? {
        let mut rows = Scanner::new(&topology.primaries, target.0)?;
        summaries.add((context, args, &databases), target, &mut rows).await?;
    }
    let mut left_out = Default::default();
    let mut link = topology.primaries[0].connect()?;
    let mut all = summaries.finish(context, &functions::read(&mut link, &mut left_out)?).await?;
    all.left_out.extend(left_out);
    all.add_other_databases(advice::other_databases(&topology, &databases));
    all.notes.extend(advice::unknown_databases(&topology));
    if args.dry_run {
        all.notes.extend(advice::differences(context, &mut link)?);
    } else {
        all.notes.push(NOT_OF_ONE_MOMENT.to_owned());
    }
    Ok(all)
}

/// Copies an RDB file, once it is known to be whole.
pub(super) async fn import_file(context: &Context, args: &ImportArgs, file: &File) -> Result<Summary, Failure> {
    let databases = Databases::new(&args.source, args.source.database);
    let checked = pass(context, &ImportArgs { dry_run: true, ..args.clone() }, &databases, file).await;
    if args.dry_run {
        return checked;
    }
    checked.map_err(|failure| failure.and_because("nothing was imported"))?;
    pass(context, args, &databases, file).await
}

async fn pass(context: &Context, args: &ImportArgs, databases: &Databases, file: &File) -> Result<Summary, Failure> {
    let (mut rows, mut summaries, mut others) =
        (RdbRows::of_file(file, &args.source.file)?, Summaries::default(), Vec::new());
    while let Some(number) = rows.next_database()? {
        match databases.bucket_of(number)? {
            Some(bucket) => summaries.add((context, args, databases), (number, bucket), &mut rows).await?,
            None => others.push(format!(
                "keys in database {number}, which --database {number} takes: {}",
                check("", &mut rows)?.rows
            )),
        }
    }
    if summaries.targets.is_empty() {
        let target = databases.targets(std::iter::empty())?.remove(0);
        summaries.add((context, args, databases), target, &mut rows).await?;
    }
    let mut all = summaries.finish(context, &rows.libraries).await?;
    all.add_other_databases(others);
    if rows.is_base_of_log() {
        all.left_out
            .add(b"the later writes", "this is only the base of an append-only file: start Redis, and import from it");
    }
    Ok(all)
}
