//! Grants, and their text: `BUCKETS[/KEYS]:LEVEL`.
//!
//! `KEYS` is one key, a prefix followed by `*`, or a range `FIRST..END` without its end. `\xNN` stands for any byte.

use std::fmt::{self, Write};
use std::str::FromStr;

use bytes::Bytes;

use crate::codec::codec;
use crate::error::Error;
use crate::name::{BucketName, KeyRange, after_prefix};
use crate::system::{Grant, Permission};

/// The text for [`Buckets::Databases`]. No bucket has such a name.
const DATABASES: &str = "@redis";
const SHOWN_CHARS_MAX: usize = 200;

/// A permission for some keys of some buckets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyGrant {
    /// The buckets.
    pub buckets: Buckets,
    /// The keys in each of them.
    pub keys: KeyRange,
    /// What it allows.
    pub level: Level,
}

/// The buckets of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Buckets {
    /// A name, or a prefix of names followed by `*`.
    Named(String),
    /// The numbered databases of Redis: `default`, and `db1` to `db15`.
    Databases,
}

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Level {
    /// Reads.
    Read,
    /// Writes that return no value, as etcd's `write` and Redis's `%W~` allow.
    WriteOnly,
    /// Reads and writes.
    Write,
    /// Also the creation, the settings and the removal of a bucket.
    Admin,
}

codec! { struct KeyGrant { buckets, keys, level } }
codec! { enum Buckets { 0: Named(pattern), 1: Databases } }
codec! { enum Level { 0: Read, 1: WriteOnly, 2: Write, 3: Admin } }

impl Buckets {
    /// A user with its own database 0 has no other databases, or `SELECT 1` would take it outside of its quota.
    pub(super) fn at_home(&self, redis_home: Option<&str>) -> Buckets {
        match (self, redis_home) {
            (Buckets::Databases, Some(home)) => Buckets::Named(home.to_owned()),
            (Buckets::Databases, None) | (Buckets::Named(_), _) => self.clone(),
        }
    }

    /// Returns the name of the bucket, if it is only one.
    pub fn only_name(&self) -> Option<&str> {
        match self {
            Buckets::Named(name) if !name.ends_with('*') => Some(name),
            _ => None,
        }
    }

    /// Returns whether a bucket is one of them.
    pub fn contains(&self, bucket: &str) -> bool {
        match self {
            Buckets::Named(pattern) => pattern.strip_suffix('*').map_or(bucket == pattern, |it| bucket.starts_with(it)),
            Buckets::Databases => {
                matches!(bucket.as_bytes(), b"default" | [b'd', b'b', b'1'..=b'9'] | [b'd', b'b', b'1', b'0'..=b'5'])
            }
        }
    }

    /// Returns names, and prefixes followed by `*`, that match the same buckets.
    pub fn patterns(&self) -> Vec<String> {
        match self {
            Buckets::Named(pattern) => vec![pattern.clone()],
            Buckets::Databases => {
                ["default".to_owned()].into_iter().chain((1..16).map(|it| format!("db{it}"))).collect()
            }
        }
    }
}

impl Level {
    /// Returns whether it allows reads.
    pub fn reads(self) -> bool {
        self != Level::WriteOnly
    }

    /// Returns whether it allows writes.
    pub fn writes(self) -> bool {
        self != Level::Read
    }

    fn name(self) -> &'static str {
        self.permission().map_or("write-only", Permission::name)
    }

    fn permission(self) -> Option<Permission> {
        match self {
            Level::Read => Some(Permission::Read),
            Level::WriteOnly => None,
            Level::Write => Some(Permission::Write),
            Level::Admin => Some(Permission::Admin),
        }
    }
}

impl From<Permission> for Level {
    fn from(permission: Permission) -> Level {
        match permission {
            Permission::Read => Level::Read,
            Permission::Write => Level::Write,
            Permission::Admin => Level::Admin,
        }
    }
}

impl From<Grant> for KeyGrant {
    fn from(Grant { buckets, permission }: Grant) -> KeyGrant {
        KeyGrant { buckets: Buckets::Named(buckets), keys: KeyRange::default(), level: permission.into() }
    }
}

impl KeyGrant {
    /// Returns the grant as it takes effect for a user with this database 0.
    pub(super) fn at_home(&self, redis_home: Option<&str>) -> KeyGrant {
        KeyGrant { buckets: self.buckets.at_home(redis_home), ..self.clone() }
    }

    /// Returns whether it covers all keys. No key is empty, so etcd's clients name all keys from `\0` on.
    pub fn has_all_keys(&self) -> bool {
        self.keys.end.is_none() && self.keys.start.as_deref().is_none_or(|start| start <= [0].as_slice())
    }

