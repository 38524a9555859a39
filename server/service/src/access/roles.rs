//! drey's own calls on roles.

use drey_client::proto::{
    self, DeleteRoleRequest, DeleteRoleResponse, ListRolesRequest, ListRolesResponse, SetRoleRequest,
};
use drey_core::Error;
use drey_core::system::access::{KEY_GRANTS_MAX, KeyGrant, NAME_BYTES_MAX, RecordName, Role};

use crate::Call;
use crate::call::lists::reserved_list;
use drey_core::printable::printable;

/// Removes grants, and then adds others. A mistyped removal must not pass for a revocation.
pub(super) fn edit_grants(grants: &mut Vec<KeyGrant>, added: &[String], removed: &[String]) -> Result<(), Error> {
    if added.len().max(removed.len()) > KEY_GRANTS_MAX {
        return Err(Error::invalid(format!("too many grants: the maximum is {KEY_GRANTS_MAX}")));
    }
    let mut texts: Vec<String> = grants.iter().map(ToString::to_string).collect();
    for text in removed {
        let text = if texts.contains(text) { text.clone() } else { text.parse::<KeyGrant>()?.to_string() };
        if !texts.contains(&text) {
            return Err(Error::NotFound(format!("it has no grant {} of its own", printable(&text, NAME_BYTES_MAX))));
        }
        while let Some(at) = texts.iter().position(|own| *own == text) {
            texts.remove(at);
            grants.remove(at);
        }
    }
    for text in added {
        let grant = text.parse()?;
        if !grants.contains(&grant) {
            grants.push(grant);
        }
    }
    Ok(())
}

/// Lists changes for the audit log.
pub(super) fn describe_edits(added: &[String], removed: &[String]) -> String {
    removed.iter().flat_map(|it| [" -", it]).chain(added.iter().flat_map(|it| [" +", it])).collect()
}

fn describe(role: &Role) -> proto::Role {
    proto::Role { name: role.name.clone(), grants: role.grants.iter().map(ToString::to_string).collect() }
}

/// `Cluster.SetRole`.
pub async fn set(call: &Call, request: SetRoleRequest) -> Result<proto::Role, Error> {
    let SetRoleRequest { name, create, add_grants, remove_grants } = &request;
    let administration = call.administration().await?;
    let action = format!(
        "{} role {name}:{}",
        if *create { "create" } else { "change" },
        describe_edits(add_grants, remove_grants)
    );
    let changed = administration.change_access(&action, async |identities, change| {
        let mut role = match identities.role(name) {
            Some(_) if *create => return Err(Error::Refused(format!("the role {name} exists already"))),
            Some(role) => Role::clone(role),
            None if *create => Role { name: name.clone(), grants: Vec::new() },
            None => return Err(Error::NotFound(format!("there is no role {:?}", printable(name, NAME_BYTES_MAX)))),
        };
        edit_grants(&mut role.grants, add_grants, remove_grants)?;
        change.put(identities, role.clone());
        Ok(describe(&role))
    });
    changed.await
}

/// `Cluster.ListRoles`.
pub async fn list(call: &Call, _: ListRolesRequest) -> Result<ListRolesResponse, Error> {
    let administration = call.administration().await?;
    let roles = || administration.users().roles().map(|role| describe(role));
    Ok(ListRolesResponse { roles: reserved_list(call, roles, prost::Message::encoded_len).await? })
}

/// `Cluster.DeleteRole`.
pub async fn delete(call: &Call, DeleteRoleRequest { name }: DeleteRoleRequest) -> Result<DeleteRoleResponse, Error> {
    let administration = call.administration().await?;
    let action = format!("delete role {name}");
    let changed = administration.change_access(&action, async |identities, change| {
        Ok(DeleteRoleResponse { existed: change.remove(identities, RecordName::Role(name.clone())) })
    });
    changed.await
}
