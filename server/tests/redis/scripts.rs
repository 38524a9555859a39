//! Tests Lua scripts: each is a transaction, and none disturbs others.

use std::io::Write;
use std::thread;

use super::server::{Client, Server};

/// Sends a script with arguments, and without keys.
fn eval(client: &mut Client, script: &str, arguments: &str) {
    client.send(&format!("EVAL \"{script}\" 0 {arguments}"));
}

#[test]
fn concurrent_scripts_lose_no_update() {
    const CLIENTS: usize = 4;
    const UPDATES: usize = 25;
    const ADD: &str = "local sum = (redis.call('GET', ARGV[1]) or 0) + 1 redis.call('SET', ARGV[1], sum) return sum";
    let server = Server::start();
    let update = |mut client: Client| {
        for _ in 0..UPDATES {
            eval(&mut client, ADD, "sum");
            assert!(client.line().starts_with(':'));
        }
    };
    thread::scope(|scope| {
        (0..CLIENTS).for_each(|_| drop(scope.spawn(|| update(server.connect()))));
    });
    server.connect().check("GET sum", "$3 100");
}

/// Returns clients whose scripts do not wait for each other.
fn in_own_buckets(server: &Server, count: usize) -> Vec<Client> {
    let connect = |number| {
        let mut client = server.connect();
        client.check(&format!("SELECT {number}"), "+OK");
        client
    };
    (0..count).map(connect).collect()
}

#[test]
fn an_endless_script_is_stopped_and_writes_nothing() {
    const ENDLESS: [&str; 5] = [
        "redis.call('SET', 'a', 1) while true do pcall(function() while true do end end) end",
        "local function f() while true do end end return xpcall(f, f)",
        "return string.find(string.rep('a', 40), string.rep('a?', 40) .. string.rep('a', 40) .. 'b')",
        "return string.gsub(string.rep('a', 1e6), '.-b', '')",
        "local function f() return xpcall(f, f) end while true do f() end",
    ];
    let server = Server::start();
    let mut clients = in_own_buckets(&server, ENDLESS.len());
    for (client, script) in clients.iter_mut().zip(ENDLESS) {
        eval(client, script, "");
    }
    let mut other = server.connect();
    for _ in 0..10 {
        other.check("INCR b", ":1");
        other.check("DEL b", ":1");
    }
    for (client, script) in clients.iter_mut().zip(ENDLESS) {
        assert_eq!(client.line(), "-ERR the script was stopped: it may run for 5 seconds", "{script}");
    }
    other.check("GET a", "$-1");
}

/// Sends a script that is too long for a line.
fn eval_long(client: &mut Client, source: &str) {
    write!(client.stream, "*3\r\n$4\r\nEVAL\r\n${}\r\n{source}\r\n$1\r\n0\r\n", source.len()).unwrap();
}

#[test]
fn the_time_limit_also_applies_without_a_loop() {
    const LONG: &str = "local s = string.rep('0', 8e6) local u = s .. '1' local t = table.create(2e5, '')";
    let scripts = [
        "for i = 1, #t do t[i] = i % 2 == 0 and s or u end table.sort(t)".to_owned(),
        "local all = table.create(1e5, t) table.foreachi(all, function() end) table.sort(all, table.maxn)".to_owned(),
        "local m = {__eq = function() return s > u end} return table.find(table.create(2e5, setmetatable({}, m)), \
         setmetatable({}, m))"
            .to_owned(),
        format!("local x {}", "x = s + u ".repeat(40_000)),
    ];
    let server = Server::start();
    let mut clients = in_own_buckets(&server, scripts.len());
    for (client, script) in clients.iter_mut().zip(&scripts) {
        eval_long(client, &format!("{LONG} {script}"));
    }
    for (client, script) in clients.iter_mut().zip(&scripts) {
        assert_eq!(client.line(), "-ERR the script was stopped: it may run for 5 seconds", "{script:.100}");
    }
}

