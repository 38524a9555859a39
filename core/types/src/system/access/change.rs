//! The write that changes users, roles and the other records of access.
//!
//! It replaces whole records, on the condition that they are still as its author has read them. So the rules of etcd
//! and Redis stay outside of the state machine, and the write can be repeated.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::users::check_name_and_grants;
use super::{
    GrantTime, Grantee, Issuer, Logouts, NAME_BYTES_MAX, Privileges, RECORD_BYTES_MAX, RECORDS_BYTES_MAX, RECORDS_MAX,
    Residence, Role, User,
};
use crate::codec::{Codec, Trailing, codec};
use crate::error::Error;
use crate::format::{FORMAT_WITH_FORKS, FORMAT_WITH_HOMES, FORMAT_WITH_LOGOUTS};
use crate::system::revoked::RevokedNames;
use crate::system::{Identities, Identity, Members, TokenHash};

/// A write has room for the largest record while it is below this size.
const FULL_BYTES: usize = 64 << 10;

/// What the system group stores under one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// A user.
    User(Arc<User>),
    /// A role.
    Role(Arc<Role>),
    /// A client certificate that is refused: its serial number in hexadecimal, a space, and its name.
    RevokedCertificate(String),
    /// An identity provider.
    Issuer(Arc<Issuer>),
    /// The name of a certificate that has the rights of a member.
    AdmittedNode(String),
    /// A bucket whose maximum size only an administrator of the cluster can change.
    BoundQuota(String),
    /// The sessions that a user has logged out of.
    Logouts(Arc<Logouts>),
    /// The time at which a user, a role or an issuer last gained rights.
    GrantTime(GrantTime),
}

/// The key of a [`Record`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)]
pub enum RecordName {
    User(String),
    Role(String),
    RevokedCertificate(String),
    Issuer(String),
    AdmittedNode(String),
    BoundQuota(String),
    Logouts(String),
    GrantTime(Grantee),
}

/// Changes of some records, which take effect together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AccessChange {
    edits: Vec<Edit>,
    /// Whether callers need credentials from now on. Nothing takes that back.
    pub enforces: bool,
    names: Trailing<FormerNames>,
}

/// What a change adds to the revoked names, beside the names of the users that it removes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct FormerNames {
    /// The removed users that no certificate has ever authenticated. Their names need not be remembered for ever.
    without_certificates: Vec<String>,
    /// The names that a backup has.
    restored: RevokedNames,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Edit {
    name: RecordName,
    /// The hash of the record that its author has read.
    former: Option<u64>,
    record: Option<Record>,
}

codec! {
    enum Record {
        0: User(user), 1: Role(role), 2: RevokedCertificate(name), 3: Issuer(issuer), 4: AdmittedNode(name),
        5: BoundQuota(bucket), 6: Logouts(logouts), 7: GrantTime(time),
    }
}
codec! {
    enum RecordName {
        0: User(name), 1: Role(name), 2: RevokedCertificate(name), 3: Issuer(name), 4: AdmittedNode(name),
        5: BoundQuota(bucket), 6: Logouts(user), 7: GrantTime(grantee),
    }
}
codec! { struct AccessChange { edits, enforces, names } }
codec! { struct FormerNames { without_certificates, restored } }
codec! { struct Edit { name, former, record } }

impl From<User> for Record {
    fn from(user: User) -> Record {
        Record::User(user.into())
    }
}

impl From<Role> for Record {
    fn from(role: Role) -> Record {
        Record::Role(role.into())
    }
}

impl From<Issuer> for Record {
    fn from(issuer: Issuer) -> Record {
        Record::Issuer(issuer.into())
    }
}

impl Record {
    /// Returns its key.
    pub fn name(&self) -> RecordName {
        match self {
            Record::User(user) => RecordName::User(user.name.clone()),
            Record::Role(role) => RecordName::Role(role.name.clone()),
            Record::RevokedCertificate(name) => RecordName::RevokedCertificate(name.clone()),
            Record::Issuer(issuer) => RecordName::Issuer(issuer.name.clone()),
            Record::AdmittedNode(name) => RecordName::AdmittedNode(name.clone()),
            Record::BoundQuota(bucket) => RecordName::BoundQuota(bucket.clone()),
            Record::Logouts(logouts) => RecordName::Logouts(logouts.user.clone()),
            Record::GrantTime(time) => RecordName::GrantTime(time.grantee.clone()),
        }
    }

