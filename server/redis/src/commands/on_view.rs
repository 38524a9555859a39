//! Applies the operations that a command has planned to a view, as a replica would apply them to
//! its store. So such a command needs no second implementation for scripts.

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_core::operation::{BatchOp, Condition, Entry, OpResult};
use drey_service::Overlay;

use super::collections::text::Text;
use super::options::integer;
use super::{Direct, Outcome, Plan, Stop, key};
use crate::refusal::Refusal;
use crate::value::Value;

pub(super) fn run(plan: Plan, arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let mut direct = Direct { unix_ms: Some(view.unix_ms()), ..Direct::default() };
    let mut outcome = plan(arguments, &mut direct)?;
    if outcome == Outcome::NeedsRead {
        direct.first_entry = Some(view.outline(&key(&arguments[0])?)?.cloned());
        outcome = plan(arguments, &mut direct)?;
    }
    let mut succeeded = true;
    for (key, condition) in &direct.compare {
        succeeded &= match condition {
            Condition::Exists(exists) => view.outline(key)?.is_some() == *exists,
            Condition::VersionIs(version) => {
                view.outline(key)?.map(|entry| entry.version).unwrap_or_default() == *version
            }
            Condition::ValueIs(value) => view.entry(key)?.is_some_and(|entry| entry.value == value),
        };
    }
    let operations = if succeeded { direct.success } else { direct.failure };
    // A bitmap can be too long to be read for its length.
    if let [BatchOp::Append { key, value }, _] = &operations[..] {
        let mut text = Text::open(view, key.as_bytes())?;
        let len = text.len()?;
        text.write(len, value)?;
        return text.save(view, "append").map(|()| Value::Integer((len + value.len()) as i64));
    }
    let results: Vec<_> = operations.into_iter().map(|operation| apply(operation, view)).collect::<Result<_, _>>()?;
    Ok(outcome.reply(succeeded, &results))
}

fn apply(operation: BatchOp, view: &mut Overlay) -> Result<OpResult, Stop> {
    let mut result = OpResult { affected: 1, ..OpResult::default() };
    match operation {
        BatchOp::Get { key } => {
            let found = Text::get(view, key.as_bytes())?.zip(view.entry(&key)?.cloned());
            (result.affected, result.entry) = (0, found.map(|(value, entry)| Entry { value, ..entry }));
        }
        BatchOp::Put { key, value, ttl_ms } => view.put(&key, value, ttl_ms),
        BatchOp::Replace { key, value } => view.replace(&key, value)?,
        BatchOp::Delete { key } => result.affected = view.delete(&key)?.into(),
        BatchOp::Expire { key, ttl_ms } => result.affected = view.expire(&key, ttl_ms)?.into(),
        BatchOp::Increment { key, by } => {
            let before = Text::get(view, key.as_bytes())?.map_or(Ok(0), |value| integer(&value))?;
            view.replace(&key, before.checked_add(by).ok_or(Refusal::OVERFLOW)?.to_string().into())?;
            result.entry = view.entry(&key)?.cloned();
        }
        BatchOp::Append { .. } | BatchOp::DeleteRange { .. } => unreachable!("no other command plans these"),
    }
    Ok(result)
}