#[test]
fn the_guarded_functions_of_the_library_return_the_usual_results() {
    const LONG: &str = "local s = string.rep('a', 1e5) .. 'b.c'";
    const RESULTS: [(&str, &str); 12] = [
        ("{s:find('ab.', 1, true)}", "*2 :100000 :100002"),
        ("{s:find('aab', -9)}", "*2 :99999 :100001"),
        ("{s:find('', 7)}", "*2 :7 :6"),
        ("{select('#', s:find('ca')), select('#', s:find('a', 1e6))}", "*2 :1 :1"),
        ("{s:find('(b)%.')}", "*3 :100001 :100002 $1 b"),
        ("{string.find(12345, 34)}", "*2 :3 :4"),
        ("string.find(string.rep('a', 1e6), string.rep('a', 5e5) .. 'b', 1, true)", "$-1"),
        ("{('a,b'):gsub(',', '-'), ('k=v'):match('(%w)=(%w)')}", "*3 $3 a-b $1 k $1 v"),
        ("('a,b'):split(',')", "*2 $1 a $1 b"),
        ("string.format(string.rep('%d', 9), 1, 2, 3, 4, 5, 6, 7, 8, 9)", "$9 123456789"),
        ("(function(t) table.sort(t) return table.move(t, 1, 2, 2) end)({3, 1, 2})", "*3 :1 :1 :2"),
        ("{table.find({4, 5}, 5), table.foreachi({7}, math.max)}", "*2 :2 :7"),
    ];
    let server = Server::start();
    let mut client = server.connect();
    for (expression, expected) in RESULTS {
        eval(&mut client, &format!("{LONG} return {expression}"), "");
        client.expect(expected);
    }
    eval(&mut client, "local a = 1 \\n return string.format('%d', {})", "");
    assert!(client.line().starts_with("-ERR user_script:2: invalid argument #2 to 'format'"));
}

#[test]
fn a_script_that_exceeds_a_limit_fails() {
    const GREEDY: [(&str, &str); 19] = [
        ("return math.max(unpack(table.create(7000, string.rep('1', 8e6))))", "arguments are too long"),
        ("return string.char(unpack(table.create(7000, string.rep('0', 8e6))))", "arguments are too long"),
        ("return redis.call('EXISTS', unpack(table.create(4000, string.rep('x', 1e6))))", "the command has 4"),
        ("return string.match(string.rep('a', 4e6), '[' .. string.rep('b', 4e6) .. 'a]*')", "pattern is too long"),
        ("return string.split(string.rep('a', 8e6), string.rep('a', 4e6) .. 'b')", "separator is too long"),
        ("return table.move({}, 1, 2^31 - 2, 1)", "too many elements"),
        ("return table.move({}, 2^32 + 1, 2^31 - 2, 1)", "too many elements"),
        (
            "redis.call('SET', 'a', string.rep('x', 1e6)) local reply = redis.pcall('MGET', unpack(table.create(4000, \
             'a'))) redis.call('DEL', 'a') return reply",
            "larger than the memory",
        ),
        ("return string.rep('x', 1e9)", "not enough memory"),
        ("local t = {} while true do t[#t + 1] = string.rep('x', 1e5) .. #t end", "not enough memory"),
        ("local t = {} t[1] = t return t", "the script's reply is too large"),
        ("local t, s = {}, string.rep('x', 1e6) for i = 1, 70 do t[i] = {ok = s} end return t", "reply is too large"),
        ("return unpack({}, 0, 2147483647)", "too many results"),
        ("return string.rep('', 2147483647)", "$0"),
        ("return string.find(string.rep('a', 1e6), string.rep('a?', 1e6))", "too complex"),
        ("local function f() return f() .. '' end return f()", "stack overflow"),
        ("local function f() return string.gsub('a', 'a', f) end return f()", "stack overflow"),
        ("local t = {} setmetatable(t, {__index = t}) return t.x", "loop"),
        ("for i = 1, 70 do redis.call('SET', i, string.rep('x', 1e6)) end", "the script writes too much"),
    ];
    let server = Server::with_time_for_scripts();
    let mut client = server.connect();
    for (script, expected) in GREEDY {
        eval(&mut client, script, "");
        let line = client.line();
        assert!(line.contains(expected), "{script}: {line}");
        if line == "$0" {
            client.expect("");
        }
    }
    eval(&mut client, "redis.call('SET', 'a', 1) local t = {} t[1] = t return t", "");
    assert!(client.line().contains("reply is too large"));
    eval_long(&mut client, &" ".repeat(1 << 20));
    assert!(client.line().starts_with("-ERR the script has 1048576 bytes"));
    client.check("DBSIZE", ":0");
}

