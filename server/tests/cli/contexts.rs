//! Tests `drey context`.

use crate::support::command_line::Home;
use crate::support::fake::{Cluster, Fault};

#[test]
fn commands_reach_the_cluster_of_their_context() {
    let (one, other, home) = (Cluster::of(1), Cluster::of(1), Home::new());
    home.write("token", "of-one");
    home.drey(&format!("context save one --server {}", one.servers())).done();
    let saved = home.drey("context save one --token-file token").done().json();
    assert_eq!(saved["files"]["token-file"], home.path("token").to_str().unwrap());
    home.drey(&format!("context save other --server {}", other.servers())).done();
    home.drey("context use two").failed(2, &["one, other"]);
    home.drey("context use one").done();
    home.drey("set k v").done();
    home.drey("get k --context other").failed(1, &["drey ls default --context other\n"]);
    home.drey("get missing").failed(1, &["drey ls default\n"]);
    assert_eq!(home.drey(&format!("get k --server {}", one.servers())).done().text(), "v");

    // The token is not even read for another cluster.
    std::fs::remove_file(home.path("token")).unwrap();
    assert!(home.drey("get k").err.contains("cannot use the token"));
    home.drey(&format!("set k w --server {}", other.servers())).done();
    other.nodes[0].fail_next(Fault::Refuse(tonic::Code::Unauthenticated, "unauthenticated"));
    let refused = home.drey(&format!("get k --server {}", other.servers()));
    assert!(refused.err.contains("the current context one has other addresses"), "{}", refused.err);
    assert!(refused.err.contains("--context one"), "{}", refused.err);
    let left = home.drey("context delete one").done().json();
    assert_eq!((&left["name"], &left["current"]), (&"other".into(), &false.into()));
}
