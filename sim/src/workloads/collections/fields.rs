//! The tasks on fields that expire.

use bytes::Bytes;
use drey_core::collection::Kind;
use drey_core::collection::field_expiry::FieldExpiry;
use drey_core::executor::{Overlay, TaskView};

use super::pair::same;
use crate::workloads::programs::{Program, Stop, key};

/// The field that counts the tasks, and never expires.
const COUNTER: &[u8] = b"count";
const FIELDS: u64 = 8;

/// Gives a field of the hash `busy` a time to live of `number` ms, and moves the hash there and back.
/// Returns the functions of the bucket.
pub(crate) fn run(Program { number, .. }: Program, view: &mut Overlay) -> Result<Bytes, Stop> {
    let (name, other, field) = (key("busy"), key("moved"), Bytes::from((number % FIELDS).to_string()));
    let mut hash = view.collection(&name)?.map_or_else(|| view.new_collection(Kind::Hash), Ok)?;
    let was_live = hash.get(&field)?.is_some();
    same("whether a field is new", hash.set(field.clone(), "v".into())?, !was_live)?;
    hash.expire_field(&field, Some(number + 1))?;
    hash.expire_field(&field, Some(number))?;
    hash.replace_field(field.clone(), "w".into())?;
    same("the time to live of a field", hash.field_ttl_ms(&field)?, Some(number))?;
    let count = hash.get(COUNTER)?.unwrap_or_default();
    hash.replace_field(COUNTER.into(), [&count[..], b"+"].concat().into())?;
    view.save(&name, &mut hash, "hexpire")?;
    if number.is_multiple_of(3) {
        same(
            "whether a hash moves",
            view.rename_collection(&name, &other)? && view.rename_collection(&other, &name)?,
            true,
        )?;
    }
    let scanned = hash.scan(&[], u64::MAX, usize::MAX)?.0;
    let mut ranks: Vec<u64> = (0..hash.live_len()?).collect();
    hash.add_expired_ranks(&mut ranks)?;
    let by_rank = ranks.into_iter().map(|rank| hash.cells(rank..rank + 1)).collect::<Result<Vec<_>, _>>()?.concat();
    same("the fields that have not expired", [&by_rank, &hash.live_cells(true)?], [&scanned; 2])?;
    Ok(view.functions()?)
}
