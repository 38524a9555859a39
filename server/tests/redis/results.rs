//! Tests commands whose results depend on timing or on arithmetic. The expected ones are those of Valkey 9.

use std::thread::sleep;
use std::time::Duration;

use super::server::Server;

#[test]
fn exec_aborts_if_a_watched_key_came_and_went() {
    let server = Server::start();
    let mut watcher = server.connect();
    let mut other = server.connect();
    for (writes, replies, outcome) in [
        ("SET k v\r\nDEL k", "+OK :1", "*-1"),
        ("RPUSH k v\r\nLPOP k", ":1 $1 v", "*-1"),
        ("EVAL \"redis.call('SET', 'k', 1) return redis.call('DEL', 'k')\" 0", ":1", "*-1"),
        ("EVAL \"redis.call('SET', 'k', 1) redis.call('INCR', 'x') return redis.call('DEL', 'k')\" 0", ":1", "*-1"),
        ("EVAL \"return redis.call('UNLINK', 'k')\" 0", ":0", "*1 :1"),
        ("SET other v\r\nDEL k", "+OK :0", "*1 :2"),
    ] {
        watcher.check("WATCH k", "+OK");
        other.check(writes, replies);
        watcher.check("MULTI\r\nINCR n\r\nEXEC", &format!("+OK +QUEUED {outcome}"));
    }
}

#[test]
fn no_read_after_the_end_of_a_ttl_returns_the_key() {
    let server = Server::start();
    let mut client = server.connect();
    for (write, written, read, nothing) in [
        ("SET k v PX 20", "+OK", "GET k", "$-1"),
        ("SET k v PX 20", "+OK", "EXISTS k", ":0"),
        ("SET k v PX 20", "+OK", "KEYS *", "*0"),
        ("SET k v PX 20", "+OK", "DBSIZE", ":0"),
        ("RPUSH k v\r\nPEXPIRE k 20", ":1 :1", "LRANGE k 0 -1", "*0"),
        ("HSET k f v\r\nHPEXPIRE k 20 FIELDS 1 f", ":1 *1 :1", "HLEN k", ":0"),
    ] {
        for _ in 0..3 {
            client.check(write, written);
            sleep(Duration::from_millis(23));
            client.check(read, nothing);
        }
    }
}

#[test]
fn floats_keep_the_digits_of_a_long_double() {
    let server = Server::start();
    let mut client = server.connect();
    for (before, by, sum) in [
        ("1234567890123456", "1", "1234567890123457"),
        ("9007199254740993", "0", "9007199254740993"),
        ("0.1", "0.2", "0.3"),
        ("10.5", "5.0e3", "5010.5"),
    ] {
        let reply = format!("${} {sum}", sum.len());
        client.check(&format!("SET k {before}\r\nINCRBYFLOAT k {by}"), &format!("+OK {reply}"));
        client.check(&format!("HSET h f {before}\r\nHINCRBYFLOAT h f {by}\r\nDEL h"), &format!(":1 {reply} :1"));
    }
}

#[test]
fn scripts_compute_as_in_lua_5_1() {
    let server = Server::start();
    let mut client = server.connect();
    for (script, reply) in [
        ("math.randomseed(1) return {math.random(1000), math.random(1000), math.random(1000)}", "*3 :42 :455 :835"),
        ("return math.log(8, 2)", ":2"),
        (r"return 'C:\\users\\x41'", "$10 C:usersx41"),
        ("return 1 / 0", ":-9223372036854775808"),
    ] {
        client.check(&format!("EVAL \"{script}\" 0"), reply);
    }
}

#[test]
fn a_time_of_expiry_is_read_back_as_it_was_set() {
    let server = Server::start();
    let mut client = server.connect();
    let time = 4_000_000_000_123_u64;
    let slow = "local began = redis.call('PEXPIREAT', 'k', ARGV[1]) for i = 1, 3e5 do began = began + i end return 1";
    for time in time..time + 10 {
        client.check(&format!("SET k v PXAT {time}\r\nPEXPIRETIME k"), &format!("+OK :{time}"));
        client.check(&format!("PEXPIREAT k {time} GT\r\nPEXPIREAT k {time} LT"), ":0 :0");
        for line in ["RENAME k other", "RENAME other k"] {
            client.check(line, "+OK");
        }
        client.check("PEXPIRETIME k", &format!(":{time}"));
        client.check(&format!("EVAL \"{slow}\" 0 {}", time + 7), ":1");
        client.check("PEXPIRETIME k", &format!(":{}", time + 7));
        client.check(&format!("DEL k\r\nHSET k f v\r\nHPEXPIREAT k {time} FIELDS 1 f"), ":1 :1 *1 :1");
        client.check("HPEXPIRETIME k FIELDS 1 f", &format!("*1 :{time}"));
    }
}

#[test]
fn a_blocked_client_gets_an_element_before_the_pipeline_that_has_pushed_it() {
    let server = Server::start();
    let mut waiter = server.connect();
    let mut pusher = server.connect();
    // The first pipeline has only operations, and the second one is interpreted.
    for (pop, nothing) in [("LPOP q", "$-1"), ("LPOP q 1", "*-1")] {
        let is_served = |_: &u32| {
            waiter.send("BLPOP q 1");
            sleep(Duration::from_millis(200));
            pusher.send(&format!("RPUSH q x\r\n{pop}"));
            pusher.expect(":1");
            let reply = pusher.line();
            // A round waits only briefly for a woken client, which a busy machine can delay.
            if reply == nothing {
                waiter.expect("*2 $1 q $1 x");
            } else {
                while pusher.line() != "x" {}
                waiter.expect("*-1");
            }
            reply == nothing
        };
        assert!((0..10).find(is_served).is_some(), "{pop}");
    }
}