    /// Checks its limits.
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            Record::User(user) => user.validate()?,
            Record::Role(role) => check_name_and_grants(&role.name, &role.grants)?,
            Record::Issuer(issuer) => issuer.validate()?,
            Record::Logouts(logouts) => logouts.validate()?,
            Record::RevokedCertificate(name) | Record::AdmittedNode(name) if name.len() > 4 * NAME_BYTES_MAX => {
                return Err(Error::invalid("the name or the serial number of the certificate is too long"));
            }
            Record::RevokedCertificate(_) | Record::AdmittedNode(_) | Record::BoundQuota(_) | Record::GrantTime(_) => {}
        }
        // The home is added after this check, and the stored record must pass it again at each start.
        let home_bytes = if let Record::User(user) = self { user.residence.encoded_len() } else { 0 };
        match self.encoded_len() - home_bytes {
            ..=RECORD_BYTES_MAX => Ok(()),
            bytes => Err(Error::invalid(format!("the rules have {bytes} bytes; the maximum is {RECORD_BYTES_MAX}"))),
        }
    }
}

fn hash_in(identities: &Identities, name: &RecordName) -> Option<u64> {
    identities.record(name).map(|record| xxh3_64(&record.to_bytes()))
}

impl AccessChange {
    /// Adds or replaces a record. `read` is the state that it was computed from.
    pub fn put(&mut self, read: &Identities, record: impl Into<Record>) {
        let record = record.into();
        let name = record.name();
        self.edits.push(Edit { former: hash_in(read, &name), name, record: Some(record) });
    }

    /// Removes a record, and returns whether it exists. The users of a role lose it.
    pub fn remove(&mut self, read: &Identities, name: RecordName) -> bool {
        let former = hash_in(read, &name);
        self.edits.extend(former.is_some().then_some(Edit { name, former, record: None }));
        former.is_some()
    }

    /// Returns the names of the users that it creates.
    pub fn new_users(&self) -> impl Iterator<Item = &str> {
        self.edits.iter().filter_map(|edit| match &edit.record {
            Some(Record::User(user)) if edit.former.is_none() => Some(user.name.as_str()),
            _ => None,
        })
    }

    /// Returns the names of the users that it removes.
    pub fn removed_users(&self) -> impl Iterator<Item = &str> {
        self.edits.iter().filter_map(|edit| match (&edit.name, &edit.record) {
            (RecordName::User(name), None) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Says that no certificate has ever authenticated a user that it removes.
    pub fn note_without_certificate(&mut self, user: String) {
        self.names.0.get_or_insert_default().without_certificates.push(user);
    }

    /// Returns the changes that give a cluster the revoked names of a backup. The users of the backup count as revoked,
    /// too, unless they will exist in that cluster.
    pub fn of_revoked_names(archived: &Identities, will_exist: impl Fn(&User) -> bool) -> Vec<AccessChange> {
        let mut names = RevokedNames::clone(&archived.revoked_names);
        for user in archived.users() {
            if will_exist(user) {
                names.remove(&user.name);
            } else {
                names.insert(&remembered(user));
            }
        }
        let change = |restored| AccessChange {
            names: Trailing(Some(FormerNames { restored, ..FormerNames::default() })),
            ..AccessChange::default()
        };
        names.parts().map(change).collect()
    }

    /// Returns the names that it takes from a backup.
    pub fn restored_names(&self) -> Option<&RevokedNames> {
        self.names.0.as_ref().map(|names| &names.restored).filter(|restored| !restored.is_empty())
    }

    /// Returns the format that the cluster needs for it.
    pub fn format(&self) -> u16 {
        let of_edit = |edit: &Edit| match (&edit.name, &edit.record) {
            (RecordName::User(_), Some(Record::User(user))) if user.stored_home().is_some() => FORMAT_WITH_HOMES,
            (RecordName::User(_) | RecordName::Role(_) | RecordName::RevokedCertificate(_), _) => FORMAT_WITH_FORKS,
            (RecordName::Issuer(_) | RecordName::AdmittedNode(_) | RecordName::BoundQuota(_), _) => FORMAT_WITH_HOMES,
            (RecordName::Logouts(_) | RecordName::GrantTime(_), _) => FORMAT_WITH_LOGOUTS,
        };
        let of_names = if self.names.0.is_some() { FORMAT_WITH_HOMES } else { FORMAT_WITH_FORKS };
        self.edits.iter().map(of_edit).fold(of_names, u16::max)
    }

    /// Returns whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.edits.is_empty() && !self.enforces && self.restored_names().is_none()
    }

    /// Returns whether further records need another write.
    pub fn is_full(&self) -> bool {
        self.encoded_len() >= FULL_BYTES
    }

    /// Returns the name of each record, the hash that it must have, and its new content.
    pub fn edits(&self) -> impl Iterator<Item = (&RecordName, Option<u64>, Option<&Record>)> {
        self.edits.iter().map(|edit| (&edit.name, edit.former, edit.record.as_ref()))
    }

    pub fn validate(&self) -> Result<(), Error> {
        self.edits.iter().flat_map(|edit| &edit.record).try_for_each(Record::validate)?;
        let is_misnamed = |edit: &Edit| edit.record.as_ref().is_some_and(|record| record.name() != edit.name);
        if self.encoded_len() > 2 * FULL_BYTES + RECORD_BYTES_MAX || self.edits.iter().any(is_misnamed) {
            return Err(Error::invalid("too many users and roles are changed at once"));
        }
        Ok(())
    }
}

impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "change {} users, roles and certificates", self.edits.len())
    }
}

