//! Tests logins with the JSON Web Tokens of an identity provider.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::hmac;
use serde_json::{Value, json};

use crate::support::http::Client;
use crate::support::provider::{Key, Provider, encode, now_s};
use crate::support::site::{Site, is_closed, until};

/// Starts a node on which the subjects `shop:*` have the home `shop`.
fn start(provider: &Provider) -> Site {
    let site = Site::start(&[]);
    site.admin("create shop --history 1h");
    site.admin("set shop k v");
    site.admin("role create shop --grant shop:write");
    site.admin(&format!("issuer create idp --url {} --audience drey", provider.url));
    site.admin("issuer allow idp --claim sub=shop:* --role shop --redis-home");
    site
}

fn refusal(site: &Site, token: &str) -> String {
    site.http(token, "GET /v1/buckets/shop/keys/k", "").error(401, "unauthenticated")
}

fn can_read(site: &Site, token: &str) -> bool {
    site.http(token, "GET /v1/buckets/shop/keys/k", "").status == 200
}

#[test]
fn a_token_of_an_issuer_logs_in_through_every_protocol() {
    let provider = Provider::start();
    let site = start(&provider);
    let token = provider.token("shop:web");
    assert_eq!(site.run(&token, "get shop k").code, Some(0));
    assert!(site.run(&token, "get default k").err.contains("idp:shop:web has no grant"));
    assert!(can_read(&site, &token));
    for login in [token.clone(), format!("root {token}")] {
        let mut redis = site.redis(&login);
        assert_eq!([redis.request("GET k"), redis.request("ACL WHOAMI")], ["v", "idp:shop:web"]);
    }
    let login = site.etcd("", "auth/authenticate", &json!({ "name": "any", "password": token })).json(200);
    assert_eq!(site.etcd_get(login["token"].as_str().unwrap(), "k").as_deref(), Some("v"));
    assert_eq!(site.consul_get(&token, "k").as_deref(), Some("v"));

    let mut browser = Client::connect_to(site.address().parse().unwrap());
    let basic = format!("authorization: Basic {}\r\n", STANDARD.encode(format!("any:{token}")));
    assert_eq!(browser.request("GET /v1/buckets/shop/keys/k", &basic, "").status, 200);
    let session = site.log_in(&token);
    assert_eq!(browser.request("GET /v1/caller", &session, "").json(200)["name"], "idp:shop:web");
    assert_eq!(browser.request("POST /logout", &session, "").status, 200);
    browser.request("GET /v1/buckets/shop/keys/k", &session, "").error(401, "unauthenticated");
    assert!(can_read(&site, &token), "a logout closes only the session");
}

#[test]
fn a_token_that_is_not_quite_right_is_refused() {
    let provider = Provider::start();
    let site = start(&provider);
    let claims = provider.claims("shop:web");
    let with = |name: &str, value: Value| {
        let mut changed = claims.clone();
        changed[name] = value;
        provider.key.sign(&changed)
    };
    let unsigned = |algorithm| format!("{}.{}", encode(&json!({ "alg": algorithm, "kid": "first" })), encode(&claims));
    let public_key = hmac::Key::new(hmac::HMAC_SHA256, provider.key.public().to_string().as_bytes());
    let shared = URL_SAFE_NO_PAD.encode(hmac::sign(&public_key, unsigned("HS256").as_bytes()));
    let forger = Provider::start();
    let own_key =
        json!({ "alg": "ES256", "kid": "first", "jku": format!("{}/keys", forger.url), "jwk": forger.key.public() });
    let tokens = [
        (format!("{}.", unsigned("none")), "not signed with"),
        (format!("{}.{shared}", unsigned("HS256")), "not signed with"),
        (provider.key.sign_with(&json!({ "alg": "RS256" }), &claims), "no known key"),
        (forger.key.sign_with(&own_key, &claims), "no known key"),
        (forger.token("shop:web"), "unknown or revoked"),
        (with("aud", json!("other")), "another audience"),
        (with("aud", Value::Null), "lacks its audience"),
        (with("exp", json!(now_s() - 1)), "has expired"),
        (with("exp", json!(now_s() - 1_000)), "has expired"),
        (with("exp", Value::Null), "its expiry"),
        (with("exp", json!("9999999999")), "its expiry"),
        (with("nbf", json!(now_s() + 1_000)), "not valid yet"),
        (with("sub", json!("other:web")), "no rule"),
        (with("sub", json!(["shop:web"])), "malformed"),
        (with("sub", Value::Null), "names its holder"),
    ];
    for (token, why) in tokens {
        let refusal = refusal(&site, &token);
        assert!(refusal.contains(why), "{why}: {refusal}");
    }
    assert_eq!(forger.published.lock().unwrap().requests, [""; 0], "no token decides whom the node asks");
    assert!(can_read(&site, &provider.key.sign_with(&json!({ "alg": "ES256" }), &claims)), "a key id is optional");
}

