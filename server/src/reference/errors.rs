//! The reference of all errors, generated from the protocols' own translations.

use std::fmt::Write;

use drey_cli::Exit;
use drey_client::{Code, Retry};
use drey_core::name::BucketName;
use drey_core::{Error, Version};

const INTRODUCTION: &str = "\
# Errors

Every error of drey's own APIs has a stable name. This page is made from the program: do not edit it.

- **gRPC** sends the name in the metadata `drey-error`, beside the status.
- **REST** sends it in the body, as `error.code` ([example](rest.md#errors)).
- **Redis** sends no name, but the code of the table at the start of the message ([what to do](redis.md#errors)).
- **The APIs of [etcd](etcd.md) and [Consul](consul.md)** send the errors that their clients know, such as
  `etcdserver: no leader`.
- **The command line** prints it, and ends with the exit code.

A client may repeat a call if the last column says *yes*. With exit code 5, remove the cause first:
free space after `quota_exceeded`, and begin a new scan or watch after `compacted`. *Check first*
means that a write may have been applied: read the key, or repeat the write with the same id. The
Rust client does that itself.

| name | meaning | gRPC | REST | Redis | exit code | repeat? |
| --- | --- | --- | --- | --- | --- | --- |
";

const CONCLUSION: &str = "
Errors without a code in a protocol come from the client itself, except `unimplemented` (501 in
REST). A key that does not exist is an error only in REST (`key_not_found`, 404) and on the command
line (exit code 1).

gRPC's specification names other statuses for some invalid requests. Their name is still
`invalid_argument`: RESOURCE_EXHAUSTED for a message above `--max-request-size`, INTERNAL for one
that cannot be decoded, and UNIMPLEMENTED for no message or several where one is expected. A
compressed message is `unimplemented`, with the header `grpc-accept-encoding: identity`.
";

/// Returns the page.
pub(super) fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    let refusals = [
        ("The bucket has not reached the version or the time", Error::future_version("", Version(0))),
        ("The call needs a bucket with [history](history.md)", Error::no_history(&BucketName::DEFAULT)),
    ];
    let refusals = refusals.map(|(meaning, error)| (Code::Refused, (meaning, Some(error))));
    let lost = (
        Code::DataLoss,
        ("The write was applied, but its reply was too large to be kept for a retry", Some(Error::reply_lost())),
    );
    for (code, (meaning, error)) in
        Code::ALL.map(|code| (code, describe(code))).into_iter().chain(refusals).chain([lost])
    {
        let name = error.as_ref().map_or(code.as_str(), Error::code);
        let [grpc, rest, redis] = match error {
            Some(error) => [
                screaming_snake_case(&format!("{:?}", drey_grpc::code_of(error.clone()))),
                drey_rest::status_of(error.clone()).as_u16().to_string(),
                format!("`{}`", drey_redis::code_of(error)),
            ],
            None => Default::default(),
        };
        let retry = match code.retry() {
            Retry::Never => "no",
            Retry::Later => "yes",
            Retry::CheckFirst => "check first",
        };
        let exit = Exit::from(code) as u8;
        let _ = writeln!(page, "| `{name}` | {meaning} | {grpc} | {rest} | {redis} | {exit} | {retry} |");
    }
    page += CONCLUSION;
    page
}

/// Converts a name such as `NotFound` to gRPC's spelling, `NOT_FOUND`.
fn screaming_snake_case(name: &str) -> String {
    let letter = |(place, letter): (usize, char)| {
        let space = if place > 0 && letter.is_uppercase() { "_" } else { "" };
        format!("{space}{}", letter.to_ascii_uppercase())
    };
    name.chars().enumerate().map(letter).collect()
}

/// Returns the meaning of a code, and a server error that has it.
fn describe(code: Code) -> (&'static str, Option<Error>) {
    let text = String::new;
    match code {
        Code::BucketNotFound => ("The bucket does not exist", Some(Error::BucketNotFound(text()))),
        Code::BucketExists => ("The bucket exists already", Some(Error::BucketExists(text()))),
        Code::InvalidArgument => {
            ("The request cannot be right; the message says what to change", Some(Error::InvalidArgument(text())))
        }
        Code::ConditionFailed => ("The condition was not met", Some(Error::ConditionFailed)),
        Code::NoLeader => ("The bucket has no leader now; nothing was changed", Some(Error::NoLeader)),
        Code::NotReady => ("The node cannot serve yet; nothing was changed", Some(Error::NotReady(text()))),
        Code::OutcomeUnknown => {
            ("The leader changed during the write, which may have been applied", Some(Error::OutcomeUnknown))
        }
        Code::SessionExpired => ("The session of the write's id has expired", Some(Error::SessionExpired)),
        Code::Overloaded => ("A limit of the node is reached; nothing was changed", Some(Error::Overloaded(text()))),
        Code::QuotaExceeded => {
            ("The bucket or the disk is full; nothing was changed", Some(Error::QuotaExceeded(text())))
        }
        Code::Refused => ("The call would do harm; the message says why", Some(Error::Refused(text()))),
        Code::DeadlineExceeded => ("No answer in time; a write may have been applied", Some(Error::DeadlineExceeded)),
        Code::Compacted => {
            ("The node no longer keeps the version, or what the call continues", Some(Error::Compacted(text())))
        }
        Code::Unauthenticated => ("The call needs a token or a certificate", Some(Error::Unauthenticated(text()))),
        Code::PermissionDenied => ("The token does not allow the call", Some(Error::PermissionDenied(text()))),
        Code::NotFound => ("The member or the group does not exist", Some(Error::NotFound(text()))),
        Code::DataLoss => ("A file is damaged; the message names it", Some(Error::DataLoss(text()))),
        Code::Unimplemented => ("The server does not know the call", None),
        Code::Internal => ("The server has a bug", None),
        Code::Unreachable => ("No connection to a node could be opened; nothing was sent", None),
        Code::Unavailable => ("The node stopped before it answered; a write may have been applied", None),
    }
}
