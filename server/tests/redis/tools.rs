//! Tests what tools get when they examine a server and its keys.

use std::time::{Duration, Instant};

use super::server::{Server, TIMEOUT};
use crate::support::http::Client;

/// `--bigkeys` and `--memkeys` of `valkey-cli` end at any other error of `READONLY`.
#[test]
fn a_search_for_large_keys_gets_the_replies_that_it_needs() {
    let server = Server::start();
    let mut client = server.connect();
    assert_eq!(client.request("READONLY"), "-ERR This instance has cluster support disabled");
    let value = "v".repeat(1_000);
    client.check(&format!("SET text {value}\r\nRPUSH list {value} {value}"), "+OK :2");
    for (key, bytes) in [("text", 1_000..2_000), ("list", 2_000..3_000)] {
        let usage = client.request(&format!("MEMORY USAGE {key} SAMPLES 0"));
        assert!(bytes.contains(&usage[1..].parse().unwrap()), "{key}: {usage}");
    }
}

#[test]
fn the_list_of_commands_obeys_its_filter() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("COMMAND LIST FILTERBY PATTERN hget*", "*2 $4 hget $7 hgetall");
    client.check("COMMAND LIST FILTERBY ACLCAT hyperloglog", "*3 $5 pfadd $7 pfcount $7 pfmerge");
    client.check("COMMAND LIST FILTERBY MODULE json", "*0");
    client.check("COMMAND LIST FILTERBY COLOR red", "-ERR~syntax~error");
}

/// A matcher that tried this pattern at each position of each key would need minutes, and the client would give up.
#[test]
fn a_long_pattern_is_matched_against_many_long_keys() {
    let server = Server::with_time_for_scripts();
    let mut client = server.connect();
    client.check("EVAL \"for i = 1, 2000 do redis.call('SET', string.rep('a', 4000) .. i, 1) end\" 0", "$-1");
    client.check(&format!("KEYS *{}b", "a".repeat(2_000)), "*0");
}

/// `drey stat`, `drey top` and the dashboard show these rates.
#[test]
fn the_rates_count_each_command_of_a_pipeline_by_what_it_does() {
    const COMMANDS: usize = 5_000;
    let server = Server::start();
    let (mut client, mut http) = (server.connect(), Client::connect_to(server.address()));
    // On a busy machine a step lasts longer than a second, so the sum of the rates stays below the count.
    let mut total = |field: &str| -> f64 {
        let activity = http.get("/v1/activity").json(200);
        activity["steps"].as_array().unwrap().iter().map(|step| step[field].as_f64().unwrap()).sum()
    };
    let many = (COMMANDS / 10) as f64;
    for (command, reply, field) in [("HGETALL hash", "*0", "reads"), ("SET key 1", "+OK", "writes")] {
        assert!(total(field) < many, "{field} before {command}");
        client.check(&[command; COMMANDS].join("\r\n"), &[reply; COMMANDS].join(" "));
        let deadline = Instant::now() + TIMEOUT;
        while total(field) < many {
            assert!(Instant::now() < deadline, "{command} does not count among the {field}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
