//! A listing names the version from which a watch misses no change, and repeats none.

use serde_json::Value;

use crate::support::command_line::Home;
use crate::support::server::Server;

#[test]
fn a_watch_from_the_version_of_a_listing_begins_with_the_next_change() {
    let (server, home) = (Server::start(), Home::new());
    let run = |line: &str| home.drey(&format!("{line} --server {} --timeout 60s", server.address())).done();
    run("create app");
    for listing in [
        "scan app",
        "scan app --prefix nowhere",
        "scan app --match *nowhere",
        "scan app --limit 1 --reverse",
        "scan app --count",
        "ls app",
        "ls app nowhere",
    ] {
        let listed = run(&format!("{listing} --show-version"));
        let last_line = listed.text().strip_prefix(run(listing).text()).expect("the option only adds a line");
        let last_line: Value = serde_json::from_str(last_line).unwrap();
        let from = last_line["watch_from"].as_u64().unwrap();
        assert_eq!(last_line["version"], from - 1, "{listing}");

        let written = run(&format!("set app key{from} v")).json();
        run("set app later v");
        let first = run(&format!("watch app --from {from} --count 1")).json();
        assert_eq!((&first["key"], &first["version"]), (&written["key"], &written["version"]), "{listing}");
    }
    assert!(run("scan app --show-version --output text").text().lines().last().unwrap().contains("--from "));
    home.drey(&format!("ls --show-version --server {}", server.address())).failed(2, &["needs a bucket"]);
}

#[test]
fn a_listing_of_the_past_has_the_version_of_the_past() {
    let (server, home) = (Server::start(), Home::new());
    let run = |line: &str| home.drey(&format!("{line} --server {} --timeout 60s", server.address())).done();
    run("create app --history 1h");
    let version = run("set app k old").json()["version"].clone();
    run("set app k new");
    assert_eq!(run(&format!("scan app --prefix nowhere --at {version} --show-version")).json()["version"], version);
}
