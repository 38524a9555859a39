//! The system group: the members of the cluster, the users and roles, and the settings of the backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use drey_types::codec::Codec;
use drey_types::error::Error;
use drey_types::format::{FORMAT_WITH_HOMES, FORMAT_WITH_READ_REPLICAS};
use drey_types::limits::{MEMBERS_MAX, REMOVED_MEMBERS_MAX};
use drey_types::operation::Reply;
use drey_types::placement::all_groups;
use drey_types::system::Destination;
use drey_types::system::access::{AccessChange, Home, Issuer, KeyGrant, Record, RecordName, Residence, User};
use drey_types::system::{BackupChange, BackupSetting, Identity, Member, SystemWrite, Vote};
use drey_types::{GroupId, Incarnation, NodeId, Version};
use xxhash_rust::xxh3::xxh3_64;

use super::{Expected, Model};
use crate::refusal::{Why, require};
use crate::state::{Answer, Cluster};

/// Identities do not reach their limit on bytes with fewer records than this.
const MANY_RECORDS: usize = 20;

/// The names that the backups of random clients can have. A change only has their hashes.
pub(crate) const FORMER_USERS: [&str; 2] = ["former-1", "former-2"];

/// The member that the reply names if the write concerns none.
pub(super) const NO_MEMBER: NodeId = NodeId(0);

impl Model {
    /// Applies a change, which takes a version if it has changed anything.
    pub(super) fn change_cluster(
        &mut self,
        answer: &Answer,
        change: impl FnOnce(&mut Cluster, BTreeSet<GroupId>) -> Result<NodeId, Why>,
    ) -> Result<Expected, Why> {
        let cluster = self.state.cluster.as_mut().ok_or(Why::OtherGroup)?;
        let before = cluster.changes;
        let id = change(cluster, all_groups(self.groups).collect())?;
        require(cluster.records.len() < MANY_RECORDS || !matches!(answer, Err(Error::QuotaExceeded(_))), Why::TooMany)?;
        if cluster.changes != before {
            self.take_version();
        }
        Ok(Expected::Members(id))
    }

    pub(super) fn change_access(&mut self, change: &AccessChange, answer: &Answer) -> Result<Reply, Why> {
        let mut applied = false;
        self.change_cluster(answer, |cluster, _| {
            cluster.change_access(change).map(|it| applied = it).and(Ok(NO_MEMBER))
        })?;
        if let Some(restored) = change.restored_names()
            && self.state.cluster.as_ref().is_some_and(|cluster| cluster.is_enforced)
        {
            self.user_names.extend(FORMER_USERS.into_iter().filter(|name| restored.contains(name)));
        }
        let changes = self.state.cluster.as_ref().map_or(0, |cluster| cluster.changes);
        Ok(Reply::Put { applied, version: Version(changes), previous: None })
    }
}

/// How sure it is that a user can still administer the cluster: 2 with a secret that does not expire, 1 with
/// a certificate, and 0 if it is no lasting administrator.
fn standing(user: &User) -> u8 {
    match user.is_admin && user.is_enabled && user.expires_ms.is_none() {
        true if user.secrets.iter().any(|secret| secret.expires_ms.is_none()) => 2,
        true if user.by_certificate => 1,
        _ => 0,
    }
}

impl Cluster {
    pub(super) fn write(&mut self, write: &SystemWrite, groups: BTreeSet<GroupId>) -> Result<NodeId, Why> {
        let before = self.clone();
        let id = match write {
            SystemWrite::Join { name, address, incarnation, never_votes } => {
                let id = self.join(name, address, *incarnation)?;
                if *never_votes && self.members[&id].vote == Vote::Waits {
                    self.members[&id].vote = Vote::Never;
                    self.changes += 1;
                }
                return Ok(id);
            }
            // These two were planned for the members after this number of changes, and are void after others.
            SystemWrite::GiveVote { member, changes } => {
                let waiting =
                    self.members.get_mut(member).filter(|it| it.vote == Vote::Waits && *changes == before.changes);
                waiting.into_iter().for_each(|waiting| waiting.vote = Vote::Has);
                *member
            }
            SystemWrite::RaiseFormat { format, changes } => {
                if *changes == self.changes {
                    self.format = self.format.max(*format);
                }
                NO_MEMBER
            }
            SystemWrite::Move { member, address } => {
                self.members.get_mut(member).into_iter().for_each(|moved| moved.address.clone_from(address));
                *member
            }
            SystemWrite::Leave { member } => self.leave(*member, groups).and(Ok(*member))?,
            SystemWrite::Left { member, group } => {
                self.left(*member, *group);
                *member
            }
            SystemWrite::CreateIdentity { identity, only_first } => {
                self.create(identity, *only_first).and(Ok(NO_MEMBER))?
            }
            SystemWrite::RevokeIdentity { name } => {
                self.records.remove(&RecordName::User(name.clone()));
                self.check_administrator(&before).and(Ok(NO_MEMBER))?
            }
        };
        self.changes += u64::from(*self != before);
        Ok(id)
    }

