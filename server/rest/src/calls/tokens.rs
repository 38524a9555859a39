//! The calls for tokens, which give access to the cluster.

use drey_client::proto::{
    self, CreateTokenRequest, ListTokensRequest, RevokeCertificateRequest, RotateTokenRequest, UpdateTokenRequest,
};
use drey_service::Call;
use drey_service::access::users;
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
    /// Changes what a user may do, also on its open connections.
    UpdateToken: PATCH "/v1/tokens/{name}" => update;
    /// Gives a user a new token or password. The former ones work until the rotation is finished.
    RotateToken: POST "/v1/tokens/{name}/rotation" => rotate;
    /// Finishes a rotation: only the newest secret remains.
    FinishRotation: DELETE "/v1/tokens/{name}/rotation" => finish_rotation;
    /// Refuses one client certificate. Others with the same name keep their rights.
    RevokeCertificate: PUT "/v1/tokens/{name}/revoked-certificates/{serial}" => revoke_certificate;
    /// Accepts a revoked certificate again.
    AcceptCertificate: DELETE "/v1/tokens/{name}/revoked-certificates/{serial}" => accept_certificate;
}

/// A new user of the cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewToken {
    /// The name of the user, unique in the cluster.
    name: String,
    /// The permissions for buckets or keys, such as `app-*:write` or `config/payments/*:read`.
    #[serde(default)]
    grants: Vec<String>,
    #[serde(default)]
    roles: Vec<String>,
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
    /// The bucket of its clients of etcd and Consul. Without it, its first grants that name a bucket decide.
    home: Option<String>,
    /// The bucket that is its database 0 in Redis. The empty name stands for its home.
    redis_home: Option<String>,
}

/// A token that was created.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct CreatedToken {
    name: String,
    /// The token. It cannot be read later.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    /// If this is the first identity, the members that have not confirmed it. Until they catch up, they may serve
    /// callers without credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed_members: Option<Vec<String>>,
}

impl CreatedToken {
    fn new(name: String, response: proto::CreateTokenResponse) -> Json<CreatedToken> {
        let unconfirmed_members = Some(response.unconfirmed_members).filter(|members| !members.is_empty());
        Json(CreatedToken { name, token: response.token, unconfirmed_members })
    }
}

/// The buckets of the clients that name none.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Home {
    etcd: String,
    consul: String,
    /// Its database 0 in Redis, if that is not the bucket `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    redis: Option<String>,
}

/// A token, without its secret part.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Token {
    name: String,
    grants: Vec<String>,
    /// Whether the user is an administrator, with all permissions.
    admin: bool,
    /// A client certificate with this name is accepted.
    certificate: bool,
    /// In milliseconds since 1970.
    created_ms: u64,
    /// In milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    roles: Vec<String>,
    /// The number of its tokens and passwords. During a rotation, there are several.
    secrets: usize,
    /// The last use at any member in reach, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_used_ms: Option<u64>,
    disabled: bool,
    /// Rules of a Redis ACL, such as `+@read`. With any, it can use only the Redis protocol.
    commands: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    home: Option<Home>,
}

impl From<proto::Token> for Token {
    fn from(token: proto::Token) -> Token {
        Token {
            name: token.name,
            grants: token.grants,
            admin: token.admin,
            certificate: token.certificate,
            created_ms: token.created_ms,
            expires_ms: token.expires_ms,
            roles: token.roles,
            secrets: token.secrets.len(),
            last_used_ms: token.last_used_ms,
            disabled: token.disabled,
            commands: token.commands,
            home: token.home.map(|proto::Home { etcd, consul, redis }| Home { etcd, consul, redis }),
        }
    }
}

/// All tokens.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TokenList {
    tokens: Vec<Token>,
    /// Each has the serial number, a space and the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    revoked_certificates: Option<Vec<String>>,
}

pub(crate) async fn list(call: &Call, _: Input<()>) -> Result<Json<TokenList>, Refusal> {
    let listed = users::list(call, ListTokensRequest {}).await?;
    let revoked_certificates = Some(listed.revoked_certificates).filter(|revoked| !revoked.is_empty());
    Ok(Json(TokenList { tokens: listed.tokens.into_iter().map(Token::from).collect(), revoked_certificates }))
}

