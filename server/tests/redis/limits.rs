//! Tests that drey's own limits tear nothing apart, and keep no honest work from ending.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use drey_core::limits::{COMMAND_BYTES_MAX, VALUE_BYTES_MAX};

use super::cluster::{connect, start, wait_for};
use super::collections::{drey, single};
use super::server::TIMEOUT;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

fn call(client: &mut Redis, words: &[&str]) -> String {
    let strings: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    client.0.get_mut().write_all(format!("*{}\r\n{strings}", words.len()).as_bytes()).unwrap();
    client.reply()
}

fn x(bytes: usize) -> String {
    "x".repeat(bytes)
}

#[test]
#[ignore = "it takes a minute"]
fn only_the_errors_of_redis_leave_a_part_of_a_transaction() {
    let (_cluster, mut client) = single();
    for member in 0..18 {
        assert_eq!(call(&mut client, &["SADD", "large", &format!("{member}{}", x(3_800_000))]), ":1");
    }
    let (long, huge, too_long) = (x(5_000), x(VALUE_BYTES_MAX + 1), x(COMMAND_BYTES_MAX + 1));
    // Each with whether a script can send it, and whether Redis has its error.
    let commands: [(&[&str], bool, bool); 15] = [
        (&["LPUSH", "large", "x"], true, true),
        (&["SET", "a", "b", "EX", "0"], true, true),
        (&["SET", "a", &huge], true, false),
        (&["SET", "a", &too_long], false, false),
        (&["SET", "", "b"], true, false),
        (&["PUBLISH", &long, "b"], true, false),
        (&["GET", &long], true, false),
        (&["SET", "a", "b", "EX", "9999999999"], true, false),
        (&["SETRANGE", "a", "20000000", "b"], true, false),
        (&["RPUSH", "a", &huge], true, false),
        (&["SUNIONSTORE", "a", "large"], true, false),
        (&["COPY", "large", "a", "DB", "1"], true, false),
        (&["OBJECT", "FREQ", "a"], true, false),
        (&["DBSIZE"], true, false),
        (&["EVAL", "return redis.call('SET', '', 'b')", "0"], false, false),
    ];
    // A transaction of plain writes takes another way than one with a collection.
    for before in ["INCR count", "RPUSH count x"] {
        for (command, is_for_scripts, is_of_redis) in commands {
            let expected = if is_of_redis { ":1" } else { ":0" };
            assert_eq!([client.request("MULTI"), client.request(before)], ["+OK", "+QUEUED"]);
            call(&mut client, command);
            assert_eq!(client.request("EXEC").starts_with('-'), !is_of_redis, "{:.40?}", command[0]);
            assert_eq!(client.request("DEL count"), expected, "{}", command[0]);
            for caller in ["redis.call(", "redis.pcall(", "pcall(redis.call, "].iter().filter(|_| is_for_scripts) {
                let script = format!("redis.call('{}') {caller}unpack(ARGV))", before.replace(' ', "', '"));
                call(&mut client, &[&["EVAL", &script, "0"], command].concat());
                assert_eq!(client.request("DEL count"), expected, "{caller}{}", command[0]);
            }
        }
    }
    assert_eq!(client.request("EXISTS a"), ":0");
}

#[test]
fn a_script_cannot_catch_a_limit() {
    let (_cluster, mut client) = single();
    for (body, expected) in [
        ("string.rep('x', 1e9)", "not enough memory"),
        ("cjson.encode(string.rep('x', 17e6))", "too large"),
        ("local t = {} for _ = 1, 200 do t = {t} end cjson.encode(t)", "excessive nesting"),
        ("cjson.decode(string.rep('[', 200) .. string.rep(']', 200))", "recursion limit"),
        ("string.match(string.rep('a', 1e5), '[' .. string.rep('b', 1e5) .. ']')", "pattern is too long"),
        ("cjson.encode_max_depth(5)", "does not support"),
        ("os.clock()", "'os'"),
        ("struct.pack('c0c0', string.rep('x', 9e6), string.rep('y', 9e6))", "too large"),
        ("return arg.n", "'arg'"),
        ("math.random(1, 9999999999)", "32 bits"),
        ("string.match(('a'):rep(300), ('a?'):rep(300))", "too complex"),
    ] {
        for catch in ["body()", "pcall(body)", "xpcall(body, function() return 'fine' end)"] {
            let script = format!("local function body() {body} end redis.call('SET', 'a', 1) {catch} return 1");
            let reply = call(&mut client, &["EVAL", &script, "0"]);
            assert!(reply.starts_with("-ERR") && reply.contains(expected), "{script}: {reply}");
            assert_eq!(client.request("EXISTS a"), ":0", "{script}");
        }
    }
}

