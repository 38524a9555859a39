//! A drill that loads malformed parts of collections.

use drey_core::archive::{self, loading_writes};
use drey_core::collection::{Element, Kind, Part};
use drey_core::limits::BITMAP_BYTES_MAX;
use drey_core::operation::Write;

use super::archives::archive;
use crate::drills::client::{DrillClient, Stop, broken, key};

pub(super) fn part(name: &str, kind: Kind, elements: &[&str]) -> Part {
    let element = |text: &&str| text.split(' ').map(|string| string.to_owned().into()).collect::<Element>();
    Part::new(key(name), kind, elements.iter().map(element).collect())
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

/// Each wrong part follows a good one. The reference model checks that this does not stay.
pub(super) fn collections(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    load(client, vec![part("list", Kind::List, &["a"]), part("zstream", Kind::Stream, &["1 field value"])])?;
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
            Write::Load { parts: parts.into(), is_restore: true },
            "invalid_argument",
        )?;
    }
    Ok(())
}
