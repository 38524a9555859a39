//! Fuzzes the Redis protocol: known commands with arbitrary arguments, as arrays and as inline
//! commands, and malformed requests.

#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

mod node;

use node::{Choices, exchange};

const WORDS: &[&str] = &[
    "a",
    "b",
    "0",
    "1",
    "-1",
    "100",
    "*",
    "EX",
    "PX",
    "NX",
    "XX",
    "GT",
    "LT",
    "GET",
    "KEEPTTL",
    "MATCH",
    "COUNT",
    "return redis.call('GET', KEYS[1])",
    "9223372036854775807",
    "3.5",
    "3",
    "default",
    "LEFT",
    "MIN",
    "(1",
    "[a",
    "-",
    "+",
    "$",
    ">",
    "1-1",
    "inf",
    "u8",
    "i64",
    "SET",
    "LIMIT",
    "BYSCORE",
    "WITHSCORES",
    "STREAMS",
    "GROUP",
    "CREATE",
    "MKSTREAM",
    "MAXLEN",
    "-9223372036854775808",
    "km",
    "FROMLONLAT",
    "BYRADIUS",
    "BYBOX",
    "STORE",
    "IDX",
    "TRACKING",
    "ON",
    "BCAST",
    "PREFIX",
    "MASTER",
    "GETKEYS",
    "FIELDS",
];

/// The commands that the node reports.
static COMMANDS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let reply = String::from_utf8(exchange(b"COMMAND LIST\r\n")).expect("names are text");
    let names: Vec<_> = reply.lines().filter(|line| !line.starts_with(['*', '$'])).map(str::to_owned).collect();
    assert!(names.len() > 50, "the node lists its commands: {reply}");
    names
});

fuzz_target!(|data: &[u8]| {
    let mut input = Choices(data);
    // The first bytes select the protocol. The target `first_bytes` covers them.
    let mut request = b"*1\r\n$4\r\nPING\r\n".to_vec();
    while !input.0.is_empty() {
        let command = input.one_of(&COMMANDS).as_bytes();
        let form = input.byte();
        let arguments: Vec<_> = (0..form % 8).map(|_| input.string(WORDS)).collect();
        let strings = std::iter::once(command).chain(arguments);
        match form >> 6 {
            0 => request.extend(strings.flat_map(|string| [string, b" "].concat()).chain(*b"\r\n")),
            1 => {
                request.extend_from_slice(input.string(&["*1\r\n", "*-1\r\n", "$5\r\n", "\r\n", "*2\r\n$3\r\nGET\r\n"]))
            }
            _ => {
                request.extend_from_slice(format!("*{}\r\n", form % 8 + 1).as_bytes());
                for string in strings {
                    request.extend_from_slice(format!("${}\r\n", string.len()).as_bytes());
                    request.extend_from_slice(string);
                    request.extend_from_slice(b"\r\n");
                }
            }
        }
    }
    // Every reply ends with a newline, even an error.
    let replies = exchange(&request);
    assert!(replies.is_empty() || replies.ends_with(b"\r\n"), "{}", replies.escape_ascii());
});
