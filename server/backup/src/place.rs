//! Where backups are: `s3://BUCKET/FOLDER`, or a directory.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use drey_core::shipping::ObjectError;

use crate::directory::Directory;
use crate::store::Store;

/// The longest name of a bucket. Amazon's own limit is 63.
const BUCKET_BYTES_MAX: usize = 255;

/// A folder of objects, or one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// An absolute path.
    Directory(PathBuf),
    /// In S3.
    S3 {
        /// The name of S3's bucket.
        bucket: String,
        /// A path without a slash at either end. It can be empty.
        path: String,
    },
}

impl Place {
    /// Returns whether a text is meant as a URL, and not as a path.
    pub fn is_url(text: &str) -> bool {
        text.split_once("://").is_some_and(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()))
    }

    /// Reads a URL, or a path from the working directory. The error does not repeat it: it may have a secret.
    pub fn parse(text: &str) -> Result<Place, String> {
        if text.chars().any(char::is_control) {
            return Err("a destination must not contain control characters".to_owned());
        }
        match text.split_once("://").filter(|_| Place::is_url(text)) {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => Place::parse_s3(rest),
            Some(("file", path)) if path.starts_with('/') => Ok(Place::Directory(PathBuf::from(path).iter().collect())),
            Some(_) => {
                Err("a destination is s3://BUCKET/FOLDER or a directory; the variable AWS_ENDPOINT_URL names another \
                            server than Amazon's"
                    .to_owned())
            }
            None if text.starts_with("s3:") => Err("a destination in S3 begins with s3://".to_owned()),
            None => match std::path::absolute(text) {
                Ok(path) => Ok(Place::Directory(path.iter().collect())),
                Err(error) => Err(error.to_string()),
            },
        }
    }

    fn parse_s3(text: &str) -> Result<Place, String> {
        if text.contains(['@', '?', '#']) {
            return Err("the URL takes no credentials or options: set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, \
                        AWS_REGION and AWS_ENDPOINT_URL for each node"
                .to_owned());
        }
        let (bucket, path) = text.split_once('/').unwrap_or((text, ""));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let begins_well = bucket.starts_with(|first: char| first.is_ascii_alphanumeric());
        if !begins_well || bucket.len() > BUCKET_BYTES_MAX || !bucket.bytes().all(is_allowed) {
            return Err("after s3:// comes the name of a bucket; AWS_ENDPOINT_URL names the server".to_owned());
        }
        let path = path.trim_end_matches('/');
        if !path.is_empty() && path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err("a folder in S3 cannot be named `.` or `..`, or have an empty name".to_owned());
        }
        Ok(Place::S3 { bucket: bucket.to_owned(), path: path.to_owned() })
    }

    /// Returns a folder or an object in this place.
    #[must_use]
    pub fn join(&self, name: &str) -> Place {
        match self {
            Place::Directory(path) => Place::Directory(path.join(name)),
            Place::S3 { bucket, path } if path.is_empty() => {
                Place::S3 { bucket: bucket.clone(), path: name.to_owned() }
            }
            Place::S3 { bucket, path } => Place::S3 { bucket: bucket.clone(), path: format!("{path}/{name}") },
        }
    }

    /// Returns the folder that has this place, and its name there.
    pub fn split(&self) -> Option<(Place, &str)> {
        match self {
            Place::Directory(path) => Some((Place::Directory(path.parent()?.to_owned()), path.file_name()?.to_str()?)),
            Place::S3 { path, .. } if path.is_empty() => None,
            Place::S3 { bucket, path } => {
                let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
                Some((Place::S3 { bucket: bucket.clone(), path: folder.to_owned() }, name))
            }
        }
    }

    /// Opens the place. This does not reach it yet.
    pub fn open(&self) -> Result<Arc<dyn Store>, ObjectError> {
        match self {
            Place::Directory(path) => Ok(Arc::new(Directory::new(path.clone()))),
            #[cfg(feature = "s3")]
            Place::S3 { bucket, path } => Ok(Arc::new(crate::s3::S3::new(bucket, path))),
            #[cfg(not(feature = "s3"))]
            Place::S3 { .. } => Err(ObjectError::Failed("this drey was built without the feature s3".to_owned())),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Directory(path) => path.display().fmt(f),
            Place::S3 { bucket, path } if path.is_empty() => write!(f, "s3://{bucket}"),
            Place::S3 { bucket, path } => write!(f, "s3://{bucket}/{path}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_has_one_spelling() {
        let spelled = |text| Place::parse(text).unwrap().to_string();
        assert_eq!(["s3://b/a b/c/", "S3://b/", "s3://b"].map(spelled), ["s3://b/a b/c", "s3://b", "s3://b"]);
        assert_eq!(["/mnt//backups/", "file:///mnt/backups"].map(spelled), ["/mnt/backups"; 2]);
    }

    #[test]
    fn a_refusal_repeats_no_secret() {
        for text in
            ["s3://key:hush@b/a", "s3://b/a?secret=hush", "https://k:hush@host/b", "s3://hush:1/b", "s3://b/../hush"]
        {
            assert!(!Place::parse(text).unwrap_err().contains("hush"), "{text}");
        }
    }
}
