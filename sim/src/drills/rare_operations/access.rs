//! A drill on the records of users.

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::Write;
use drey_core::operation::{Command, Operation};
use drey_core::system::Identities;
use drey_core::system::access::{
    AccessChange, Buckets, KeyGrant, Level, NAME_BYTES_MAX, RECORD_BYTES_MAX, Record, Secret, SecretKind, User,
};

use crate::drills::client::{DrillClient, Stop, empty_range, ensure, prefix};
use crate::drills::members::read_members;

/// Invalid records are refused. The older description of an identity shows no rights that its user lacks.
pub(in crate::drills) fn users_and_roles(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let first = read(client)?;
    refusals(client, &first)?;
    let grant = |level| KeyGrant { buckets: Buckets::Databases, keys: KeyRange::default(), level };
    for (is_enabled, whole_grants) in [(true, 16), (false, 0)] {
        let changed = User { is_enabled, grants: vec![grant(Level::Read), grant(Level::WriteOnly)], ..user() };
        let change = put(&read(client)?, [changed.into()]);
        client.succeeds(change)?;
        let found = read(client)?.get(&name()).map(|identity| identity.grants.len());
        ensure("an identity overstates no rights of its user", found == Some(whole_grants), found)?;
    }
    Ok(())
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
    Ok(())
}

fn name() -> String {
    "drilled".to_owned()
}

fn user() -> User {
    User::new(name(), 1)
}

fn read(client: &mut DrillClient<'_>) -> Result<Identities, Stop> {
    Ok(read_members(client)?.identities().clone())
}

fn put(read: &Identities, records: impl IntoIterator<Item = Record>) -> Operation {
    let mut change = AccessChange::default();
    records.into_iter().for_each(|record| change.put(read, record));
    operation(change)
}

fn operation(change: AccessChange) -> Operation {
    let write = Write::ChangeAccess(change.into());
    Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write })
}
