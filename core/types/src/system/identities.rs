//! Identities: users with one secret and with grants for whole buckets, as formats before 18 store them.
//! [`super::access`] has the whole model.
//!
//! ```text
//! count u16 | count x identity
//! identity: flags u8 | name length u8 | name | created ms u64 | [token 32 bytes] | [expires ms u64]
//!           | count u8 | count x (permission u8 | pattern length u8 | pattern)
//! ```
//! Fields in brackets are present when their flag is set.

use std::fmt;
use std::str::FromStr;

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError, known_flags};
use crate::error::Error;
use crate::limits::{BUCKET_NAME_BYTES_MAX, GRANTS_MAX, IDENTITY_NAME_BYTES_MAX};
use crate::system::encoding::text;

const HAS_TOKEN: u8 = 1;
const EXPIRES: u8 = 1 << 1;
const IS_ADMIN: u8 = 1 << 2;

/// The SHA-256 of a token.
pub type TokenHash = [u8; 32];

/// A user of the cluster. It authenticates with its token or, without one, with a client
/// certificate for its name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// Its name.
    pub name: String,
    /// The hash of its token. None: only a certificate authenticates it.
    pub token: Option<TokenHash>,
    /// Whether it may do everything: use all buckets, change the members, and create identities.
    pub is_admin: bool,
    /// Its permissions for buckets. Without any, it can still see the state of the cluster.
    pub grants: Vec<Grant>,
    /// When it was created, by the clock of the node that received the call.
    pub created_ms: u64,
    /// The time from which on it is refused.
    pub expires_ms: Option<u64>,
}

/// A permission for some buckets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Grant {
    /// The name of a bucket, or a prefix of names followed by `*`.
    pub buckets: String,
    /// The highest permission that is granted.
    pub permission: Permission,
}

/// What may be done with a bucket. Each permission includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Permission {
    /// Read keys, and see the bucket.
    Read,
    /// Write and delete keys.
    Write,
    /// Create and drop the bucket, with its limits.
    Admin,
}

impl Permission {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Permission::Read => "read",
            Permission::Write => "write",
            Permission::Admin => "admin",
        }
    }

    /// Returns the permission with this name.
    pub fn from_name(name: &str) -> Option<Permission> {
        [Permission::Read, Permission::Write, Permission::Admin].into_iter().find(|one| one.name() == name)
    }
}

impl Grant {
    /// Whether it gives this permission for a bucket.
    pub fn allows(&self, permission: Permission, bucket: &str) -> bool {
        self.permission >= permission && self.is_for(bucket)
    }

    fn is_for(&self, bucket: &str) -> bool {
        match self.buckets.strip_suffix('*') {
            Some(beginning) => bucket.starts_with(beginning),
            None => bucket == self.buckets,
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.buckets, self.permission.name())
    }
}

impl FromStr for Grant {
    type Err = Error;

    /// Reads `BUCKETS:PERMISSION`, such as `app-*:write`.
    fn from_str(text: &str) -> Result<Grant, Error> {
        let parsed = text.rsplit_once(':').and_then(|(buckets, name)| Some((buckets, Permission::from_name(name)?)));
        let Some((buckets, permission)) = parsed else {
            return Err(Error::invalid(format!(
                "invalid grant {text:?}: write BUCKETS:read, BUCKETS:write or BUCKETS:admin, such as app-*:write"
            )));
        };
        Ok(Grant { buckets: buckets.to_owned(), permission })
    }
}

impl Identity {
    /// Whether it has this permission for a bucket.
    pub fn may(&self, permission: Permission, bucket: &str) -> bool {
        self.is_admin || self.grants.iter().any(|grant| grant.allows(permission, bucket))
    }

    /// Whether it remains an administrator until it is revoked.
    pub fn is_permanent_administrator(&self) -> bool {
        self.is_admin && self.token.is_some() && self.expires_ms.is_none()
    }

