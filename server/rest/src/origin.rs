//! Decides which web pages may call a node from a browser.
//!
//! A browser sends simple requests from any page to any address, and only hides the reply. So any
//! page could write to the nodes that its reader can reach. Requests that change something are
//! therefore refused if they come from a foreign page, unless `--cors-origin` names it.

use std::net::Ipv4Addr;

use drey_core::Error;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, header};

use crate::refusal::Refusal;

/// How long a browser may remember what is allowed, in seconds.
const MAX_AGE_S: HeaderValue = HeaderValue::from_static("86400");

/// The headers of replies that a page may read.
const EXPOSED: HeaderValue = HeaderValue::from_static("etag, drey-ttl-ms, retry-after");

const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, PUT, POST, PATCH, DELETE");

/// A foreign page that may call.
#[derive(Debug)]
pub(crate) struct AllowedOrigin(HeaderValue);

/// Finds out whether a request comes from a foreign page, and whether that page may send it. If the
/// host is trusted, no foreign domain can lead to this node.
pub(crate) fn check(
    request: &Parts,
    allowed: &[String],
    is_host_trusted: bool,
) -> Result<Option<AllowedOrigin>, Refusal> {
    let Some(origin) = request.headers.get(header::ORIGIN) else { return Ok(None) };
    if is_own(origin, request, is_host_trusted) {
        return Ok(None);
    }
    if allowed.iter().any(|allowed| allowed == "*" || allowed.as_bytes() == origin.as_bytes()) {
        return Ok(Some(AllowedOrigin(origin.clone())));
    }
    // The browser hides the reply from the page.
    if matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return Ok(None);
    }
    let origin = String::from_utf8_lossy(origin.as_bytes());
    let message = format!("web pages of {origin} may not change data: drey start --cors-origin {origin} allows it");
    Err(Error::PermissionDenied(message).into())
}

/// Returns whether this node served the page. Anybody can own a domain that resolves to the node's
/// address. So unless the host is trusted, only names count that nobody can own.
fn is_own(origin: &HeaderValue, request: &Parts, is_host_trusted: bool) -> bool {
    let authority = request.uri.authority().map(|authority| authority.as_str().as_bytes());
    let host = request.headers.get(header::HOST).map(HeaderValue::as_bytes).or(authority);
    let origin = origin.as_bytes();
    let origin = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
    origin.is_some_and(|origin| Some(origin) == host && (is_host_trusted || is_local_name(origin)))
}

/// Returns whether this is an address, or a name without a domain, such as `localhost:9000`.
fn is_local_name(authority: &[u8]) -> bool {
    let authority = String::from_utf8_lossy(authority);
    let host = authority.rsplit_once(':').map_or(&*authority, |(host, _)| host);
    !host.contains('.') || host.parse::<Ipv4Addr>().is_ok()
}

impl AllowedOrigin {
    /// Adds the headers that tell the browser about the permission.
    pub(crate) fn allow(self, request: &Parts, headers: &mut HeaderMap) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, self.0);
        headers.append(header::VARY, HeaderValue::from_static("origin"));
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
        if request.method == Method::OPTIONS {
            headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
            headers.insert(header::ACCESS_CONTROL_MAX_AGE, MAX_AGE_S);
            if let Some(wanted) = request.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
                headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_pages_change_nothing_unless_they_are_allowed() {
        let verdict_at = |host: &str, is_host_trusted, method: Method, origin: Option<&str>, allowed: &[&str]| {
            let mut request = http::Request::builder().method(method).uri("/kv/a").header("host", host);
            if let Some(origin) = origin {
                request = request.header("origin", origin);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            let allowed: Vec<String> = allowed.iter().map(|&allowed| allowed.to_owned()).collect();
            check(&head, &allowed, is_host_trusted).map(|origin| origin.is_some()).map_err(|_| "refused")
        };
        let verdict = |method, origin, allowed: &[&str]| verdict_at("node:9000", false, method, origin, allowed);
        let page = Some("https://page.example");
        assert_eq!(verdict(Method::PUT, None, &[]), Ok(false));
        assert_eq!(verdict(Method::PUT, Some("http://node:9000"), &[]), Ok(false));
        assert_eq!(verdict(Method::GET, page, &[]), Ok(false));
        assert!(
            ["localhost:9000", "[::1]:9000", "10.0.0.1:9000", "10.0.0.1"]
                .iter()
                .all(|name| is_local_name(name.as_bytes()))
        );
        assert!(!is_local_name(b"evil.example:9000"));
        assert_eq!(verdict(Method::POST, page, &[]), Err("refused"));
        assert_eq!(verdict(Method::POST, Some("null"), &[]), Err("refused"));
        assert_eq!(verdict(Method::POST, page, &["https://other.example"]), Err("refused"));
        assert_eq!(verdict(Method::POST, page, &["https://page.example"]), Ok(true));
        assert_eq!(verdict(Method::GET, page, &["*"]), Ok(true));
        // The node's own page, if its name is a domain.
        assert_eq!(verdict_at("page.example", false, Method::PUT, page, &[]), Err("refused"));
        assert_eq!(verdict_at("page.example", true, Method::PUT, page, &[]), Ok(false));
        assert_eq!(verdict_at("node:9000", true, Method::PUT, page, &[]), Err("refused"));
    }
}