impl Members {
    /// Returns the records to store again. After an error, the members must be dropped.
    pub fn change_access(&mut self, change: &AccessChange) -> Result<Vec<RecordName>, Error> {
        let before = self.identities.clone();
        let is_done = change.edits.iter().all(|edit| before.record(&edit.name) == edit.record);
        if is_done && (before.is_enforced || !change.enforces) && change.restored_names().is_none() {
            return Ok(Vec::new());
        }
        if change.edits.iter().any(|edit| hash_in(&before, &edit.name) != edit.former) {
            return Err(Error::ConditionFailed);
        }
        // The first such write moves all identities out of the record of the members.
        let mut changed = if before.has_records { Vec::new() } else { before.records().map(|it| it.name()).collect() };
        self.identities.has_records = true;
        self.identities.is_enforced |= change.enforces;
        let without_certificates: BTreeSet<&String> =
            change.names.0.iter().flat_map(|names| &names.without_certificates).collect();
        for edit in &change.edits {
            self.apply_edit(edit, &without_certificates, &mut changed)?;
        }
        if let Some(restored) = change.restored_names() {
            Arc::make_mut(&mut self.identities.revoked_names).merge(restored)?;
        }
        self.keep_homes(&before, change, &mut changed);
        self.identities.check_room()?;
        let is_admin = |edit: &Edit| matches!(before.record(&edit.name), Some(Record::User(user)) if user.is_admin);
        if !before.is_enforced || change.edits.iter().any(is_admin) {
            self.identities.check_administrator(&before)?;
        }
        self.changes += 1;
        changed.sort_unstable();
        changed.dedup();
        Ok(changed)
    }

    /// A change of grants must not move running clients to another bucket.
    fn keep_homes(&mut self, before: &Identities, change: &AccessChange, changed: &mut Vec<RecordName>) {
        let affected = change.edits.iter().flat_map(|edit| match &edit.name {
            RecordName::User(name) => Vec::from_iter(before.user(name)),
            RecordName::Role(name) if edit.former.is_some() => {
                before.users().filter(|it| it.roles.contains(name)).collect()
            }
            _ => Vec::new(),
        });
        for former in affected {
            let Some(user) = self.identities.user(&former.name) else { continue };
            let after = Privileges::of(user, &self.identities);
            let former = Privileges::of(former, before);
            let residence = if self.format >= FORMAT_WITH_HOMES {
                after.home_to_keep(&former).map(Residence::Stored)
            } else {
                let first = former.named_buckets().next();
                let is_displaced = after.named_buckets().position(|name| Some(name) == first) > Some(0);
                if is_displaced { first.map(|first| Residence::FirstGrant(first.to_owned())) } else { None }
            };
            if let Some(residence) = residence {
                changed.push(RecordName::User(user.name.clone()));
                self.identities.insert(User { residence, ..User::clone(user) }.into());
            }
        }
    }