#[test]
fn no_depth_of_a_script_overflows_a_stack() {
    /// What stands before and behind an operand, and one more link of a chain behind that.
    const SHAPES: [(&str, &str, &str); 8] = [
        ("(", ")", "+a"),
        ("(", ")", " or a"),
        ("(", ")", ".a"),
        ("(", ")", "()"),
        ("(", ")", ":a''"),
        ("not {", "}", "==a"),
        ("function() return ", " end", " and a"),
        ("a[", "]", "[a]"),
    ];
    let server = Server::start();
    let mut client = server.connect();
    for (before, after, link) in SHAPES {
        // The deepest that reach the compiler, and some that do not.
        for (levels, links) in [(3, 380), (330, 1), (480, 0), (990, 0), (20, 500), (100, 800)] {
            let nest = |inner| format!("{before}{inner}{after}{}", link.repeat(links));
            let expression = (0..levels).fold("a".to_owned(), |inner, _| nest(inner));
            eval_long(&mut client, &format!("local a if a then return {expression} end return 1"));
            let line = client.line();
            assert!(levels * links <= 1_200 || line.contains("more than 1200 levels"), "{before} {link}: {line}");
            client.check("PING", "+PONG");
        }
    }
    let deepest = "local text = string.rep('[', 127) .. string.rep(']', 127) \
                   local function f(depth) \
                     if depth == 0 then return cjson.encode(cmsgpack.unpack(cmsgpack.pack(cjson.decode(text)))) end \
                     return (string.gsub('a', 'a', function() return f(depth - 1) end)) \
                   end return #f(190)";
    eval(&mut client, deepest, "");
    client.expect(":32");
}

#[test]
fn a_script_cannot_turn_the_optimizer_on() {
    let server = Server::start();
    let mut client = server.connect();
    // The optimizer would put the body of `f` in place of its call, and the error would name no line.
    let script = "local function f() error('here', 2) end\nf()";
    for comment in ["--!optimize 2", "--!native"] {
        eval_long(&mut client, &format!("{comment}\n{script}"));
        assert_eq!(client.line(), "-ERR user_script:3: here");
    }
    eval_long(&mut client, &format!("@native {script}"));
    assert_eq!(client.line(), "-ERR Error compiling script: unexpected symbol '@'");
}

#[test]
fn scripts_handle_errors_and_many_arguments_as_in_redis() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("SET text hello", "+OK");
    let expected = "$43 ERR~value~is~not~an~integer~or~out~of~range";
    eval(&mut client, "local ok, text = pcall(redis.call, 'INCR', 'text') return text", "");
    client.expect(expected);
    eval(&mut client, "return redis.pcall('INCR', 'text').err", "");
    client.expect(expected);
    eval(&mut client, "return redis.error_reply('-MINE own text')", "");
    client.expect("-MINE~own~text");
    eval(&mut client, "return redis.error_reply('word')", "");
    client.expect("-ERR~word");
    eval(&mut client, "return {#ARGV, ARGV[12000]}", &"x ".repeat(12_000));
    client.expect("*2 :12000 $1 x");
    eval(&mut client, "return {tostring(3), tostring(0.5), 2^50 .. '', 7 / 2 .. ''}", "");
    client.expect("*4 $1 3 $3 0.5 $19 1.1258999068426e+15 $3 3.5");
    // Sent as an array, because an inline command cannot contain line breaks.
    let source = "#!lua flags=no-writes\nreturn 7";
    client
        .stream
        .write_all(format!("*3\r\n$4\r\nEVAL\r\n${}\r\n{source}\r\n$1\r\n0\r\n", source.len()).as_bytes())
        .unwrap();
    client.expect(":7");
}

#[test]
fn scripts_have_no_access_to_the_machine() {
    let server = Server::start();
    let mut client = server.connect();
    for name in ["io", "os", "debug", "package", "require", "dofile", "loadfile", "loadstring", "load", "print"] {
        eval(&mut client, &format!("return type({name})"), "");
        let expected = format!("-ERR user_script:1: Script attempted to access nonexistent global variable '{name}'");
        assert_eq!(client.line(), expected);
    }
    eval(&mut client, "return redis.call('FLUSHALL')", "");
    client.expect("-ERR~This~Redis~command~is~not~allowed~from~script");
}

#[test]
fn scripts_cannot_change_the_environment_of_later_ones() {
    const SCRIPTS: [&str; 5] = [
        "x = 1 redis = nil string = nil KEYS = nil return 1",
        "getfenv(0).x = 1 return getfenv(0) and 1",
        "setfenv(redis.error_reply, {}) setfenv(pcall, {left = 1}) return 1",
        "return pcall(rawset, string, 'rep', 1) and 0 or 1",
        "return pcall(rawset, getmetatable('').__index, 'rep', 1) and 0 or 1",
    ];
    let server = Server::start();
    let mut client = server.connect();
    for script in SCRIPTS.iter().cycle().take(10) {
        eval(&mut client, script, "");
        client.expect(":1");
        eval(
            &mut client,
            "return {type(rawget(getfenv(0), 'x')), type(redis.call), #KEYS, string.rep('a', 2), pcall(error, 'e')}",
            "",
        );
        client.expect("*6 $3 nil $8 function :0 $2 aa $-1 $1 e");
        eval(&mut client, "return redis.error_reply('word')", "");
        client.expect("-ERR~word");
        eval(&mut client, "return type(rawget(getfenv(pcall), 'left'))", "");
        client.expect("$3 nil");
    }
}

