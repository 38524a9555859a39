//! The service `Auth`, as a view of drey's identities and roles. The role `root` stands for an administrator.

pub(crate) mod roles;
pub(crate) mod users;

use drey_core::Error;
use drey_core::system::Identities;
use drey_core::system::access::AccessChange;
use drey_etcd_api::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, EmptyRequest, HeaderResponse};
use drey_service::keyspace::Keyspace;
use http::HeaderValue;

use crate::cluster::local_header;
use crate::errors::{AUTH_FAILED, AUTH_NOT_ENABLED, NO_ROOT_ROLE, NO_ROOT_USER, Served};

/// The name of both a user and a role.
const ROOT: &str = "root";

/// Returns the header `authorization` with a token.
pub(crate) fn bearer(token: &[u8]) -> Option<HeaderValue> {
    HeaderValue::try_from([b"Bearer ", token].concat()).ok()
}

pub(crate) async fn status(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<AuthStatusResponse> {
    let enabled = keyspace.call.permissions()?.has_tokens;
    Ok(AuthStatusResponse { header: local_header(keyspace).await?, enabled, auth_revision: 1 })
}

pub(crate) async fn authenticate(keyspace: Keyspace<'_>, request: AuthenticateRequest) -> Served<AuthenticateResponse> {
    if !keyspace.call.permissions()?.has_tokens {
        return Err(AUTH_NOT_ENABLED.into());
    }
    let token = keyspace.call.token_for(request.name.as_bytes(), request.password.as_bytes()).await?;
    let token = token.unwrap_or_else(|| request.password.trim().to_owned());
    // The node may also require a certificate, and the user may be limited to another protocol.
    let permitted = keyspace.call.permissions_with(bearer(token.as_bytes()).ok_or(AUTH_FAILED)?);
    match permitted.and_then(|_| keyspace.call.issue_login(token)) {
        Ok(token) => Ok(AuthenticateResponse { header: local_header(keyspace).await?, token }),
        Err(Error::Unauthenticated(_)) => Err(AUTH_FAILED.into()),
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn enable(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<HeaderResponse> {
    change(keyspace, "enable authentication", |identities, change| {
        if !identities.is_empty() {
            return Ok(());
        }
        let root = identities.user(ROOT).ok_or(NO_ROOT_USER)?;
        if !root.is_admin {
            return Err(NO_ROOT_ROLE.into());
        }
        if root.secrets.is_empty() && !keyspace.call.permissions()?.has_certificate {
            return Err(
                Error::Refused("root needs a password, because this client has no certificate".to_owned()).into()
            );
        }
        change.enforces = true;
        Ok(())
    })
    .await
}

pub(crate) async fn disable(keyspace: Keyspace<'_>, _: EmptyRequest) -> Served<HeaderResponse> {
    let refusal = "authentication cannot be disabled; a node with --allow-anonymous serves clients without credentials";
    let keep = |identities: &Identities, _: &mut _| {
        if identities.is_empty() { Ok(()) } else { Err(Error::Refused(refusal.to_owned()).into()) }
    };
    change(keyspace, "disable authentication", keep).await
}

/// Plans and stores a change, if the caller is an administrator.
async fn change(
    keyspace: Keyspace<'_>,
    action: &str,
    plan: impl Fn(&Identities, &mut AccessChange) -> Served<()>,
) -> Served<HeaderResponse> {
    let administration = keyspace.call.administration().await?;
    let header = local_header(keyspace).await?;
    administration.change_access(action, async |identities, change| plan(identities, change)).await?;
    Ok(HeaderResponse { header })
}
