//! Users and roles. An [`Identity`] is a user with one secret, and with grants for whole buckets.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{Buckets, KEY_GRANTS_MAX, KeyGrant, NAME_BYTES_MAX, ROLES_MAX, Residence, SECRETS_MAX};
use crate::codec::codec;
use crate::error::Error;
use crate::operation::Owner;
use crate::system::{Identity, TokenHash};

/// A person or a program that may use the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct User {
    /// Its name.
    pub name: String,
    /// Its sessions, scripts and budgets belong to this, whichever secret it uses.
    pub owner: Owner,
    /// When it was created. With the name, this is the salt of its passwords.
    pub created_ms: u64,
    /// The time from which on it is refused.
    pub expires_ms: Option<u64>,
    /// Whether it may do everything.
    pub is_admin: bool,
    /// A disabled user is refused, and keeps its settings.
    pub is_enabled: bool,
    /// Whether a client certificate with its name authenticates it.
    pub by_certificate: bool,
    /// Whether its logins through etcd's API expire without `--login-ttl`.
    pub has_expiring_logins: bool,
    /// Its tokens and passwords, the oldest first.
    pub secrets: Vec<Secret>,
    /// Its own grants.
    pub grants: Vec<KeyGrant>,
    /// The names of its roles.
    pub roles: Vec<String>,
    /// Rules for the commands of Redis, such as `+@read`, of which the last match decides. They mean nothing in other
    /// protocols, so these refuse such a user. None allows all commands.
    pub commands: Option<Vec<String>>,
    /// Its channels in Redis. With None, its grants cover the names of channels as they cover keys.
    pub channels: Option<Channels>,
    /// Its home, or how that follows from its grants.
    pub residence: Residence,
}

/// The channels that a user may publish on and subscribe to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Channels {
    /// The buckets that its connections may have selected for that.
    pub buckets: Buckets,
    /// Glob patterns.
    pub patterns: Vec<Bytes>,
}

/// A token, or a password. A password stands for the token that is derived from it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Secret {
    /// The hash of the token.
    pub hash: TokenHash,
    /// How a password leads to that token.
    pub kind: SecretKind,
    /// When it was added.
    pub created_ms: u64,
    /// The end of the rotation that replaces it.
    pub expires_ms: Option<u64>,
}

/// The input from which the token of a secret is derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SecretKind {
    /// The password. A random token has this kind, too, and no password leads to it.
    Plain,
    /// The SHA-256 of the password, which is all that Redis stores and exports.
    Sha256,
    /// Nothing, so any password is right. This is `nopass` in Redis.
    AnyPassword,
}

/// A named set of grants.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Role {
    /// Its name.
    pub name: String,
    /// Its grants.
    pub grants: Vec<KeyGrant>,
}

codec! {
    struct User {
        name, owner, created_ms, expires_ms, is_admin, is_enabled, by_certificate, has_expiring_logins, secrets, grants,
        roles, commands, channels, residence,
    }
}
codec! { struct Owner { 0 } }
codec! { struct Channels { buckets, patterns } }
codec! { struct Secret { hash, kind, created_ms, expires_ms } }
codec! { enum SecretKind { 0: Plain, 1: Sha256, 2: AnyPassword } }
codec! { struct Role { name, grants } }

/// How well a user keeps the cluster from being locked out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Administrator {
    /// It depends on the TLS settings of the nodes.
    WithCertificate,
    WithSecret,
}

impl Secret {
    /// Returns a number that names the secret, and is of no use for a login.
    pub fn id(&self) -> u64 {
        xxh3_64(&self.hash)
    }
}

impl From<&Identity> for User {
    fn from(identity: &Identity) -> User {
        let Identity { token, is_admin, created_ms, expires_ms, .. } = *identity;
        User {
            name: identity.name.clone(),
            owner: Owner::of(identity),
            created_ms,
            expires_ms,
            is_admin,
            is_enabled: true,
            by_certificate: token.is_none(),
            has_expiring_logins: false,
            secrets: Vec::from_iter(token.map(|hash| Secret {
                hash,
                kind: SecretKind::Plain,
                created_ms,
                expires_ms: None,
            })),
            grants: identity.grants.iter().cloned().map(KeyGrant::from).collect(),
            roles: Vec::new(),
            commands: None,
            channels: None,
            residence: Residence::ByGrants,
        }
    }
}

