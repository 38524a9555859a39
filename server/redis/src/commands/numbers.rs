//! Commands on values that are numbers.

use bytes::Bytes;
use drey_core::operation::BatchOp;
use drey_service::Overlay;

use super::collections::text::Text;
use super::long_double::LongDouble;
use super::options::integer;
use super::{Action, Command, Direct, Keys, Outcome, Stop, key};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    Command::new(
        "INCR",
        "key",
        "1.0.0",
        "Adds 1 to the number under a key. A missing key counts as 0.",
        Keys::First(1),
        Action::Plan(|arguments, direct| increment(&arguments[0], 1, direct)),
    ),
    Command::new(
        "DECR",
        "key",
        "1.0.0",
        "Subtracts 1 from the number under a key. A missing key counts as 0.",
        Keys::First(1),
        Action::Plan(|arguments, direct| increment(&arguments[0], -1, direct)),
    ),
    Command::new(
        "INCRBY",
        "key increment",
        "1.0.0",
        "Adds to the number under a key. A missing key counts as 0.",
        Keys::First(1),
        Action::Plan(|arguments, direct| increment(&arguments[0], integer(&arguments[1])?, direct)),
    ),
    Command::new(
        "DECRBY",
        "key decrement",
        "1.0.0",
        "Subtracts from the number under a key. A missing key counts as 0.",
        Keys::First(1),
        Action::Plan(|arguments, direct| increment(&arguments[0], decrement(&arguments[1])?, direct)),
    ),
    Command::new(
        "INCRBYFLOAT",
        "key increment",
        "2.6.0",
        "Adds to the number under a key, which may have decimal places.",
        Keys::First(1),
        Action::Update(increment_float),
    ),
];

fn decrement(number: &[u8]) -> Result<i64, Refusal> {
    integer(number)?.checked_neg().ok_or(Refusal::new("ERR decrement would overflow"))
}

fn increment(name: &Bytes, by: i64, direct: &mut Direct) -> Result<Outcome, Refusal> {
    direct.success.push(BatchOp::Increment { key: key(name)?, by });
    Ok(Outcome::Number)
}

fn increment_float(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let float = |text: &[u8]| LongDouble::parse(text).ok_or(Refusal::NOT_A_FLOAT);
    let key = key(&arguments[0])?;
    let before = Text::get(view, &arguments[0])?.map_or(Ok(LongDouble::default()), |value| float(&value))?;
    let text = before.sum_text(float(&arguments[1])?)?;
    view.replace(&key, text.clone())?;
    Ok(Value::Bytes(text))
}
