//! The calls for tokens, which give access to the cluster.

use drey_core::system::{Grant, Identity};
use drey_service::Call;
use drey_service::identities::NewIdentity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answer::Json;
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::Ttl;

calls! {
    /// Lists the tokens, without their secret parts.
    ListTokens: GET "/v1/tokens" => list;
    /// Creates a token. Once there is one, all calls need a token.
    CreateToken: POST "/v1/tokens" => create;
    /// Revokes a token. This takes effect at once, on open connections, too.
    RevokeToken: DELETE "/v1/tokens/{name}" => revoke;
}

/// A new user of the cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewToken {
    /// The name of the user, unique in the cluster.
    name: String,
    /// The permissions for buckets, such as `app-*:write` or `*:read`.
    #[serde(default)]
    grants: Vec<String>,
    /// Whether the user is an administrator, with all permissions.
    #[serde(default)]
    admin: bool,
    /// Creates no token: the user needs a client certificate with this name instead.
    #[serde(default)]
    certificate: bool,
    /// The token expires after this time.
    expires: Option<Ttl>,
    /// With it, the name and this password serve instead of the token.
    password: Option<String>,
}

/// A token that was created.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct CreatedToken {
    name: String,
    /// The token. It cannot be read later.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

/// A token, without its secret part.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Token {
    name: String,
    grants: Vec<String>,
    /// Whether the user is an administrator, with all permissions.
    admin: bool,
    /// There is no token: the user needs a client certificate with this name.
    certificate: bool,
    /// In milliseconds since 1970.
    created_ms: u64,
    /// In milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

impl From<&Identity> for Token {
    fn from(identity: &Identity) -> Token {
        Token {
            name: identity.name.clone(),
            grants: identity.grants.iter().map(ToString::to_string).collect(),
            admin: identity.is_admin,
            certificate: identity.token.is_none(),
            created_ms: identity.created_ms,
            expires_ms: identity.expires_ms,
        }
    }
}

/// All tokens.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TokenList {
    tokens: Vec<Token>,
}

pub(crate) async fn list(call: &Call, _: Input<()>) -> Result<Json<TokenList>, Refusal> {
    let administration = call.administration().await?;
    Ok(Json(TokenList { tokens: administration.identities().map(Token::from).collect() }))
}

pub(crate) async fn create(
    call: &Call,
    input: Input<(), (), (), JsonBody<NewToken>>,
) -> Result<Json<CreatedToken>, Refusal> {
    let JsonBody(NewToken { name, grants, admin, certificate, expires, password }) = input.body;
    let grants = grants.iter().map(|grant| grant.parse()).collect::<Result<Vec<Grant>, _>>()?;
    let ttl_ms = match expires {
        Some(Ttl::Ms(ttl_ms)) => Some(ttl_ms),
        Some(Ttl::Never) | None => None,
    };
    let new = NewIdentity { name: name.clone(), grants, is_admin: admin, by_certificate: certificate, ttl_ms };
    Ok(Json(CreatedToken { name, token: call.administration().await?.create_identity_with(new, password).await? }))
}

/// The parameters in the path of a token.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct TokenPath {
    /// The name of the token.
    name: String,
}

/// The result of a revocation.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RevokedToken {
    /// Whether the token existed.
    existed: bool,
}

pub(crate) async fn revoke(call: &Call, input: Input<TokenPath>) -> Result<Json<RevokedToken>, Refusal> {
    Ok(Json(RevokedToken { existed: call.administration().await?.revoke_identity(input.path.name).await? }))
}
