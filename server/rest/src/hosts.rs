//! Decides under which host names a node answers callers without credentials.
//!
//! Anybody can let their domain resolve to a node's address (DNS rebinding). A browser then takes the node for the
//! server of that domain's page, which may read the replies. Such a request has that domain in its header `Host`.

use std::net::IpAddr;

use drey_core::Error;
use drey_core::printable::printable;
use drey_service::Call;
use http::header;
use http::request::Parts;

use crate::refusal::Refusal;
use crate::routes;

/// Nobody can register a domain below these.
const PRIVATE_DOMAINS: [&str; 4] = ["internal", "local", "localhost", "svc"];
/// No name in the DNS is longer.
const NAME_CHARS_MAX: usize = 253;

/// Fails if a request without credentials names a host that a foreign page could have.
pub(crate) fn check(call: &Call, request: &Parts) -> Result<(), Refusal> {
    if call.is_host_trusted() {
        return Ok(());
    }
    match check_for_anybody(call, request) {
        Err(_) if routes::is_probe(request) => Ok(()),
        checked => checked,
    }
}

/// Like [`check`], for a request that is answered whatever its credentials are.
pub(crate) fn check_for_anybody(call: &Call, request: &Parts) -> Result<(), Refusal> {
    let named = request.headers.get_all(header::HOST).iter().map(|host| String::from_utf8_lossy(host.as_bytes()));
    for authority in named.chain(request.uri.host().map(Into::into)) {
        let host = host_of(&authority);
        if is_private(host) || is_admitted(call, host) {
            continue;
        }
        let host = printable(host, NAME_CHARS_MAX);
        return Err(Error::PermissionDenied(format!(
            "without credentials, this node does not answer under the name {host:?}, which a web page could have: \
             `drey start --allow-host NAME` admits it"
        ))
        .into());
    }
    Ok(())
}

/// Returns the host in `HOST`, `HOST:PORT` or `SCHEME://HOST:PORT`.
fn host_of(address: &str) -> &str {
    let authority = address.split_once("://").map_or(address, |(_, authority)| authority);
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

/// Returns whether a host is an address, or a name that nobody can register.
fn is_private(host: &str) -> bool {
    let is_address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().is_ok();
    let top_level = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    is_address || !host.contains('.') || PRIVATE_DOMAINS.iter().any(|domain| top_level.eq_ignore_ascii_case(domain))
}

/// Returns whether the operator has named a host, in the settings of this node or as the address of a member.
fn is_admitted(call: &Call, host: &str) -> bool {
    let client = call.client();
    let mut named = client.allowed_hosts().iter().chain(client.cors_origins()).cloned().chain(call.own_addresses());
    named.any(|address| matches(host_of(&address), host))
}

/// Returns whether a host is the name of a setting. `*` stands for all names, and `*.DOMAIN` for those below a domain.
fn matches(setting: &str, host: &str) -> bool {
    let setting = setting.trim_end_matches('.').to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    match setting.strip_prefix('*') {
        Some(domain) => domain.is_empty() || (domain.starts_with('.') && host.ends_with(domain)),
        None => host == setting,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_nobody_can_register_are_private() {
        let private = "localhost:9000 n1 [::1]:9000 [::ffff:10.0.0.1] 10.0.0.1 10.0.0.1:9000 drey.shop.svc:9000 \
                       drey.shop.svc.cluster.local. host.docker.INTERNAL a.localhost localhost.";
        for authority in private.split_whitespace() {
            assert!(is_private(host_of(authority)), "{authority}");
        }
        for authority in ["page.example:9000", "10.0.0.1.page.example", "localhost.example", "page.xlocal", "ai."] {
            assert!(!is_private(host_of(authority)), "{authority}");
        }
    }

    #[test]
    fn a_setting_admits_its_own_name_or_the_names_below_a_star() {
        for setting in ["db.example", "DB.example.", "https://db.example:8443", "db.example:9000", "*.example", "*"] {
            assert!(matches(host_of(setting), "db.Example"), "{setting}");
        }
        for setting in ["example", "b.example", "*b.example", "*.db.example", ""] {
            assert!(!matches(host_of(setting), "db.example"), "{setting}");
        }
    }
}
