//! The cluster secret as operators handle it: one line of text.

use std::fmt;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use thiserror::Error;

use crate::random::random_bytes;

/// The shortest secret: 256 random bits in Base64.
const LENGTH_MIN: usize = 43;
/// The longest secret.
const LENGTH_MAX: usize = 1_024;
/// The maximum number of secrets that a cluster accepts at the same time.
const SECRETS_MAX: usize = 8;

/// One secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret(String);

/// Why a secret is invalid, or a file has none.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum SecretError {
    /// It is so short that it could be guessed.
    #[error(
        "a cluster secret needs at least {LENGTH_MIN} characters, this one has {0}: \
         `drey secret` prints a good one"
    )]
    TooShort(usize),
    /// It is not one line of text.
    #[error("a cluster secret is one line of at most {LENGTH_MAX} printable ASCII characters without spaces")]
    NoText,
    /// There is no secret.
    #[error("there is no cluster secret in it: `drey secret` prints one")]
    Missing,
    /// There are too many.
    #[error("it holds more than {SECRETS_MAX} cluster secrets")]
    TooMany,
    /// The file cannot be read.
    #[error("cannot read the cluster secret from {path}: {reason}")]
    Unreadable {
        /// The file.
        path: String,
        /// The system's error.
        reason: String,
    },
    /// The file's content is wrong.
    #[error("{path}: {error}")]
    InFile {
        /// The file.
        path: String,
        /// What is wrong.
        error: Box<SecretError>,
    },
    /// The system has no random numbers.
    #[error("the system has no random numbers")]
    NoRandomness,
}

impl ClusterSecret {
    /// Generates a random secret of 256 bits.
    pub fn generate() -> Result<ClusterSecret, SecretError> {
        Ok(ClusterSecret(URL_SAFE_NO_PAD.encode(random_bytes::<32>()?)))
    }

    /// Checks a secret that an operator has chosen.
    pub fn new(text: &str) -> Result<ClusterSecret, SecretError> {
        let text = text.trim();
        if text.len() > LENGTH_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(SecretError::NoText);
        }
        match text.len() {
            0 => Err(SecretError::Missing),
            length if length < LENGTH_MIN => Err(SecretError::TooShort(length)),
            _ => Ok(ClusterSecret(text.to_owned())),
        }
    }

    /// Reads one secret from each line. Members use the first one, and accept all. Empty lines and
    /// lines that begin with `#` are ignored.
    pub fn parse_all(text: &str) -> Result<Vec<ClusterSecret>, SecretError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let secrets = lines.map(ClusterSecret::new).collect::<Result<Vec<_>, _>>()?;
        match secrets.len() {
            0 => Err(SecretError::Missing),
            1..=SECRETS_MAX => Ok(secrets),
            _ => Err(SecretError::TooMany),
        }
    }

    /// Returns the text of the secret.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ClusterSecret(..)")
    }
}

/// Where the secrets come from.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// A file, which may change while the program runs.
    File(PathBuf),
    /// The text itself, as from an environment variable.
    Text(String),
}

impl SecretSource {
    /// Reads the secrets as they are now.
    pub fn read(&self) -> Result<Vec<ClusterSecret>, SecretError> {
        match self {
            SecretSource::Text(text) => ClusterSecret::parse_all(text),
            SecretSource::File(path) => {
                let name = path.display().to_string();
                let text = drey_text::read_file(path, crate::FILE_BYTES_MAX)
                    .map_err(|error| SecretError::Unreadable { path: name.clone(), reason: error.to_string() })?;
                ClusterSecret::parse_all(&text)
                    .map_err(|error| SecretError::InFile { path: name, error: Box::new(error) })
            }
        }
    }
}

impl fmt::Debug for SecretSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SecretSource::File(path) => formatter.debug_tuple("File").field(path).finish(),
            SecretSource::Text(_) => formatter.write_str("Text(..)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_secret_is_accepted_and_never_the_same() {
        let one = ClusterSecret::generate().expect("random numbers");
        let other = ClusterSecret::generate().expect("random numbers");
        assert_eq!(ClusterSecret::new(one.reveal()), Ok(one.clone()));
        assert_eq!(one.reveal().len(), LENGTH_MIN);
        assert_ne!(one, other);
        assert_eq!(format!("{one:?}"), "ClusterSecret(..)");
    }

    #[test]
    fn a_file_holds_one_secret_a_line() {
        let (one, other) = ("a".repeat(LENGTH_MIN), "b".repeat(64));
        let secrets = ClusterSecret::parse_all(&format!("# the new one\n{one}\n\n  {other}\r\n")).expect("two secrets");
        let texts: Vec<_> = secrets.iter().map(ClusterSecret::reveal).collect();
        assert_eq!(texts, [one.as_str(), other.as_str()]);
    }

    #[test]
    fn what_could_be_guessed_is_refused() {
        assert_eq!(ClusterSecret::new("password"), Err(SecretError::TooShort(8)));
        assert_eq!(ClusterSecret::new(&"a b".repeat(20)), Err(SecretError::NoText));
        assert_eq!(ClusterSecret::new(&"a".repeat(LENGTH_MAX + 1)), Err(SecretError::NoText));
        assert_eq!(ClusterSecret::parse_all("# nothing\n"), Err(SecretError::Missing));
        let many = format!("{}\n", "a".repeat(LENGTH_MIN)).repeat(SECRETS_MAX + 1);
        assert_eq!(ClusterSecret::parse_all(&many), Err(SecretError::TooMany));
    }
}