    /// Whether it has expired at this time.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }

    /// Refuses invalid names and grants.
    pub fn validate(&self) -> Result<(), Error> {
        let name = &self.name;
        if name.is_empty() || name.len() > IDENTITY_NAME_BYTES_MAX || !name.bytes().all(|byte| byte.is_ascii_graphic())
        {
            let start: String = name.chars().take(IDENTITY_NAME_BYTES_MAX).collect();
            return Err(Error::invalid(format!(
                "invalid name {start:?}: use 1 to {IDENTITY_NAME_BYTES_MAX} printable ASCII characters without spaces"
            )));
        }
        if self.grants.len() > GRANTS_MAX {
            let count = self.grants.len();
            return Err(Error::invalid(format!("{name} has {count} grants; the maximum is {GRANTS_MAX}")));
        }
        self.grants.iter().try_for_each(|grant| {
            let beginning = grant.buckets.strip_suffix('*').unwrap_or(&grant.buckets);
            if grant.buckets.is_empty() || beginning.contains('*') || grant.buckets.len() > BUCKET_NAME_BYTES_MAX + 1 {
                let buckets = &grant.buckets;
                return Err(Error::invalid(format!(
                    "invalid buckets {buckets:?}: use the name of a bucket, the beginning of names such as app-*, or *"
                )));
            }
            Ok(())
        })
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let flag = |set, flag| if set { flag } else { 0 };
        out.put_u8(
            flag(self.token.is_some(), HAS_TOKEN)
                | flag(self.expires_ms.is_some(), EXPIRES)
                | flag(self.is_admin, IS_ADMIN),
        );
        out.put_u8(self.name.len() as u8);
        out.put_slice(self.name.as_bytes());
        out.put_u64_le(self.created_ms);
        out.put_slice(self.token.as_ref().map_or(&[], |token| token.as_slice()));
        if let Some(expires_ms) = self.expires_ms {
            out.put_u64_le(expires_ms);
        }
        out.put_u8(self.grants.len() as u8);
        for grant in &self.grants {
            out.put_slice(&[grant.permission as u8, grant.buckets.len() as u8]);
            out.put_slice(grant.buckets.as_bytes());
        }
    }

    pub fn encoded_len(&self) -> usize {
        let grants: usize = self.grants.iter().map(|grant| 2 + grant.buckets.len()).sum();
        2 + self.name.len()
            + 8
            + self.token.map_or(0, |token| token.len())
            + self.expires_ms.map_or(0, |_| 8)
            + 1
            + grants
    }

