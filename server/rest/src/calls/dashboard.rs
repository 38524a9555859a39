//! Serves the [`dashboard`] and its login.
//!
//! The files are the same for everybody, and have no data of the cluster. The page gets its data
//! from the other calls, which need a token if the cluster has tokens. A login exchanges it for a session, in a
//! cookie that scripts cannot read. The cookie is accepted only with a header that pages of other
//! origins cannot send.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use drey_service::{Call, Permissions};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::answer::{Answer, Json};
use crate::body::JsonBody;
use crate::dashboard::{self, File};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Returns a file of the dashboard.
    DashboardFile: GET "/dashboard/{*name}" => file;
    /// Exchanges a token for a session in a cookie, for the dashboard.
    LogIn: POST "/login" => log_in;
    /// Ends the session, and deletes its cookie.
    LogOut: POST "/logout" => log_out;
    /// Returns the identity and the permissions of the caller.
    GetCaller: GET "/v1/caller" => caller;
}

/// The header that the dashboard sends with each request. Browsers do not let pages of other
/// origins send it.
const DASHBOARD_HEADER: HeaderName = HeaderName::from_static("drey-dashboard");

const COOKIE: &str = "drey_token";

/// Copies the token from the cookie to the authorization header, if the request comes from the
/// dashboard.
pub(crate) fn apply_cookie_token(headers: &mut HeaderMap) {
    if !headers.contains_key(DASHBOARD_HEADER) || headers.contains_key(header::AUTHORIZATION) {
        return;
    }
    if let Some(token) = token_of(headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes))
        && let Some(bearer) = bearer(&token)
    {
        headers.insert(header::AUTHORIZATION, bearer);
    }
}

fn token_of<'a>(headers: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let cookies = headers.flat_map(|cookies| cookies.split(|byte| *byte == b';'));
    let mut tokens =
        cookies.filter_map(|cookie| cookie.trim_ascii().strip_prefix(COOKIE.as_bytes())?.strip_prefix(b"="));
    URL_SAFE_NO_PAD.decode(tokens.next()?).ok()
}

fn bearer(token: &[u8]) -> Option<HeaderValue> {
    HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()
}

/// The parameters in the path of a file of the dashboard.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FilePath {
    /// The path of the file.
    name: String,
}

/// The headers with which a browser requests a file.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct FileHeaders {
    #[serde(default)]
    #[schemars(skip)]
    pub(crate) accept_encoding: Vec<String>,
}

/// A file of the dashboard, in the form that the browser accepts.
#[derive(Debug)]
pub(crate) struct Page {
    file: &'static File,
    takes_gzip: bool,
}

impl Page {
    pub(crate) fn new(path: &str, headers: &FileHeaders) -> Result<Page, Refusal> {
        let file = dashboard::file(path).ok_or_else(|| Refusal::no_such_path("the dashboard has no such file"))?;
        Ok(Page { file, takes_gzip: headers.accept_encoding.iter().any(|codings| takes_gzip(codings)) })
    }
}

/// Returns whether a value of `Accept-Encoding` names gzip, with a weight above zero.
fn takes_gzip(codings: &str) -> bool {
    codings.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        name.trim().eq_ignore_ascii_case("gzip") && weight.contains(|digit| matches!(digit, '1'..='9'))
    })
}

pub(crate) async fn file(call: &Call, input: Input<FilePath, (), FileHeaders>) -> Result<Page, Refusal> {
    call.catch_up().await?;
    Page::new(&input.path.name, &input.headers)
}

impl Answer for Page {
    fn into_response(self) -> Response<Bytes> {
        let Page { file, takes_gzip } = self;
        let compressed = file.compressed.as_ref().filter(|_| takes_gzip);
        let form = compressed.unwrap_or(&file.plain);
        let mut response = Response::new(form.bytes.clone());
        let headers = response.headers_mut();
        headers.insert(header::ETAG, form.entity_tag.clone());
        // A browser must check whether its copy is still current, because nodes are upgraded.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        headers.insert(header::VARY, HeaderValue::from_static("accept, accept-encoding"));
        headers.insert(header::CONTENT_TYPE, file.content_type.clone());
        headers.insert(header::CONTENT_SECURITY_POLICY, dashboard::policy().clone());
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        if compressed.is_some() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }

