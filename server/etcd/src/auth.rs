//! The service `Auth`. A client gets drey's token for its password. That token also serves as a password.

use drey_core::Error;
use drey_etcd_api::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, EmptyRequest};
use drey_service::keyspace::Keyspace;
use http::HeaderValue;

use crate::cluster::local_header;
use crate::errors::{AUTH_FAILED, AUTH_NOT_ENABLED, Served};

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
    match keyspace.call.permissions_with(bearer(token.as_bytes()).ok_or(AUTH_FAILED)?) {
        Ok(_) => Ok(AuthenticateResponse { header: local_header(keyspace).await?, token }),
        Err(Error::Unauthenticated(_)) => Err(AUTH_FAILED.into()),
        Err(error) => Err(error.into()),
    }
}
