//! Says why a request to S3 has failed.
//!
//! The server's answer can repeat the request with its key and token. So only its status and its code are used.
//! object_store keeps the type of that error to itself, and they come from its text.

use std::error::Error;

use drey_core::shipping::ObjectError;
use object_store::client::{HttpError, HttpErrorKind};

pub(super) const NO_CREDENTIALS: &str =
    "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write ~/.aws/credentials";

/// The host that gives a machine or a container its credentials.
const METADATA_HOSTS: &str = "//169.254.";
const CODE_BYTES_MAX: usize = 64;

/// Returns the code and the status in the text of an error. Either can be empty.
fn answer_in(text: &str) -> (&str, &str) {
    let word = |before: &str| {
        let word = text.split_once(before)?.1.split(|next: char| !next.is_ascii_alphanumeric()).next()?;
        (1..=CODE_BYTES_MAX).contains(&word.len()).then_some(word)
    };
    // The second form is that of one key in a request to delete.
    (word("<Code>").or_else(|| word("(code: ")).unwrap_or_default(), word("status code: ").unwrap_or_default())
}

fn is_temporary(answer: (&str, &str)) -> bool {
    matches!(
        answer,
        ("RequestTimeout" | "SlowDown" | "InternalError", _) | (_, "408" | "429" | "500" | "502" | "503" | "504")
    )
}

/// Returns whether the server may take the same request in another form.
pub(super) fn is_unsupported(error: &object_store::Error) -> bool {
    matches!(answer_in(&error.to_string()), answer @ (_, "400" | "405" | "501") if !is_temporary(answer))
}

fn describe(cause: &(dyn Error + 'static)) -> String {
    let mut nested =
        std::iter::successors(cause.downcast_ref::<std::io::Error>(), |error| error.get_ref()?.downcast_ref());
    nested.find_map(drey_tls::explain_certificates).unwrap_or_else(|| cause.to_string())
}

pub(super) fn explain(error: &object_store::Error, bucket: &str, name: &str) -> ObjectError {
    let causes = || std::iter::successors(Some(error as &dyn Error), |cause| (*cause).source());
    let transport = causes().find_map(|cause| cause.downcast_ref::<HttpError>()).map(HttpError::kind);
    let text = error.to_string();
    let (code, status) = answer_in(&text);
    let why = match (code, status) {
        _ if text.contains(METADATA_HOSTS) => return ObjectError::Failed(NO_CREDENTIALS.to_owned()),
        ("NoSuchKey" | "", "404") => return ObjectError::Missing(name.to_owned()),
        ("InvalidObjectState", _) => {
            let why = "a lifecycle rule has archived it, so restore it in S3 first".to_owned();
            return ObjectError::Damaged { name: name.to_owned(), why };
        }
        ("NoSuchBucket", _) => format!("S3 has no bucket {bucket}: create it first"),
        ("ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired", _) => {
            "the credentials for S3 have expired: renew them".to_owned()
        }
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken" | "InvalidIdentityToken", _) => {
            "S3 does not accept the credentials".to_owned()
        }
        ("RequestTimeTooSkewed", _) => "the clock of this machine differs too much from that of S3".to_owned(),
        _ if status == "507" || code.contains("Quota") || code.contains("StorageFull") => {
            format!("the backup destination is full: make room in the S3 bucket {bucket}, or shorten the retention")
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
        ("", "") => match transport {
            Some(HttpErrorKind::Timeout) => "S3 does not answer in time".to_owned(),
            // The innermost cause has no URL.
            Some(_) => format!("cannot reach S3: {}", causes().last().map(describe).unwrap_or_default()),
            None => "the answer of S3 cannot be read: is AWS_ENDPOINT_URL right?".to_owned(),
        },
        _ => "S3 has failed".to_owned(),
    };
    let why = match format!("{status} {code}").trim() {
        "" => why,
        answer => format!("{why} ({answer})"),
    };
    if transport.is_some() || is_temporary((code, status)) {
        ObjectError::Unavailable(why)
    } else {
        ObjectError::Failed(why)
    }
}
