//! Commands on times to live. Absolute times refer to the wall clock of the bucket's leader.

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_core::operation::{BatchOp, Entry};
use drey_core::printable::printable;
use drey_service::Overlay;

use super::options::{Expiry, Unit, is};
use super::{Action, Command, Direct, Keys, Outcome, Stop, key};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    Command::new(
        "TTL",
        "key",
        "1.0.0",
        "Returns the time to live in seconds: -1 if the key does not expire, -2 if it does not exist.",
        Keys::First(1),
        Action::Read(|_, found| Ok(ttl(found[0].as_ref(), Unit::SECONDS, 0))),
    ),
    Command::new(
        "PTTL",
        "key",
        "2.6.0",
        "Returns the time to live in milliseconds: -1 if the key does not expire, -2 if it does not exist.",
        Keys::First(1),
        Action::Read(|_, found| Ok(ttl(found[0].as_ref(), Unit::MILLISECONDS, 0))),
    ),
    Command::new(
        "EXPIRETIME",
        "key",
        "7.0.0",
        "Returns when a key expires, as a Unix time in seconds.",
        Keys::First(1),
        Action::Query(|arguments, view| expiry_time(arguments, view, Unit::UNIX_SECONDS)),
    ),
    Command::new(
        "PEXPIRETIME",
        "key",
        "7.0.0",
        "Returns when a key expires, as a Unix time in milliseconds.",
        Keys::First(1),
        Action::Query(|arguments, view| expiry_time(arguments, view, Unit::UNIX_MILLISECONDS)),
    ),
    Command::new(
        "EXPIRE",
        "key seconds [NX | XX | GT | LT]",
        "1.0.0",
        "Sets the time to live of a key in seconds.",
        Keys::First(1),
        Action::Plan(|arguments, direct| expire(Unit::SECONDS, "EXPIRE", arguments, direct)),
    ),
    Command::new(
        "PEXPIRE",
        "key milliseconds [NX | XX | GT | LT]",
        "2.6.0",
        "Sets the time to live of a key in milliseconds.",
        Keys::First(1),
        Action::Plan(|arguments, direct| expire(Unit::MILLISECONDS, "PEXPIRE", arguments, direct)),
    ),
    Command::new(
        "EXPIREAT",
        "key unix-time-seconds [NX | XX | GT | LT]",
        "1.2.0",
        "Sets when a key expires, as a Unix time in seconds.",
        Keys::First(1),
        Action::Plan(|arguments, direct| expire(Unit::UNIX_SECONDS, "EXPIREAT", arguments, direct)),
    ),
    Command::new(
        "PEXPIREAT",
        "key unix-time-milliseconds [NX | XX | GT | LT]",
        "2.6.0",
        "Sets when a key expires, as a Unix time in milliseconds.",
        Keys::First(1),
        Action::Plan(|arguments, direct| expire(Unit::UNIX_MILLISECONDS, "PEXPIREAT", arguments, direct)),
    ),
    Command::new(
        "PERSIST",
        "key",
        "2.2.0",
        "Removes the time to live of a key. Returns 1 if it had one.",
        Keys::First(1),
        Action::Update(persist),
    ),
];

/// The maximum length of an unknown option in an error message.
const OPTION_CHARS_MAX: usize = 32;

/// Returns the remaining time to live of a key, or the time at which it expires.
fn ttl(found: Option<&Entry>, unit: Unit, unix_ms: u64) -> Value {
    Value::Integer(match found {
        None => -2,
        Some(Entry { ttl_ms: None, .. }) => -1,
        Some(Entry { ttl_ms: Some(ttl_ms), .. }) => unit.of_ttl(*ttl_ms, unix_ms),
    })
}

fn expiry_time(arguments: &[Bytes], view: &mut Overlay, unit: Unit) -> Result<Value, Stop> {
    let unix_ms = view.unix_ms();
    Ok(ttl(view.outline(&key(&arguments[0])?)?, unit, unix_ms))
}

