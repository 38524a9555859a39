//! Tests the functions that a bucket stores.

use super::server::Server;

/// The argument of `FUNCTION LOAD`, as a person types it.
pub(super) fn library(name: &str, body: &str) -> String {
    format!("\"#!lua name={name}\\n{body}\"")
}

pub(super) const COUNTER: &str = "local calls = 0 \
    redis.register_function('add', function(keys, args) calls = calls + 1 return redis.call('INCRBY', keys[1], args[1] * calls) end) \
    redis.register_function{function_name = 'peek', flags = {'no-writes'}, description = 'reads', \
      callback = function(keys, args) return redis.call(args[1], keys[1]) end}";

#[test]
fn functions_belong_to_their_bucket_and_outlast_its_keys() {
    let server = Server::start();
    let mut client = server.connect();
    client.check(&format!("FUNCTION LOAD {}", library("counter", COUNTER)), "$7 counter");
    client.check("FCALL add 1 a 2\r\nFCALL ADD 1 a 2\r\nFCALL_RO peek 1 a GET", ":2 :4 $1 4");
    client.check("FLUSHALL\r\nMULTI\r\nFCALL add 1 a 3\r\nEXEC\r\nDBSIZE", "+OK +OK +QUEUED *1 :3 :1");
    client.check(
        "FUNCTION LIST LIBRARYNAME C*",
        "*1 *6 $12 library_name $7 counter $6 engine $3 LUA $9 functions *2 \
         *6 $4 name $3 add $11 description $-1 $5 flags *0 *6 $4 name $4 peek $11 description $5 reads $5 flags *1 +no-writes",
    );
    client.check("SELECT 1\r\nFUNCTION LIST\r\nFCALL add 1 a 1", "+OK *0 -ERR~Function~not~found");
    let other = library("counter", "redis.register_function('add', function() return 7 end)");
    client
        .check(&format!("FUNCTION LOAD {other}\r\nFCALL add 0\r\nSELECT 0\r\nFCALL add 1 a 1"), "$7 counter :7 +OK :4");
    client.check(&format!("FUNCTION LOAD REPLACE {other}\r\nFCALL add 0"), "$7 counter :7");
    client.check("FUNCTION DELETE counter\r\nFCALL add 0", "+OK -ERR~Function~not~found");
}

#[test]
fn a_wrong_library_or_call_changes_nothing() {
    let server = Server::with_time_for_scripts();
    let mut client = server.connect();
    client.check(&format!("FUNCTION LOAD {}", library("counter", COUNTER)), "$7 counter");
    let load = |name, body: &str| format!("FUNCTION LOAD REPLACE {}", library(name, body));
    let register = |arguments| format!("redis.register_function({arguments})");
    for (line, error) in [
        (format!("FUNCTION LOAD {}", library("counter", COUNTER)), "Library 'counter' already exists"),
        ("FUNCTION LOAD \"return 1\"".to_owned(), "Missing library metadata"),
        (load("a-b", ""), "Library names"),
        (load("counter", "return 1"), "No functions registered"),
        (load("counter", "return ("), "Error compiling"),
        (load("counter", "redis.call('SET', 'a', 1)"), "while it is loaded"),
        (load("counter", &register("'f', 1")), "must be a function"),
        (load("counter", &register("{function_name = 'f', callback = type, flags = {'x'}}")), "unknown flag"),
        (load("other", &register("'PEEK', type")), "already exists"),
        (load("many", &format!("for i = 1, 5000 do {} end", register("'f' .. i, type"))), "4096 functions"),
        (format!("EVAL \"{}\" 0", register("'f', type")), "only be called on FUNCTION LOAD"),
        ("FCALL_RO add 1 a 1".to_owned(), "write flag"),
        ("FCALL peek 1 a INCR".to_owned(), "not allowed from read-only"),
        ("FCALL add 2 a".to_owned(), "Number of keys"),
        ("FUNCTION RESTORE junk FLUSH".to_owned(), "checksum"),
        ("FUNCTION DELETE other".to_owned(), "Library not found"),
    ] {
        let reply = client.request(&line);
        assert!(reply.starts_with("-ERR") && reply.contains(error), "{line}: {reply}");
    }
    client.check("FCALL add 1 a 1\r\nFUNCTION HELP", ":1 *2 +FUNCTION~subcommand~[argument~...]");
}

#[test]
fn libraries_that_are_loaded_at_once_all_arrive() {
    let server = Server::with_time_for_scripts();
    let mut clients: Vec<_> = (0..40).map(|_| server.connect()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let body = format!("redis.register_function('f{number}', function() return {number} end)");
        client.send(&format!("FUNCTION LOAD {}", library(&format!("l{number:02}"), &body)));
    }
    clients.iter_mut().enumerate().for_each(|(number, client)| client.expect(&format!("$3 l{number:02}")));
    (0..40).for_each(|number| clients[0].check(&format!("FCALL f{number} 0"), &format!(":{number}")));
}