    fn apply_edit(
        &mut self,
        Edit { name, record, .. }: &Edit,
        without_certificates: &BTreeSet<&String>,
        changed: &mut Vec<RecordName>,
    ) -> Result<(), Error> {
        match (self.identities.remove(name), record) {
            (_, Some(Record::User(user))) => {
                self.identities.check_roles(&user.roles)?;
                self.identities.revoked_names.check_room(&remembered(user), &self.identities)?;
            }
            (_, Some(Record::Issuer(issuer))) => self.identities.check_roles(issuer.roles())?,
            (Some(Record::User(user)), None) if without_certificates.contains(&user.name) => {
                self.identities.remember(&Identity { token: Some(TokenHash::default()), ..user.identity() });
            }
            (Some(Record::User(user)), None) => self.identities.remember(&remembered(&user)),
            (Some(Record::Role(role)), None) => {
                for holder in self.identities.clone().users().filter(|user| user.roles.contains(&role.name)) {
                    let mut holder = User::clone(holder);
                    holder.roles.retain(|other| *other != role.name);
                    changed.push(RecordName::User(holder.name.clone()));
                    self.identities.insert(holder.into());
                }
                for issuer in self.identities.clone().issuers().filter(|it| it.roles().any(|own| *own == role.name)) {
                    let mut issuer = Issuer::clone(issuer);
                    issuer.rules.iter_mut().for_each(|rule| rule.roles.retain(|other| *other != role.name));
                    changed.push(RecordName::Issuer(issuer.name.clone()));
                    self.identities.insert(issuer.into());
                }
            }
            _ => {}
        }
        // The keys of its grants would keep their whole entry in memory.
        let copy = record.as_ref().map(|record| Record::from_bytes(record.to_bytes()).expect("it was just encoded"));
        copy.into_iter().for_each(|record| self.identities.insert(record));
        changed.push(name.clone());
        Ok(())
    }
}

/// Returns a user as the revoked names see it. They never forget a name that a certificate could use.
pub(in crate::system) fn remembered(user: &User) -> Identity {
    let identity = user.identity();
    Identity { token: if user.by_certificate { None } else { identity.token }, ..identity }
}

impl Identities {
    fn check_roles<'a>(&self, roles: impl IntoIterator<Item = &'a String>) -> Result<(), Error> {
        let missing = roles.into_iter().find(|role| self.role(role).is_none());
        missing.map_or(Ok(()), |missing| Err(Error::NotFound(format!("there is no role {missing}"))))
    }

    pub(super) fn check_room(&self) -> Result<(), Error> {
        if self.count <= RECORDS_MAX && self.bytes <= RECORDS_BYTES_MAX {
            return Ok(());
        }
        Err(Error::QuotaExceeded(format!(
            "a cluster holds {RECORDS_MAX} users, roles and revoked certificates, with {RECORDS_BYTES_MAX} bytes \
             together: remove those that are not needed"
        )))
    }

    /// Fails if a change would lock the administrators out.
    pub(super) fn check_administrator(&self, before: &Identities) -> Result<(), Error> {
        let best = |all: &Identities| all.users().filter_map(|user| user.as_administrator()).max();
        if !self.is_enforced || best(self).is_some_and(|now| !before.is_enforced || Some(now) >= best(before)) {
            return Ok(());
        }
        match before.users().max_by_key(|user| user.as_administrator()) {
            Some(last) if before.is_enforced => Err(Error::Refused(format!(
                "{} is the last administrator with a token that does not expire: create another one first",
                last.name
            ))),
            _ => Err(Error::no_administrator()),
        }
    }
}

impl Error {
    /// Returns the refusal to require credentials in a cluster without an administrator.
    pub fn no_administrator() -> Error {
        Error::Refused(
            "the first one must be an administrator with a token that does not expire, since from then on nobody else \
             can create others"
                .to_owned(),
        )
    }
}
