//! The calls for tokens, which give access to the cluster.

use drey_client::proto::{
    CreateTokenRequest, CreateTokenResponse, ListTokensRequest, ListTokensResponse, RevokeTokenRequest,
    RevokeTokenResponse, Token,
};
use drey_core::Error;
use drey_service::Call;
use drey_service::identities::NewIdentity;

/// `Cluster.CreateToken`.
pub(crate) async fn create(call: &Call, request: CreateTokenRequest) -> Result<CreateTokenResponse, Error> {
    let CreateTokenRequest { name, grants, admin, certificate, ttl_ms, password } = request;
    let grants = grants.iter().map(|grant| grant.parse()).collect::<Result<_, _>>()?;
    let new = NewIdentity { name, grants, is_admin: admin, by_certificate: certificate, ttl_ms };
    Ok(CreateTokenResponse { token: call.administration().await?.create_identity_with(new, password).await? })
}

/// `Cluster.ListTokens`.
pub(crate) async fn list(call: &Call, _: ListTokensRequest) -> Result<ListTokensResponse, Error> {
    let administration = call.administration().await?;
    let tokens = administration.identities().map(|identity| Token {
        name: identity.name.clone(),
        grants: identity.grants.iter().map(ToString::to_string).collect(),
        admin: identity.is_admin,
        certificate: identity.token.is_none(),
        created_ms: identity.created_ms,
        expires_ms: identity.expires_ms,
    });
    Ok(ListTokensResponse { tokens: tokens.collect() })
}

/// `Cluster.RevokeToken`.
pub(crate) async fn revoke(call: &Call, request: RevokeTokenRequest) -> Result<RevokeTokenResponse, Error> {
    Ok(RevokeTokenResponse { existed: call.administration().await?.revoke_identity(request.name).await? })
}
