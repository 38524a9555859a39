//! Shows collections and their elements.

use bytes::Bytes;
use drey_client::proto::{Collection, Entry, KeyRange};
use drey_client::{Bucket, Error, ReadMode, Scan, ScanStream};
use drey_service::collections::{Part, part_of, summary_of};
use drey_service::json::JsonBytes;
use drey_service::json::collections::JsonPart;
use serde::Serialize;

use super::key_path::KeyPath;
use super::{facts, object};
use crate::output::printable;
use crate::{Context, Failure};

/// A part in JSON, as `drey import` reads it.
#[derive(Serialize)]
pub(crate) struct PartLine<'a> {
    key: JsonBytes<'a>,
    collection: JsonPart,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

impl PartLine<'_> {
    pub(crate) fn new(part: &Part, version: Option<u64>) -> PartLine<'_> {
        PartLine { key: JsonBytes(part.key.as_bytes()), collection: part.into(), version, ttl_ms: part.ttl_ms }
    }
}

/// Describes a collection in a few words.
pub(crate) fn describe(collection: &Collection) -> String {
    let summary =
        summary_of(collection).map_or_else(|_| printable(collection.r#type.as_bytes()), |summary| summary.to_string());
    if collection.event.is_empty() { summary } else { format!("{}: {summary}", printable(collection.event.as_bytes())) }
}

/// Like [`value_or_summary`] for a list on the screen, where an object of Kubernetes has only its name.
pub(crate) fn shown_value(entry: &Entry) -> Bytes {
    object::label(&entry.value).map_or_else(|| value_or_summary(entry), Bytes::from)
}

/// Returns the value of an entry, or a description of its collection.
pub(crate) fn value_or_summary(entry: &Entry) -> Bytes {
    entry
        .collection
        .as_ref()
        .map_or_else(|| entry.value.clone(), |collection| format!("({})", describe(collection)).into())
}

/// Returns the strings of an element, with tabs between them.
pub(crate) fn element_line(strings: &[Bytes]) -> String {
    strings.iter().map(|string| printable(string)).collect::<Vec<_>>().join("\t")
}

/// Scans one key with its elements.
pub(crate) async fn scan_key(bucket: &Bucket, key: &Bytes, read: ReadMode) -> Result<ScanStream, Error> {
    let range = KeyRange::between(key.clone(), [key, &[0][..]].concat());
    bucket.scan(Scan::range(range).elements().read(read)).await
}

/// Prints all elements of a key, from one view. Returns whether it has a collection.
pub(super) async fn print(context: &mut Context, key_path: &KeyPath, read: ReadMode) -> Result<bool, Failure> {
    let Ok(mut chunks) = scan_key(&context.client.bucket(&key_path.bucket), &key_path.key, read).await else {
        return Ok(false);
    };
    let mut is_found = false;
    while let Some(chunk) = chunks.next_chunk().await.map_err(|error| key_path.failed(context, "read", &error))? {
        for part in chunk.parts {
            let (part, output) = (part_of(part).map_err(std::io::Error::other)?, &mut context.output);
            is_found = true;
            if output.is_json_explicit() {
                output.json(&PartLine::new(&part, Some(part.version.0)))?;
                continue;
            }
            if output.is_terminal() && part.position == 0 {
                output.line(&format!("({})", part.summary))?;
            }
            part.elements.iter().try_for_each(|strings| output.bytes((element_line(strings) + "\n").as_bytes()))?;
        }
    }
    if is_found && context.output.is_terminal() && !context.output.is_json_explicit() {
        facts::print(context, key_path, read).await?;
    }
    Ok(is_found)
}
