//! Converts the files of `drey recover --save` to archives, so that `drey backup restore` can load
//! them.

use std::collections::HashSet;
use std::io::BufRead;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use drey_core::Version;
use drey_core::archive::{ArchivedBucket, Source, Writer};
use drey_core::collection::Part;
use drey_core::name::{BucketName, Key};
use drey_core::operation::Entry;
use drey_rows::ROW_BYTES_MAX;
use drey_service::json;
use serde::Deserialize;

use super::saved_state::{LINE_START, SavedStates};
use crate::limited_input;

/// The size of the entries in one block.
const BLOCK_BYTES: usize = 256 << 10;

/// A line of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    bucket: String,
    key: json::Bytes,
    value: Option<json::Bytes>,
    #[serde(rename = "order")]
    _order: Option<String>,
    collection: Option<Box<serde_json::value::RawValue>>,
    version: u64,
    ttl_ms: Option<u64>,
    #[serde(default)]
    set_aside: bool,
    applied: Option<u64>,
    bucket_ttl_ms: Option<u64>,
    bucket_max_bytes: Option<u64>,
}

/// An iterator over the parts of the archive. It ends after an error.
pub(crate) struct RecoveredFile<R> {
    lines: R,
    number: u64,
    now_ms: u64,
    /// None after the end or an error.
    archive: Option<Writer>,
    bucket: Option<String>,
    finished: HashSet<String>,
    entries: Vec<Entry>,
    bytes: usize,
    start: Option<Bytes>,
    /// The last part of a collection in this bucket.
    last_part: Option<Part>,
    states: SavedStates,
}

impl<R: BufRead> RecoveredFile<R> {
    pub(crate) fn new(lines: R) -> RecoveredFile<R> {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let program = env!("CARGO_PKG_VERSION").to_owned();
        let (archive, start) = Writer::start(&Source { written_ms: now_ms, cluster: String::new(), program });
        RecoveredFile {
            lines,
            number: 0,
            now_ms,
            archive: Some(archive),
            bucket: None,
            finished: HashSet::new(),
            entries: Vec::new(),
            bytes: 0,
            start: Some(start),
            last_part: None,
            states: SavedStates::default(),
        }
    }

    /// Reads the next line. Skips divergent data that was set aside, because the cluster does not
    /// have it, and the keys of which another node had a later state.
    fn row(&mut self) -> Result<Option<Row>, String> {
        loop {
            self.number += 1;
            let at = |why: String| format!("line {}: {why}", self.number);
            let line =
                limited_input::read_line(&mut self.lines, ROW_BYTES_MAX).map_err(|error| at(error.to_string()))?;
            if line.is_empty() {
                return Ok(None);
            }
            if line.starts_with(LINE_START) {
                self.states.add(&line).map_err(at)?;
                continue;
            }
            let row: Row = json::parse(&line).map_err(at)?;
            let is_outdated =
                row.applied.is_some_and(|applied| self.states.know_better(&row.bucket, &row.key.0, applied));
            if !row.set_aside && !is_outdated {
                return Ok(Some(row));
            }
        }
    }

    fn part(&mut self) -> Result<Option<Bytes>, String> {
        if let Some(start) = self.start.take() {
            return Ok(Some(start));
        }
        let Some(mut archive) = self.archive.take() else { return Ok(None) };
        let mut part = Vec::new();
        while part.is_empty() {
            let row = self.row()?;
            let bucket = row.as_ref().map(|row| &row.bucket);
            if bucket != self.bucket.as_ref() {
                self.end_bucket(&mut archive, &mut part);
            }
            let Some(row) = row else {
                part.extend(archive.end());
                return Ok(Some(part.into()));
            };
            let at = |error: drey_core::Error| format!("line {}: {error}", self.number);
            if self.bucket.is_none() {
                let name = BucketName::new(row.bucket.clone()).map_err(at)?;
                if self.finished.contains(&row.bucket) {
                    return Err(format!("line {}: bucket {} is in two places", self.number, row.bucket));
                }
                let version = Version(row.version);
                let bucket = ArchivedBucket {
                    name,
                    created_ms: self.now_ms,
                    version,
                    default_ttl_ms: row.bucket_ttl_ms,
                    max_bytes: row.bucket_max_bytes,
                };
                part.extend(archive.bucket(&bucket));
                self.bucket = Some(row.bucket.clone());
            }
            let was_collection = self.last_part.as_ref().is_some_and(|last| last.key.as_bytes() == &row.key.0);
            let Some(entry) = self.entry(row).map_err(|why| format!("line {}: {why}", self.number))? else { continue };
            // After the files of several nodes were merged, most keys appear more than once.
            if let Some(last) = self.entries.last_mut().filter(|last| last.key == entry.key && !entry.key.is_empty()) {
                if entry.version > last.version {
                    *last = entry;
                }
                continue;
            }
            // A block has its values before its collections.
            if self.bytes >= BLOCK_BYTES || was_collection {
                self.flush(&mut archive, &mut part);
            }
            self.bytes += entry.key.len() + entry.value.len();
            self.entries.push(entry);
        }
        self.archive = Some(archive);
        Ok(Some(part.into()))
    }

