//! Writes a bucket as an RDB file, from which Redis or Valkey can start.

use std::io::{BufWriter, Write};
use std::path::Path;

use bytes::Bytes;
use drey_client::{Code, Scan, ScanStream};
use drey_node::runtime;
use drey_rdb::payload::Payload;
use drey_rdb::{Dialect, Error, FileWriter, ValueWriter};
use drey_service::collections::part_of;
use flate2::Compression;
use flate2::write::GzEncoder;
use redis_protocol::resp2::types::OwnedFrame;
use tempfile::SpooledTempFile;

use super::export::failed;
use super::export_format::is_gzip;
use crate::output::file::OutputFile;
use crate::output::printable;
use crate::output::progress::Progress;
use crate::resp::{DATABASES, bucket_of_database, database_of_bucket};
use crate::{Context, Exit, Failure};

/// A larger collection waits in a temporary file until it is complete.
const HELD_BYTES_MAX: usize = 4 << 20;

/// Why an export has stopped.
enum Stopped {
    Failed(Failure),
    /// This key has fields that expire, which the dialect cannot hold.
    ExpiringFields(Bytes),
}

impl<T: Into<Failure>> From<T> for Stopped {
    fn from(failure: T) -> Stopped {
        Stopped::Failed(failure.into())
    }
}

pub(super) struct RdbExport<'a> {
    context: &'a Context,
    path: &'a Path,
    dialect: Dialect,
    /// Whether each bucket goes to its own database.
    takes_all: bool,
    pub buckets: Vec<String>,
    pub keys: u64,
    pub notes: Vec<String>,
}

