//! The errors of commands, with the table of the Redis code for each of drey's errors. Errors that
//! Redis has, too, have the same text as in Redis, because clients look for it.

use std::borrow::Cow;
use std::fmt;

use drey_core::Error;
use drey_core::printable::printable;

/// The maximum length of an unknown command in an error message, as in Redis.
const REPEATED_CHARS_MAX: usize = 128;

const NO_LEADER: &str = "CLUSTERDOWN";
const READ_ONLY: &str = "READONLY You can't write against a read only replica.";

/// An error as clients see it: a code in capital letters, then a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    text: Cow<'static, str>,
    cause: Option<Cause>,
}

/// Why drey refuses a command that Redis would run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Limit,
    NoLeader,
}

impl Refusal {
    pub(crate) const SYNTAX: Refusal = Refusal::new("ERR syntax error");
    pub(crate) const NOT_AN_INTEGER: Refusal = Refusal::new("ERR value is not an integer or out of range");
    pub(crate) const NOT_A_FLOAT: Refusal = Refusal::new("ERR value is not a valid float");
    pub(crate) const OVERFLOW: Refusal = Refusal::new("ERR increment or decrement would overflow");
    pub(crate) const WRONG_TYPE: Refusal =
        Refusal::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(crate) const NO_SUCH_KEY: Refusal = Refusal::new("ERR no such key");
    pub(crate) const WRONG_PAYLOAD: Refusal = Refusal::new("ERR DUMP payload version or checksum are wrong");

    /// Creates an error that Redis has too, from a text with its code in front.
    pub(crate) const fn new(text: &'static str) -> Refusal {
        Refusal { text: Cow::Borrowed(text), cause: None }
    }

    /// Creates an error that Redis has too, with the code `ERR`.
    pub(crate) fn error(message: impl fmt::Display) -> Refusal {
        Refusal::of_text(format!("ERR {message}"))
    }

    /// Creates an error for a reason that Redis does not have. Every [`Error`] of drey is one, too.
    pub(crate) fn limit(message: impl fmt::Display) -> Refusal {
        Refusal { cause: Some(Cause::Limit), ..Refusal::error(message) }
    }

    /// Returns whether Redis lacks the reason. No program expects such an error, so the whole
    /// transaction or script fails with it, and has no effects.
    pub(crate) fn is_limit(&self) -> bool {
        self.cause.is_some()
    }

    /// Returns the error of a transaction in which a command has met this limit.
    pub(crate) fn of_transaction(&self) -> Error {
        let message = self.text.trim_start_matches("ERR ").trim_start_matches(READ_ONLY).trim_start();
        Error::Refused(format!("{message} (the transaction has no effects)"))
    }

    /// Creates the error of a script, from a text with its code in front.
    pub(crate) fn of_text(text: String) -> Refusal {
        Refusal { text: text.into(), cause: None }
    }

    /// Returns the error for a client that a Sentinel has sent. `READONLY` makes it ask again. At
    /// `CLUSTERDOWN`, it would stay, and Celery's worker would exit.
    pub(crate) fn for_sentinel_clients(&self) -> Refusal {
        match self.cause {
            Some(Cause::NoLeader) => Refusal { text: self.text.replacen(NO_LEADER, "READONLY", 1).into(), ..*self },
            Some(Cause::Limit) | None => self.clone(),
        }
    }

    /// Returns the length of the text.
    pub(crate) fn bytes(&self) -> usize {
        self.text.len()
    }

    pub(crate) fn arity(command: &str) -> Refusal {
        Refusal::error(format_args!("wrong number of arguments for '{}' command", command.to_lowercase()))
    }

    pub(crate) fn unknown_command(name: &[u8], arguments: &[bytes::Bytes]) -> Refusal {
        let mut beginning = String::new();
        for argument in arguments {
            if beginning.len() >= REPEATED_CHARS_MAX {
                break;
            }
            beginning += &format!("'{}' ", repeat(argument));
        }
        Refusal::error(format_args!("unknown command '{}', with args beginning with: {beginning}", repeat(name)))
    }

    /// Creates the error for something that Redis can do. `advice` says what drey has instead.
    pub(crate) fn unsupported(what: impl fmt::Display, advice: &str) -> Refusal {
        Refusal::limit(format_args!("drey does not support {what}: {advice}"))
    }

    /// Redis either has the subcommand, or discards its transaction.
    pub(crate) fn unknown_subcommand(command: &str, name: &[u8]) -> Refusal {
        let name = repeat(name);
        Refusal::limit(format_args!("unknown subcommand '{name}'. Try COMMAND DOCS {command}."))
    }
}

/// Returns the beginning of a client's argument, for an error message.
pub(crate) fn repeat(argument: &[u8]) -> String {
    // A character has at most four bytes.
    let beginning = &argument[..argument.len().min(4 * (REPEATED_CHARS_MAX + 1))];
    printable(&String::from_utf8_lossy(beginning), REPEATED_CHARS_MAX)
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        if let Error::Unauthenticated(why) = &error {
            // Client libraries look for this text.
            return Refusal {
                text: format!("NOAUTH Authentication required: {why}").into(),
                cause: Some(Cause::Limit),
            };
        }
        let code = match error.plain() {
            Error::Importing(_) => READ_ONLY,
            Error::BucketNotFound(_) => "NOBUCKET",
            Error::BucketExists(_) => "BUCKETEXISTS",
            Error::NoLeader | Error::NotReady(_) => NO_LEADER,
            Error::OutcomeUnknown => "UNKNOWN",
            Error::Overloaded(_) => "BUSY",
            Error::QuotaExceeded(_) => "OOM",
            Error::DeadlineExceeded => "TIMEOUT",
            Error::Unauthenticated(_) => "NOAUTH",
            Error::PermissionDenied(_) => "NOPERM",
            Error::InvalidArgument(_)
            | Error::ConditionFailed
            | Error::SessionExpired
            | Error::Refused(_) | Error::FutureVersion(_) | Error::NoHistory(_) | Error::ReplyLost(_) | Error::Keyspace(_)
            | Error::Compacted(_)
            | Error::DataLoss(_)
            | Error::NotFound(_)
            // `plain` never returns `Explained`.
            | Error::Explained { .. } => "ERR",
        };
        let cause =
            if matches!(error.plain(), Error::NoLeader | Error::NotReady(_)) { Cause::NoLeader } else { Cause::Limit };
        Refusal { text: format!("{code} {error}").into(), cause: Some(cause) }
    }
}

/// Returns the code at the start of an error's message, for the reference.
pub fn code_of(error: Error) -> String {
    Refusal::from(error).text.split(' ').next().unwrap_or_default().to_owned()
}
