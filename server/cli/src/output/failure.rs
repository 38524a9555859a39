//! The error message of a failed command: what failed, why, and which command to try next.

use std::fmt;
use std::io;
use std::process::ExitCode;

use drey_client::{Cause, Code, Error};
use drey_core::printable::printable;

use super::advice;
use super::note::Note;
use crate::habits::variables;

/// The most characters of each part of an error.
const CHARS_MAX: usize = 8_192;

/// The exit code of a command, for scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Success = 0,
    /// The key, the bucket, the member or the group does not exist.
    NotFound = 1,
    /// The command line is wrong.
    Usage = 2,
    /// A condition was not met.
    ConditionFailed = 3,
    /// No leader, no node, or no answer in time. The command may succeed later.
    Unavailable = 4,
    /// The cluster refuses until the cause is removed.
    Refused = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

impl From<Code> for Exit {
    fn from(code: Code) -> Exit {
        match code {
            Code::BucketNotFound | Code::NotFound => Exit::NotFound,
            Code::ConditionFailed => Exit::ConditionFailed,
            Code::NoLeader
            | Code::NotReady
            | Code::OutcomeUnknown
            | Code::Overloaded
            | Code::DeadlineExceeded
            | Code::Unreachable
            | Code::Unavailable => Exit::Unavailable,
            Code::BucketExists
            | Code::InvalidArgument
            | Code::SessionExpired
            | Code::QuotaExceeded
            | Code::Refused
            | Code::Compacted
            | Code::Unauthenticated
            | Code::PermissionDenied
            | Code::DataLoss
            | Code::Unimplemented
            | Code::Internal => Exit::Refused,
        }
    }
}

/// A command that failed.
#[derive(Debug)]
pub struct Failure {
    /// The exit code of the process.
    pub exit: Exit,
    what: String,
    why: String,
    next: Vec<String>,
    closed_pipe: bool,
}

impl Failure {
    /// Creates an error that the command itself found.
    pub fn new(exit: Exit, what: impl Into<String>, why: impl Into<String>, next: impl Into<String>) -> Failure {
        let next = Some(next.into()).filter(|next| !next.is_empty()).into_iter().collect();
        Failure { exit, what: what.into(), why: why.into(), next, closed_pipe: false }
    }

    /// Adds another command to try, in case the user meant something else.
    pub(crate) fn or(mut self, next: impl Into<String>) -> Failure {
        self.next.push(next.into());
        self
    }

    /// Adds a line to the reason.
    pub(crate) fn and_because(self, line: &str) -> Failure {
        Failure { why: format!("{}\n{line}", self.why), ..self }
    }

    /// Adds a note to the reason. Its commands come first, because they suit the mistake more closely.
    pub(crate) fn with(self, note: Option<Note>) -> Failure {
        let Some(Note { text, mut next }) = note else { return self };
        let mut failure = self.and_because(&text);
        next.append(&mut failure.next);
        Failure { next, ..failure }
    }

    /// Returns its reasons in one line.
    pub(crate) fn reasons(&self) -> String {
        self.why.replace('\n', "; ")
    }

    /// Creates an error for a mistake in the command line that clap cannot detect.
    pub(crate) fn usage(what: &str, why: &str, next: &str) -> Failure {
        Failure::new(Exit::Usage, what, why, next)
    }

    /// Creates an error for input, output or threads of this machine.
    pub(crate) fn local(what: &str, error: &io::Error) -> Failure {
        let failure = Failure::new(Exit::Refused, what, error.to_string(), "");
        Failure { closed_pipe: error.kind() == io::ErrorKind::BrokenPipe, ..failure }
    }

    /// Creates an error for a failed call. `next` maps its code to a command that helps.
    pub(crate) fn of_call(what: impl Into<String>, error: &Error, next: impl FnOnce(Code) -> String) -> Failure {
        Failure::of_call_with(what.into(), error, Box::new(next))
    }

    /// This is not generic, so that all commands share its code.
    fn of_call_with(what: String, error: &Error, next: Box<dyn FnOnce(Code) -> String + '_>) -> Failure {
        let why = match &error.endpoint {
            Some(endpoint) if !error.message.contains(endpoint.as_str()) => {
                format!("{} ({}, from {endpoint})", error.message, error.name())
            }
            _ => error.to_string(),
        };
        let cause = Cause::of(error);
        let next = match (cause.and_then(advice::for_cause), error.code) {
            // A write that has missed its deadline needs the command's advice, whatever an earlier attempt met.
            (Some(_), Code::DeadlineExceeded) if !matches!(cause, Some(Cause::NeedsTls | Cause::OtherProgram)) => {
                next(error.code)
            }
            (Some(advice), _) => advice.to_owned(),
            (None, Code::Unreachable) => advice::OTHER_ADDRESS.to_owned(),
            (None, code) => next(code),
        };
        let why = match (cause, &error.endpoint) {
            (Some(Cause::OtherProgram), Some(endpoint)) => format!("the program at {endpoint} is not drey"),
            _ => why,
        };
        let mut failure = Failure::new(error.code.into(), what, why, next);
        if error.code == Code::Unauthenticated || matches!(cause, Some(Cause::NeedsTls | Cause::NeedsCertificate)) {
            failure = failure.with(variables::unread_credentials());
        }
        let lacks_files = matches!(
            cause,
            Some(Cause::NeedsTls | Cause::NeedsCertificate | Cause::NeedsSecret | Cause::UnknownAuthority)
        );
        if error.code == Code::Unauthenticated || lacks_files {
            failure = failure.with(crate::contexts::unused_credentials());
        }
        match crate::contexts::applied_name().filter(|_| error.code == Code::Unreachable) {
            Some(name) => failure.or(format!("drey context ls, since the options are those of the context {name}")),
            None => failure,
        }
    }

    /// Returns what failed and why, without the commands to try.
    pub(crate) fn reason(&self) -> String {
        format!("{}: {}", self.what, self.why)
    }

    /// Returns true if the command failed only because the reader closed the pipe.
    pub(crate) fn is_closed_pipe(&self) -> bool {
        self.closed_pipe
    }

    /// Writes the message to stderr, and ignores a closed stderr.
    pub fn report(&self) {
        drop(io::Write::write_all(&mut io::stderr(), self.to_string().as_bytes()));
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Parts of the message may come from another machine, so they are escaped.
        writeln!(formatter, "error: {}", printable(&self.what, CHARS_MAX))?;
        if !self.why.is_empty() {
            // Further lines are indented, so that they cannot imitate other parts of the message.
            let lines: Vec<String> = self.why.lines().map(|line| printable(line, CHARS_MAX)).collect();
            writeln!(formatter, "  why: {}", lines.join("\n       "))?;
        }
        for next in &self.next {
            writeln!(formatter, "  try: {}", printable(next, CHARS_MAX))?;
        }
        Ok(())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::local("cannot write to stdout", &error)
    }
}