#[test]
fn an_operator_sets_the_time_limit_of_scripts() {
    let cluster = Cluster::start_single_with(&["--max-script-time", "100ms"]);
    drey(&cluster, "ls").done();
    let reply = call(&mut connect(&cluster, 0), &["EVAL", "while true do end", "0"]);
    assert_eq!(reply, "-ERR the script was stopped: it may run for 0.1 seconds");
}

/// Dramatiq does this when it starts.
#[test]
fn a_script_can_search_for_the_limit_of_unpack() {
    let (_cluster, mut client) = single();
    for unpack in ["unpack", "table.unpack"] {
        let script = format!(
            "local size = 1000 while pcall(function() {unpack}(table.create(size * 2, 0)) end) do size = size * 2 end \
             return size"
        );
        assert_eq!(call(&mut client, &["EVAL", &script, "0"]), ":128000");
    }
    assert_eq!(call(&mut client, &["EVAL", "return select('#', unpack({}, '1', 250000))", "0"]), ":250000");
    assert!(call(&mut client, &["EVAL", "unpack(1)", "0"]).starts_with("-ERR user_script:1: invalid argument #1"));
}

#[test]
fn a_script_that_only_redis_can_run_has_no_effects() {
    let (_cluster, mut client) = single();
    for script in ["redis.call('SET', 'b', 1) redis.acl_check_cmd('GET', 'a')", "return coroutine.running()"] {
        assert_eq!([client.request("MULTI"), client.request("INCR a")], ["+OK", "+QUEUED"]);
        assert_eq!(call(&mut client, &["EVAL", script, "0"]), "+QUEUED");
        assert!(client.request("EXEC").starts_with('-'), "{script}");
        assert_eq!(client.request("EXISTS a b"), ":0", "{script}");
    }
}

#[test]
fn a_script_decodes_the_json_that_redis_does() {
    const DECODE: &str = "local ok, all = pcall(cjson.decode, ARGV[1]) return ok and table.concat(all, ' ') or 'no'";
    let (_cluster, mut client) = single();
    for (text, expected) in [
        ("[\"a\tb \\\" 01\", \"é\\\\\", 01]", "a\tb \" 01 é\\ 1"),
        ("[NaN, -Infinity, 1e999, +1, -0x1f, 2.5]", "nan -inf inf 1 -31 2.5"),
        ("[info]", "no"),
        ("[1 2]", "no"),
    ] {
        assert_eq!(call(&mut client, &["EVAL", DECODE, "0", text]), expected);
    }
}

#[test]
fn a_refused_command_of_a_pipeline_leaves_the_others() {
    let (_cluster, mut client) = single();
    let script = "redis.call('LPOP', 'jobs') redis.call('SET', '', 1)";
    let pipeline = format!("RPUSH jobs a b\r\nEVAL \"{script}\" 0\r\nRPUSH jobs c\r\nLRANGE jobs 0 -1");
    assert_eq!(client.request(&pipeline), ":2");
    assert!(client.reply().starts_with("-ERR"));
    assert_eq!([client.reply(), client.reply()], [":3", "a b c"]);
}

#[test]
fn exec_fails_after_a_refused_watch() {
    let (_cluster, mut client) = single();
    let long = x(5_000);
    for keys in [vec!["a", &long], vec!["a"; 5_000], vec!["a"; 20_000]] {
        assert!(call(&mut client, &[&["WATCH"], &keys[..]].concat()).starts_with("-ERR"));
        assert_eq!(client.request("WATCH b"), "+OK");
        assert_eq!([client.request("MULTI"), client.request("INCR a")], ["+OK", "+QUEUED"]);
        assert!(client.request("EXEC").starts_with("-EXECABORT"), "{} keys", keys.len());
    }
    for key in ["b", "c", "d"] {
        assert_eq!(call(&mut client, &["SET", key, &x(VALUE_BYTES_MAX)]), "+OK");
    }
    let replies = ["WATCH b c d", "MULTI", "INCR a", "EXEC"].map(|line| client.request(line));
    assert_eq!(replies, ["+OK", "+OK", "+QUEUED", ":1"]);
}

