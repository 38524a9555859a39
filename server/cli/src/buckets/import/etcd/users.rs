//! Reads the users and roles of an etcd. Its API does not reveal the hashes of passwords.

use drey_client::proto::{ImportUserRequest, Role};
use drey_core::name::KeyRange;
use drey_core::system::access::{Buckets, KeyGrant, Level};
use drey_etcd_api::{
    EmptyRequest, KeyPermission, NameRequest, PermissionType, RoleRequest, RoleResponse, RolesResponse, UsersResponse,
};
use tonic::Status;

use super::copy::Copy;
use super::source::{ALL, Source};
use super::{Target, explain};
use crate::buckets::import::SourceArgs;
use crate::buckets::import::users::Found;
use crate::{Context, Failure};

const ROOT: &str = "root";
const NO_PASSWORDS: &str = "client certificates keep working, but etcd does not reveal passwords: set them with \
                            `drey token rotate NAME --password-file FILE`";

pub(in crate::buckets::import) async fn read(
    context: &Context,
    args: &SourceArgs,
    (url, has_tls): (&str, bool),
) -> Result<Found, Failure> {
    let source = Source::new(url, has_tls, args)?;
    let copy = Copy::new(&source, Target::new(context, args));
    list(&source, copy.target.bucket.name()).await.map_err(|status| explain(context, &copy, status.into()))
}

async fn list(source: &Source, bucket: &str) -> Result<Found, Status> {
    source.connect().await?;
    let mut found = Found { notes: vec![NO_PASSWORDS.to_owned()], ..Found::default() };
    let RolesResponse { roles, .. } = source.call("/etcdserverpb.Auth/RoleList", EmptyRequest {}).await?;
    for name in roles.into_iter().filter(|name| name != ROOT) {
        let request = RoleRequest { role: name.clone(), ..RoleRequest::default() };
        let RoleResponse { perm, .. } = source.call("/etcdserverpb.Auth/RoleGet", request).await?;
        found.roles.push(Role { name, grants: perm.into_iter().map(|it| grant_of(bucket, it).to_string()).collect() });
    }
    let UsersResponse { users, .. } = source.call("/etcdserverpb.Auth/UserList", EmptyRequest {}).await?;
    for name in users {
        let request = NameRequest { name: name.clone(), ..NameRequest::default() };
        let RolesResponse { mut roles, .. } = source.call("/etcdserverpb.Auth/UserGet", request).await?;
        // The cluster may have other tenants.
        let grants: Vec<_> = roles.extract_if(.., |role| role == ROOT).map(|_| format!("{bucket}:admin")).collect();
        found.notes.extend(
            grants.iter().map(|grant| format!("{name} gets `{grant}` for the role root, and cannot manage users")),
        );
        found.users.push(ImportUserRequest { name, roles, grants, ..ImportUserRequest::default() });
    }
    Ok(found)
}

fn grant_of(bucket: &str, permission: KeyPermission) -> KeyGrant {
    let level = match permission.perm_type() {
        PermissionType::Read => Level::Read,
        PermissionType::Write => Level::WriteOnly,
        PermissionType::Readwrite => Level::Write,
    };
    let keys = match permission.range_end {
        end if end.is_empty() => KeyRange::of_key(permission.key),
        end => KeyRange { start: Some(permission.key), end: (end != ALL).then_some(end) },
    };
    KeyGrant { buckets: Buckets::Named(bucket.to_owned()), keys, level }
}