    /// Returns the prefix, if it covers exactly the keys that begin with one.
    pub fn prefix(&self) -> Option<&[u8]> {
        let start = if self.has_all_keys() { &[] } else { self.keys.start.as_deref()? };
        (after_prefix(start) == self.keys.end).then_some(start)
    }

    /// Returns the permission that it gives for its buckets as a whole.
    pub fn whole_permission(&self) -> Option<Permission> {
        if self.has_all_keys() { self.level.permission() } else { None }
    }

    /// Returns it as released grants, or none if these would allow more.
    pub fn released(&self) -> Vec<Grant> {
        let Some(permission) = self.whole_permission() else { return Vec::new() };
        self.buckets.patterns().into_iter().map(|buckets| Grant { buckets, permission }).collect()
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        self.keys.check()?;
        if self.keys.end.as_deref().is_some_and(|end| end <= self.keys.start.as_deref().unwrap_or_default()) {
            return Err(Error::invalid("its range has no keys"));
        }
        if self.level == Level::Admin && !self.has_all_keys() {
            return Err(Error::invalid("admin is a permission for whole buckets"));
        }
        Ok(())
    }
}

impl fmt::Display for KeyGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Buckets::Named(pattern) = &self.buckets { pattern } else { DATABASES })?;
        match (self.prefix(), self.keys.only_key()) {
            (Some([]), _) => {}
            (Some(prefix), _) => write!(f, "/{}*", Escaped(prefix))?,
            (None, Some(key)) => write!(f, "/{}", Escaped(key))?,
            (None, None) => {
                let [start, end] =
                    [&self.keys.start, &self.keys.end].map(|it| Escaped(it.as_deref().unwrap_or_default()));
                write!(f, "/{start}..{end}")?;
            }
        }
        write!(f, ":{}", self.level.name())
    }
}

struct Escaped<'a>(&'a [u8]);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(at, &byte)| {
            let may_begin_range = byte == b'.' && self.0.get(at + 1).is_none_or(|next| *next == b'.');
            if byte.is_ascii_graphic() && !matches!(byte, b'*' | b'\\') && !may_begin_range {
                f.write_char(byte.into())
            } else {
                write!(f, "\\x{byte:02x}")
            }
        })
    }
}

impl FromStr for KeyGrant {
    type Err = Error;

    fn from_str(text: &str) -> Result<KeyGrant, Error> {
        let shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
        parse(text).map_err(|why| Error::invalid(format!("invalid grant {shown:?}: {why}")))
    }
}

fn parse(text: &str) -> Result<KeyGrant, Error> {
    let (target, name) = text.rsplit_once(':').unwrap_or_default();
    let levels = [Level::Read, Level::WriteOnly, Level::Write, Level::Admin];
    let level = levels.into_iter().find(|level| level.name() == name).ok_or_else(|| {
        Error::invalid(
            "write BUCKETS:read, BUCKETS:write or BUCKETS:admin, such as app-*:write or config/payments/*:read",
        )
    })?;
    let (pattern, keys) = target.split_once('/').unwrap_or((target, "*"));
    let is_valid =
        !pattern.is_empty() && BucketName::new(pattern.strip_suffix('*').unwrap_or(pattern).to_owned()).is_ok();
    let buckets = match pattern {
        DATABASES => Buckets::Databases,
        _ if is_valid => Buckets::Named(pattern.to_owned()),
        _ => {
            return Err(Error::invalid(
                "it matches no bucket: name one first, as in app-*:read or default/user:*:write",
            ));
        }
    };
    let grant = KeyGrant { buckets, keys: parse_keys(keys)?, level };
    grant.validate().map(|()| grant)
}

fn parse_keys(text: &str) -> Result<KeyRange, Error> {
    let bound = |text: &str| (!text.is_empty()).then(|| unescape(text)).transpose();
    match (text.split_once(".."), text.strip_suffix('*')) {
        (Some((start, end)), _) => Ok(KeyRange { start: bound(start)?, end: bound(end)? }),
        (None, Some("")) => Ok(KeyRange::default()),
        (None, Some(prefix)) => KeyRange::prefix(unescape(prefix)?),
        (None, None) if text.is_empty() => Err(Error::invalid("a key or * must follow the slash")),
        (None, None) => Ok(KeyRange::of_key(unescape(text)?)),
    }
}

fn unescape(text: &str) -> Result<Bytes, Error> {
    if text.contains('*') {
        return Err(Error::invalid("* can only end a prefix; write \\x2a for that character in a key"));
    }
    let mut parts = text.split('\\');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digit = |at: usize| char::from(*part.strip_prefix('x')?.as_bytes().get(at)?).to_digit(16);
        let (high, low) = digit(0).zip(digit(1)).ok_or_else(|| Error::invalid("a backslash must begin \\xNN"))?;
        bytes.push((16 * high + low) as u8);
        bytes.extend_from_slice(&part.as_bytes()[3..]);
    }
    Ok(bytes.into())
}