fn milliseconds(ttl: Ttl) -> Option<u64> {
    if let Ttl::Ms(ttl_ms) = ttl { Some(ttl_ms) } else { None }
}

pub(crate) async fn create(
    call: &Call,
    input: Input<(), (), (), JsonBody<NewToken>>,
) -> Result<Json<CreatedToken>, Refusal> {
    let JsonBody(NewToken { name, grants, roles, admin, certificate, expires, password, home, redis_home }) =
        input.body;
    let ttl_ms = expires.and_then(milliseconds);
    let request = CreateTokenRequest {
        name: name.clone(),
        grants,
        admin,
        certificate,
        ttl_ms,
        password,
        roles,
        home,
        redis_home,
    };
    Ok(CreatedToken::new(name, users::create(call, request).await?))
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

/// Changes of a user, which take effect together.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TokenChange {
    add_grants: Vec<String>,
    /// The call fails if the user lacks one of these.
    remove_grants: Vec<String>,
    add_roles: Vec<String>,
    remove_roles: Vec<String>,
    admin: Option<bool>,
    disabled: Option<bool>,
    /// The user expires this long from now.
    expires: Option<Ttl>,
    /// Moves its clients to this bucket. Its keys stay where they are.
    home: Option<String>,
    /// Its database 0 in Redis. The empty name stands for its home, and `default` for the shared databases.
    redis_home: Option<String>,
}

pub(crate) async fn update(
    call: &Call,
    input: Input<TokenPath, (), (), JsonBody<TokenChange>>,
) -> Result<Json<Token>, Refusal> {
    let JsonBody(TokenChange {
        add_grants,
        remove_grants,
        add_roles,
        remove_roles,
        admin,
        disabled,
        expires,
        home,
        redis_home,
    }) = input.body;
    let ttl_ms = expires.map(|ttl| milliseconds(ttl).unwrap_or(0));
    let name = input.path.name;
    let request = UpdateTokenRequest {
        name,
        add_grants,
        remove_grants,
        add_roles,
        remove_roles,
        admin,
        disabled,
        ttl_ms,
        home,
        redis_home,
    };
    Ok(Json(users::update(call, request).await?.into()))
}

/// The options of a rotation.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rotation {
    /// Without it, the new token is random.
    password: Option<String>,
    /// The former secrets end after this time, without another call.
    grace_ms: Option<u64>,
}

pub(crate) async fn rotate(
    call: &Call,
    input: Input<TokenPath, (), (), Option<JsonBody<Rotation>>>,
) -> Result<Json<CreatedToken>, Refusal> {
    let Rotation { password, grace_ms } = input.body.map_or_else(Rotation::default, |JsonBody(body)| body);
    let request = RotateTokenRequest { name: input.path.name.clone(), password, grace_ms, finish: false };
    Ok(CreatedToken::new(input.path.name, users::rotate(call, request).await?))
}

pub(crate) async fn finish_rotation(call: &Call, input: Input<TokenPath>) -> Result<Json<CreatedToken>, Refusal> {
    let request = RotateTokenRequest { name: input.path.name.clone(), finish: true, ..RotateTokenRequest::default() };
    Ok(CreatedToken::new(input.path.name, users::rotate(call, request).await?))
}

/// The parameters in the path of a certificate.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct CertificatePath {
    /// The common name in the certificate.
    name: String,
    /// Its serial number, in hexadecimal.
    serial: String,
}

/// The result of revoking or accepting a certificate.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct CertificateChange {
    /// Whether it was different before.
    changed: bool,
}

pub(crate) async fn revoke_certificate(
    call: &Call,
    input: Input<CertificatePath>,
) -> Result<Json<CertificateChange>, Refusal> {
    let request = RevokeCertificateRequest { name: input.path.name, serial: input.path.serial, lift: false };
    Ok(Json(CertificateChange { changed: users::revoke_certificate(call, request).await?.changed }))
}

pub(crate) async fn accept_certificate(
    call: &Call,
    input: Input<CertificatePath>,
) -> Result<Json<CertificateChange>, Refusal> {
    let request = RevokeCertificateRequest { name: input.path.name, serial: input.path.serial, lift: true };
    Ok(Json(CertificateChange { changed: users::revoke_certificate(call, request).await?.changed }))
}
