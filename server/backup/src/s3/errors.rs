//! Says why a request to S3 has failed.
//!
//! The server's answer can repeat the request with its key and token. So only its status and its code are used.
//! object_store keeps the type of that error to itself, and they come from its text.

use std::error::Error;

use drey_core::internal::shipping::ObjectError;
use object_store::client::{HttpError, HttpErrorKind};

pub(super) const NO_CREDENTIALS: &str =
    "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write ~/.aws/credentials";

/// The host that gives a machine or a container its credentials.
const METADATA_HOSTS: &str = "//169.254.";
const CODE_BYTES_MAX: usize = 64;

pub(super) fn explain(error: &object_store::Error, bucket: &str, name: &str) -> ObjectError {
    let causes = || std::iter::successors(Some(error as &dyn Error), |cause| (*cause).source());
    let text = error.to_string();
    let word = |before: &str| {
        let word = text.split_once(before)?.1.split(|next: char| !next.is_ascii_alphanumeric()).next()?;
        (1..=CODE_BYTES_MAX).contains(&word.len()).then_some(word)
    };
    let status = word("status code: ").unwrap_or_default();
    // The second form is that of one key in a request to delete.
    let code = word("<Code>").or_else(|| word("(code: ")).unwrap_or_default();
    let why = match (code, status) {
        _ if text.contains(METADATA_HOSTS) => return ObjectError::Failed(NO_CREDENTIALS.to_owned()),
        ("NoSuchKey" | "", "404") => return ObjectError::Missing(name.to_owned()),
        ("NoSuchBucket", _) => format!("S3 has no bucket {bucket}: create it first"),
        ("ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired", _) => {
            "the credentials for S3 have expired: renew them".to_owned()
        }
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken" | "InvalidIdentityToken", _) => {
            "S3 does not accept the credentials".to_owned()
        }
        ("RequestTimeTooSkewed", _) => "the clock of this machine differs too much from that of S3".to_owned(),
        _ if status == "507" || code.contains("Quota") || code.contains("StorageFull") => {
            format!("the store is full: make room in the bucket {bucket}, or keep the backup for less long")
        }
        _ if matches!(code, "AuthorizationHeaderMalformed" | "PermanentRedirect")
            || text.contains("Received redirect") =>
        {
            format!("the bucket {bucket} is in another region: set AWS_REGION")
        }
        ("AccessDenied", _) | (_, "401" | "403") => {
            format!("S3 denies access: drey must put, get, list and delete objects in the bucket {bucket}")
        }
        (_, "412") => "the object was replaced while it was read".to_owned(),
        ("", "") => match causes().find_map(|cause| cause.downcast_ref::<HttpError>()).map(HttpError::kind) {
            Some(HttpErrorKind::Timeout) => "S3 does not answer in time".to_owned(),
            // The innermost cause has no URL.
            Some(_) => format!("cannot reach S3: {}", causes().last().map(ToString::to_string).unwrap_or_default()),
            None => "the answer of S3 cannot be read: is AWS_ENDPOINT_URL right?".to_owned(),
        },
        _ => "S3 has failed".to_owned(),
    };
    match format!("{status} {code}").trim() {
        "" => ObjectError::Failed(why),
        answer => ObjectError::Failed(format!("{why} ({answer})")),
    }
}