#[test]
fn exists_reads_one_moment_also_with_large_values() {
    let (cluster, mut client) = single();
    for key in ["x", "y", "z"] {
        assert_eq!(call(&mut client, &["SET", key, &x(1_100_000)]), "+OK");
    }
    client.request("SET a 1");
    let is_done = AtomicBool::new(false);
    let counts: Vec<String> = thread::scope(|scope| {
        scope.spawn(|| {
            let mut other = connect(&cluster, 0);
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!([other.request("RENAME a b"), other.request("RENAME b a")], ["+OK", "+OK"]);
            }
        });
        let counts = (0..100).map(|_| client.request("EXISTS a x y z b")).collect();
        is_done.store(true, Ordering::Relaxed);
        counts
    });
    assert_eq!(counts, [":4"; 100]);
}

#[tokio::test]
#[ignore = "it takes a minute"]
async fn each_collection_takes_what_a_list_takes() {
    let cluster = start().await;
    cluster.wait_until_reachable(0, TIMEOUT).await;
    let mut client = connect(&cluster, 0);
    let script = "local job = redis.call('LPOP', 'waiting') return redis.call(unpack(ARGV), job)";
    let jobs: Vec<String> = (0..5).map(|number| format!("{}{number}", x(5 << 20))).collect();
    for job in &jobs {
        for target in ["'ZADD', 'running', 1", "'SADD', 'known'", "'HSET', 'jobs', #job .. job:sub(-1)"] {
            assert_eq!(call(&mut client, &["RPUSH", "waiting", job]), ":1");
            assert_eq!(call(&mut client, &["EVAL", &script.replace("unpack(ARGV)", target), "0"]), ":1");
        }
    }
    assert_eq!(call(&mut client, &["ZADD", "running", "2", &jobs[0]]), ":0");
    let backup = tempfile::tempdir().unwrap();
    let backup = backup.path().join("backup");
    drey(&cluster, &format!("backup save {}", backup.display())).done();
    drey(&cluster, &format!("backup restore {} default=restored", backup.display())).done();
    for bucket in ["default", "restored"] {
        client.request(&format!("SELECT {bucket}"));
        assert!(client.request("ZRANGE running 0 -1") == [&jobs[1..], &jobs[..1]].concat().join(" "), "{bucket}");
        assert!(client.request("SMEMBERS known") == jobs.join(" "), "{bucket}");
    }
}

/// Celery publishes each result that it stores.
#[tokio::test]
async fn a_message_can_be_as_large_as_a_value() {
    let cluster = start().await;
    cluster.wait_until_reachable(0, TIMEOUT).await;
    let (mut publisher, mut subscriber) = (connect(&cluster, 0), connect(&cluster, 1));
    assert_eq!(subscriber.request("SUBSCRIBE results"), "subscribe results :1");
    assert!(call(&mut publisher, &["PUBLISH", "results", &x(VALUE_BYTES_MAX + 1)]).contains("the maximum is"));
    let message = x(VALUE_BYTES_MAX);
    call(&mut publisher, &["PUBLISH", "results", &message]);
    call(&mut publisher, &["PUBLISH", "results", "next"]);
    assert!(subscriber.reply() == format!("message results {message}"));
    assert_eq!(subscriber.reply(), "message results next");
}

#[test]
fn a_full_bucket_refuses_only_the_pipelined_transactions_that_add_to_it() {
    let (cluster, mut client) = single();
    drey(&cluster, "create small --max-bytes 100000").done();
    client.request("SELECT small");
    client.request("SET old 1");
    assert!((0..100).any(|number| client.request(&format!("SET {number} {}", x(5_000))).starts_with("-OOM")));
    let blocks = ["GET old".to_owned(), format!("SET new {}", x(5_000)), "DEL old".to_owned()];
    let pipeline = blocks.map(|command| format!("MULTI\r\n{command}\r\nEXEC\r\n")).concat();
    client.0.get_mut().write_all(pipeline.as_bytes()).unwrap();
    let replies = [(); 9].map(|()| client.reply());
    assert!(replies[2] == "1" && replies[5].contains("OOM") && replies[8] == ":1", "{replies:?}");
    assert_eq!(client.request("EXISTS old new"), ":0");
}

#[test]
fn a_history_keeps_each_pipelined_transaction() {
    let (cluster, mut client) = single();
    drey(&cluster, "create past --history 1h").done();
    client.request("SELECT past");
    let pipeline = ["SET n 7", "INCR n", "INCRBYFLOAT n 1"].map(|line| format!("MULTI\r\n{line}\r\nEXEC\r\n"));
    client.0.get_mut().write_all(pipeline.concat().as_bytes()).unwrap();
    assert_eq!([(); 9].map(|()| client.reply())[8], "9");
    assert_eq!(drey(&cluster, "history past n").done().text().lines().count(), 3);
}