    /// Returns the entry of a row, unless it is older than the collection before it, or repeats a part.
    fn entry(&mut self, Row { key, value, collection, version, ttl_ms, .. }: Row) -> Result<Option<Entry>, String> {
        let (key, version) = (Key::new(key.0).map_err(|error| error.to_string())?, Version(version));
        let last = self.last_part.as_ref().filter(|last| last.key == key);
        let Some(collection) = collection else {
            let entry = Entry::plain(key.as_bytes().clone(), value.ok_or("missing field `value`")?.0, version, ttl_ms);
            return Ok(last.is_none_or(|last| last.version < version).then_some(entry));
        };
        let mut part = drey_rows::parse_part(key.as_bytes().clone(), collection.get())?;
        (part.version, part.ttl_ms) = (version, ttl_ms);
        let is_next = last.is_none_or(|last| last.version == version && last.position < part.position);
        Ok(is_next.then(|| Entry::of_elements(self.last_part.insert(part))))
    }

    fn flush(&mut self, archive: &mut Writer, part: &mut Vec<u8>) {
        if !self.entries.is_empty() {
            part.extend(archive.page(self.now_ms, &self.entries));
            self.entries.clear();
            self.bytes = 0;
        }
    }

    fn end_bucket(&mut self, archive: &mut Writer, part: &mut Vec<u8>) {
        self.flush(archive, part);
        if let Some(bucket) = self.bucket.take() {
            part.extend(archive.end_bucket());
            self.finished.insert(bucket);
            self.last_part = None;
        }
    }
}

impl<R: BufRead> Iterator for RecoveredFile<R> {
    type Item = Result<Bytes, String>;

    fn next(&mut self) -> Option<Result<Bytes, String>> {
        self.part().transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::archive::Contents;

    fn convert(lines: &str) -> Result<String, String> {
        let parts: Result<Vec<Bytes>, String> = RecoveredFile::new(lines.as_bytes()).collect();
        Contents::read(parts?.concat().as_slice()).map(|contents| contents.summary()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_recovered_file_becomes_an_archive() {
        let lines = r#"{"bucket":"a","key":"k1","value":"v","version":7}
{"bucket":"a","key":{"base64":"/wA="},"value":"","version":8,"ttl_ms":5}
{"bucket":"b","key":"k1","value":"v","version":9}
{"bucket":"a","key":"k1","value":"old","version":3,"set_aside":true}
"#;
        assert_eq!(convert(lines).as_deref(), Ok("2 buckets with 3 keys"));
        assert_eq!(convert("").as_deref(), Ok("0 buckets with 0 keys"));
        let large = |key| {
            let value = "x".repeat(300_000);
            format!("{{\"bucket\":\"a\",\"key\":\"{key}\",\"value\":\"{value}\",\"version\":1}}\n")
        };
        let twice = |key| large(key).repeat(2);
        assert_eq!(convert(&[twice(1), twice(2), twice(3)].concat()).as_deref(), Ok("1 bucket with 3 keys"));
    }

    #[test]
    fn a_key_that_a_later_state_lacks_stays_deleted_unless_it_is_in_a_gap() {
        let row = |bucket, key| format!(r#"{{"bucket":"{bucket}","key":"{key}","value":"","version":1,"applied":5}}"#);
        let keys = [row("a", "deleted"), row("a", "unreadable"), row("dropped", "k")].join("\n");
        for (applied, summary) in [(5, "2 buckets with 3 keys"), (6, "1 bucket with 1 key")] {
            let state = format!(r#"{{"applied":{applied},"group":1,"groups":1,"gaps":{{"a":[["e",null]]}}}}"#);
            assert_eq!(convert(&format!("{state}\n{keys}\n")).as_deref(), Ok(summary));
        }
    }

    #[test]
    fn the_line_with_an_error_is_named() {
        let row = |bucket: &str, key: &str| {
            format!("{{\"bucket\":\"{bucket}\",\"key\":\"{key}\",\"value\":\"\",\"version\":1}}\n")
        };
        for (second, why) in [
            ("{\"bucket\":1}\n".to_owned(), "invalid type"),
            (row("a b", "k"), "invalid bucket name"),
            (row("a", ""), "empty"),
            (row("b", "k") + &row("a", "k"), "in two places"),
        ] {
            let error = convert(&(row("a", "k") + &second)).unwrap_err();
            assert!(error.contains(why) && error.starts_with("line "), "{error}");
        }
    }
}