impl<'a> RdbExport<'a> {
    /// Without a `bucket`, it takes all that `SELECT` finds by a number. Without a `dialect`, it takes the oldest
    /// one that holds all data.
    pub(super) async fn run(
        context: &'a Context,
        bucket: Option<String>,
        path: &'a Path,
        dialect: Option<Dialect>,
    ) -> Result<RdbExport<'a>, Failure> {
        let (takes_all, mut notes) = (bucket.is_none(), Vec::new());
        let buckets = match bucket {
            Some(bucket) => vec![bucket],
            None => {
                let existing = context
                    .client
                    .list_buckets("")
                    .await
                    .map_err(|error| failed(context, "default", path, None, &error))?;
                if context.client.describe_bucket("db15").await.is_err_and(|error| error.code == Code::PermissionDenied)
                {
                    notes.push("of db1 to db15, it has only those that this token may read".to_owned());
                }
                let numbered = (1..DATABASES).filter_map(bucket_of_database);
                let others = numbered.filter(|name| existing.iter().any(|bucket| bucket.name == *name));
                bucket_of_database(0).into_iter().chain(others).collect()
            }
        };
        let mut export = RdbExport {
            context,
            path,
            dialect: dialect.unwrap_or(Dialect::Redis72),
            takes_all,
            buckets,
            keys: 0,
            notes,
        };
        let mut written = export.write().await;
        if matches!(written, Err(Stopped::ExpiringFields(_))) && dialect.is_none() && path.as_os_str() != "-" {
            export.dialect = Dialect::Valkey9;
            export
                .notes
                .push("fields expire, so only Valkey 9 reads this file: Redis needs --format rdb-redis7.4".to_owned());
            written = export.write().await;
        }
        match written {
            Ok(()) => Ok(export),
            Err(Stopped::Failed(failure)) => Err(failure),
            Err(Stopped::ExpiringFields(key)) => {
                let why = format!("`{}`: {}", printable(&key), Error::ExpiringFields);
                Err(Failure::new(Exit::Refused, "cannot export", why, "--format rdb-valkey9, or --format rdb-redis7.4"))
            }
        }
    }

    fn cannot_write(&self, error: impl Into<Error>) -> Failure {
        Failure::new(Exit::Refused, format!("cannot write {}", self.path.display()), error.into().to_string(), "")
    }

    async fn write(&mut self) -> Result<(), Stopped> {
        let output = OutputFile::create(self.path).map_err(|error| self.cannot_write(error))?;
        let mut buffered = BufWriter::with_capacity(256 << 10, &output.file);
        if is_gzip(self.path) {
            let gzip = self.write_to(BufWriter::new(GzEncoder::new(&mut buffered, Compression::default()))).await?;
            let gzip = gzip.into_inner().map_err(|error| self.cannot_write(error.into_error()))?;
            gzip.finish().map_err(|error| self.cannot_write(error))?;
        } else {
            self.write_to(&mut buffered).await?;
        }
        buffered.into_inner().map_err(|error| self.cannot_write(error.into_error()))?;
        Ok(output.complete().map_err(|error| self.cannot_write(error))?)
    }

    async fn write_to<W: Write>(&mut self, writer: W) -> Result<W, Stopped> {
        let mut file = FileWriter::new(writer, self.dialect);
        self.keys = 0;
        for bucket in &self.buckets {
            let described = self.context.client.describe_bucket(bucket).await;
            let note = format!("an import into `{bucket}` has not switched");
            let described = described.map_err(|error| failed(self.context, bucket, self.path, None, &error))?;
            if described.importing.is_some() && !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        for code in self.libraries()? {
            file.library(&code).map_err(|error| self.cannot_write(error))?;
        }
        for name in self.buckets.clone() {
            let chunks = self.context.client.bucket(&name).scan(Scan::all().elements()).await;
            let chunks = chunks.map_err(|error| failed(self.context, &name, self.path, None, &error))?;
            file.database(database_of_bucket(&name).filter(|_| self.takes_all).unwrap_or(0).into())
                .map_err(|error| self.cannot_write(error))?;
            self.write_keys(&mut file, &name, chunks).await?;
        }
        Ok(file.finish().map_err(|error| self.cannot_write(error))?)
    }

    /// Returns the functions of all buckets. Redis has only one library of each name.
    fn libraries(&self) -> Result<Vec<Bytes>, Failure> {
        let (mut drey, mut all) = (self.context.redis_connection(), Vec::<Bytes>::new());
        let refused = |why: &str| {
            Failure::new(Exit::Refused, "cannot export the functions", why, "drey export BUCKET FILE, for each bucket")
        };
        let first_line = |code: &Bytes| code.split(|byte| *byte == b'\n').next().map(<[u8]>::to_vec);
        for bucket in &self.buckets {
            drey.select(bucket)?;
            let codes = match drey.run(&["FUNCTION".into(), "DUMP".into()])? {
                OwnedFrame::BulkString(payload) => {
                    Payload::open(&payload, usize::MAX).and_then(|it| it.libraries().ok())
                }
                // The node was built without scripts.
                OwnedFrame::Error(error) if error.starts_with("ERR drey does not support") => Some(Vec::new()),
                OwnedFrame::Error(error) => return Err(refused(&error)),
                _ => None,
            };
            for code in codes.ok_or_else(|| refused("the reply is invalid"))? {
                match all.iter().find(|known| first_line(known) == first_line(&code)) {
                    _ if self.dialect == Dialect::Redis6 => return Err(refused("Redis 6 has none").or("--format rdb")),
                    None => all.push(code),
                    Some(known) if *known == code => {}
                    Some(_) => return Err(refused("two buckets have different libraries of the same name")),
                }
            }
        }
        Ok(all)
    }

    async fn write_keys(
        &mut self,
        file: &mut FileWriter<impl Write>,
        bucket: &str,
        mut chunks: ScanStream,
    ) -> Result<(), Stopped> {
        let (progress, mut collection) = (Progress::count(true, "keys"), None);
        while let Some(chunk) =
            chunks.next_chunk().await.map_err(|error| failed(self.context, bucket, self.path, None, &error))?
        {
            let now_ms = runtime::now().wall_ms;
            let expiry = |ttl_ms: Option<u64>| ttl_ms.map(|ttl_ms| now_ms + ttl_ms);
            for entry in &chunk.entries {
                file.string(&entry.key, &entry.value, expiry(entry.ttl_ms))
                    .map_err(|error| self.cannot_write(error))?;
                self.keys += 1;
            }
            for part in chunk.parts {
                let part = part_of(part).map_err(std::io::Error::other)?;
                let new = || ValueWriter::new(part.summary.kind, self.dialect, SpooledTempFile::new(HELD_BYTES_MAX));
                let mut value = collection.take().unwrap_or_else(new);
                match value.add(&part.elements, part.more, now_ms) {
                    Err(Error::ExpiringFields) => return Err(Stopped::ExpiringFields(part.key.as_bytes().clone())),
                    added => added.map_err(|error| self.cannot_write(error))?,
                }
                if part.more {
                    collection = Some(value);
                    continue;
                }
                file.collection(part.key.as_bytes(), value, expiry(part.ttl_ms))
                    .map_err(|error| self.cannot_write(error))?;
                self.keys += 1;
            }
            progress.set(self.keys);
        }
        Ok(())
    }
}
