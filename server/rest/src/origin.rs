//! Decides which web pages may call a node from a browser.
//!
//! A browser sends simple requests from any page to any address, and only hides the reply. So any
//! page could write to the nodes that its reader can reach. Requests that change something are
//! therefore refused if they come from a foreign page, unless `--cors-origin` names it. So are
//! the requests for its scripts and images, whose success would tell it that a key exists.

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

/// Finds out whether a request comes from a foreign page, and whether that page may send it. The request's
/// [host](crate::hosts) must have been checked.
pub(crate) fn check(request: &Parts, allowed: &[String]) -> Result<Option<AllowedOrigin>, Refusal> {
    let Some(origin) = request.headers.get(header::ORIGIN) else {
        if is_embedded_in_foreign_page(request) && allowed.is_empty() {
            return Err(
                Error::PermissionDenied("other web pages may not embed the replies of a node".to_owned()).into()
            );
        }
        return Ok(None);
    };
    if is_own(origin, request) {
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

/// Returns whether this node served the page.
fn is_own(origin: &HeaderValue, request: &Parts) -> bool {
    let authority = request.uri.authority().map(|authority| authority.as_str().as_bytes());
    let host = request.headers.get(header::HOST).map(HeaderValue::as_bytes).or(authority);
    let origin = origin.as_bytes();
    let origin = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
    origin.is_some_and(|origin| Some(origin) == host)
}

/// Returns whether a browser says that it loads a part of a foreign page, and does not follow a link.
fn is_embedded_in_foreign_page(request: &Parts) -> bool {
    request.headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site" || site == "same-site")
        && request.headers.get("sec-fetch-dest").is_some_and(|destination| destination != "document")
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
        let verdict_at = |host: &str, method: Method, origin: Option<&str>, allowed: &[&str]| {
            let mut request = http::Request::builder().method(method).uri("/kv/a").header("host", host);
            if let Some(origin) = origin {
                request = request.header("origin", origin);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            let allowed: Vec<String> = allowed.iter().map(|&allowed| allowed.to_owned()).collect();
            check(&head, &allowed).map(|origin| origin.is_some()).map_err(|_| "refused")
        };
        let verdict = |method, origin, allowed: &[&str]| verdict_at("node:9000", method, origin, allowed);
        let page = Some("https://page.example");
        assert_eq!(verdict(Method::PUT, None, &[]), Ok(false));
        assert_eq!(verdict(Method::PUT, Some("http://node:9000"), &[]), Ok(false));
        assert_eq!(verdict(Method::GET, page, &[]), Ok(false));
        assert_eq!(verdict(Method::POST, page, &[]), Err("refused"));
        assert_eq!(verdict(Method::POST, Some("null"), &[]), Err("refused"));
        assert_eq!(verdict(Method::POST, page, &["https://other.example"]), Err("refused"));
        assert_eq!(verdict(Method::POST, page, &["https://page.example"]), Ok(true));
        assert_eq!(verdict(Method::GET, page, &["*"]), Ok(true));
        // The node's own page, if its name is a domain.
        assert_eq!(verdict_at("page.example", Method::PUT, page, &[]), Ok(false));
    }

    #[test]
    fn a_foreign_page_may_link_to_a_node_but_not_embed_its_replies() {
        let is_served = |site, destination| {
            let request = http::Request::builder().header("sec-fetch-site", site).header("sec-fetch-dest", destination);
            check(&request.body(()).unwrap().into_parts().0, &[]).is_ok()
        };
        assert!(is_served("cross-site", "document") && is_served("same-origin", "image"));
        assert!(!is_served("cross-site", "script") && !is_served("same-site", "image"));
    }
}
