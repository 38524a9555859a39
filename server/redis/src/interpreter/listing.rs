//! `SCAN` and `KEYS` in scripts, which list the keys of the executor's view.

use bytes::Bytes;
use drey_service::Overlay;

use super::context::Context;
use crate::commands::scan::{Filter, Step, parse_step, scanned};
use crate::commands::{Stop, cursors};
use crate::value::Value;

/// `SCAN` in a script.
pub(super) fn scan_in_view(context: &mut Context, view: &mut Overlay, arguments: &[Bytes]) -> Result<Value, Stop> {
    context.begin_listing(view)?;
    let Step { filter, cursor, limit } = parse_step(arguments)?;
    let range = filter.range(cursors::last_key(context.owner.number(), &context.bucket, cursor))?;
    let mut entries = view.entries(&range, limit as usize + 1, true)?;
    let has_more = entries.len() as u64 > limit;
    entries.truncate(limit as usize);
    let last = entries.last().filter(|_| has_more);
    let cursor = last.map_or(0, |last| cursors::remember(context.owner.number(), &context.bucket, &last.key));
    Ok(scanned(cursor, filter.select_at_once(entries, view)?))
}

/// `KEYS` in a script.
pub(super) fn keys_in_view(context: &mut Context, view: &mut Overlay, pattern: &Bytes) -> Result<Value, Stop> {
    context.begin_listing(view)?;
    let filter = Filter::new(Some(pattern), None)?;
    let entries = view.entries(&filter.range(None)?, usize::MAX, true)?;
    Ok(Value::Array(filter.select_at_once(entries, view)?))
}
