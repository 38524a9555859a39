//! A drill that restores collections from an archive, and loads parts that are wrong.

use drey_core::archive::{self, loading_writes};
use drey_core::collection::{Element, Kind, Part};
use drey_core::limits::BITMAP_BYTES_MAX;
use drey_core::operation::{BatchOp, ExtendedWrite};

use super::archives::archive;
use crate::drills::client::{DrillClient, Stop, broken, ensure, key, put};

/// A collection of each type, by its key, as an export lists it.
const COLLECTIONS: &[(&str, Kind, &[&str])] = &[
    ("hash", Kind::Hash, &["a 1", "b 2"]),
    ("list", Kind::List, &["b", "a", "b"]),
    ("set", Kind::Set, &["a", "b"]),
    ("zset", Kind::SortedSet, &["b -1", "a 0.5"]),
];

pub(super) fn part(name: &str, kind: Kind, elements: &[&str]) -> Part {
    let element = |text: &&str| text.split(' ').map(|string| string.to_owned().into()).collect::<Element>();
    Part::new(key(name), kind, elements.iter().map(element).collect())
}

pub(super) fn collections(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let mut parts: Vec<Part> = COLLECTIONS.iter().map(|(name, kind, elements)| part(name, *kind, elements)).collect();
    // The pending entry brings its consumer into being.
    parts.push(part("zstream", Kind::Stream, &["1 field value", "group workers 1-0 1", "pending workers 1-0 a 5 1"]));
    load(client, parts.clone())?;
    client.apply([put("plain", "v")])?;
    mistakes(client)?;
    let archived = archived_parts(client)?;
    let elements = |parts: &[Part], name| {
        let of_key = parts.iter().filter(|part| part.key == key(name));
        of_key.flat_map(|part| part.elements.clone()).collect::<Vec<_>>()
    };
    let are_loaded = COLLECTIONS.iter().all(|(name, ..)| elements(&archived, *name) == elements(&parts, *name));
    let has_consumer = elements(&archived, "zstream").iter().any(|element| element[0] == "consumer");
    ensure("an archive has the loaded collections, and no refused part", are_loaded && has_consumer, &archived)?;

    load(client, archived.clone())?;
    let restored = archived_parts(client)?;
    let content = |part: &Part| (part.key.clone(), part.summary.clone(), part.elements.clone());
    ensure("a restore brings each element", restored.iter().map(content).eq(archived.iter().map(content)), restored)?;

    client.use_new_bucket();
    client.create(None, None)?;
    client.extended(ExtendedWrite::SetHistory { keep_ms: Some(1_000) })?;
    client.refuses("a history has no collections", ExtendedWrite::Load { parts, is_restore: true }, "invalid_argument")
}

/// Loads parts into a new bucket.
pub(super) fn load(client: &mut DrillClient<'_>, parts: Vec<Part>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.create(None, None)?;
    let writes = parts.iter().try_for_each(Part::check).and_then(|()| loading_writes(parts, true));
    let writes = writes.map_err(|error| broken("the parts are valid", error))?;
    writes.into_iter().try_for_each(|write| client.succeeds(client.write(write)).map(drop))
}

pub(super) fn archived_parts(client: &mut DrillClient<'_>) -> Result<Vec<Part>, Stop> {
    let parts = archive(client)?.into_iter().filter_map(|part| match part {
        archive::Part::Collections { parts, .. } => Some(parts),
        _ => None,
    });
    Ok(parts.flatten().collect())
}

/// Each wrong part follows a good one, which must not stay.
fn mistakes(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let mut after_gap = part("list", Kind::List, &["z"]);
    after_gap.position = 9;
    let wrong = [
        after_gap,
        part("list", Kind::Set, &["z"]),
        part("hash", Kind::Hash, &["z"]),
        part("hash", Kind::Hash, &["z 1 0"]),
        part("zset", Kind::SortedSet, &["z NaN"]),
        part("bitmap", Kind::Bitmap, &[&format!("{BITMAP_BYTES_MAX} z")]),
        part("zstream", Kind::Stream, &["consumer others z 1 1"]),
    ];
    for wrong in wrong {
        let parts = vec![part("set", Kind::Set, &["z"]), wrong];
        client.refuses(
            "a wrong part is refused",
            ExtendedWrite::Load { parts, is_restore: true },
            "invalid_argument",
        )?;
    }
    let append = BatchOp::Append { key: key("list"), value: "z".into() };
    for op in [append, BatchOp::Increment { key: key("hash"), by: 1 }] {
        client.fails("a collection has no single value", client.batch([op]), "invalid_argument")?;
    }
    client.refuses("collections have no history", ExtendedWrite::SetHistory { keep_ms: Some(1_000) }, "refused")
}
