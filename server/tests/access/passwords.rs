//! Tests logins with a name and a password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::redis::server::Server;
use crate::support::http::Client;

const PASSWORD: &str = "an old: pass wörd ";

fn basic(name: &str, password: &str) -> String {
    format!("authorization: Basic {}\r\n", STANDARD.encode(format!("{name}:{password}")))
}

#[test]
fn a_password_serves_in_each_protocol_until_it_is_revoked() {
    let server = Server::start();
    let (mut http, mut redis) = (Client::connect_to(server.address()), server.connect());
    let root = json!({"name": "root", "admin": true, "password": "root's"}).to_string();
    http.request("POST /v1/tokens", "", root).json(200);
    let as_root = basic("root", "root's");
    for name in ["app", "default"] {
        let new = json!({"name": name, "grants": ["default:write"], "password": PASSWORD}).to_string();
        http.request("POST /v1/tokens", &as_root, new).json(200);
    }
    let empty = json!({"name": "empty", "password": ""}).to_string();
    assert!(http.request("POST /v1/tokens", &as_root, empty).error(400, "invalid_argument").contains("1 to 1024"));

    for wrong in ["AUTH app \"root's\"", "AUTH other \"an old\"", "HELLO 2 AUTH app \"an old: pass wörd\""] {
        assert!(redis.request(wrong).starts_with("-WRONGPASS"), "{wrong}");
    }
    for (login, name) in [("AUTH", "$7 default"), ("AUTH app", "$3 app")] {
        redis.check(&format!("{login} \"{PASSWORD}\"\r\nACL WHOAMI"), &format!("+OK {name}"));
    }
    redis.check("SET k v", "+OK");

    let as_app = basic("app", PASSWORD);
    assert_eq!(http.request("GET /v1/buckets/default/keys/k", &as_app, "").text(), "v");
    http.request("GET /v1/tokens", &as_app, "").error(403, "permission_denied");
    http.request("GET /v1/tokens", &basic("root", PASSWORD), "").error(401, "unauthenticated");

    let login = |password| json!({"name": "app", "password": password}).to_string();
    http.request("POST /v3/auth/authenticate", "", login("root's")).json(400);
    let token = http.request("POST /v3/auth/authenticate", "", login(PASSWORD)).json(200)["token"].clone();
    let with_token = format!("authorization: Bearer {}\r\n", token.as_str().unwrap());
    assert_eq!(http.request("GET /v1/buckets/default/keys/k", &with_token, "").text(), "v");

    http.request("DELETE /v1/tokens/app", &as_root, "").json(200);
    for headers in [as_app, with_token] {
        http.request("GET /v1/buckets/default/keys/k", &headers, "").error(401, "unauthenticated");
    }
}