/// The condition for a new time to live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct When {
    /// Whether the key must have a time to live, or must not.
    has_ttl: Option<bool>,
    /// Whether the new time must be later than the old one, or earlier.
    is_later: Option<bool>,
}

impl When {
    pub(super) fn parse(options: &[Bytes]) -> Result<When, Refusal> {
        let has = |word| options.iter().any(|option| is(option, word));
        let [nx, xx, gt, lt] = ["NX", "XX", "GT", "LT"].map(has);
        if let Some(unknown) =
            options.iter().find(|option| !["NX", "XX", "GT", "LT"].iter().any(|word| is(option, word)))
        {
            let unknown = printable(&String::from_utf8_lossy(unknown), OPTION_CHARS_MAX);
            return Err(Refusal::error(format_args!("Unsupported option {unknown}")));
        }
        if nx && (xx || gt || lt) {
            return Err(Refusal::new("ERR NX and XX, GT or LT options at the same time are not compatible"));
        }
        if gt && lt {
            return Err(Refusal::new("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(When { has_ttl: (nx || xx).then_some(xx), is_later: (gt || lt).then_some(gt) })
    }

    /// Returns whether a key with this time to live gets the new one. A key that does not expire
    /// counts as the one that lives longest.
    pub(super) fn allows(self, before_ms: Option<u64>, ttl_ms: u64) -> bool {
        let is_later = before_ms.is_some_and(|before_ms| ttl_ms > before_ms);
        let is_earlier = before_ms.is_none_or(|before_ms| ttl_ms < before_ms);
        self.has_ttl.is_none_or(|has_ttl| has_ttl == before_ms.is_some())
            && self.is_later.is_none_or(|later| if later { is_later } else { is_earlier })
    }
}

fn expire(unit: Unit, command: &str, arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let key = key(&arguments[0])?;
    let Some(unix_ms) = direct.unix_ms_for(unit) else { return Ok(Outcome::NeedsView) };
    let expiry = unit.expiry(&arguments[1], command, unix_ms)?;
    let when = When::parse(&arguments[2..])?;
    if when != When::default() {
        let Some(entry) = &direct.first_entry else { return Ok(Outcome::NeedsRead) };
        let ttl_ms = if let Expiry::In(ttl_ms) = expiry { ttl_ms } else { 0 };
        if !entry.as_ref().is_some_and(|entry| when.allows(entry.ttl_ms, ttl_ms)) {
            return Ok(Outcome::Count);
        }
    }
    direct.success.push(match expiry {
        Expiry::In(ttl_ms) => BatchOp::Expire { key, ttl_ms: Some(ttl_ms) },
        Expiry::Past => BatchOp::Delete { key },
    });
    Ok(Outcome::Count)
}

fn persist(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let key = key(&arguments[0])?;
    let has_ttl = view.outline(&key)?.is_some_and(|entry| entry.ttl_ms.is_some());
    if has_ttl {
        view.expire(&key, None)?;
    }
    Ok(Value::Integer(has_ttl.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_compare_with_a_key_that_lives_forever() {
        let allowed = |option: &'static str, before_ms| When::parse(&[option.into()]).unwrap().allows(before_ms, 100);
        let table = [
            ("NX", [true, false, false]),
            ("XX", [false, true, true]),
            ("GT", [false, true, false]),
            ("LT", [true, false, true]),
        ];
        for (option, wanted) in table {
            assert_eq!([None, Some(50), Some(200)].map(|before_ms| allowed(option, before_ms)), wanted, "{option}");
        }
        for options in [["NX", "XX"], ["NX", "GT"], ["GT", "LT"]] {
            let refused = When::parse(&options.map(Bytes::from)).unwrap_err().to_string();
            assert!(refused.ends_with("options at the same time are not compatible"), "{refused}");
        }
        assert_eq!(When::parse(&["XX".into(), "LT".into()]).map(|when| when.allows(Some(200), 100)), Ok(true));
    }
}