#[test]
fn a_node_caches_scripts() {
    let server = Server::start();
    let mut client = server.connect();
    let unknown = "-NOSCRIPT~No~matching~script.~Please~use~EVAL.";
    client.check("EVALSHA ee934a3c34746d0f7bd37fd3c4dc708fcadc8047 0", unknown);
    let name = "ee934a3c34746d0f7bd37fd3c4dc708fcadc8047";
    client.check("SCRIPT LOAD \"return {KEYS[1], ARGV[1], 3.9, false}\"", &format!("$40 {name}"));
    client.check(&format!("SCRIPT EXISTS {name} x"), "*2 :1 :0");
    client.check(&format!("EVALSHA {name} 1 a b"), "*4 $1 a $1 b :3 $-1");
    client.send("SCRIPT LOAD \"return (\"");
    assert!(client.line().starts_with("-ERR Error compiling script"));
    client.check("SCRIPT FLUSH", "+OK");
    client.check(&format!("EVALSHA {name} 1 a b"), unknown);
}

#[test]
fn a_script_without_memory_or_stack_leaves_no_effects() {
    let server = Server::with_time_for_scripts();
    let mut client = server.connect();
    for (script, expected) in [
        ("local s = 'x' while true do s = s .. s end", "not enough memory"),
        ("local t = {} while true do t[#t + 1] = cmsgpack.pack(#t .. string.rep('x', 1e6)) end", "not enough memory"),
        ("local function f() return f() + 1 end return f()", "stack overflow"),
    ] {
        eval(&mut client, &format!("redis.call('SET', 'a', 1) {script}"), "");
        let line = client.line();
        assert!(line.contains(expected), "{script}: {line}");
        client.check("EXISTS a", ":0");
    }
}

#[test]
fn scripts_find_the_libraries_and_replies_of_redis() {
    let server = Server::start();
    let mut client = server.connect();
    for (script, expected) in [
        ("return cjson.encode(cjson.decode('[0.1, null, {}]'))", "$13 [0.1,null,{}]"),
        ("return {cmsgpack.unpack(cmsgpack.pack({1, 'a'}, -300))}", "*2 *2 :1 $1 a :-300"),
        ("return {bit.bnot(0), bit.tohex(bit.rol(1, 31))}", "*2 :-1 $8 80000000"),
        ("return table.concat({0.1 + 0.2, ('%s'):format(1e15)}, ',')", "$9 0.3,1e+15"),
        ("return {('a a a'):gsub('a', '%.%%.%0', 2)}", "*2 $11 .%.a~.%.a~a :2"),
        ("return {{double = 0.5}, {map = {a = 1}}, {set = {b = true}}}", "*3 $3 0.5 *2 $1 a :1 *1 $1 b"),
        ("redis.call('MSET', 'k1', 1, 'k3', 3, 'l', 4)", "$-1"),
        ("redis.call('RENAME', 'k1', 'k2') return redis.call('KEYS', 'k*')", "*2 $2 k2 $2 k3"),
        ("local t = {} t[1] = {t} return pcall(cjson.encode, t) and 1 or 2", ":2"),
        (
            "#!lua flags=no-writes\\nredis.call('DEL', 'l')",
            "-ERR~Write~commands~are~not~allowed~from~read-only~scripts.",
        ),
    ] {
        eval(&mut client, script, "");
        client.expect(expected);
    }
    for (script, expected) in [
        ("cjson.decode(string.rep('[', 1e5))", "recursion limit"),
        ("local t = {} t[1] = t cjson.encode(t)", "excessive nesting"),
        ("cjson.encode(string.rep('x', 17e6))", "too large"),
        ("cmsgpack.unpack(string.rep(string.char(145), 1e5))", "excessive nesting"),
        ("cmsgpack.unpack(string.char(221, 255, 255, 255, 255))", "Missing bytes"),
        ("cmsgpack.pack(table.create(1000, string.rep('x', 1e6)))", "too large"),
    ] {
        eval(&mut client, script, "");
        let line = client.line();
        assert!(line.starts_with("-ERR user_script:1: ") && line.contains(expected), "{script}: {line}");
    }
}
