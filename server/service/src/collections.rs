//! Collections, for all protocols. A [task](Call::execute) changes their elements, and
//! [`scan_elements`] reads them. Replicas and the simulator need the same
//! types, so core defines them.

use drey_client::proto;
pub use drey_core::collection::{Cell, Collection, Element, Kind, Part, Scored, Summary, check_count, stream};
pub use drey_core::error::failure::Failure;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{Entry, ReadMode};
use drey_core::{Error, Version};
use futures_lite::StreamExt;

use crate::Call;
use crate::keys::scan::scan_elements;

/// Reads the part of a collection that begins at a position.
pub async fn read_part(
    call: &Call,
    mode: ReadMode,
    bucket: BucketName,
    key: &Key,
    position: u64,
) -> Result<Part, Error> {
    let range = KeyRange::of_key(key.as_bytes().clone());
    let page = scan_elements(call, bucket, mode, range, position).await?.next().await.transpose()?;
    let part = page.and_then(|(page, part)| {
        call.reply.set(part.reply.take());
        page.entries.first()?.collection_part()
    });
    part.ok_or_else(|| Error::NotFound(format!("key {:?} has no collection", String::from_utf8_lossy(key.as_bytes()))))
}

/// Returns the message for an entry.
pub fn message_of_entry(entry: Entry) -> proto::Entry {
    let collection = entry.collection().map(summary_message);
    let value = if collection.is_some() { Default::default() } else { entry.value };
    proto::Entry { key: entry.key, value, version: entry.version.0, ttl_ms: entry.ttl_ms, collection }
}

pub(crate) fn summary_message(Summary { kind, len, bytes, event, .. }: Summary) -> proto::Collection {
    proto::Collection {
        r#type: kind.name().to_owned(),
        size: len,
        bytes,
        event: String::from_utf8_lossy(&event).into_owned(),
    }
}

/// Returns the message for a part.
pub fn part_message(part: Part) -> proto::CollectionPart {
    let entry = Some(message_of_entry(Entry::of_collection(
        part.key.as_bytes().clone(),
        &part.summary,
        part.version,
        part.ttl_ms,
    )));
    let elements = part.elements.into_iter().map(|strings| proto::Element { strings }).collect();
    proto::CollectionPart { entry, position: part.position, elements, more: part.more }
}

/// Returns the summary in a message, without its event.
pub fn summary_of(collection: &proto::Collection) -> Result<Summary, Error> {
    Ok(Summary::new(collection.r#type.parse()?, collection.size, collection.bytes))
}

/// Returns the part in a message.
pub fn part_of(
    proto::CollectionPart { entry, position, elements, more }: proto::CollectionPart,
) -> Result<Part, Error> {
    let proto::Entry { key, version, ttl_ms, collection, .. } = entry.unwrap_or_default();
    let summary = summary_of(&collection.unwrap_or_default())?;
    let mut part =
        Part::new(Key::new(key)?, summary.kind, elements.into_iter().map(|element| element.strings).collect());
    (part.summary, part.version, part.ttl_ms, part.position, part.more) =
        (summary, Version(version), ttl_ms, position, more);
    Ok(part)
}
