//! Tests the fields of hashes that expire.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use super::server::{Client, Server, TIMEOUT};

fn wait_for(client: &mut Client, line: &str, reply: &str) {
    let began = Instant::now();
    while client.request(line) != reply {
        assert!(began.elapsed() < TIMEOUT, "{line}");
    }
}

#[test]
fn commands_set_keep_and_end_the_time_of_a_field() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("HEXPIRE h 100 FIELDS 2 a b\r\nHSET h a 1 b 2 c 3 d 4", "*2 :-2 :-2 :4");
    client.check("HEXPIRE h 1000 FIELDS 4 a b c none\r\nHEXPIRE h 2000 NX FIELDS 2 a d", "*4 :1 :1 :1 :-2 *2 :0 :1");
    client.check("HEXPIRE h 1500 GT FIELDS 2 a d\r\nHEXPIRE h 1500 LT FIELDS 2 b d", "*2 :1 :0 *2 :0 :1");
    client.check("HINCRBY h a 1\r\nHSET h b 5\r\nCOPY h copy\r\nRENAME copy moved", ":2 :0 :1 +OK");
    client.check("HPERSIST moved FIELDS 4 a a b none\r\nHTTL moved FIELDS 1 a", "*4 :1 :-1 :-1 :-2 *1 :-1");
    client.check("HEXPIREAT h 4000000000 FIELDS 1 a\r\nHEXPIREAT h 1 FIELDS 1 c\r\nHLEN h", "*1 :1 *1 :2 :3");
    client.check("HPEXPIRE h 0 FIELDS 3 a b d\r\nEXISTS h", "*3 :2 :2 :2 :0");
    for (line, error) in [
        ("HEXPIRE moved -1 FIELDS 1 a", ">= 0"),
        ("HEXPIRE moved 1 FIELDS 2 a", "numfields"),
        ("HEXPIRE moved 1 NX XX FIELDS 1 a", "FIELDS is missing"),
        ("HTTL moved FIELDS 0 a", "positive"),
    ] {
        assert!(client.request(line).contains(error), "{line}");
    }
}

#[test]
fn expired_fields_are_removed_and_reported() {
    let server = Server::start();
    let (mut client, mut subscriber) = (server.connect(), server.connect());
    client.check("HSET h a 1 b 2\r\nEXPIRE h 1000", ":2 :1");
    subscriber.check("SUBSCRIBE __keyspace@0__:h", "*3 $9 subscribe $16 __keyspace@0__:h :1");
    let mut expect =
        |event: &str| subscriber.expect(&format!("*3 $7 message $16 __keyspace@0__:h ${} {event}", event.len()));
    client.check("HPEXPIRE h 1 FIELDS 1 a", "*1 :1");
    ["hexpire", "hexpired"].into_iter().for_each(&mut expect);
    client.check("HGETALL h\r\nHPEXPIRE h 1 FIELDS 1 b", "*2 $1 b $1 2 *1 :1");
    ["hexpire", "hexpired", "del"].into_iter().for_each(&mut expect);
    client.check("EXISTS h", ":0");
}

#[test]
fn a_field_that_is_overwritten_right_after_its_time_is_reported_as_expired() {
    let server = Server::start();
    let mut client = server.connect();
    let mut subscriber = server.connect();
    client.check("HSET h a 1 b 2", ":2");
    subscriber.check("SUBSCRIBE __keyspace@0__:h", "*3 $9 subscribe $16 __keyspace@0__:h :1");
    for _ in 0..10 {
        client.check("HPEXPIRE h 2 FIELDS 1 a", "*1 :1");
        while client.request("HEXISTS h a") != ":0" {}
        client.check("HSET h a 1", ":1");
        for event in ["hexpire", "hexpired", "hset"] {
            subscriber.expect(&format!("*3 $7 message $16 __keyspace@0__:h ${} {event}", event.len()));
        }
    }
}

#[test]
fn many_fields_expire_at_once_and_are_all_removed() {
    let server = Server::with_time_for_scripts();
    let mut client = server.connect();
    client.check("HSET h stays 1", ":1");
    let size = client.request("MEMORY USAGE h");
    let fill = "for i = 1, 3000 do redis.call('HSET', 'h', i, i) redis.call('HPEXPIRE', 'h', 1, 'FIELDS', 1, i) end";
    client.check(&format!("EVAL \"{fill}\" 0"), "$-1");
    // From the first field that is gone, none is seen, whether it is removed or not.
    wait_for(&mut client, "HEXISTS h 1", ":0");
    client.check("HLEN h\r\nHEXISTS h 999\r\nHKEYS h\r\nHRANDFIELD h\r\nHDEL h 998", ":1 :0 *1 $5 stays $5 stays :0");
    wait_for(&mut client, "MEMORY USAGE h", &size);
}

#[test]
fn a_hash_ends_with_its_last_field_even_before_that_is_removed() {
    let server = Server::with_time_for_scripts();
    let mut client = server.connect();
    // The script lists keys and writes, so it has a fence, during which no field is removed.
    let refill = "redis.call('KEYS', 'h') if redis.call('HLEN', 'h') > 0 then redis.call('INCR', 'tries') return 0 end \
                  return redis.call('HSET', 'h', 'new', 1)";
    for _ in 0..20 {
        client.check("HSET h old 1\r\nEXPIRE h 1000\r\nHPEXPIRE h 10 FIELDS 1 old", ":1 :1 *1 :1");
        wait_for(&mut client, &format!("EVAL \"{refill}\" 0"), ":1");
        client.check("TTL h\r\nHKEYS h\r\nDEL h", ":-1 *1 $3 new :1");
    }
}

#[test]
fn a_slow_script_commits_although_fields_of_its_hash_keep_expiring() {
    let server = Server::with_time_for_scripts();
    let (mut client, mut other) = (server.connect(), server.connect());
    // One field expires every 20 ms, for longer than the script could wait.
    let fill =
        "for i = 1, 4000 do redis.call('HSET', 'h', i, i) redis.call('HPEXPIRE', 'h', 20 * i, 'FIELDS', 1, i) end";
    client.check(&format!("EVAL \"{fill}\" 0"), "$-1");
    let slow = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end \
                local count, last = redis.call('HINCRBY', 'h', 'count', 1), now() + 2e5 \
                while now() < last do end return count";
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                other.check("SET other 1", "+OK");
            }
        });
        let reply = client.request(&format!("EVAL \"{slow}\" 0"));
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(reply, ":1");
    });
    client.check("HEXISTS h 4000\r\nHEXISTS h 1", ":1 :0");
}