#[test]
fn workers_empty_a_full_bucket_that_nothing_else_lets_grow() {
    const TAKE: &str = "local job = redis.call('LPOP', 'waiting') redis.call('SET', 'lock', job, 'EX', 100) \
                        redis.call('ZADD', 'running', 1, job) return job";
    const RENEW: &str = "return redis.call('SET', 'lock', redis.call('GET', 'lock'), 'EX', 100)";
    let (cluster, mut client) = single();
    drey(&cluster, "create small --max-bytes 100000").done();
    client.request("SELECT small");
    let fill = |client: &mut Redis| {
        let push = |number| client.request(&format!("RPUSH waiting {number}{}", x(5_000)));
        (0..100).map(push).position(|reply| reply.starts_with("-OOM")).unwrap()
    };
    for _ in 0..fill(&mut client) {
        let job = call(&mut client, &["EVAL", TAKE, "0"]);
        assert!(job.ends_with('x'), "{job}");
        assert_eq!(call(&mut client, &["EVAL", RENEW, "0"]), "+OK");
        assert_eq!(call(&mut client, &["ZREM", "running", &job]), ":1");
    }
    assert_eq!(client.request("EXISTS waiting running"), ":0");

    assert_eq!(client.request(&format!("SET b {}", x(1_000))), "+OK");
    fill(&mut client);
    let replies = ["MULTI", "DEL b", "SET done 1", "EXEC", "DEL waiting"].map(|line| client.request(line));
    assert_eq!(replies[3..], [":1 +OK", ":1"]);

    // Each move makes the bucket larger by a long key.
    assert_eq!(client.request(&format!("RPUSH from {}", "1 ".repeat(2_000))), ":2000");
    fill(&mut client);
    let moves: Vec<_> =
        (0..600).map(|number| client.request(&format!("LMOVE from {number}{} LEFT LEFT", x(4_000)))).collect();
    assert!(moves[500] == "1" && moves[599].starts_with("-OOM"), "{} {}", moves[500], moves[599]);
    wait_for(&mut client, "LPOP from", "1");
}

#[test]
fn a_script_ends_although_its_keys_keep_expiring() {
    const KEYS: &str = "for i = 1, 2000 do";
    let (_cluster, mut client) = single();
    let fill = format!("{KEYS} redis.call('SET', i, 1, 'PX', 30 * i) end");
    // It runs for longer than the time between two expiries, and changes half of the keys that it finds.
    let count = format!(
        "local function ms() local time = redis.call('TIME') return time[1] * 1000 + time[2] / 1000 end \
         local began, count = ms(), 0 \
         {KEYS} if redis.call('EXISTS', i) == 1 then count = count + 1 if i % 2 == 0 then redis.call('INCR', i) end end end \
         while ms() < began + 60 do end return redis.call('SET', 'online', count)"
    );
    assert_eq!(call(&mut client, &["EVAL", &fill, "0"]), "$-1");
    assert_eq!(call(&mut client, &["EVAL", &count, "0"]), "+OK");
    assert_eq!(client.request("GET 2000"), "2");
    // No key that has expired came back without a time to live.
    let lasting = format!("{KEYS} if redis.call('PTTL', i) == -1 then return i end end return 0");
    assert_eq!(call(&mut client, &["EVAL", &lasting, "0"]), ":0");
}

/// Each entry that a consumer reads is noted with the consumer's name.
#[test]
fn the_pending_entries_of_a_stream_end_at_the_reserve_of_a_full_bucket() {
    let (cluster, mut client) = single();
    drey(&cluster, "create small --max-bytes 100000").done();
    client.request("SELECT small");
    assert_eq!(
        call(&mut client, &["EVAL", "for _ = 1, 100 do redis.call('XADD', 's', '*', 'a', 'b') end", "0"]),
        "$-1"
    );
    assert_eq!(client.request("XGROUP CREATE s workers 0"), "+OK");
    let consumer = x(50_000);
    assert_eq!(call(&mut client, &["XGROUP", "CREATECONSUMER", "s", "workers", &consumer]), ":1");
    assert!((0..100).any(|_| client.request(&format!("RPUSH filler {}", x(5_000))).starts_with("-OOM")));

    let read = ["XREADGROUP", "GROUP", "workers", &consumer, "COUNT", "1", "STREAMS", "s", ">"];
    let replies: Vec<String> = (0..100).map(|_| call(&mut client, &read)).collect();
    assert!(replies[0].ends_with(" a b") && replies[99].starts_with("-OOM"), "{} {}", replies[0], replies[99]);
}