    /// A join can be repeated. A data directory belongs to one member, and never returns after its removal.
    fn join(&mut self, name: &str, address: &str, incarnation: Option<Incarnation>) -> Result<NodeId, Why> {
        let is_same = |member: &Member| member.name == name && member.address == address && member.leaving.is_none();
        if let Some(member) = self.members.values().find(|it| incarnation.is_some() && it.incarnation == incarnation) {
            return require(is_same(member), Why::Conflict).and(Ok(member.id));
        }
        require(incarnation.is_none_or(|incarnation| !self.removed.contains(&incarnation)), Why::Conflict)?;
        // An operator can add a member before its node starts.
        if let Some(member) = self.members.values().find(|it| it.name == name || it.address == address).cloned() {
            require(is_same(&member) && member.expected, Why::Conflict)?;
            let id = member.id;
            if incarnation.is_some() {
                self.members.insert(id, Member { incarnation, expected: false, ..member });
                self.changes += 1;
            }
            return Ok(id);
        }
        require(self.members.len() < MEMBERS_MAX, Why::TooMany)?;
        let id = NodeId(self.next_id);
        let member = Member {
            id,
            name: name.to_owned(),
            address: address.to_owned(),
            incarnation,
            expected: incarnation.is_none(),
            leaving: None,
            vote: if self.format >= FORMAT_WITH_READ_REPLICAS { Vote::Waits } else { Vote::Has },
        };
        self.members.insert(id, member);
        self.next_id += 1;
        self.changes += 1;
        Ok(id)
    }

    /// A member that leaves stays listed until each group has removed it. The last one cannot leave.
    fn leave(&mut self, id: NodeId, groups: BTreeSet<GroupId>) -> Result<(), Why> {
        require(id.0 < self.next_id, Why::NotFound)?;
        let another_stays = self.members.values().any(|member| member.id != id && member.leaving.is_none());
        if let Some(member) = self.members.get_mut(&id).filter(|member| member.leaving.is_none()) {
            require(another_stays, Why::Conflict)?;
            member.leaving = Some(groups);
        }
        Ok(())
    }

    fn left(&mut self, id: NodeId, group: GroupId) {
        let Some(groups) = self.members.get_mut(&id).and_then(|member| member.leaving.as_mut()) else { return };
        groups.remove(&group);
        if groups.is_empty() {
            self.regions.remove(&id);
            self.keys.remove(&id);
            self.removed.extend(self.members.remove(&id).and_then(|member| member.incarnation));
            self.removed = self.removed.skip(self.removed.len().saturating_sub(REMOVED_MEMBERS_MAX));
        }
    }

