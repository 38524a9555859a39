//! Finds and counts keys by a pattern, over several pages, on the command line and in REST.

use crate::support::command_line::Home;
use crate::support::http::Client;
use crate::support::server::Server;

#[test]
fn keys_are_found_and_counted_by_a_part_of_their_name() {
    let (server, home) = (Server::start(), Home::new());
    let run = |line: &str| home.drey(&format!("{line} --server {} --timeout 60s", server.address())).done();
    home.write("rows", (0..2_500).flat_map(|number| format!("u/{number:04}=v\n").into_bytes()).collect::<Vec<_>>());
    run("import rows");
    for (options, keys) in [
        ("--match *499", "u/0499 u/1499 u/2499"),
        ("--match u/[12]499 --reverse --limit 1", "u/2499"),
        ("--match *499 --prefix u/1", "u/1499"),
        ("--match a* --prefix u/", ""),
        ("--match z* --end b", ""),
        ("--match 499", ""),
    ] {
        let listed = run(&format!("scan {options}"));
        let found: Vec<&str> = listed.text().lines().map(|line| &line[8..14]).collect();
        assert_eq!(found.join(" "), keys, "{options}");
        assert_eq!(run(&format!("scan {options} --count")).json(), found.len(), "{options}");
    }
    assert_eq!(run("scan --count --output json").json()["count"], 2_500);

    let mut client = Client::connect(&server);
    for query in ["match=*99&limit=7", "match=*99&limit=7&reverse=true", "match=*99&count=true"] {
        let (mut found, mut next) = (0, Some(String::new()));
        while let Some(from) = next {
            let reply = client.get(&format!("/v1/buckets/default/keys?{query}{from}")).json(200);
            found += reply["entries"].as_array().unwrap().len() as u64 + reply["count"].as_u64().unwrap_or(0);
            next = reply["next"].as_str().map(|next| format!("&next={next}"));
        }
        assert_eq!(found, 25, "{query}");
    }
}