    pub fn take(input: &mut Cursor) -> Result<Identity, DecodeError> {
        let flags = known_flags(input.u8()?, HAS_TOKEN | EXPIRES | IS_ADMIN)?;
        let name_len = usize::from(input.u8()?);
        let name = text(input.take(name_len)?)?;
        let created_ms = input.u64()?;
        let token = if flags & HAS_TOKEN == 0 {
            None
        } else {
            let bytes = input.take(size_of::<TokenHash>())?;
            Some(TokenHash::try_from(&bytes[..]).map_err(|_| DecodeError::Malformed("a token of another length"))?)
        };
        let expires_ms = input.optional_u64(flags & EXPIRES != 0)?;
        let count = input.u8()?;
        let grants = (0..count).map(|_| {
            let permission = match input.u8()? {
                0 => Permission::Read,
                1 => Permission::Write,
                2 => Permission::Admin,
                _ => return Err(DecodeError::Malformed("an unknown permission")),
            };
            let length = usize::from(input.u8()?);
            Ok(Grant { buckets: text(input.take(length)?)?, permission })
        });
        let grants = grants.collect::<Result<_, _>>()?;
        Ok(Identity { name, token, is_admin: flags & IS_ADMIN != 0, grants, created_ms, expires_ms })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::system::Identities;

    fn identity(name: &str, is_admin: bool, grants: &[(&str, Permission)]) -> Identity {
        let grant = |&(buckets, permission): &(&str, Permission)| Grant { buckets: buckets.to_owned(), permission };
        Identity {
            name: name.to_owned(),
            token: Some([name.len() as u8; 32]),
            is_admin,
            grants: grants.iter().map(grant).collect(),
            created_ms: 7,
            expires_ms: (!is_admin).then_some(9),
        }
    }

    #[test]
    fn a_permission_includes_those_before_it() {
        let app = identity("app", false, &[("app-*", Permission::Write), ("users", Permission::Read)]);
        assert!(app.may(Permission::Read, "app-1") && app.may(Permission::Write, "app-"));
        assert!(!app.may(Permission::Admin, "app-1") && !app.may(Permission::Read, "ap"));
        assert!(app.may(Permission::Read, "users"));
        assert!(!app.may(Permission::Write, "users") && !app.may(Permission::Read, "users2"));
        assert!(identity("root", true, &[]).may(Permission::Admin, "any"));
    }

    #[test]
    fn there_is_always_an_administrator() {
        let (root, app) = (identity("root", true, &[]), identity("app", false, &[("*", Permission::Admin)]));
        let mut identities = Identities::default();
        assert!(matches!(identities.create(&app, false), Err(Error::Refused(_))));
        assert_eq!(identities.create(&root, true), Ok(true));
        assert_eq!(identities.create(&identity("other", true, &[]), true), Ok(false), "there is one already");
        assert_eq!(identities.create(&app, false), Ok(true));
        assert_eq!(identities.create(&app, false), Ok(false), "a repeated request");
        assert!(matches!(identities.create(&identity("app", true, &[]), false), Err(Error::Refused(_))));
        assert!(matches!(identities.revoke("root"), Err(Error::Refused(_))));
        assert_eq!(identities.revoke("nobody"), Ok(false));
        let temporary = Identity { expires_ms: Some(9), ..identity("guest", true, &[]) };
        assert_eq!(identities.create(&temporary, false), Ok(true));
        assert!(matches!(identities.revoke("root"), Err(Error::Refused(_))), "the other one expires");
        assert_eq!(identities.create(&identity("deputy", true, &[]), false), Ok(true));
        assert_eq!((identities.revoke("app"), identities.revoke("root")), (Ok(true), Ok(true)));
        assert!(matches!(identities.revoke("deputy"), Err(Error::Refused(_))));
    }

    #[test]
    fn identities_decode_as_encoded() {
        let mut identities = Identities::default();
        identities.create(&identity("root", true, &[]), false).unwrap();
        let certificate = Identity { token: None, ..identity("app", false, &[("a*", Permission::Admin)]) };
        identities.create(&certificate, false).unwrap();
        let mut bytes = Vec::new();
        identities.encode(&mut bytes);
        assert_eq!(bytes.len(), identities.encoded_len());
        assert_eq!(Identities::take(&mut Cursor::new(Bytes::from(bytes))).unwrap(), identities);
    }

    #[test]
    fn ambiguous_names_and_patterns_are_refused() {
        let invalid = |identity: Identity| assert!(identity.validate().is_err(), "{identity:?}");
        for buckets in ["", "*a", "a*b", "a**"] {
            invalid(identity("app", false, &[(buckets, Permission::Read)]));
        }
        for name in ["", "a b", "\u{e4}", &"x".repeat(IDENTITY_NAME_BYTES_MAX + 1)] {
            invalid(identity(name, true, &[]));
        }
        assert_eq!(identity("app", false, &[("*", Permission::Read)]).validate(), Ok(()));
        for grant in ["", "app", "app:", "app:all", ":"] {
            assert!(grant.parse::<Grant>().is_err(), "{grant}");
        }
        assert_eq!("a:b*:write".parse::<Grant>().unwrap().to_string(), "a:b*:write");
    }
}
