//! The calls for roles, which are named sets of grants.

use drey_client::proto::{self, DeleteRoleRequest, ListRolesRequest, SetRoleRequest};
use drey_service::Call;
use drey_service::access::roles;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answer::Json;
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Lists the roles.
    ListRoles: GET "/v1/roles" => list;
    /// Creates a role.
    CreateRole: POST "/v1/roles" => create;
    /// Changes the grants of a role, also on the open connections of its users.
    UpdateRole: PATCH "/v1/roles/{name}" => update;
    /// Deletes a role, and takes it from all users.
    DeleteRole: DELETE "/v1/roles/{name}" => delete;
}

/// A named set of grants.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Role {
    name: String,
    /// Such as `app-*:write` or `config/payments/*:read`.
    grants: Vec<String>,
}

impl From<proto::Role> for Role {
    fn from(proto::Role { name, grants }: proto::Role) -> Role {
        Role { name, grants }
    }
}

/// All roles.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RoleList {
    roles: Vec<Role>,
}

pub(crate) async fn list(call: &Call, _: Input<()>) -> Result<Json<RoleList>, Refusal> {
    Ok(Json(RoleList {
        roles: roles::list(call, ListRolesRequest {}).await?.roles.into_iter().map(Role::from).collect(),
    }))
}

pub(crate) async fn create(call: &Call, input: Input<(), (), (), JsonBody<Role>>) -> Result<Json<Role>, Refusal> {
    let JsonBody(Role { name, grants }) = input.body;
    let request = SetRoleRequest { name, create: true, add_grants: grants, remove_grants: Vec::new() };
    Ok(Json(roles::set(call, request).await?.into()))
}

/// The parameters in the path of a role.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct RolePath {
    /// The name of the role.
    name: String,
}

/// Changes of a role, which take effect together.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RoleChange {
    add_grants: Vec<String>,
    /// The call fails if the role lacks one of these.
    remove_grants: Vec<String>,
}

pub(crate) async fn update(
    call: &Call,
    input: Input<RolePath, (), (), JsonBody<RoleChange>>,
) -> Result<Json<Role>, Refusal> {
    let JsonBody(RoleChange { add_grants, remove_grants }) = input.body;
    let request = SetRoleRequest { name: input.path.name, create: false, add_grants, remove_grants };
    Ok(Json(roles::set(call, request).await?.into()))
}

/// The result of deleting a role.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct DeletedRole {
    /// Whether the role existed.
    existed: bool,
}

pub(crate) async fn delete(call: &Call, input: Input<RolePath>) -> Result<Json<DeletedRole>, Refusal> {
    Ok(Json(DeletedRole { existed: roles::delete(call, DeleteRoleRequest { name: input.path.name }).await?.existed }))
}
