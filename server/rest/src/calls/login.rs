//! The login of the dashboard. It exchanges a token for a [`SplitSession`]: the browser keeps one part in a cookie, and
//! the page sends the other in a header.

use bytes::Bytes;
use drey_core::Error;
use drey_service::{Call, Permissions};
use drey_tls::SplitSession;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::answer::{Answer, Json};
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Exchanges a token for a session of the dashboard, which has a cookie and a key.
    LogIn: POST "/login" => log_in;
    /// Ends the session on all nodes, and deletes its cookie.
    LogOut: POST "/logout" => log_out;
    /// Returns the identity and the permissions of the caller.
    GetCaller: GET "/v1/caller" => caller;
}

/// The header in which the dashboard sends the key of its session.
const KEY_HEADER: HeaderName = HeaderName::from_static("drey-dashboard");

/// The start of the cookie's name.
const COOKIE: &str = "drey_session";
/// Browsers drop a cookie whose name and value are longer.
const COOKIE_BYTES_MAX: usize = 4_096;
/// The most cookies that a request's key is tried with. A browser has one for each node on the host.
const COOKIES_MAX: usize = 64;

/// Puts the session into the authorization header, if the request has both of its parts.
pub(crate) fn apply_session(headers: &mut HeaderMap) {
    if !headers.contains_key(header::AUTHORIZATION)
        && let Some(session) = session_of(headers)
        && let Some(bearer) = bearer(&session)
    {
        headers.insert(header::AUTHORIZATION, bearer);
    }
}

fn session_of(headers: &HeaderMap) -> Option<Vec<u8>> {
    let key = headers.get(KEY_HEADER)?.as_bytes();
    let cookies = headers.get_all(header::COOKIE).iter().flat_map(|all| all.as_bytes().split(|byte| *byte == b';'));
    let own = cookies.filter_map(|cookie| cookie.trim_ascii().strip_prefix(COOKIE.as_bytes()));
    own.take(COOKIES_MAX).find_map(|rest| SplitSession::join(rest.splitn(2, |byte| *byte == b'=').nth(1)?, key))
}

fn bearer(token: &[u8]) -> Option<HeaderValue> {
    HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()
}

/// The identity and the permissions of a caller.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Caller")]
pub(crate) struct CallerView {
    /// The name of its token or certificate.
    name: Option<String>,
    /// Whether this node serves it. Otherwise it needs a token, or a certificate.
    is_served: bool,
    /// Whether it may change the cluster.
    is_administrator: bool,
    /// Its permissions for buckets, such as `app-*:write`.
    grants: Vec<String>,
    /// Its permissions for parts of buckets, such as `config/payments/*:read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_grants: Option<Vec<String>>,
    /// Whether its token is from the cookie of the dashboard.
    is_logged_in: bool,
    /// Whether it has shown a certificate.
    has_certificate: bool,
    /// Whether this node serves only clients with a certificate.
    requires_certificates: bool,
    /// Whether new members need the cluster secret.
    has_secret: bool,
    /// Whether there are tokens.
    has_tokens: bool,
    /// Only in the reply to a login: the value of the header `Drey-Dashboard`, without which the cookie is of no use.
    #[serde(skip_serializing_if = "Option::is_none")]
    session_key: Option<String>,
}

impl CallerView {
    fn new(permissions: Permissions, is_logged_in: bool) -> CallerView {
        CallerView {
            name: permissions.name,
            is_served: permissions.is_served,
            is_administrator: permissions.is_administrator,
            grants: permissions.grants.iter().map(ToString::to_string).collect(),
            key_grants: None,
            is_logged_in,
            has_certificate: permissions.has_certificate,
            requires_certificates: permissions.requires_certificates,
            has_secret: permissions.has_secret,
            has_tokens: permissions.has_tokens,
            session_key: None,
        }
    }
}

pub(crate) async fn caller(call: &Call, _: Input<(), ()>) -> Result<Json<CallerView>, Refusal> {
    let permissions = call.permissions()?;
    let is_logged_in = permissions.name.is_some() && call.caller().has_session();
    let key_grants = call.privileges().filter(|it| it.is_restricted()).map(|privileges| {
        privileges.grants().filter(|grant| grant.whole_permission().is_none()).map(ToString::to_string).collect()
    });
    Ok(Json(CallerView { key_grants, ..CallerView::new(permissions, is_logged_in) }))
}

