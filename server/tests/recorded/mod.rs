//! Replays requests, and expects the answers that Valkey and etcd have given to them.
//! `.ci/scenarios/record_answers.py` writes the files, and describes their lines.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::support::http::Client;
use crate::support::redis::Redis;
use crate::support::server::{Server, TIMEOUT};

#[test]
fn commands_get_the_replies_of_valkey() {
    let server = Server::start();
    let mut redis = Redis(BufReader::new(TcpStream::connect(server.address()).unwrap()));
    redis.0.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();
    let decoded = |text| percent_decode_str(text).collect::<Vec<u8>>();
    for (number, line) in (1..).zip(include_str!("valkey.txt").lines()) {
        let (words, reply) = line.split_once('\t').unwrap();
        let mut request = format!("*{}\r\n", words.split(' ').count()).into_bytes();
        for word in words.split(' ').map(decoded) {
            request.extend([format!("${}\r\n", word.len()).as_bytes(), &word, b"\r\n"].concat());
        }
        redis.0.get_mut().write_all(&request).unwrap();
        if reply == "?" {
            redis.reply();
            continue;
        }
        for expected in decoded(reply).split_inclusive(|byte| *byte == b'\n') {
            let mut actual = vec![0; expected.len()];
            redis.0.read_exact(&mut actual).unwrap();
            assert_eq!(
                actual.escape_ascii().to_string(),
                expected.escape_ascii().to_string(),
                "line {number}: {words}"
            );
        }
    }
}

#[test]
fn calls_get_the_responses_of_etcd() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    for (number, line) in (1..).zip(include_str!("etcd.jsonl").lines()) {
        let (path, request, status, expected): (String, Value, u16, Value) = serde_json::from_str(line).unwrap();
        let mut actual = client.request(&format!("POST {path}"), "", request.to_string()).json(status);
        // Only older gateways repeat the message there.
        actual.as_object_mut().unwrap().remove("error");
        remove_ids(&mut actual);
        assert_eq!(actual, expected, "line {number}: {path} {request}");
    }
}

fn remove_ids(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !["cluster_id", "member_id", "raft_term"].contains(&name.as_str()));
            fields.values_mut().for_each(remove_ids);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_ids),
        _ => {}
    }
}
