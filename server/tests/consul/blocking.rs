//! Indexes and blocking queries. A query that waits by mistake fails at the timeout of its connection.

use super::Site;
use crate::support::http::Answer;

fn index(answer: &Answer) -> u64 {
    answer.headers["x-consul-index"].parse().unwrap()
}

#[test]
fn a_query_waits_for_its_own_keys() {
    let site = Site::start();
    site.write("PUT /v1/kv/other", "");
    for target in ["app/a?", "app/?recurse", "app/?keys", "app/?keys&separator=/"] {
        for (change, status) in [("PUT /v1/kv/app/a", 200), ("DELETE /v1/kv/app/a", 404)] {
            let known = index(&site.call(&format!("GET /v1/kv/{target}"), ""));
            let line = format!("GET /v1/kv/{target}&index={known}");
            let mut waiting = site.connect();
            waiting.send(format!("{line} HTTP/1.1\r\nhost: drey\r\n\r\n").as_bytes());
            site.write("PUT /v1/kv/other", &line);
            assert_eq!(index(&site.call(&format!("{line}&wait=50ms"), "")), known, "{line}");
            site.write(change, "");
            for answer in [waiting.receive(true), site.call(&line, "")] {
                assert!(answer.status == status && index(&answer) > known, "{line} after {change}");
            }
        }
    }
}

#[test]
fn neither_a_compaction_nor_a_foreign_index_hides_a_deletion() {
    let site = Site::start();
    for key in ["app/a", "app/b"] {
        site.write(&format!("PUT /v1/kv/{key}"), "");
    }
    let known = index(&site.call("GET /v1/kv/app/?keys", ""));
    site.write("DELETE /v1/kv/app/a", "");
    site.write("PUT /v1/kv/other", "");
    site.run(&format!("compact consul --to {}", site.key("other")["ModifyIndex"])).done();
    for given in [known, 1, 4_711, u64::MAX] {
        let answer = site.call(&format!("GET /v1/kv/app/?keys&index={given}"), "");
        assert!(answer.text() == r#"["app/b"]"# && index(&answer) > known, "{given}");
    }
}

#[test]
fn a_key_that_came_and_went_ends_a_query() {
    let site = Site::start();
    site.write("PUT /v1/kv/other", "");
    let known = index(&site.call("GET /v1/kv/brief", ""));
    site.write("PUT /v1/kv/brief", "");
    site.write("DELETE /v1/kv/brief", "");
    assert!(index(&site.call(&format!("GET /v1/kv/brief?index={known}"), "")) > known);
}
