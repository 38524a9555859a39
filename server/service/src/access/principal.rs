//! A user who has authenticated, as one connection sees it until the users change.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use drey_core::Error;
use drey_core::operation::Operation;
use drey_core::system::Permission;
use drey_core::system::access::{BucketRights, Privileges, Secret, User};
use drey_node::{AccessRules, runtime};

use drey_core::printable::printable;

/// The precision of the last use. All threads share its place, so they should seldom write it.
const USE_PRECISION_MS: u64 = 1_000;
/// A denial names the user's grants up to this length.
const GRANTS_CHARS_MAX: usize = 300;

#[derive(Debug)]
pub(super) struct Principal {
    pub privileges: Arc<Privileges>,
    /// The end of the user, its secret or its session, whichever comes first.
    expires_ms: Option<u64>,
    /// When its secret or its issuer's token was made. 0 for a certificate.
    pub issued_ms: u64,
    last_use_ms: Arc<AtomicU64>,
    /// Its rights in the bucket that it has used last.
    last_bucket: RefCell<Option<(String, Arc<BucketRights>)>>,
}

impl Principal {
    /// Without a secret, a certificate has authenticated the user.
    pub(super) fn new(
        rules: &AccessRules,
        user: &Arc<User>,
        secret: Option<&Secret>,
        session_end_ms: Option<u64>,
    ) -> Principal {
        Principal {
            privileges: Privileges::of(user, rules.identities()).into(),
            expires_ms: [user.expires_ms, secret.and_then(|it| it.expires_ms), session_end_ms]
                .into_iter()
                .flatten()
                .min(),
            issued_ms: secret.map_or(0, |secret| secret.created_ms),
            last_use_ms: rules.last_uses().place(secret.map_or(user.owner.number(), Secret::id)),
            last_bucket: RefCell::default(),
        }
    }

    /// Returns the holder of an issuer's token. The cluster does not store such a user, nor when it was last seen.
    pub(super) fn of_issuer(rules: &AccessRules, user: &Arc<User>, issued_ms: u64) -> Principal {
        Principal {
            privileges: Privileges::of(user, rules.identities()).into(),
            expires_ms: user.expires_ms,
            issued_ms,
            last_use_ms: Arc::default(),
            last_bucket: RefCell::default(),
        }
    }

    pub(super) fn user(&self) -> &User {
        &self.privileges.user
    }

    pub(super) fn is_expired(&self) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= runtime::now().wall_ms)
    }

    pub(super) fn note_use(&self) {
        let now_ms = runtime::now().wall_ms;
        if self.last_use_ms.load(Relaxed).abs_diff(now_ms) >= USE_PRECISION_MS {
            self.last_use_ms.store(now_ms, Relaxed);
        }
    }

    /// Returns its rights in a bucket, unless all its grants are for whole buckets.
    pub(super) fn restrictions(&self, bucket: &str) -> Option<Arc<BucketRights>> {
        self.privileges.is_restricted().then(|| self.rights_in(bucket))
    }

    fn rights_in(&self, bucket: &str) -> Arc<BucketRights> {
        match &mut *self.last_bucket.borrow_mut() {
            Some((name, rights)) if name == bucket => Arc::clone(rights),
            last => Arc::clone(&last.insert((bucket.to_owned(), self.privileges.in_bucket(bucket).into())).1),
        }
    }

    /// Fails unless the user has a permission for all of a bucket, or else for the keys of the operation.
    pub(super) fn check(
        &self,
        permission: Permission,
        bucket: &str,
        operation: Option<&Operation>,
    ) -> Result<(), Error> {
        let allows = |operation: &Operation| {
            let is_for_readers = matches!(operation, Operation::Write(it) if it.write.concerns_only_a_lease());
            (self.privileges.is_restricted() || is_for_readers) && self.rights_in(bucket).allows(operation)
        };
        if self.privileges.may(permission, bucket) || operation.is_some_and(allows) {
            return Ok(());
        }
        let name = &self.user().name;
        let mut why = format!("{name} has no grant `{bucket}:{}`, which this needs", permission.name());
        if self.privileges.is_restricted() && self.privileges.uses(bucket) {
            let grants: Vec<_> =
                self.privileges.grants_in(bucket).take(GRANTS_CHARS_MAX / 10).map(ToString::to_string).collect();
            why =
                format!("this is outside of the grants of {name}: {}", printable(&grants.join(", "), GRANTS_CHARS_MAX));
        }
        Err(Error::PermissionDenied(why))
    }
}
