//! etcd's calls for roles. A permission belongs to the keyspace of the call that has granted it.

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::system::Identities;
use drey_core::system::access::{Buckets, KeyGrant, Level, RecordName, Role, User};
use drey_etcd_api::{
    EmptyRequest, GrantPermissionRequest, HeaderResponse, KeyPermission, NameRequest, PermissionType, RoleRequest,
    RoleResponse, RolesResponse,
};
use drey_service::keyspace::Keyspace;

use super::{ROOT, change};
use crate::cluster::local_header;
use crate::errors::{
    EMPTY_ROLE, INVALID_MANAGEMENT, NO_PERMISSION, PERMISSION_NOT_GRANTED, ROLE_EXISTS, ROLE_NOT_FOUND, Served,
};
use crate::requests;

/// The lowest key, and the end of a range that has none.
const UNBOUNDED: Bytes = Bytes::from_static(&[0]);

fn existing(identities: &Identities, name: &str) -> Served<Role> {
    Ok(Role::clone(identities.role(name).ok_or(ROLE_NOT_FOUND)?))
}

fn grant_of(keyspace: Keyspace<'_>, permission: KeyPermission) -> Option<KeyGrant> {
    let level = match PermissionType::try_from(permission.perm_type).ok()? {
        PermissionType::Read => Level::Read,
        PermissionType::Write => Level::WriteOnly,
        PermissionType::Readwrite => Level::Write,
    };
    let keys = requests::range(permission.key, permission.range_end).ok().filter(|keys| keys.start != keys.end)?;
    let grant = KeyGrant { buckets: Buckets::Named(keyspace.name.to_string()), keys, level };
    Some(if grant.has_all_keys() { KeyGrant { keys: KeyRange::default(), ..grant } } else { grant })
}

fn permission_of(KeyGrant { keys, level, .. }: &KeyGrant) -> KeyPermission {
    let perm_type = match level {
        Level::Read => PermissionType::Read,
        Level::WriteOnly => PermissionType::Write,
        Level::Write | Level::Admin => PermissionType::Readwrite,
    };
    let range_end = if keys.only_key().is_some() { Bytes::new() } else { keys.end.clone().unwrap_or(UNBOUNDED) };
    KeyPermission { perm_type: perm_type.into(), key: keys.start.clone().unwrap_or(UNBOUNDED), range_end }
}

fn has_same_keys(one: &KeyGrant, other: &KeyGrant) -> bool {
    one.buckets == other.buckets && one.keys == other.keys
}

pub(crate) async fn add(keyspace: Keyspace<'_>, NameRequest { name, .. }: NameRequest) -> Served<HeaderResponse> {
    change(keyspace, &format!("create role {name}"), |identities, change| {
        if name.is_empty() {
            return Err(EMPTY_ROLE.into());
        }
        change.put(identities, Role { name: name.clone(), grants: Vec::new() });
        identities.role(&name).map_or(Ok(()), |_| Err(ROLE_EXISTS.into()))
    })
    .await
}

/// Each user may ask for the permissions of its own roles.
pub(crate) async fn get(keyspace: Keyspace<'_>, RoleRequest { role, .. }: RoleRequest) -> Served<RoleResponse> {
    let role = if keyspace.call.privileges().is_some_and(|own| own.user.roles.contains(&role)) {
        existing(keyspace.call.backend().access().identities(), &role)?
    } else {
        existing(keyspace.call.administration().await?.users(), &role)?
    };
    let grants = role.grants.iter().filter(|grant| grant.buckets.contains(keyspace.name.as_str()));
    let mut perm: Vec<_> = grants.map(permission_of).collect();
    perm.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(RoleResponse { header: local_header(keyspace).await?, perm })
}

pub(crate) async fn list(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<RolesResponse> {
    let administration = keyspace.call.administration().await?;
    let names = || administration.users().roles().map(|role| role.name.clone());
    let roles = drey_service::call::lists::reserved_list(keyspace.call, names, String::len).await?;
    Ok(RolesResponse { header: local_header(keyspace).await?, roles })
}

pub(crate) async fn delete(keyspace: Keyspace<'_>, RoleRequest { role, .. }: RoleRequest) -> Served<HeaderResponse> {
    change(keyspace, &format!("delete role {role}"), |identities, change| {
        if role == ROOT && !identities.is_empty() {
            return Err(INVALID_MANAGEMENT.into());
        }
        for holder in identities.users().filter(|user| role == ROOT && user.is_admin) {
            change.put(identities, User { is_admin: false, ..User::clone(holder) });
        }
        if change.remove(identities, RecordName::Role(role.clone())) { Ok(()) } else { Err(ROLE_NOT_FOUND.into()) }
    })
    .await
}

pub(crate) async fn grant(keyspace: Keyspace<'_>, request: GrantPermissionRequest) -> Served<HeaderResponse> {
    keyspace.call.may_be_administrator()?;
    let grant = grant_of(keyspace, request.perm.ok_or(NO_PERMISSION)?).ok_or(INVALID_MANAGEMENT)?;
    change(keyspace, &format!("change role {}: +{grant}", request.name), |identities, change| {
        let mut role = existing(identities, &request.name)?;
        role.grants.retain(|own| !has_same_keys(own, &grant));
        role.grants.push(grant.clone());
        change.put(identities, role);
        Ok(())
    })
    .await
}

pub(crate) async fn revoke(
    keyspace: Keyspace<'_>,
    RoleRequest { role, key, range_end }: RoleRequest,
) -> Served<HeaderResponse> {
    let grant = grant_of(keyspace, KeyPermission { perm_type: PermissionType::Readwrite.into(), key, range_end });
    let action = format!("change role {role}: -{}", grant.as_ref().map(ToString::to_string).unwrap_or_default());
    change(keyspace, &action, |identities, change| {
        let mut role = existing(identities, &role)?;
        let grant = grant.as_ref().ok_or(PERMISSION_NOT_GRANTED)?;
        role.grants.extract_if(.., |own| has_same_keys(own, grant)).last().ok_or(PERMISSION_NOT_GRANTED)?;
        change.put(identities, role);
        Ok(())
    })
    .await
}
