//! Tests the page for browsers, and its login.

use std::io::Read;

use flate2::read::GzDecoder;
use serde_json::json;

use crate::support::http::Client;
use crate::support::server::Server;

const BROWSER: &str = "accept: text/html,application/xhtml+xml,*/*;q=0.8\r\n";

#[test]
fn browsers_get_html_and_other_clients_json() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    assert_eq!(client.get("/").json(200)["name"], "drey");
    assert_eq!(client.request("GET /", "accept: */*\r\n", "").json(200)["name"], "drey");

    let page = client.request("GET /", BROWSER, "");
    assert_eq!((page.status, page.headers["content-type"].as_str()), (200, "text/html; charset=utf-8"));
    let policy = &page.headers["content-security-policy"];
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    let tag = &page.headers["etag"];
    let again = client.request("GET /", &format!("{BROWSER}if-none-match: {tag}\r\n"), "");
    assert_eq!((again.status, again.body.len()), (304, 0));

    let compressed = client.request("GET /", &format!("{BROWSER}accept-encoding: gzip, br\r\n"), "");
    assert_eq!(compressed.headers["content-encoding"], "gzip");
    assert_ne!(&compressed.headers["etag"], tag, "other bytes have another tag");
    assert_eq!(client.request("GET /", &format!("{BROWSER}accept-encoding: gzip;q=0\r\n"), "").body, page.body);
    let mut text = String::new();
    GzDecoder::new(&compressed.body[..]).read_to_string(&mut text).unwrap();
    assert_eq!(text, page.text());
    assert_eq!(client.get("/dashboard/icon.svg").headers["content-type"], "image/svg+xml");
    client.get("/dashboard/none.js").error(404, "not_found");
    client.get("/dashboard/..%2Fmod.rs").error(404, "not_found");
}

#[test]
fn a_login_stores_a_session_in_a_cookie_for_the_dashboard_only() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let caller = client.get("/v1/caller").json(200);
    assert_eq!((&caller["is_served"], &caller["is_administrator"]), (&json!(true), &json!(true)), "{caller}");

    let create = |client: &mut Client, headers: &str, token: serde_json::Value| {
        client.request("POST /v1/tokens", headers, token.to_string()).json(200)["token"].as_str().unwrap().to_owned()
    };
    let root = create(&mut client, "", json!({ "name": "root", "admin": true }));
    let administrator = format!("authorization: Bearer {root}\r\n");
    let token = create(&mut client, &administrator, json!({ "name": "viewer", "grants": ["*:read"] }));

    // Only the page and its login are public.
    assert_eq!(client.request("GET /", BROWSER, "").status, 200);
    assert_eq!(client.get("/dashboard/icon.svg").status, 200);
    client.get("/").error(401, "unauthenticated");
    client.get("/v1/overview").error(401, "unauthenticated");
    assert_eq!(client.get("/v1/overview?if_served=true").json(200), json!(null));
    assert_eq!(client.get("/v1/caller").json(200)["is_served"], false);
    client.request("POST /login", "", r#"{"token": "guessed"}"#).error(401, "unauthenticated");
    client
        .request("POST /login", "origin: http://evil.example\r\n", r#"{"token": "x"}"#)
        .error(403, "permission_denied");

    let login = client.request("POST /login", "", json!({ "token": token }).to_string());
    assert_eq!(login.json(200)["grants"], json!(["*:read"]));
    let (cookie, rules) = login.headers["set-cookie"].split_once("; ").unwrap();
    assert_eq!(rules, "Path=/; HttpOnly; SameSite=Strict", "and Secure over TLS");
    let cookie = format!("cookie: {cookie}\r\n");
    client.request("GET /v1/buckets", &cookie, "").error(401, "unauthenticated");
    let replayed = format!("{cookie}drey-dashboard: 1\r\n");
    client.request("GET /v1/buckets", &replayed, "").error(401, "unauthenticated");
    let own = format!("{cookie}drey-dashboard: {}\r\n", login.json(200)["session_key"].as_str().unwrap());
    client.request("GET /v1/buckets", &own, "").json(200);
    client.request("PUT /kv/a", &own, r#"{"value": "b"}"#).error(403, "permission_denied");
    let caller = client.request("GET /v1/caller", &own, "").json(200);
    assert_eq!((&caller["name"], &caller["is_logged_in"]), (&json!("viewer"), &json!(true)));
    assert_eq!(client.request("GET /v1/overview", &own, "").json(200)["nodes"][0]["log"], json!([]));

    let logout = client.request("POST /logout", &own, "");
    assert!(
        logout.headers["set-cookie"].starts_with("drey_session=; ")
            && logout.headers["set-cookie"].contains("Max-Age=0")
    );
    client.request("GET /v1/buckets", &own, "").error(401, "unauthenticated");
}