    pub(crate) fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.records.values().filter_map(|record| if let Record::User(user) = record { Some(user) } else { None })
    }

    /// The first identity makes clients authenticate, so it must be an administrator that lasts.
    fn create(&mut self, identity: &Identity, only_first: bool) -> Result<(), Why> {
        if only_first && self.is_enforced {
            return Ok(());
        }
        if let Some(existing) = self.users().find(|user| user.name == identity.name) {
            return require(existing.identity() == *identity, Why::Conflict);
        }
        let user = User::from(identity);
        require(self.is_enforced || standing(&user) == 2, Why::LastAdministrator)?;
        self.is_enforced = true;
        self.records.insert(RecordName::User(user.name.clone()), user.into());
        Ok(())
    }

    /// No change may leave the cluster with a less certain administrator than it had.
    fn check_administrator(&self, before: &Cluster) -> Result<(), Why> {
        let best = |cluster: &Cluster| cluster.users().map(|user| standing(user)).max().unwrap_or(0);
        let needed = if before.is_enforced { best(before) } else { 1 };
        require(!self.is_enforced || best(self) >= needed, Why::LastAdministrator)
    }

    /// Replaces users and roles, if none has changed since the client read it. Returns whether it has
    /// written a record or restored names.
    fn change_access(&mut self, change: &AccessChange) -> Result<bool, Why> {
        let before = self.clone();
        let is_done = change.edits().all(|(name, _, record)| before.records.get(name) == record);
        if is_done && (self.is_enforced || !change.enforces) && change.restored_names().is_none() {
            return Ok(false);
        }
        let hash = |name| before.records.get(name).map(|record| xxh3_64(&record.to_bytes()));
        require(change.edits().all(|(name, former, _)| hash(name) == former), Why::Outdated)?;
        self.is_enforced |= change.enforces;
        for (name, _, record) in change.edits() {
            self.replace_record(name, record.cloned())?;
        }
        for former in before.users() {
            let Some(user) = self.users().find(|user| user.name == former.name).cloned() else { continue };
            let residence = self.residence_after_change(&user, &before, former);
            self.records.insert(RecordName::User(user.name.clone()), User { residence, ..User::clone(&user) }.into());
        }
        self.check_administrator(&before)?;
        self.changes += 1;
        Ok(change.edits().next().is_some() || change.restored_names().is_some())
    }

    fn replace_record(&mut self, name: &RecordName, record: Option<Record>) -> Result<(), Why> {
        let has_role = |role: &String| self.records.contains_key(&RecordName::Role(role.clone()));
        if let Some(Record::User(user)) = &record {
            require(user.roles.iter().all(has_role), Why::NotFound)?;
        }
        if let Some(Record::Issuer(issuer)) = &record {
            require(issuer.roles().all(has_role), Why::NotFound)?;
        }
        match (record, self.records.remove(name)) {
            (Some(record), _) => _ = self.records.insert(name.clone(), record),
            // Nobody keeps a role that is removed.
            (None, Some(Record::Role(role))) => {
                for user in self.clone().users() {
                    let roles = user.roles.iter().filter(|other| **other != role.name).cloned().collect();
                    self.records
                        .insert(RecordName::User(user.name.clone()), User { roles, ..User::clone(user) }.into());
                }
                for record in self.records.clone().values() {
                    let Record::Issuer(issuer) = record else { continue };
                    let mut issuer = Issuer::clone(issuer);
                    issuer.rules.iter_mut().for_each(|rule| rule.roles.retain(|other| *other != role.name));
                    self.records.insert(record.name(), issuer.into());
                }
            }
            (None, _) => {}
        }
        Ok(())
    }

    /// No change of a grant or a role moves a user. Before homes were stored, only the first bucket kept its place.
    fn residence_after_change(&self, user: &User, before: &Cluster, former: &User) -> Residence {
        if self.format < FORMAT_WITH_HOMES {
            let named = self.named_buckets(user);
            return match before.named_buckets(former).first() {
                Some(first) if named.contains(first) && named[0] != *first => Residence::FirstGrant(first.clone()),
                _ => user.residence.clone(),
            };
        }
        match (&user.residence, &former.residence) {
            (Residence::Stored(_), _) => return user.residence.clone(),
            (_, Residence::Stored(_)) => return former.residence.clone(),
            _ => {}
        }
        let places = ["etcd", "consul"].map(|usual| (before.place(former, usual), self.place(user, usual), usual));
        if places.iter().all(|(old, new, _)| old.is_none() || old == new) {
            return user.residence.clone();
        }
        let [etcd, consul] = places.map(|(old, new, usual)| old.or(new).unwrap_or(usual.to_owned()));
        Residence::Stored(Home { etcd, consul, redis: None })
    }

    /// Returns the bucket that the grants of a user imply for the protocol with this usual bucket, if they imply any.
    fn place(&self, user: &User, usual: &str) -> Option<String> {
        let named = self.named_buckets(user);
        let may_use_usual = user.is_admin || self.grants(user).iter().any(|grant| grant.buckets.contains(usual));
        if named.iter().any(|name| name == usual) || (named.is_empty() && may_use_usual) {
            return Some(usual.to_owned());
        }
        named.first().cloned()
    }

    fn grants(&self, user: &User) -> Vec<KeyGrant> {
        let roles = user.roles.iter().filter_map(|role| self.records.get(&RecordName::Role(role.clone())));
        let of_roles = roles.flat_map(|record| if let Record::Role(role) = record { &role.grants[..] } else { &[] });
        user.grants.iter().chain(of_roles).cloned().collect()
    }

    /// Returns the buckets that the grants of a user and its roles name exactly.
    fn named_buckets(&self, user: &User) -> Vec<String> {
        let grants = self.grants(user);
        let mut names: Vec<String> = grants.iter().filter_map(|it| it.buckets.only_name()).map(str::to_owned).collect();
        names.sort_by_key(|name| user.residence != Residence::FirstGrant(name.clone()));
        names
    }

    /// A verification says nothing about another place.
    pub(super) fn set_backup(&mut self, setting: &BackupSetting) -> NodeId {
        if self.backup.as_ref().is_some_and(|last| last.place != setting.place) {
            self.forget_verifications();
        }
        self.changes += u64::from(self.backup.replace(setting.clone()).as_ref() != Some(setting));
        NO_MEMBER
    }

    fn forget_verifications(&mut self) {
        self.backup_state.verified_ms = None;
        self.backup_state.verification_failure = None;
    }

    pub(super) fn change_backup(&mut self, change: &BackupChange) -> NodeId {
        let current = self.backup.clone().filter(|setting| !setting.place.is_empty()).map(|setting| {
            Destination { setting, interval_ms: self.backup_state.interval_ms, fork: self.backup_state.fork }.hash()
        });
        let state = &mut self.backup_state;
        match change {
            BackupChange::IntervalMs(interval_ms) => state.interval_ms = *interval_ms,
            BackupChange::Fork { from, to } if *from == state.fork => {
                state.fork = *to;
                self.forget_verifications();
            }
            BackupChange::Verified { destination, at_ms, failure } if Some(*destination) == current => {
                if failure.is_none() {
                    state.verified_ms = Some(*at_ms);
                }
                state.verification_failure.clone_from(failure);
            }
            BackupChange::Fork { .. } | BackupChange::Verified { .. } => return NO_MEMBER,
        }
        self.changes += 1;
        NO_MEMBER
    }
}
