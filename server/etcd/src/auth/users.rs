//! etcd's calls for users.

use drey_core::Error;
use drey_core::system::Identities;
use drey_core::system::access::{RecordName, User};
use drey_etcd_api::{
    EmptyRequest, GrantRoleRequest, HeaderResponse, NameRequest, PasswordRequest, RolesResponse, UserAddRequest,
    UsersResponse,
};
use drey_service::access::users::{add_roles, new_etcd_user};
use drey_service::keyspace::Keyspace;

use super::{ROOT, change};
use crate::cluster::local_header;
use crate::errors::{
    EMPTY_USER, INVALID_MANAGEMENT, ROLE_NOT_FOUND, ROLE_NOT_GRANTED, Served, USER_EXISTS, USER_NOT_FOUND,
};

fn existing(identities: &Identities, name: &str) -> Served<User> {
    Ok(User::clone(identities.user(name).ok_or(USER_NOT_FOUND)?))
}

fn refuse_hash(password: &str, hash: &str) -> Result<(), Error> {
    if password.is_empty() && !hash.is_empty() {
        Err(Error::invalid("send the password instead of its bcrypt hash"))
    } else {
        Ok(())
    }
}

pub(crate) async fn add(keyspace: Keyspace<'_>, request: UserAddRequest) -> Served<HeaderResponse> {
    let UserAddRequest { name, password, options, hashed_password } = request;
    let administration = keyspace.call.administration().await?;
    if name.is_empty() {
        return Err(EMPTY_USER.into());
    }
    refuse_hash(&password, &hashed_password)?;
    let mut user = new_etcd_user(name);
    // etcd's clients do not log in with an empty password.
    if !password.is_empty() && !options.is_some_and(|options| options.no_password) {
        administration.add_token(&mut user, Some(&password)).await?;
    }
    change(keyspace, &format!("create identity {}", user.name), |identities, change| {
        change.put(identities, user.clone());
        identities.user(&user.name).map_or(Ok(()), |_| Err(USER_EXISTS.into()))
    })
    .await
}

/// Each user may ask for its own roles.
pub(crate) async fn get(keyspace: Keyspace<'_>, request: NameRequest) -> Served<RolesResponse> {
    let mut user = match keyspace.call.privileges().filter(|own| own.user.name == request.name) {
        Some(own) => User::clone(&own.user),
        None => existing(keyspace.call.administration().await?.users(), &request.name)?,
    };
    if user.is_admin {
        add_roles(&mut user, &[ROOT.to_owned()]);
    }
    Ok(RolesResponse { header: local_header(keyspace).await?, roles: user.roles })
}

pub(crate) async fn list(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<UsersResponse> {
    let administration = keyspace.call.administration().await?;
    let names = || administration.users().users().map(|user| user.name.clone());
    let users = drey_service::call::lists::reserved_list(keyspace.call, names, String::len).await?;
    Ok(UsersResponse { header: local_header(keyspace).await?, users })
}

pub(crate) async fn delete(keyspace: Keyspace<'_>, NameRequest { name, .. }: NameRequest) -> Served<HeaderResponse> {
    change(keyspace, &format!("revoke identity {name}"), |identities, change| {
        if name == ROOT && !identities.is_empty() {
            return Err(INVALID_MANAGEMENT.into());
        }
        if change.remove(identities, RecordName::User(name.clone())) { Ok(()) } else { Err(USER_NOT_FOUND.into()) }
    })
    .await
}

/// The former passwords end at once, as in etcd.
pub(crate) async fn change_password(keyspace: Keyspace<'_>, request: PasswordRequest) -> Served<HeaderResponse> {
    let administration = keyspace.call.administration().await?;
    refuse_hash(&request.password, &request.hashed_password)?;
    let action = format!("change the password of {}", request.name);
    let changed = administration.change_access(&action, async |identities, change| {
        let mut user = User { secrets: Vec::new(), ..existing(identities, &request.name)? };
        administration.add_token(&mut user, Some(&request.password)).await?;
        change.put(identities, user);
        Ok(HeaderResponse { header: local_header(keyspace).await? })
    });
    changed.await
}

pub(crate) async fn grant_role(keyspace: Keyspace<'_>, request: GrantRoleRequest) -> Served<HeaderResponse> {
    change(keyspace, &format!("change identity {}: +{}", request.user, request.role), |identities, change| {
        let mut user = existing(identities, &request.user)?;
        if request.role == ROOT {
            user = User { is_admin: true, commands: None, channels: None, ..user };
        } else {
            identities.role(&request.role).ok_or(ROLE_NOT_FOUND)?;
            add_roles(&mut user, std::slice::from_ref(&request.role));
        }
        change.put(identities, user);
        Ok(())
    })
    .await
}

pub(crate) async fn revoke_role(
    keyspace: Keyspace<'_>,
    NameRequest { name, role }: NameRequest,
) -> Served<HeaderResponse> {
    change(keyspace, &format!("change identity {name}: -{role}"), |identities, change| {
        if name == ROOT && role == ROOT && !identities.is_empty() {
            return Err(INVALID_MANAGEMENT.into());
        }
        let former = existing(identities, &name)?;
        let mut user = User { is_admin: former.is_admin && role != ROOT, ..former.clone() };
        user.roles.retain(|own| *own != role);
        if user == former {
            return Err(ROLE_NOT_GRANTED.into());
        }
        change.put(identities, user);
        Ok(())
    })
    .await
}
