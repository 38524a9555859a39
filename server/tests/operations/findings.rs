//! Tests the findings that take no time to cause, and who sees them. `.ci/acceptance/findings` causes all kinds.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::node::TIMEOUT;
use crate::support::command_line::Home;
use crate::support::processes::Cluster;

/// Returns the findings of a kind, without those that a busy machine may cause.
fn of_kind(cluster: &Value, kind: &str) -> Vec<Value> {
    cluster["findings"].as_array().unwrap().iter().filter(|finding| finding["kind"] == kind).cloned().collect()
}

#[test]
fn a_bucket_near_its_maximum_is_named_to_those_who_may_see_it_until_it_shrinks() {
    let (home, cluster) = (Home::new(), Cluster::start());
    let drey = |line: &str| home.drey(&format!("--server {} --timeout 20s {line}", cluster.address(0)));
    let until = |count: usize| {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let found = of_kind(&drey("--token-file root cluster").done().json(), "near_quota");
            if found.len() == count {
                return found;
            }
            assert!(Instant::now() < deadline, "{found:?}\n{}", cluster.logs());
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    // `--strict` exits with 4 while any group has no leader.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(cluster.wait_until_founded(TIMEOUT));
    drey("create shop --max-bytes 1000").done();
    drey(&format!("set shop k {}", "v".repeat(950))).done();
    home.write("root", drey("token create root --admin --output text").out);
    home.write("other", drey("--token-file root token create other --grant other:admin --output text").out);

    let found = until(1);
    assert_eq!(found[0]["bucket"], "shop");
    assert!(found[0]["evidence"].as_str().unwrap().contains("951 B of 1000 B"), "{found:?}");
    assert!(!drey("--token-file other cluster").done().text().contains("shop"));
    assert_eq!(drey("--token-file root cluster --strict --except no_backup").code, Some(3));
    assert!(drey("--token-file root cluster --output text").done().text().contains("\n  try: delete keys"));

    drey("--token-file root delete shop k").done();
    until(0);
}

#[test]
fn an_authority_and_a_token_in_use_are_named_before_they_expire() {
    let home = Home::new();
    for line in ["cert ca --days 2", "cert node n1 127.0.0.1", "cert client app"] {
        assert_eq!(home.drey(line).code, Some(0), "{line}");
    }
    let [ca, certificate, key] = ["ca.crt", "n1.crt", "n1.key"].map(|name| home.path(name).display().to_string());
    let cluster = Cluster::start_single_with(&["--tls-ca", &ca, "--tls-cert", &certificate, "--tls-key", &key]);
    cluster.wait_until_listening(0);
    let with_certificate = |holder: &str, line: &str| {
        let tls = format!("--tls-ca ca.crt --tls-cert {holder}.crt --tls-key {holder}.key");
        home.drey(&format!("--server {} --timeout 20s {tls} {line}", cluster.address(0)))
    };
    // The certificate of a node has all rights.
    let drey = |line: &str| with_certificate("n1", line);
    assert_eq!(drey("token create root --admin").code, Some(0));
    home.write("billing", drey("token create billing --grant default:write --expires 1h --output text").out);
    with_certificate("app", "--token-file billing set k v").done();

    let deadline = Instant::now() + TIMEOUT;
    for (kind, subject) in [("certificate_ends", "the certificate authority"), ("token_ends", "the token of billing")] {
        let is_about_subject = |finding: &Value| finding["summary"].as_str().unwrap().starts_with(subject);
        while !of_kind(&drey("cluster").done().json(), kind).iter().any(is_about_subject) {
            assert!(Instant::now() < deadline, "no finding names {subject}\n{}", cluster.logs());
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