/// The headers that browsers send by themselves.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct PageHeaders {
    #[serde(default)]
    #[schemars(skip)]
    origin: Vec<String>,
}

impl PageHeaders {
    /// Returns the name of the page's cookie. All ports of a host share their cookies, and each may be another node's.
    fn cookie_name(&self) -> String {
        let port = self.origin.first().and_then(|origin| origin.rsplit(':').next()?.parse::<u16>().ok());
        port.map_or_else(|| COOKIE.to_owned(), |port| format!("{COOKIE}_{port}"))
    }
}

/// The credentials of a login.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Login {
    /// As `drey token create` printed it, or a JSON Web Token of an issuer.
    token: String,
}

/// A reply that sets a cookie.
#[derive(Debug)]
pub(crate) struct WithCookie(Option<HeaderValue>, Json<CallerView>);

pub(crate) async fn log_in(
    call: &Call,
    input: Input<(), (), PageHeaders, JsonBody<Login>>,
) -> Result<WithCookie, Refusal> {
    let JsonBody(Login { token }) = input.body;
    let bearer = bearer(token.as_bytes()).ok_or_else(|| Refusal::invalid("no token has such characters"))?;
    call.await_key_of(token.trim().as_bytes()).await;
    let view = CallerView::new(call.permissions_with(bearer)?, true);
    // Without tokens, the cluster serves the caller anyway.
    if view.name.is_none() {
        return Ok(WithCookie(None, Json(view)));
    }
    let session = SplitSession::of(&call.issue_session(token.trim())?);
    let session = session.map_err(|error| Error::NotReady(format!("no session can be made: {error}")))?;
    let name = input.headers.cookie_name();
    if name.len() + session.cookie.len() > COOKIE_BYTES_MAX {
        return Err(Refusal::invalid("the token is too long for a cookie: let its issuer leave out some claims"));
    }
    let view = CallerView { session_key: Some(session.key), ..view };
    Ok(WithCookie(cookie(call, &name, &session.cookie, ""), Json(view)))
}

pub(crate) async fn log_out(call: &Call, input: Input<(), (), PageHeaders>) -> Result<WithCookie, Refusal> {
    call.end_session().await?;
    let anonymous = CallerView::new(Permissions::default(), false);
    Ok(WithCookie(cookie(call, &input.headers.cookie_name(), "", "; Max-Age=0"), Json(anonymous)))
}

/// Returns the value of the header that sets a cookie. Without a `time`, the cookie lasts until
/// the browser is closed.
fn cookie(call: &Call, name: &str, value: &str, time: &str) -> Option<HeaderValue> {
    let secure = if call.caller().is_encrypted() { "; Secure" } else { "" };
    HeaderValue::from_str(&format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict{secure}{time}")).ok()
}

impl Answer for WithCookie {
    fn into_response(self) -> Response<Bytes> {
        let WithCookie(cookie, answer) = self;
        let mut response = answer.into_response();
        if let Some(cookie) = cookie {
            response.headers_mut().insert(header::SET_COOKIE, cookie);
        }
        response
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        Json::<CallerView>::describe(schemas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_counts_only_with_its_key() {
        let shown = |headers: &[(&'static str, &str)]| {
            let pairs = headers
                .iter()
                .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap()));
            let mut headers: HeaderMap = pairs.collect();
            apply_session(&mut headers);
            headers.get(header::AUTHORIZATION).map(|token| token.to_str().unwrap().to_owned())
        };
        let [own, other] = ["secret", "another"].map(|session| SplitSession::of(session).unwrap());
        let cookies = format!("theme=dark; drey_session_9001={}; drey_session_9000={}", other.cookie, own.cookie);
        let cookie = ("cookie", cookies.as_str());
        let key = ("drey-dashboard", own.key.as_str());
        assert_eq!(shown(&[cookie, key]).as_deref(), Some("Bearer secret"));
        assert_eq!(shown(&[cookie]), None);
        assert_eq!(shown(&[cookie, ("drey-dashboard", "1")]), None);
        assert_eq!(shown(&[key]), None);
        assert_eq!(shown(&[key, ("cookie", "drey_session=?")]), None);
        assert_eq!(shown(&[cookie, key, ("authorization", "Bearer other")]).as_deref(), Some("Bearer other"));
    }
}
