//! Requests that choose the home of a user, and the form in which replies show it.

use std::sync::Arc;

use drey_client::proto;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::system::Identities;
use drey_core::system::access::{Home, Privileges, Residence, User};

use crate::buckets;

/// The home that a request asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct HomeRequest<'a> {
    /// The bucket for the APIs of etcd and Consul.
    pub home: Option<&'a str>,
    /// The database 0. The empty name stands for the home.
    pub redis_home: Option<&'a str>,
}

fn checked(name: &str) -> Result<String, Error> {
    if name.is_empty() {
        return Err(Error::invalid("the name of the home is empty"));
    }
    Ok(buckets::unreserved(BucketName::new(name.to_owned())?)?.to_string())
}

impl HomeRequest<'_> {
    /// Returns whether it asks for no change.
    pub(super) fn is_empty(self) -> bool {
        self.home.is_none() && self.redis_home.is_none()
    }

    /// Returns the home that results from the request. A database 0 that was the `present` home moves with it.
    pub(super) fn applied_to(self, present: Option<Home>) -> Result<Option<Home>, Error> {
        let chosen = self.home.or(self.redis_home.filter(|name| !name.is_empty() && present.is_none()));
        let mut home = match (chosen.map(checked).transpose()?, present) {
            (Some(bucket), present) => {
                let moved = |Home { etcd, redis, .. }| redis.map(|it| if it == etcd { bucket.clone() } else { it });
                Home { redis: present.and_then(moved), etcd: bucket.clone(), consul: bucket }
            }
            (None, Some(present)) => present,
            (None, None) if self.redis_home.is_none() => return Ok(None),
            (None, None) => return Err(Error::invalid("it has no home yet that could be its database 0: name one")),
        };
        if let Some(name) = self.redis_home {
            if name.is_empty() && home.etcd != home.consul {
                return Err(Error::invalid("it has different buckets for etcd and Consul: name its database 0"));
            }
            let bucket = checked(if name.is_empty() { &home.etcd } else { name })?;
            home.redis = (bucket != BucketName::DEFAULT.as_str()).then_some(bucket);
        }
        Ok(Some(home))
    }

    /// Gives a user the home that the request asks for. `identities` are those before its change.
    pub(super) fn settle(self, user: &mut User, identities: &Identities) -> Result<(), Error> {
        if !self.is_empty()
            && let Some(home) = self.applied_to(home_after_change(user, identities))?
        {
            user.residence = Residence::Stored(home);
        }
        Ok(())
    }
}

/// Returns the home that a user will have once it replaces the one in `identities`.
pub(super) fn home_after_change(user: &User, identities: &Identities) -> Option<Home> {
    let after = Privileges::of(&Arc::new(user.clone()), identities);
    let former = identities.user(&user.name).map(|former| Privileges::of(former, identities));
    former.and_then(|former| after.home_to_keep(&former)).or_else(|| after.home())
}

pub(super) fn message(Home { etcd, consul, redis }: Home) -> proto::Home {
    proto::Home { etcd, consul, redis }
}
