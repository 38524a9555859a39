//! The times at which users, roles and issuers last gained rights. A watch does not show a caller what was replaced or
//! deleted before that time, unless an operator has chosen to keep a history.

use super::{AccessChange, Record, RecordName, User};
use crate::codec::codec;
use crate::system::Identities;

/// Something that has grants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)]
pub enum Grantee {
    User(String),
    Role(String),
    Issuer(String),
}

/// The time at which a grantee last gained rights. A grantee that has only its first rights needs none.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct GrantTime {
    /// The user, the role or the issuer.
    pub grantee: Grantee,
    /// The time, by the clock of the node that received the call.
    pub at_ms: u64,
}

codec! { enum Grantee { 0: User(name), 1: Role(name), 2: Issuer(name) } }
codec! { struct GrantTime { grantee, at_ms } }

impl Grantee {
    fn of(record: &RecordName) -> Option<Grantee> {
        match record {
            RecordName::User(name) => Some(Grantee::User(name.clone())),
            RecordName::Role(name) => Some(Grantee::Role(name.clone())),
            RecordName::Issuer(name) => Some(Grantee::Issuer(name.clone())),
            RecordName::RevokedCertificate(_)
            | RecordName::AdmittedNode(_)
            | RecordName::BoundQuota(_)
            | RecordName::Logouts(_)
            | RecordName::GrantTime(_) => None,
        }
    }
}

fn has_more<T: PartialEq>(after: &[T], before: &[T]) -> bool {
    after.iter().any(|item| !before.contains(item))
}

/// Returns whether a new record may let somebody read what the former one did not.
fn gains_rights(former: &Record, new: &Record, now_ms: u64) -> bool {
    match (former, new) {
        (Record::User(former), Record::User(new)) => {
            let has_expired = |user: &User| user.expires_ms.is_some_and(|at_ms| at_ms <= now_ms);
            has_more(&new.grants, &former.grants)
                || (has_expired(former) && !has_expired(new))
                || has_more(&new.roles, &former.roles)
                || (new.is_enabled && !former.is_enabled)
                || (new.commands.is_none() && former.commands.is_some())
                || new.redis_home() != former.redis_home()
        }
        (Record::Role(former), Record::Role(new)) => has_more(&new.grants, &former.grants),
        (Record::Issuer(former), Record::Issuer(new)) => {
            has_more(&new.rules, &former.rules) || new.url != former.url || new.audience != former.audience
        }
        _ => false,
    }
}

impl AccessChange {
    /// Adds the time of each grantee that gains rights by this change, and removes that of each one that it removes.
    pub fn note_grant_times(&mut self, read: &Identities, now_ms: u64) {
        let edits: Vec<_> = self.edits().map(|(name, _, record)| (name.clone(), record.cloned())).collect();
        for (name, new) in edits {
            let Some(grantee) = Grantee::of(&name) else { continue };
            match (read.record(&name), new) {
                (Some(former), Some(new)) if gains_rights(&former, &new, now_ms) => {
                    self.put(read, Record::GrantTime(GrantTime { grantee, at_ms: now_ms }));
                }
                (_, None) => _ = self.remove(read, RecordName::GrantTime(grantee)),
                (_, Some(_)) => {}
            }
        }
    }

    /// Adds a record of an archive. The rights of a grantee begin now, whenever its former cluster gave them.
    pub fn put_restored(&mut self, read: &Identities, record: Record, now_ms: u64) {
        if let Some(grantee) = Grantee::of(&record.name()) {
            self.put(read, Record::GrantTime(GrantTime { grantee, at_ms: now_ms }));
        }
        self.put(read, record);
    }
}

impl Identities {
    /// Returns the time since which a user has had its present grants. A user of an issuer is not stored, and has the
    /// issuer's name before a colon.
    pub fn granted_ms(&self, user: &User) -> u64 {
        let issuer = user.name.split_once(':').map(|(issuer, _)| Grantee::Issuer(issuer.to_owned()));
        let roles = user.roles.iter().cloned().map(Grantee::Role);
        let grantees = roles.chain(issuer).chain([Grantee::User(user.name.clone())]);
        grantees.filter_map(|grantee| self.grant_time(&grantee)).fold(user.created_ms, u64::max)
    }
}
