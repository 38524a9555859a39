//! All users, roles and other records of access in a cluster. Copies share what they have in common.
//!
//! Until its first [`AccessChange`](super::AccessChange), a cluster has only identities, which the record of the
//! members holds in the form of `system::identities`. From then on, each [`Record`] has a key of its own in the store.

use std::sync::Arc;

use bytes::BufMut;
use imbl::{OrdMap, OrdSet};

use super::{GrantTime, Grantee, Issuer, Logouts, Record, RecordName, Role, Secret, User};
use crate::codec::{Codec, Cursor, DecodeError};
use crate::error::Error;
use crate::limits::IDENTITIES_BYTES_MAX;
use crate::system::revoked::RevokedNames;
use crate::system::{Identity, TokenHash};

/// All identities of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Identities {
    pub(super) is_enforced: bool,
    /// Whether each record has its own key in the store.
    pub(super) has_records: bool,
    /// The number of records, and their size.
    pub(super) count: usize,
    pub(super) bytes: usize,
    /// Each user with its released view.
    users: OrdMap<Arc<str>, (Arc<User>, Arc<Identity>)>,
    tokens: OrdSet<(TokenHash, Arc<str>)>,
    roles: OrdMap<Arc<str>, Arc<Role>>,
    revoked_certificates: OrdSet<Arc<str>>,
    issuers: OrdMap<Arc<str>, Arc<Issuer>>,
    admitted_nodes: OrdSet<Arc<str>>,
    bound_quotas: OrdSet<Arc<str>>,
    logouts: OrdMap<Arc<str>, Arc<Logouts>>,
    grant_times: OrdMap<Grantee, u64>,
    /// The names of former users. They are no records, and the store keeps them with the members.
    pub(in crate::system) revoked_names: Arc<RevokedNames>,
}

impl Identities {
    /// Whether none is in force, so that callers need no credentials. Users that were added through the APIs of etcd or
    /// Redis can exist before that.
    pub fn is_empty(&self) -> bool {
        !self.is_enforced
    }

    /// Returns all identities in the order of their names. They have only their own grants for whole buckets.
    pub fn iter(&self) -> impl Iterator<Item = &Identity> {
        self.users.values().map(|(_, identity)| &**identity)
    }

    /// Returns the identity with this name.
    pub fn get(&self, name: &str) -> Option<&Identity> {
        self.users.get(name).map(|(_, identity)| &**identity)
    }

    /// Returns the identity with this token.
    pub fn with_token(&self, token: &TokenHash) -> Option<&Identity> {
        self.get(&self.holder_of(token)?.0.name)
    }
}

impl Identities {
    /// Returns whether there is any record.
    pub fn has_any(&self) -> bool {
        self.count > 0
    }

