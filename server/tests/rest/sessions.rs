//! Tests batches and transactions in a session.

use crate::support::http::Client;
use crate::support::server::Server;

const BATCH: &str = r#"{"ops": [{"increment": {"key": "visits", "by": 1}}]}"#;
const TXN: &str = r#"{"success": [{"increment": {"key": "visits", "by": 1}}]}"#;

fn open(client: &mut Client) -> u64 {
    client.request("POST /v1/buckets/default/sessions", "", "").json(200)["session"].as_u64().unwrap()
}

#[test]
fn a_write_in_a_session_is_applied_once() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let session = open(&mut client);
    let target = |call, sequence| format!("POST /v1/buckets/default/{call}?session={session}&sequence={sequence}");
    for (sequence, call, body) in [(1, "batch", BATCH), (2, "txn", TXN)] {
        let first = client.request(&target(call, sequence), "", body).json(200);
        assert_eq!(first["results"][0]["entry"]["value"], sequence.to_string());
        assert_eq!(Client::connect(&server).request(&target(call, sequence), "", body).json(200), first);
    }
    // An attempt can arrive after the next write.
    client.request(&target("batch", 1), "", BATCH).error(400, "invalid_argument");
    assert_eq!(client.get("/v1/buckets/default/keys/visits").text(), "2");
}

#[test]
fn a_write_with_an_unknown_session_or_half_an_id_changes_nothing() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let session = open(&mut client);
    let refused = [
        (format!("session={}&sequence=1", session + 1_000), "", 409, "session_expired"),
        (format!("session={session}"), "", 400, "invalid_argument"),
        ("sequence=1".to_owned(), "", 400, "invalid_argument"),
        (format!("session={session}&sequence=0"), "", 400, "invalid_argument"),
        (format!("session={session}&sequence=1"), "idempotency-key: one\r\n", 400, "invalid_argument"),
    ];
    for (query, headers, status, code) in refused {
        client.request(&format!("POST /v1/buckets/default/txn?{query}"), headers, TXN).error(status, code);
    }
    // A call that has no sessions must not seem to have them.
    let put = format!("PUT /v1/buckets/default/keys/visits?session={session}&sequence=1");
    client.request(&put, "", "1").error(400, "invalid_argument");
    client.get("/v1/buckets/default/keys/visits").error(404, "key_not_found");
}
