//! Parses `[BUCKET] KEY` in a command line, and creates the errors about this key.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::sync::LazyLock;

use bytes::Bytes;
use drey_client::{Code, Error};
use drey_core::name::BucketName;
use drey_service::text::duration;

use crate::habits::elsewhere::Sought;
use crate::habits::{homes, words};
use crate::output::{printable, shell_word};
use crate::{Context, Exit, Failure};

/// The variable in which `drey shell` passes its selected bucket to a command.
pub(crate) const SELECTED_VARIABLE: &str = "DREY_SHELL_BUCKET";

static SELECTED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(SELECTED_VARIABLE).ok());

/// Returns the bucket of a command without a BUCKET.
pub(crate) fn implied_bucket() -> &'static str {
    SELECTED.as_deref().unwrap_or("default")
}

/// The name of a command, and of its arguments. The first argument is the bucket, which is
/// optional.
pub(crate) type Usage = (&'static str, &'static [&'static str]);

/// A bucket and a key in it.
pub(crate) struct KeyPath {
    pub(crate) bucket: String,
    pub(crate) key: Bytes,
}

impl KeyPath {
    /// Parses the words of a command line. Returns the bucket with the key, and the last argument
    /// if the command has one, such as the value.
    fn parse(words: Vec<OsString>, (command, arguments): Usage) -> Result<(KeyPath, Option<OsString>), Failure> {
        let named = words.len() == arguments.len();
        if !named && words.len() + 1 != arguments.len() {
            let what = format!("`drey {command}` takes {}, or {}", arguments[1..].join(" "), arguments.join(" "));
            let why = match words.len() {
                0 => "the arguments are missing",
                count if count < arguments.len() => "an argument is missing",
                _ if command == "set" => {
                    "there are more arguments; put quotes around a value with spaces, or use --ttl and --if-absent"
                }
                _ => "there are more arguments; put quotes around a value with spaces",
            };
            return Err(Failure::usage(&what, why, &format!("drey {command} --help")));
        }
        let mut words = words.into_iter();
        let bucket = match named.then(|| words.next()).flatten() {
            None => implied_bucket().to_owned(),
            Some(bucket) => bucket.into_string().map_err(|bucket| {
                let what = format!("invalid bucket name `{}`", printable(&bucket.into_vec()));
                Failure::usage(&what, "bucket names are UTF-8", "drey ls")
            })?,
        };
        let key = Bytes::from(words.next().unwrap_or_default().into_vec());
        Ok((KeyPath { bucket, key }, words.next()))
    }

    /// Like [`KeyPath::parse`]. The error also says how the words of another program are written in drey.
    pub(crate) fn read(
        context: &Context,
        words: &[OsString],
        usage: Usage,
    ) -> Result<(KeyPath, Option<OsString>), Failure> {
        let (command, _) = usage;
        KeyPath::parse(words.to_vec(), usage)
            .map_err(|failure| failure.with(words::wrong_count(context, command, words)))
    }

    pub(crate) fn has_valid_bucket_name(&self) -> bool {
        BucketName::new(self.bucket.clone()).is_ok()
    }

    fn no_bucket(&self, why: &str, next: String) -> Failure {
        Failure::new(Exit::NotFound, format!("bucket `{}` does not exist", self.bucket), why, next)
    }

    pub(crate) fn key_text(&self) -> String {
        printable(&self.key)
    }

    /// Returns the bucket and the key as arguments of a suggested command.
    pub(crate) fn arguments(&self) -> String {
        let key = shell_word(&self.key, "KEY");
        if self.bucket == implied_bucket() {
            key
        } else {
            format!("{} {key}", shell_word(self.bucket.as_bytes(), "BUCKET"))
        }
    }

    /// Like [`KeyPath::failed`]. The error also says what users of other programs may have meant, and suggests
    /// `command` with another bucket and the key in place of `{}`.
    pub(crate) async fn failed_as(
        &self,
        context: &Context,
        verb: &str,
        command: &'static str,
        error: &Error,
    ) -> Failure {
        let note = words::failed_call(context, command, &self.bucket, Sought::Key(self.key.clone()), error).await;
        self.failed(context, verb, error).with(note)
    }

    /// Returns the error of a failed call about this key, with a command that helps.
    pub(crate) fn failed(&self, context: &Context, verb: &str, error: &Error) -> Failure {
        if error.code == Code::BucketNotFound {
            return self.no_bucket("it was never created, or it was dropped", context.suggest("ls"));
        }
        let what = format!("cannot {verb} key `{}` of bucket `{}`", self.key_text(), self.bucket);
        Failure::of_call(what, error, |code| match code {
            code if code.outcome_is_unknown() && verb != "read" => {
                format!("{} (it may or may not have happened)", context.suggest(&format!("get {}", self.arguments())))
            }
            code => context.suggest_for(code),
        })
    }
}

/// Returns the error of `drey set` with three arguments if the first one is not a bucket. Users of
/// other stores may have meant `KEY VALUE SECONDS` or `KEY VALUE NX`.
pub(crate) fn set_without_bucket(context: &Context, key_path: &KeyPath, value: &OsStr) -> Failure {
    let word = shell_word(key_path.bucket.as_bytes(), "KEY");
    let (why, option) = match value.to_str() {
        Some(value) if value.eq_ignore_ascii_case("nx") => {
            ("three arguments mean BUCKET KEY VALUE; --if-absent writes only a new key", Some("--if-absent".to_owned()))
        }
        Some(ttl) if duration::parse_ttl_ms(ttl).is_ok() => {
            ("three arguments mean BUCKET KEY VALUE; --ttl sets a time to live", Some(format!("--ttl {ttl}")))
        }
        _ => ("three arguments mean BUCKET KEY VALUE", None),
    };
    let with_option = option.map(|option| {
        let value = shell_word(&key_path.key, "VALUE");
        context.suggest(&format!("set {word} {value} {option}"))
    });
    if !key_path.has_valid_bucket_name() {
        let quoted = || {
            let value = [&key_path.key[..], b" ", value.as_bytes()].concat();
            context.suggest(&format!("set {word} {}", shell_word(&value, "VALUE")))
        };
        let what = format!("`{}` cannot be the name of a bucket", printable(key_path.bucket.as_bytes()));
        return Failure::usage(&what, why, &with_option.unwrap_or_else(quoted));
    }
    let history = homes::needed_history(&key_path.bucket).map(|keep| format!(" --history {keep}")).unwrap_or_default();
    let failure = key_path.no_bucket(why, context.suggest(&format!("create {word}{history}")));
    match with_option {
        Some(next) => failure.or(next),
        None => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: Usage = ("get", &["BUCKET", "KEY"]);
    const SET: Usage = ("set", &["BUCKET", "KEY", "VALUE"]);

    fn key_path(words: &[&str], usage: Usage) -> (String, Bytes, Option<OsString>) {
        let words = words.iter().map(OsString::from).collect();
        let (key_path, rest) = KeyPath::parse(words, usage).expect("as many words as the usage has");
        (key_path.bucket, key_path.key, rest)
    }

    #[test]
    fn the_bucket_can_be_omitted() {
        assert_eq!(key_path(&["k"], GET), ("default".to_owned(), Bytes::from("k"), None));
        assert_eq!(key_path(&["b", "k"], GET), ("b".to_owned(), Bytes::from("k"), None));
        assert_eq!(key_path(&["k", "v"], SET), ("default".to_owned(), Bytes::from("k"), Some("v".into())));
        assert_eq!(key_path(&["b", "k", "v"], SET), ("b".to_owned(), Bytes::from("k"), Some("v".into())));
    }
}
