//! The table of commands about the connection, the server and whole buckets, which a session runs,
//! and of scripts. `TIME` is here because both a session and a script answer it.

use std::time::Duration;

use drey_node::runtime;

use super::{Action, Command, Keys};
use crate::value::Value;

const fn session(name: &'static str, syntax: &'static str, since: &'static str, summary: &'static str) -> Command {
    Command::new(name, syntax, since, summary, Keys::None, Action::Session)
}

const fn script(name: &'static str, syntax: &'static str, since: &'static str, summary: &'static str) -> Command {
    Command::new(name, syntax, since, summary, Keys::Counted(1), Action::Script)
}

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    session("PING", "[message]", "1.0.0", "Returns PONG, or the message."),
    session("ECHO", "message", "1.0.0", "Returns the message."),
    session(
        "HELLO",
        "[protover [AUTH username password] [SETNAME clientname]]",
        "6.0.0",
        "Selects the version of the protocol, 2 or 3. Returns a description of the server.",
    ),
    session("AUTH", "[username] password", "1.0.0", "Authenticates the connection."),
    session(
        "SELECT",
        "bucket",
        "1.0.0",
        "Selects a bucket by name. 0 is \"default\", 1 to 15 are \"db1\" to \"db15\".",
    ),
    session("RESET", "", "6.2.0", "Resets the connection to its initial state."),
    session("QUIT", "[argument ...]", "1.0.0", "Closes the connection."),
    session("TIME", "", "2.6.0", "Returns this node's time: Unix seconds, and microseconds."),
    session(
        "CLIENT",
        "subcommand [argument ...]",
        "2.4.0",
        "Manages connections: SETNAME, SETINFO, ID, INFO, LIST, KILL, UNBLOCK, REPLY, TRACKING, CACHING.",
    ),
    session(
        "COMMAND",
        "[subcommand [argument ...]]",
        "2.8.13",
        "Describes the commands: COUNT, DOCS, INFO, LIST, GETKEYS, GETKEYSANDFLAGS.",
    ),
    session("CONFIG", "subcommand [parameter ...]", "2.0.0", "Returns settings: CONFIG GET pattern."),
    session(
        "SUBSCRIBE",
        "channel [channel ...]",
        "2.0.0",
        "Subscribes to channels. __keyspace@0__:KEY and __keyevent@0__:EVENT report the changes of keys.",
    ),
    session("PSUBSCRIBE", "pattern [pattern ...]", "2.0.0", "Subscribes to the channels that match a pattern."),
    session("UNSUBSCRIBE", "[channel [channel ...]]", "2.0.0", "Ends subscriptions to these channels, or to all."),
    session("PUNSUBSCRIBE", "[pattern [pattern ...]]", "2.0.0", "Ends subscriptions to these patterns, or to all."),
    session("PUBLISH", "channel message", "2.0.0", "Sends a message to the subscribers on all nodes, and counts them."),
    session(
        "PUBSUB",
        "subcommand [argument ...]",
        "2.8.0",
        "Describes the subscriptions: CHANNELS, NUMSUB, NUMPAT, SHARDCHANNELS, SHARDNUMSUB.",
    ),
    session("SSUBSCRIBE", "channel [channel ...]", "7.0.0", "Subscribes to sharded channels.").with_keys(Keys::All),
    session("SUNSUBSCRIBE", "[channel [channel ...]]", "7.0.0", "Ends subscriptions to sharded channels.")
        .with_keys(Keys::All),
    session("SPUBLISH", "channel message", "7.0.0", "Like PUBLISH, for a sharded channel.").with_keys(Keys::First(1)),
    session(
        "SENTINEL",
        "subcommand [name ...]",
        "2.8.4",
        "Names a node for clients: GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, SENTINELS.",
    ),
    session(
        "CLUSTER",
        "subcommand [argument ...]",
        "3.0.0",
        "On the port for Redis Cluster, describes its one shard: SLOTS, SHARDS, NODES, INFO.",
    ),
    session(
        "READONLY",
        "",
        "3.0.0",
        "On the port for Redis Cluster, has no effect: every node serves reads and writes.",
    ),
    session(
        "READWRITE",
        "",
        "3.0.0",
        "On the port for Redis Cluster, has no effect: every node serves reads and writes.",
    ),
    session("ASKING", "", "3.0.0", "Has no effect: no command is redirected."),
    session("SLOWLOG", "subcommand [count]", "2.2.12", "Shows the slowest calls of all nodes: GET, LEN, RESET."),
    session("MONITOR", "", "1.0.0", "Streams the calls of all nodes, without their values."),
    session("ROLE", "", "2.8.12", "Says that the node is a master, as every node is."),
    session(
        "WAIT",
        "replicas timeout",
        "3.0.0",
        "Returns how many replicas are known to have each acknowledged write.",
    ),
    session(
        "WAITAOF",
        "local replicas timeout",
        "7.2.0",
        "Like WAIT, for the disks of the master and of its replicas.",
    ),
    session("LASTSAVE", "", "1.0.0", "Returns the present time, because each write is saved."),
    session(
        "SYNC",
        "",
        "1.0.0",
        "Sends an RDB file of all numbered buckets, as for `redis-cli --rdb`, and disconnects.",
    ),
    session("REPLCONF", "[option value ...]", "3.0.0", "Accepts the options that `redis-cli --rdb` sends before SYNC."),
    session("LOLWUT", "[VERSION version]", "5.0.0", "Names the version of Redis whose commands the node has."),
    session("MODULE", "subcommand [argument ...]", "4.0.0", "MODULE LIST returns no modules."),
    session(
        "ACL",
        "subcommand [argument ...]",
        "6.0.0",
        "Manages users: SETUSER, GETUSER, DELUSER, LIST, USERS, DRYRUN, LOG, WHOAMI, CAT, GENPASS.",
    ),
    session("MOVE", "key bucket", "1.0.0", "Moves a string to another bucket, unless the key exists there.")
        .with_keys(Keys::First(1)),
    session("INFO", "[section ...]", "1.0.0", "Describes the server."),
    session("DBSIZE", "", "1.0.0", "Returns how many keys the bucket has. It scans them all."),
    session(
        "SCAN",
        "cursor [MATCH pattern] [COUNT count] [TYPE type]",
        "2.8.0",
        "Returns keys in order, in parts. Start with cursor 0, and continue until it is 0 again.",
    ),
    session("KEYS", "pattern", "1.0.0", "Returns all keys that match a pattern. Use SCAN for large buckets."),
    session("RANDOMKEY", "", "1.0.0", "Returns any key of the bucket."),
    session("FLUSHDB", "[ASYNC | SYNC]", "1.0.0", "Deletes all keys of the selected bucket."),
    session("FLUSHALL", "[ASYNC | SYNC]", "1.0.0", "Deletes all keys of the buckets 0 to 15 and of the selected one."),
    session("MULTI", "", "1.2.0", "Begins a transaction: the next commands wait for EXEC."),
    session("EXEC", "", "1.2.0", "Runs the commands since MULTI atomically."),
    session("DISCARD", "", "2.0.0", "Discards the commands since MULTI."),
    session("WATCH", "key [key ...]", "2.2.0", "Cancels the next EXEC if one of these keys changes before it.")
        .with_keys(Keys::All),
    session("UNWATCH", "", "2.2.0", "Stops watching all keys."),
    script("EVAL", "script numkeys [key ...] [arg ...]", "2.6.0", "Runs a script in Lua as one transaction."),
    script("EVALSHA", "sha1 numkeys [key ...] [arg ...]", "2.6.0", "Runs a script that this node knows."),
    script("EVAL_RO", "script numkeys [key ...] [arg ...]", "7.0.0", "Runs a script that must not write."),
    script("EVALSHA_RO", "sha1 numkeys [key ...] [arg ...]", "7.0.0", "Runs a known script that must not write."),
    session("SCRIPT", "subcommand [argument ...]", "2.6.0", "Manages scripts: LOAD, EXISTS, FLUSH, KILL."),
    script(
        "FCALL",
        "function numkeys [key ...] [arg ...]",
        "7.0.0",
        "Runs a function of the bucket as one transaction.",
    ),
    script("FCALL_RO", "function numkeys [key ...] [arg ...]", "7.0.0", "Runs a function with the flag no-writes."),
    session(
        "FUNCTION",
        "subcommand [argument ...]",
        "7.0.0",
        "Manages the functions of the bucket: LOAD, LIST, DELETE, FLUSH, DUMP, RESTORE, STATS, KILL.",
    ),
];

/// `TIME`.
pub(crate) fn time() -> Value {
    let now = Duration::from_millis(runtime::now().wall_ms);
    Value::Array(vec![Value::text(now.as_secs().to_string()), Value::text(now.subsec_micros().to_string())])
}
