//! The options and commands of etcdctl, `consul kv` and redis-cli that drey does not have, and what it has instead.
//!
//! In a command to try, `{key}` stands for the last argument, `{bucket}` for an argument before it, `{words}` for all
//! arguments, and `{value}` for the value of the option.

/// An option of another program.
pub(super) struct Spelling {
    /// The commands of drey for which it is explained. An empty list stands for all.
    pub(super) commands: &'static [&'static str],
    pub(super) names: &'static [&'static str],
    pub(super) has_value: bool,
    pub(super) why: &'static str,
    pub(super) next: &'static str,
}

type Names = &'static [&'static str];

const fn flag(commands: Names, names: Names, why: &'static str, next: &'static str) -> Spelling {
    Spelling { commands, names, has_value: false, why, next }
}

const fn with_value(commands: Names, names: Names, why: &'static str, next: &'static str) -> Spelling {
    Spelling { commands, names, has_value: true, why, next }
}

const GET: Names = &["get"];
const SET: Names = &["set"];
const DELETE: Names = &["delete"];
const WATCH: Names = &["watch"];
const ANY: Names = &[];

const LISTS: &str = "`drey get` reads one key, and `drey scan` lists several";
const FOLLOWS: &str = "the prefix or the first key follows its option";

/// If a command line has several of these options, the first in this table is explained.
pub(super) const OPTIONS: &[Spelling] = &[
    flag(GET, &["count-only"], LISTS, "scan {bucket} --prefix {key} --count"),
    flag(GET, &["keys-only", "keys"], LISTS, "scan {bucket} --prefix {key} --keys-only"),
    flag(GET, &["prefix", "recurse"], LISTS, "scan {bucket} --prefix {key}"),
    flag(GET, &["from-key"], LISTS, "scan {bucket} --start {key}"),
    with_value(GET, &["limit", "order", "sort-by", "separator"], LISTS, "scan --help"),
    with_value(GET, &["rev"], "--at reads an earlier state", "get {words} --at {value}"),
    flag(GET, &["print-value-only", "raw"], "`drey get` prints only the value", "get {words}"),
    with_value(GET, &["consistency"], "--local reads the node's own copy", "get {words} --local"),
    flag(GET, &["stale"], "--local reads the node's own copy", "get {words} --local"),
    flag(GET, &["detailed"], "the JSON of a key has its version", "get {words} --output json"),
    flag(DELETE, &["prefix", "recurse"], FOLLOWS, "delete {bucket} --prefix {key}"),
    flag(DELETE, &["from-key"], FOLLOWS, "delete {bucket} --start {key}"),
    flag(DELETE, &["prev-kv"], "--return-keys prints the deleted keys of a range", "delete --help"),
    with_value(DELETE, &["modify-index"], "--if-version is the condition", "delete {words} --if-version {value}"),
    flag(WATCH, &["prefix"], FOLLOWS, "watch {bucket} --prefix {key}"),
    with_value(WATCH, &["rev"], "--from names the first version", "watch BUCKET {key} --from {value}"),
    flag(WATCH, &["prev-kv"], "--previous shows the previous values", "watch BUCKET {key} --previous"),
    with_value(SET, &["lease"], "each key has its own time to live", "set {words} --ttl TIME"),
    with_value(SET, &["modify-index"], "--if-version is the condition", "set {words} --if-version {value}"),
    flag(SET, &["x"], "the value `-` stands for stdin", "set {words} -"),
    flag(SET, &["acquire", "release"], "`drey lock` holds a lock while a command runs", "lock --help"),
    with_value(SET, &["flags"], "only Consul's API writes flags, and `consul kv put` works with a node", "set --help"),
    with_value(ANY, &["pattern"], "--match takes a pattern", "scan --keys-only --match {value}"),
    flag(ANY, &["scan"], "`drey scan` lists keys", "scan --keys-only"),
    flag(
        ANY,
        &["pipe"],
        "`drey shell` runs a command for each line of stdin; `redis-cli --pipe` works with a node",
        "shell",
    ),
    with_value(ANY, &["rdb"], "an export to a file that ends in .rdb has that format", "export {value}"),
    with_value(
        ANY,
        &["n"],
        "database 0 is the bucket `default`, and the others are `db1` to `db15`",
        "{command} {database} {words}",
    ),
    with_value(
        ANY,
        &["p", "u", "http-addr"],
        "--server HOST:PORT names a node",
        "{command} {words} --server HOST:PORT",
    ),
    with_value(
        ANY,
        &["a", "pass", "user", "password", "token"],
        "a token is in a file or in DREY_TOKEN, because all users of a machine can see a command line",
        "{command} {words} --token-file FILE",
    ),
    with_value(ANY, &["w", "write-out"], "--output selects text or JSON", "{command} {words} --output json"),
    flag(ANY, &["json"], "--output selects text or JSON", "{command} {words} --output json"),
    with_value(
        ANY,
        &["command-timeout", "dial-timeout"],
        "--timeout limits a command",
        "{command} {words} --timeout {value}",
    ),
];

/// Commands: their names, the reason, and a command to try.
pub(super) const COMMANDS: &[(Names, &str, &str)] = &[
    (&["lease", "setex", "psetex"], "each key has its own time to live", "set KEY VALUE --ttl 300"),
    (&["setnx"], "--if-absent writes only a new key", "set {words} --if-absent"),
    (&["persist"], "the time `never` removes a time to live", "expire {words} never"),
    (&["unlink"], "`drey delete` removes a key", "delete {words}"),
    (&["dbsize"], "`drey scan` counts keys", "scan --count"),
    (&["flushdb", "flushall"], "`drey delete` empties one bucket", "delete BUCKET --all"),
    (&["select"], "each command takes its bucket as the first argument", "ls"),
    (&["compaction"], "`drey compact` shortens the history of a bucket", "compact etcd --to {key}"),
    (&["elect"], "`drey lock` runs a command on one machine at a time", "lock --help"),
    (&["user", "auth", "acl"], "an identity has a token and grants", "token --help"),
    (&["defrag", "alarm"], "drey reuses space by itself, and reports its problems as findings", "cluster"),
    (
        &[
            "mget", "mset", "exists", "type", "incr", "incrby", "decr", "append", "rename", "hget", "hset", "hgetall",
            "lpush", "rpush", "lpop", "rpop", "lrange", "sadd", "smembers", "zadd", "zrange", "xadd", "publish",
            "eval",
        ],
        "the shell knows the commands of Redis",
        "shell",
    ),
];