impl User {
    /// Returns a user without grants, which nothing authenticates yet.
    pub fn new(name: String, created_ms: u64) -> User {
        let identity =
            Identity { name, token: None, is_admin: false, grants: Vec::new(), created_ms, expires_ms: None };
        User { by_certificate: false, ..User::from(&identity) }
    }

    /// Returns the user as an identity, which lacks all rights that it could only overstate.
    pub fn identity(&self) -> Identity {
        let is_unrestricted = self.is_enabled && self.commands.is_none();
        let without_secret = (!self.by_certificate).then_some(TokenHash::default());
        Identity {
            name: self.name.clone(),
            token: self.secrets.last().map(|secret| secret.hash).or(without_secret),
            is_admin: self.is_admin && is_unrestricted,
            grants: if is_unrestricted {
                self.grants.iter().flat_map(|grant| grant.at_home(self.redis_home()).released()).collect()
            } else {
                Vec::new()
            },
            created_ms: self.created_ms,
            expires_ms: self.expires_ms,
        }
    }

    /// Returns the same user as an identity, which members before format 18 can store, if there is such a one.
    pub fn exact_identity(&self) -> Option<Identity> {
        let is_same = |identity: &Identity| User { owner: self.owner, ..User::from(identity) } == *self;
        Some(self.identity()).filter(|identity| is_same(identity) && identity.validate().is_ok())
    }

    /// Returns whether it can log in as an administrator with a secret, until somebody changes it.
    pub fn is_permanent_administrator(&self) -> bool {
        self.as_administrator() == Some(Administrator::WithSecret)
    }

    pub(super) fn as_administrator(&self) -> Option<Administrator> {
        if !self.is_admin || !self.is_enabled || self.expires_ms.is_some() {
            return None;
        }
        let has_secret = self.secrets.iter().any(|secret| secret.expires_ms.is_none());
        if has_secret {
            Some(Administrator::WithSecret)
        } else {
            self.by_certificate.then_some(Administrator::WithCertificate)
        }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        let name = &self.name;
        check_name_and_grants(name, &self.grants)?;
        check_count(name, "roles", self.roles.len(), ROLES_MAX)?;
        check_count(name, "tokens and passwords", self.secrets.len(), SECRETS_MAX)?;
        check_count(name, "rules for commands", self.commands.as_ref().map_or(0, Vec::len), KEY_GRANTS_MAX)?;
        check_count(name, "channels", self.channels.as_ref().map_or(0, |it| it.patterns.len()), KEY_GRANTS_MAX)?;
        self.roles.iter().try_for_each(|role| check_name_and_grants(role, &[]))?;
        if self.is_admin && self.secrets.iter().any(|secret| secret.kind == SecretKind::AnyPassword) {
            return Err(Error::invalid(format!("{name} accepts any password, so it cannot be an administrator")));
        }
        if self.owner <= Owner::ANONYMOUS || (self.is_admin && (self.commands.is_some() || self.channels.is_some())) {
            return Err(Error::invalid(format!("{name} cannot be both an administrator and restricted")));
        }
        Ok(())
    }
}

pub(super) fn check_name_and_grants(name: &str, grants: &[KeyGrant]) -> Result<(), Error> {
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        let start: String = name.chars().take(NAME_BYTES_MAX).collect();
        return Err(Error::invalid(format!(
            "invalid name {start:?}: use 1 to {NAME_BYTES_MAX} printable ASCII characters without spaces"
        )));
    }
    check_count(name, "grants", grants.len(), KEY_GRANTS_MAX)?;
    grants.iter().try_for_each(KeyGrant::validate).map_err(|why| Error::invalid(format!("invalid grant: {why}")))
}

pub(super) fn check_count(name: &str, what: &str, count: usize, max: usize) -> Result<(), Error> {
    if count > max { Err(Error::invalid(format!("{name} has {count} {what}; the maximum is {max}"))) } else { Ok(()) }
}
