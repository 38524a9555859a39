//! What a user may do, through its own grants and those of its roles.

use std::sync::Arc;

use bytes::Bytes;

use super::{KeyGrant, KeySet, Level, Role, User};
use crate::codec::{Codec, codec};
use crate::name::KeyRange;
use crate::system::{Identities, Permission};

/// A user with its roles, at one moment.
#[derive(Clone, Debug)]
pub struct Privileges {
    /// The user.
    pub user: Arc<User>,
    roles: Vec<Arc<Role>>,
    is_restricted: bool,
}

/// What a user may do in one bucket. A task carries this to its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketRights {
    /// The name of the user.
    pub user: String,
    /// The keys that it may read.
    pub read: KeySet,
    /// The keys that it may write.
    pub write: KeySet,
    /// The keys for which one grant allows both. Redis requires that for a command that does both.
    pub read_and_write: KeySet,
    /// See [`User::commands`].
    pub commands: Option<Vec<String>>,
    /// See [`User::channels`].
    pub channels: Option<Vec<Bytes>>,
}

codec! { struct BucketRights { user, read, write, read_and_write, commands, channels } }

impl Privileges {
    /// Resolves the roles of a user.
    pub fn of(user: &Arc<User>, identities: &Identities) -> Privileges {
        let roles = user.roles.iter().filter_map(|name| identities.role(name).cloned()).collect();
        let mut privileges = Privileges { user: Arc::clone(user), roles, is_restricted: false };
        if let Some(home) = user.redis_home() {
            privileges.confine_databases(home);
        }
        let has_narrow_grant = privileges.grants().any(|grant| grant.whole_permission().is_none());
        privileges.is_restricted =
            !user.is_admin && (has_narrow_grant || user.commands.is_some() || user.channels.is_some());
        privileges
    }

    /// Lets the grants and the channels for all databases of Redis cover only the user's own one.
    fn confine_databases(&mut self, home: &str) {
        let confined = |grants: &[KeyGrant]| grants.iter().map(|grant| grant.at_home(Some(home))).collect();
        let user = Arc::make_mut(&mut self.user);
        user.grants = confined(&user.grants);
        if let Some(channels) = &mut user.channels {
            channels.buckets = channels.buckets.at_home(Some(home));
        }
        for role in &mut self.roles {
            *role = Role { name: role.name.clone(), grants: confined(&role.grants) }.into();
        }
    }

    /// Returns all grants.
    pub fn grants(&self) -> impl Iterator<Item = &KeyGrant> {
        self.user.grants.iter().chain(self.roles.iter().flat_map(|role| &role.grants))
    }

    /// Returns the grants for a bucket.
    pub fn grants_in(&self, bucket: &str) -> impl Iterator<Item = &KeyGrant> {
        self.grants().filter(move |grant| grant.buckets.contains(bucket))
    }

    /// Returns whether a check needs more than [`Privileges::may`].
    pub fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    /// Returns whether one grant gives a permission for all of a bucket.
    pub fn may(&self, permission: Permission, bucket: &str) -> bool {
        self.user.is_admin || self.grants_in(bucket).any(|grant| grant.whole_permission() >= Some(permission))
    }

    /// Returns whether it may use any key of a bucket.
    pub fn uses(&self, bucket: &str) -> bool {
        self.user.is_admin || self.grants_in(bucket).next().is_some()
    }

    /// Merges the grants for a bucket.
    pub fn in_bucket(&self, bucket: &str) -> BucketRights {
        let keys = |allows: fn(Level) -> bool| {
            let granted = self.grants_in(bucket).filter(|grant| allows(grant.level)).map(|grant| grant.keys.clone());
            granted.chain(self.user.is_admin.then(KeyRange::default)).collect()
        };
        let channels = self.user.channels.as_ref();
        BucketRights {
            user: self.user.name.clone(),
            read: keys(Level::reads),
            write: keys(Level::writes),
            read_and_write: keys(|level| level.reads() && level.writes()),
            commands: self.user.commands.clone(),
            channels: channels.map(|it| if it.buckets.contains(bucket) { it.patterns.clone() } else { Vec::new() }),
        }
    }
}

impl BucketRights {
    /// Returns whether it may use any key.
    pub fn has_keys(&self) -> bool {
        !self.read.is_empty() || !self.write.is_empty()
    }

    /// Returns whether it may learn that a key exists, and its type and size. Writes reveal these anyway.
    pub fn knows(&self, key: &[u8]) -> bool {
        self.read.contains(key) || self.write.contains(key)
    }

    /// Returns its bytes.
    pub fn encode(&self) -> Bytes {
        self.to_bytes()
    }

    /// Reads what [`BucketRights::encode`] has written.
    pub fn decode(bytes: Bytes) -> Option<BucketRights> {
        BucketRights::from_bytes(bytes).ok()
    }
}
