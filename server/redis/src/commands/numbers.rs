//! Commands on values that are numbers.

use bytes::Bytes;
use drey_core::operation::BatchOp;
use drey_service::Overlay;

use super::collections::text::Text;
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
    let float = |text: &[u8]| {
        let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
        number.filter(|number| !number.is_nan()).ok_or(Refusal::NOT_A_FLOAT)
    };
    let key = key(&arguments[0])?;
    let before = Text::get(view, &arguments[0])?.map_or(Ok(0.0), |value| float(&value))?;
    let text = sum_text(before + float(&arguments[1])?)?;
    view.replace(&key, text.clone())?;
    Ok(Value::Bytes(text))
}

pub(super) fn sum_text(sum: f64) -> Result<Bytes, Refusal> {
    sum.is_finite().then(|| decimal(sum).into()).ok_or(Refusal::new("ERR increment would produce NaN or Infinity"))
}

/// Formats a number without an exponent. Unless it is an exact integer, it has at most 15
/// significant digits, because further digits would show binary rounding errors, such as that of
/// 0.1 + 0.2.
fn decimal(number: f64) -> String {
    const EXACT_INTEGERS_MAX: f64 = (1_u64 << 53) as f64;
    let rounded = if number.fract() == 0.0 && number.abs() <= EXACT_INTEGERS_MAX {
        number
    } else {
        format!("{number:.14e}").parse().unwrap_or(number)
    };
    // Not "-0".
    format!("{}", rounded + 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_show_no_binary_rounding_errors() {
        let sums = [
            (0.1 + 0.2, "0.3"),
            (10.5 + 0.1, "10.6"),
            (5.0e3 + 200.0, "5200"),
            (-0.0, "0"),
            (1e21, "1000000000000000000000"),
            (9007199254740991.0, "9007199254740991"),
        ];
        for (sum, text) in sums {
            assert_eq!(decimal(sum), text);
        }
    }
}