    fn describe(_: &mut SchemaGenerator) -> Map<String, Value> {
        let content = json!({ "text/html": {}, "image/svg+xml": {} });
        Map::from_iter([("200".to_owned(), json!({ "description": "The file.", "content": content }))])
    }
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
        }
    }
}

/// The headers that browsers send by themselves.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct CookieHeaders {
    #[serde(default)]
    #[schemars(skip)]
    cookie: Vec<String>,
}

pub(crate) async fn caller(call: &Call, input: Input<(), (), CookieHeaders>) -> Result<Json<CallerView>, Refusal> {
    let permissions = call.permissions()?;
    let is_logged_in = permissions.name.is_some() && input.headers.cookie.iter().any(|cookie| cookie.contains(COOKIE));
    let key_grants = call.privileges().filter(|it| it.is_restricted()).map(|privileges| {
        privileges.grants().filter(|grant| grant.whole_permission().is_none()).map(ToString::to_string).collect()
    });
    Ok(Json(CallerView { key_grants, ..CallerView::new(permissions, is_logged_in) }))
}

/// Browsers drop a cookie whose name and value are longer.
const COOKIE_BYTES_MAX: usize = 4_096;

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

pub(crate) async fn log_in(call: &Call, input: Input<(), (), (), JsonBody<Login>>) -> Result<WithCookie, Refusal> {
    let JsonBody(Login { token }) = input.body;
    let bearer = bearer(token.as_bytes()).ok_or_else(|| Refusal::invalid("no token has such characters"))?;
    call.await_key_of(token.trim().as_bytes()).await;
    let permissions = call.permissions_with(bearer)?;
    // Without tokens, the cluster serves the caller anyway.
    let session = if permissions.name.is_some() { call.issue_session(token.trim())? } else { String::new() };
    let session = URL_SAFE_NO_PAD.encode(session);
    if COOKIE.len() + session.len() > COOKIE_BYTES_MAX {
        return Err(Refusal::invalid("the token is too long for a cookie: let its issuer leave out some claims"));
    }
    let cookie = cookie(call, &session, "");
    Ok(WithCookie(cookie, Json(CallerView::new(permissions, true))))
}

pub(crate) async fn log_out(call: &Call, input: Input<(), (), CookieHeaders>) -> Result<WithCookie, Refusal> {
    token_of(input.headers.cookie.iter().map(String::as_bytes)).inspect(|session| call.end_session(session));
    let anonymous = CallerView::new(Permissions::default(), false);
    Ok(WithCookie(cookie(call, "", "; Max-Age=0"), Json(anonymous)))
}

/// Returns the value of the header that sets the cookie. Without a `time`, the cookie lasts until
/// the browser is closed.
fn cookie(call: &Call, value: &str, time: &str) -> Option<HeaderValue> {
    let secure = if call.caller().is_encrypted() { "; Secure" } else { "" };
    HeaderValue::from_str(&format!("{COOKIE}={value}; Path=/; HttpOnly; SameSite=Strict{secure}{time}")).ok()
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
    fn a_cookie_counts_only_for_the_dashboard() {
        let shown = |headers: &[(&'static str, &str)]| {
            let pairs = headers
                .iter()
                .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap()));
            let mut headers: HeaderMap = pairs.collect();
            apply_cookie_token(&mut headers);
            headers.get(header::AUTHORIZATION).map(|token| token.to_str().unwrap().to_owned())
        };
        let cookie = ("cookie", "theme=dark; drey_token=c2VjcmV0");
        let own = ("drey-dashboard", "1");
        assert_eq!(shown(&[cookie, own]).as_deref(), Some("Bearer secret"));
        assert_eq!(shown(&[cookie]), None);
        assert_eq!(shown(&[own]), None);
        assert_eq!(shown(&[own, ("cookie", "drey_token=?")]), None);
        assert_eq!(shown(&[cookie, own, ("authorization", "Bearer other")]).as_deref(), Some("Bearer other"));
    }
}
