//! The home of a user: the buckets that its clients of etcd, Consul and Redis use, since those name no bucket.
//!
//! A user without a stored home has the one that its grants imply. The state machine stores that home before any change
//! of a grant or a role would alter it, so only an explicit request moves a user.

use super::{Privileges, User};
use crate::codec::codec;

/// The bucket of etcd's clients that have no other.
pub const ETCD_BUCKET: &str = "etcd";
/// The bucket of Consul's clients that have no other.
pub const CONSUL_BUCKET: &str = "consul";

/// The bucket of a user for each protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Home {
    /// The keyspace of its calls of etcd's API.
    pub etcd: String,
    /// The bucket of its calls of Consul's API.
    pub consul: String,
    /// Its database 0 in Redis, which is then the only database that its grants for `@redis` cover.
    pub redis: Option<String>,
}

/// What the record of a user says about its home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Residence {
    /// Its grants imply the home.
    #[default]
    ByGrants,
    /// Its grants imply the home, and this bucket counts as the first that they name. Only format 18 writes this.
    FirstGrant(String),
    /// The home is stored.
    Stored(Home),
}

codec! { struct Home { etcd, consul, redis } }
// The first two have the bytes of the optional text that format 18 has in this place.
codec! { enum Residence { 0: ByGrants, 1: FirstGrant(bucket), 2: Stored(home) } }

impl User {
    /// Returns its home, if that is stored.
    pub fn stored_home(&self) -> Option<&Home> {
        if let Residence::Stored(home) = &self.residence { Some(home) } else { None }
    }

    /// Returns its database 0 in Redis, if it has its own.
    pub fn redis_home(&self) -> Option<&str> {
        self.stored_home()?.redis.as_deref()
    }
}

impl Privileges {
    /// Returns the keyspace of its calls of etcd's API.
    pub fn etcd_bucket(&self) -> &str {
        self.place_in_etcd().unwrap_or(ETCD_BUCKET)
    }

    /// Returns the bucket of its calls of Consul's API.
    pub fn consul_bucket(&self) -> &str {
        self.place_in_consul().unwrap_or(CONSUL_BUCKET)
    }

    /// Returns its home. A user has none while it can use no bucket through the APIs of etcd and Consul.
    pub fn home(&self) -> Option<Home> {
        self.place_in_etcd().or(self.place_in_consul())?;
        Some(Home {
            etcd: self.etcd_bucket().to_owned(),
            consul: self.consul_bucket().to_owned(),
            redis: self.user.redis_home().map(str::to_owned),
        })
    }

    /// Returns the home that must be stored with a user whose privileges were `former`, or None if the change moves it
    /// nowhere.
    pub fn home_to_keep(&self, former: &Privileges) -> Option<Home> {
        let stays = |before: Option<&str>, after| before.is_none() || before == after;
        let is_unmoved = stays(former.place_in_etcd(), self.place_in_etcd())
            && stays(former.place_in_consul(), self.place_in_consul())
            && former.user.stored_home().is_none();
        if is_unmoved || self.user.stored_home().is_some() {
            return None;
        }
        Some(Home {
            etcd: former.place_in_etcd().unwrap_or(self.etcd_bucket()).to_owned(),
            consul: former.place_in_consul().unwrap_or(self.consul_bucket()).to_owned(),
            redis: former.user.redis_home().map(str::to_owned),
        })
    }

    fn place_in_etcd(&self) -> Option<&str> {
        self.user.stored_home().map(|home| home.etcd.as_str()).or_else(|| self.implied_place(ETCD_BUCKET))
    }

    fn place_in_consul(&self) -> Option<&str> {
        self.user.stored_home().map(|home| home.consul.as_str()).or_else(|| self.implied_place(CONSUL_BUCKET))
    }

    /// Returns the usual bucket of a protocol if a grant names it, and otherwise the first bucket that a grant names. A
    /// user that has only wildcards is in the usual bucket, if it may use that.
    fn implied_place(&self, usual: &'static str) -> Option<&str> {
        self.named_buckets().min_by_key(|name| *name != usual).or_else(|| self.uses(usual).then_some(usual))
    }

    /// Returns the buckets that its grants name without a wildcard.
    pub(super) fn named_buckets(&self) -> impl Iterator<Item = &str> {
        let names = || self.grants().filter_map(|grant| grant.buckets.only_name());
        let first = if let Residence::FirstGrant(first) = &self.user.residence { Some(first.as_str()) } else { None };
        first.filter(|first| names().any(|name| name == *first)).into_iter().chain(names())
    }
}
