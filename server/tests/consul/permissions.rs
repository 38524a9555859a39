//! Tokens and grants.

use serde_json::json;

use super::Site;

/// Starts a node with keys and a session of another tenant. Returns that session, and a token with these grants.
fn with_tenant(grants: &str) -> (Site, String, String) {
    let site = Site::start();
    let session = site.session(r#"{"Name": "hidden", "Node": "host"}"#);
    site.write(&format!("PUT /v1/kv/out/hidden?acquire={session}"), "");
    site.write("PUT /v1/kv/out/a", "hidden");
    site.write("PUT /v1/kv/in/a", "own");
    let token = |line: &str| site.run(line).done().json()["token"].as_str().unwrap().to_owned();
    site.home.write("root", token("token create root --admin"));
    let token = token(&format!("--token-file root token create tenant {grants}"));
    (site, session, token)
}

#[test]
fn no_call_shows_or_changes_anything_outside_of_a_prefix() {
    let (site, session, token) = with_tenant("--grant consul/in/*:write");
    let acquire = format!("in/b?acquire={session}");
    let txn = |verb: &str| json!([{"KV": {"Verb": verb, "Key": "out/a"}}]).to_string();
    let verbs = [
        "get",
        "get-or-empty",
        "check-index",
        "check-session",
        "check-not-exists",
        "set",
        "cas",
        "delete",
        "delete-tree",
    ];
    let mut rows = Vec::from(verbs.map(|verb| ("PUT /v1/txn", "", txn(verb), 409)));
    rows.push(("PUT /v1/txn", "", txn("get-tree"), 200));
    let without_bodies = [
        ("GET /v1/kv/", "out/a", 403),
        ("GET /v1/kv/", "out/?recurse", 404),
        ("GET /v1/kv/", "?recurse", 200),
        ("GET /v1/kv/", "?keys", 200),
        ("GET /v1/kv/", "?keys&separator=n", 200),
        ("PUT /v1/kv/", "out/a", 403),
        ("PUT /v1/kv/", &acquire, 403),
        ("DELETE /v1/kv/", "out/a", 403),
        ("DELETE /v1/kv/", "?recurse", 403),
        ("PUT /v1/session/create", "", 200),
        ("PUT /v1/session/destroy/", &session, 403),
        ("PUT /v1/session/renew/", &session, 403),
        ("GET /v1/session/info/", &session, 403),
        ("GET /v1/session/node/", "host", 200),
        ("GET /v1/session/list", "", 200),
        ("GET /v1/status/leader", "", 200),
        ("GET /v1/status/peers", "", 200),
        ("GET /v1/agent/self", "", 200),
    ];
    rows.extend(without_bodies.map(|(call, rest, status)| (call, rest, String::new(), status)));
    assert!(drey_consul::call_names().all(|name| rows.iter().any(|row| row.0 == name)), "a call has no row");
    let state = || site.run("--token-file root scan consul").done().out;
    let before = state();
    for (call, rest, body, status) in rows {
        let line = format!("{call}{rest}");
        let answer = site.connect().request(&line, &format!("x-consul-token: {token}\r\n"), &body);
        let leaks = ["hidden", "aGlkZGVu", &session].iter().any(|text| answer.text().contains(text));
        assert!(answer.status == status && !leaks, "{line} {body}: {} {}", answer.status, answer.text());
        assert!(status != 409 || answer.text().contains("Permission denied"), "{body}");
        assert_eq!(site.call(&line, &body).status, if call.contains("/status/") { 200 } else { 403 }, "{line}");
    }
    assert_eq!(state(), before);
}

#[test]
fn each_way_to_pass_a_token_reaches_the_bucket_of_its_grants() {
    let (site, _, token) = with_tenant("--grant team:write");
    site.write(&format!("PUT /v1/kv/own?token={token}"), "1");
    for header in ["x-consul-token:", "authorization: Bearer"] {
        assert_eq!(
            site.connect().request("GET /v1/kv/?keys", &format!("{header} {token}\r\n"), "").text(),
            r#"["own"]"#
        );
    }
    assert_eq!(site.run("--token-file root get team own").done().json()["value"], "1");
}

/// Consul 1.7.3 lacks this header. Its later clients compare the value with `true`.
#[test]
fn a_listing_says_whether_grants_have_filtered_it() {
    let (site, _, token) = with_tenant("--grant consul/in/*:read");
    for (target, expected) in [("?recurse", Some("true")), ("out/?keys", Some("true")), ("in/?recurse", None)] {
        let answer =
            site.connect().request(&format!("GET /v1/kv/{target}"), &format!("x-consul-token: {token}\r\n"), "");
        assert_eq!(answer.headers.get("x-consul-results-filtered-by-acls").map(String::as_str), expected, "{target}");
        let is_spelled = answer.header_names.iter().any(|name| name == "X-Consul-Results-Filtered-By-Acls");
        assert_eq!(is_spelled, expected.is_some(), "{target}");
    }
}
