//! A drill on users, roles and revoked certificates.

use drey_core::internal;
use drey_core::internal::access::{
    AccessChange, Buckets, KeyGrant, Level, NAME_BYTES_MAX, Privileges, RECORD_BYTES_MAX, Record, RecordName, Role,
    Secret, SecretKind, User,
};
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Command, Operation};
use drey_core::system::Identities;

use crate::drills::client::{DrillClient, Stop, broken, empty_range, ensure, prefix};
use crate::drills::members::read_members;

/// A change takes effect once, and only on the records that its author has read.
pub(in crate::drills) fn users_and_roles(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let first = read(client)?;
    refusals(client, &first)?;
    let holder = User { roles: vec![name()], ..user() };
    client.fails("a user has only roles that exist", put(&first, [holder.clone().into()]), "not_found")?;
    let revoked = Record::RevokedCertificate(name());
    let creation = put(&first, [role(&["old"]), holder.clone().into(), revoked]);
    client.succeeds(creation.clone())?;
    let created = read(client)?;
    ensure("a certificate is revoked", created.is_revoked(&name()), &created)?;
    client.succeeds(creation)?;
    client.fails("an outdated change is refused", put(&first, [role(&["lost"])]), "condition_failed")?;
    ensure("repeated and refused changes have no effect", read(client)? == created, &created)?;

    client.succeeds(put(&created, [role(&["all*", "new", "old"])]))?;
    let reordered = read(client)?;
    let privileges = Privileges::of(reordered.user(&name()).ok_or_else(|| broken("a user stays", name()))?, &reordered);
    ensure("a user keeps its keyspace", privileges.named_buckets().next() == Some("old"), &reordered)?;

    let grant = |level| KeyGrant { buckets: Buckets::Databases, keys: KeyRange::default(), level };
    for (is_enabled, whole_grants) in [(true, 16), (false, 0)] {
        let changed = User { is_enabled, grants: vec![grant(Level::Read), grant(Level::WriteOnly)], ..holder.clone() };
        let change = put(&read(client)?, [changed.into()]);
        client.succeeds(change)?;
        let found = read(client)?.get(&name()).map(|identity| identity.grants.len());
        ensure("an identity overstates no rights of its user", found == Some(whole_grants), found)?;
    }

    let left = remove(client, RecordName::Role(name()))?;
    ensure("users lose a removed role", left.user(&name()).is_some_and(|user| user.roles.is_empty()), left)?;
    remove(client, RecordName::RevokedCertificate(name()))?;
    let left = remove(client, RecordName::User(name()))?;
    ensure("only the other records are left", left.records().eq(first.records()), &left)
}

fn refusals(client: &mut DrillClient<'_>, read: &Identities) -> Result<(), Stop> {
    let granted = |keys, level| User { grants: vec![KeyGrant { buckets: Buckets::Databases, keys, level }], ..user() };
    let with_rule = |bytes| User { commands: Some(vec!["+".repeat(bytes)]), ..user() };
    let any_password = Secret { hash: [2; 32], kind: SecretKind::AnyPassword, created_ms: 1, expires_ms: None };
    let users = [
        User::new("a b".to_owned(), 1),
        User { is_admin: true, secrets: vec![any_password], ..user() },
        User { is_admin: true, ..with_rule(1) },
        with_rule(RECORD_BYTES_MAX),
        granted(empty_range(), Level::Read),
        granted(prefix("k"), Level::Admin),
    ];
    let others = [
        vec![Record::RevokedCertificate("f".repeat(5 * NAME_BYTES_MAX))],
        vec![with_rule(RECORD_BYTES_MAX / 2).into(); 5],
    ];
    for records in users.into_iter().map(|user| vec![user.into()]).chain(others) {
        client.fails("an invalid record is refused", put(read, records), "invalid_argument")?;
    }
    if read.is_empty() {
        let mut change = AccessChange::default();
        change.enforces = true;
        client.fails("authentication needs an administrator", operation(change), "refused")?;
    }
    Ok(())
}

/// The user, the role and the certificate share it, and must still be separate records.
fn name() -> String {
    "drilled".to_owned()
}

fn user() -> User {
    User::new(name(), 1)
}

fn role(buckets: &[&str]) -> Record {
    let grant =
        |name: &&str| KeyGrant { buckets: Buckets::Named((*name).to_owned()), keys: prefix("k"), level: Level::Write };
    Role { name: name(), grants: buckets.iter().map(grant).collect() }.into()
}

fn read(client: &mut DrillClient<'_>) -> Result<Identities, Stop> {
    Ok(read_members(client)?.identities().clone())
}

fn put(read: &Identities, records: impl IntoIterator<Item = Record>) -> Operation {
    let mut change = AccessChange::default();
    records.into_iter().for_each(|record| change.put(read, record));
    operation(change)
}

/// Removes a record, and returns the others.
fn remove(client: &mut DrillClient<'_>, name: RecordName) -> Result<Identities, Stop> {
    let mut change = AccessChange::default();
    ensure("a record exists until it is removed", change.remove(&read(client)?, name.clone()), name)?;
    client.succeeds(operation(change))?;
    read(client)
}

fn operation(change: AccessChange) -> Operation {
    let write = internal::Write::ChangeAccess(change.into()).into();
    Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write })
}