    /// Returns whether there may be more than identities, which needs format 18.
    pub fn has_records(&self) -> bool {
        self.has_records
    }

    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values().map(|(user, _)| user)
    }

    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        self.users.get(name).map(|(user, _)| user)
    }

    /// Returns the user with a token, and that secret.
    pub fn holder_of(&self, token: &TokenHash) -> Option<(&Arc<User>, &Secret)> {
        let user = self.user(&self.tokens.get_next(&(*token, Arc::default()))?.1)?;
        Some((user, user.secrets.iter().find(|secret| secret.hash == *token)?))
    }

    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.roles.values()
    }

    pub fn role(&self, name: &str) -> Option<&Arc<Role>> {
        self.roles.get(name)
    }

    /// See [`Record::RevokedCertificate`].
    pub fn is_revoked(&self, certificate: &str) -> bool {
        self.revoked_certificates.contains(certificate)
    }

    pub fn issuers(&self) -> impl Iterator<Item = &Arc<Issuer>> {
        self.issuers.values()
    }

    pub fn issuer(&self, name: &str) -> Option<&Arc<Issuer>> {
        self.issuers.get(name)
    }

    pub fn has_issuers(&self) -> bool {
        !self.issuers.is_empty()
    }

    /// See [`Record::AdmittedNode`].
    pub fn is_admitted(&self, certificate_name: &str) -> bool {
        self.admitted_nodes.contains(certificate_name)
    }

    pub fn admitted_nodes(&self) -> impl Iterator<Item = &str> {
        self.admitted_nodes.iter().map(|name| &**name)
    }

    /// See [`Record::BoundQuota`].
    pub fn is_quota_bound(&self, bucket: &str) -> bool {
        self.bound_quotas.contains(bucket)
    }

    /// See [`Record::Logouts`].
    pub fn logouts_of(&self, user: &str) -> Option<&Arc<Logouts>> {
        self.logouts.get(user)
    }

    pub fn logouts(&self) -> impl ExactSizeIterator<Item = &Arc<Logouts>> {
        self.logouts.values()
    }

    pub(super) fn grant_time(&self, grantee: &Grantee) -> Option<u64> {
        self.grant_times.get(grantee).copied()
    }

    /// Returns all records. None depends on a later one.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let certificates = self.revoked_certificates.iter().map(|name| Record::RevokedCertificate(name.to_string()));
        let grant_time = |(grantee, at_ms): (&Grantee, &u64)| GrantTime { grantee: grantee.clone(), at_ms: *at_ms };
        certificates
            .chain(self.admitted_nodes.iter().map(|name| Record::AdmittedNode(name.to_string())))
            .chain(self.bound_quotas.iter().map(|bucket| Record::BoundQuota(bucket.to_string())))
            .chain(self.logouts().cloned().map(Record::Logouts))
            .chain(self.grant_times.iter().map(grant_time).map(Record::GrantTime))
            .chain(self.roles().cloned().map(Record::Role))
            .chain(self.issuers().cloned().map(Record::Issuer))
            .chain(self.users().cloned().map(Record::User))
    }

    pub fn record(&self, name: &RecordName) -> Option<Record> {
        match name {
            RecordName::User(name) => self.user(name).cloned().map(Record::User),
            RecordName::Role(name) => self.role(name).cloned().map(Record::Role),
            RecordName::RevokedCertificate(name) => {
                self.is_revoked(name).then(|| Record::RevokedCertificate(name.clone()))
            }
            RecordName::Issuer(name) => self.issuer(name).cloned().map(Record::Issuer),
            RecordName::AdmittedNode(name) => self.is_admitted(name).then(|| Record::AdmittedNode(name.clone())),
            RecordName::BoundQuota(bucket) => self.is_quota_bound(bucket).then(|| Record::BoundQuota(bucket.clone())),
            RecordName::Logouts(user) => self.logouts_of(user).cloned().map(Record::Logouts),
            RecordName::GrantTime(grantee) => {
                Some(Record::GrantTime(GrantTime { grantee: grantee.clone(), at_ms: self.grant_time(grantee)? }))
            }
        }
    }

    pub(in crate::system) fn insert(&mut self, record: Record) {
        self.remove(&record.name());
        self.count += 1;
        self.bytes += record.encoded_len();
        match record {
            Record::User(user) => {
                let name = Arc::<str>::from(user.name.as_str());
                self.tokens.extend(user.secrets.iter().map(|secret| (secret.hash, Arc::clone(&name))));
                let identity = Arc::new(user.identity());
                self.users.insert(name, (user, identity));
            }
            Record::Role(role) => drop(self.roles.insert(role.name.as_str().into(), role)),
            Record::RevokedCertificate(name) => drop(self.revoked_certificates.insert(name.into())),
            Record::Issuer(issuer) => drop(self.issuers.insert(issuer.name.as_str().into(), issuer)),
            Record::AdmittedNode(name) => drop(self.admitted_nodes.insert(name.into())),
            Record::BoundQuota(bucket) => drop(self.bound_quotas.insert(bucket.into())),
            Record::Logouts(logouts) => drop(self.logouts.insert(logouts.user.as_str().into(), logouts)),
            Record::GrantTime(time) => _ = self.grant_times.insert(time.grantee, time.at_ms),
        }
    }

    pub(super) fn remove(&mut self, name: &RecordName) -> Option<Record> {
        let record = self.record(name)?;
        self.count -= 1;
        self.bytes -= record.encoded_len();
        match &record {
            Record::User(user) => {
                let (name, _) = self.users.remove_with_key(user.name.as_str())?;
                user.secrets.iter().for_each(|secret| drop(self.tokens.remove(&(secret.hash, Arc::clone(&name)))));
            }
            Record::Role(role) => drop(self.roles.remove(role.name.as_str())),
            Record::RevokedCertificate(name) => drop(self.revoked_certificates.remove(name.as_str())),
            Record::Issuer(issuer) => drop(self.issuers.remove(issuer.name.as_str())),
            Record::AdmittedNode(name) => drop(self.admitted_nodes.remove(name.as_str())),
            Record::BoundQuota(bucket) => drop(self.bound_quotas.remove(bucket.as_str())),
            Record::Logouts(logouts) => drop(self.logouts.remove(logouts.user.as_str())),
            Record::GrantTime(time) => _ = self.grant_times.remove(&time.grantee),
        }
        Some(record)
    }

    /// Adds an identity. With `only_first`, does so only if there is none yet. Returns whether anything has changed.
    pub fn create(&mut self, identity: &Identity, only_first: bool) -> Result<bool, Error> {
        if only_first && self.is_enforced {
            return Ok(false);
        }
        match self.get(&identity.name) {
            // The request was repeated.
            Some(existing) if existing == identity => return Ok(false),
            Some(_) => return Err(Error::identity_exists(&identity.name)),
            None if !self.is_enforced && !identity.is_permanent_administrator() => {
                return Err(Error::no_administrator());
            }
            None => {}
        }
        let mut after = Identities { is_enforced: true, ..self.clone() };
        after.insert(User::from(identity).into());
        if !self.has_records && after.encoded_len() > IDENTITIES_BYTES_MAX {
            return Err(Error::QuotaExceeded(format!(
                "all identities together can have {IDENTITIES_BYTES_MAX} bytes: revoke those that are not needed"
            )));
        }
        after.check_room()?;
        *self = after;
        Ok(true)
    }

    /// Removes an identity. Returns whether anything has changed.
    pub fn revoke(&mut self, name: &str) -> Result<bool, Error> {
        let mut after = self.clone();
        if after.remove(&RecordName::User(name.to_owned())).is_none() {
            return Ok(false);
        }
        after.check_administrator(self)?;
        *self = after;
        Ok(true)
    }

    /// Appends the form that [`Identities::take`] reads. If there are records, [`Identities::take_records`] does.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if self.has_records {
            self.is_enforced.put(out);
            return self.records().collect::<Vec<_>>().put(out);
        }
        out.put_u16_le(self.users.len() as u16);
        self.iter().for_each(|identity| identity.encode(out));
    }

    /// Appends the names of former users, which an archive has behind the identities.
    pub fn encode_revoked_names(&self, out: &mut Vec<u8>) {
        self.revoked_names.put(out);
    }

    pub fn take_revoked_names(&mut self, input: &mut Cursor) -> Result<(), DecodeError> {
        self.revoked_names = Codec::take(input, 0)?;
        Ok(())
    }

    pub(in crate::system) fn encoded_len(&self) -> usize {
        2 + self.iter().map(Identity::encoded_len).sum::<usize>()
    }

    /// Returns the part that the store keeps with the members.
    pub(in crate::system) fn without_records(&self) -> Identities {
        let Identities { is_enforced, has_records, .. } = *self;
        if !has_records {
            return self.clone();
        }
        Identities { is_enforced, has_records, revoked_names: Arc::clone(&self.revoked_names), ..Identities::default() }
    }

    pub fn take(input: &mut Cursor) -> Result<Identities, DecodeError> {
        let count = usize::from(input.u16()?);
        let mut all = Identities { is_enforced: count > 0, ..Identities::default() };
        for _ in 0..count {
            all.insert(User::from(&Identity::take(input)?).into());
        }
        if all.count == count { Ok(all) } else { Err(DecodeError::Malformed("an identity that is there twice")) }
    }

    pub fn take_records(input: &mut Cursor) -> Result<Identities, DecodeError> {
        let mut all = Identities { is_enforced: input.bool()?, has_records: true, ..Identities::default() };
        for _ in 0..input.u32()? {
            all.insert(Record::take(input, 0)?);
            all.check_room().map_err(|_| DecodeError::Malformed("more users than there may be"))?;
        }
        Ok(all)
    }
}

impl Error {
    /// Returns the refusal of a new identity whose name is taken.
    pub fn identity_exists(name: &str) -> Error {
        Error::Refused(format!("{name} exists already: revoke it first, or choose another name"))
    }
}