#[test]
fn a_connection_ends_with_its_token_or_its_rule() {
    let provider = Provider::start();
    let site = start(&provider);
    let mut claims = provider.claims("shop:job");
    claims["exp"] = json!(now_s() + 4);
    let mut brief = site.redis(&provider.key.sign(&claims));
    let mut lasting = site.redis(&provider.token("shop:web"));
    until("the token expires", || is_closed(&mut brief));
    assert!(now_s() >= claims["exp"].as_u64().unwrap());

    site.admin("role update shop --grant etcd:read");
    assert_eq!(site.etcd_get(&provider.token("shop:web"), "k").as_deref(), Some("v"), "its home stays");
    assert_eq!(lasting.request("GET k"), "v");
    site.admin("role rm shop");
    site.admin("role create shop --grant shop:write");
    assert!(lasting.request("GET k").starts_with("-NOPERM"), "the new role is another one");
    site.admin("issuer disallow idp --claim sub=shop:*");
    assert!(is_closed(&mut lasting));
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn keys_rotate_and_outlast_an_outage_of_their_issuer() {
    let provider = Provider::start();
    let mut site = start(&provider);
    let second = Key::new("second");
    let tokens = [provider.token("shop:web"), second.sign(&provider.claims("shop:web"))];
    assert!(can_read(&site, &tokens[0]));
    provider.published.lock().unwrap().keys = vec![second.public()];
    until("the new key is accepted", || can_read(&site, &tokens[1]));
    assert!(refusal(&site, &tokens[0]).contains("no known key"));

    provider.published.lock().unwrap().is_down = true;
    site.cluster.kill(0);
    site.cluster.start_node(0);
    site.cluster.wait_until_listening(0);
    until("the node reports the outage", || site.admin("issuer ls")[0]["failure"].to_string().contains("503"));
    assert!(can_read(&site, &tokens[1]));
    let refused = site.run(&site.root, &format!("issuer create other --url {} --audience drey", provider.url));
    assert!(refused.err.contains("503"), "{refused:?}");
}

#[test]
fn keys_in_a_file_rotate_too() {
    let provider = Provider::start();
    let site = start(&provider);
    let second = Key::new("second");
    let token = second.sign(&provider.claims("shop:web"));
    site.home.write("keys.json", json!({ "keys": [provider.key.public()] }).to_string());
    site.admin("issuer update idp --keys-file keys.json");
    assert!(refusal(&site, &token).contains("no known key"));
    site.home.write("keys.json", json!({ "keys": [second.public()] }).to_string());
    until("the old key is refused", || !can_read(&site, &provider.token("shop:web")));
    site.home.write("keys.json", "{ half");
    until("the node reports the file", || site.admin("issuer ls")[0]["failure"].to_string().contains("not JSON"));
    assert!(can_read(&site, &token));
    for (option, why) in [("--keys-file root", "not JSON"), ("--keys-url http://issuer.invalid/keys", "https://")] {
        let refused = site.run(&site.root, &format!("issuer update idp {option}")).err;
        assert!(refused.contains(why) && !refused.contains(&site.root), "{refused}");
    }
}

#[test]
fn a_withdrawn_key_returns_only_by_a_command() {
    let provider = Provider::start();
    let site = start(&provider);
    let token = provider.token("shop:web");
    let publish = |keys: Value| site.home.write("keys.json", json!({ "keys": keys }).to_string());
    publish(json!([provider.key.public()]));
    site.admin("issuer update idp --keys-file keys.json");
    assert!(can_read(&site, &token));
    publish(json!([]));
    until("the last key is withdrawn", || !can_read(&site, &token));
    publish(json!([provider.key.public()]));
    until("the node reports the file", || site.admin("issuer ls")[0]["failure"].to_string().contains("were withdrawn"));
    assert!(!can_read(&site, &token));
    site.admin("issuer update idp --keys-file keys.json");
    assert!(can_read(&site, &token));
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_refresh_that_keeps_failing_is_a_finding_and_a_metric() {
    let provider = Provider::start();
    let site = start(&provider);
    let keys = json!({ "keys": [provider.key.public()] }).to_string();
    site.home.write("keys.json", &keys);
    site.admin("issuer update idp --keys-file keys.json");
    let has = |count: u32| {
        let metrics = site.http(&site.root, "GET /metrics", "");
        metrics.text().contains(&format!("drey_findings{{kind=\"issuer_keys\"}} {count}"))
    };
    site.home.write("keys.json", "{ half");
    until("the finding begins", || has(1));
    assert!(site.admin("cluster")[0]["findings"].to_string().contains("not JSON"));
    site.home.write("keys.json", &keys);
    until("the finding ends", || has(0));
}

#[test]
fn an_issuer_whose_tokens_could_never_be_verified_is_refused() {
    let site = Site::start(&[]);
    let number = |bytes: usize| URL_SAFE_NO_PAD.encode(vec![0xff; bytes]);
    for keys in [
        json!([]),
        json!([{ "kty": "RSA", "e": "AQAB", "n": number(128) }]),
        json!([{ "kty": "RSA", "e": "AQAB", "n": number(256), "alg": "RSA-OAEP" }]),
        json!([{ "kty": "EC", "crv": "P-521", "x": number(66), "y": number(66) }]),
        json!([{ "kty": "EC", "crv": "P-256", "x": number(32), "y": number(32), "alg": "ES384" }]),
        json!([{ "kty": "OKP", "crv": "X25519", "x": number(32) }]),
        json!([{ "kty": "oct", "k": number(32) }]),
    ] {
        site.home.write("keys.json", json!({ "keys": keys }).to_string());
        let refused = site.run(&site.root, "issuer create idp --url idp --audience drey --keys-file keys.json");
        assert!(refused.err.contains("it has no public key for signatures"), "{keys}: {refused:?}");
    }
    let refused = site.run(&site.root, "issuer create idp --url http://user:hunter2@127.0.0.1:1 --audience drey");
    assert!(refused.err.contains("no user name or password") && !refused.err.contains("hunter2"), "{refused:?}");
}

#[test]
fn a_named_home_comes_before_one_that_a_role_implies() {
    let provider = Provider::start();
    let site = start(&provider);
    for command in [
        "create common --history 1h",
        "set common k common",
        "role create common --grant common:read",
        "role create nothing",
        "issuer allow idp --claim sub=* --role nothing",
        "issuer allow idp --claim sub=web:* --role common",
        "issuer allow idp --claim sub=web:shop --role shop --home shop",
    ] {
        site.admin(command);
    }
    let values = || ["web:shop", "web:other"].map(|subject| site.etcd_get(&provider.token(subject), "k").unwrap());
    assert_eq!(values(), ["v", "common"]);
    site.admin("issuer allow idp --claim sub=* --role shop");
    assert_eq!(values(), ["v", "common"], "another role for an older rule moves nobody");
}
