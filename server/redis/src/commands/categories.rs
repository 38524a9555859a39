//! The categories of commands in an ACL. They match those of Redis, so that a rule has the same effect here.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;

use super::{Action, Command, is};

/// The names of all categories.
pub(crate) const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

const FAST: &str = "APPEND ASKING AUTH BITFIELD_RO BZPOPMAX BZPOPMIN DBSIZE DECR DECRBY DISCARD ECHO \
    EXISTS EXPIRE EXPIREAT EXPIRETIME GET GETBIT GETDEL GETEX GETSET HDEL HELLO HEXISTS HEXPIRE HEXPIREAT \
    HEXPIRETIME HGET HINCRBY HINCRBYFLOAT HLEN HMGET HMSET HPERSIST HPEXPIRE HPEXPIREAT HPEXPIRETIME HPTTL HSET \
    HSETNX HSTRLEN HTTL INCR INCRBY INCRBYFLOAT LASTSAVE LLEN LOLWUT LPOP LPUSH LPUSHX MGET MOVE MULTI PERSIST \
    PEXPIRE PEXPIREAT PEXPIRETIME PFADD PING PTTL PUBLISH QUIT READONLY READWRITE RENAMENX RESET ROLE RPOP RPUSH \
    RPUSHX SADD SCARD SELECT SETNX SISMEMBER SMISMEMBER SMOVE SPOP SPUBLISH SREM STRLEN TIME TOUCH TTL TYPE UNLINK \
    UNWATCH WATCH XACK XADD XAUTOCLAIM XCLAIM XDEL XLEN XSETID ZADD ZCARD ZCOUNT ZINCRBY ZLEXCOUNT ZMSCORE ZPOPMAX \
    ZPOPMIN ZRANK ZREM ZREVRANK ZSCORE";

const ADMIN: &[&str] = &["admin", "dangerous"];

/// Subcommands that have more categories than their command.
const OF_SUBCOMMANDS: [(&str, &str, &[&str]); 4] = [
    ("ACL", "DELUSER DRYRUN GETUSER LIST LOG SETUSER USERS", ADMIN),
    ("CLIENT", "KILL LIST NO-EVICT UNBLOCK", ADMIN),
    ("CLUSTER", "COUNT-FAILURE-REPORTS REPLICAS SLAVES", ADMIN),
    ("FUNCTION", "DELETE FLUSH LOAD RESTORE", &["write"]),
];

impl Command {
    /// Returns the categories of the command with its first argument.
    pub(crate) fn categories(&self, first_argument: &[u8]) -> impl Iterator<Item = &'static str> + use<> {
        static OWN: LazyLock<FxHashMap<&str, Vec<&str>>> =
            LazyLock::new(|| Command::all().map(|command| (command.name, command.own_categories())).collect());
        let is_meant = |names: &str| names.split(' ').any(|name| is(first_argument, name));
        let more = OF_SUBCOMMANDS.iter().find(|(command, names, _)| *command == self.name && is_meant(names));
        OWN[self.name].iter().chain(more.into_iter().flat_map(|row| row.2)).copied()
    }

    /// Returns whether its first argument is a subcommand.
    pub(crate) fn has_subcommands(&self) -> bool {
        self.syntax.contains("subcommand") || matches!(self.name, "XGROUP" | "XINFO" | "OBJECT" | "MEMORY")
    }

    fn own_categories(&self) -> Vec<&'static str> {
        let of_group: &[&str] = match (self.name, self.group()) {
            ("ACL" | "CLUSTER" | "TIME" | "MEMORY" | "INFO" | "LOLWUT", _) => &[],
            ("CONFIG" | "LASTSAVE" | "MODULE" | "MONITOR" | "REPLCONF" | "ROLE" | "SLOWLOG" | "SYNC", _) => ADMIN,
            ("SORT" | "SORT_RO", _) => &["set", "sortedset", "list", "dangerous"],
            (_, "sorted-set") => &["sortedset"],
            (_, "generic") => &["keyspace"],
            (_, "transactions") => &["transaction"],
            (_, "server" | "cluster" | "sentinel") if self.only_reads() || self.writes() => &["keyspace"],
            (_, "server" | "cluster" | "sentinel") => &["connection"],
            (_, group) => &[group],
        };
        let is_fast = FAST.split(' ').any(|name| name == self.name);
        let has = |category: &&str| match *category {
            _ if of_group.contains(category) => true,
            "write" => self.writes(),
            "read" => (self.only_reads() && !matches!(self.action, Action::Script)) || self.name == "LOLWUT",
            "fast" => is_fast,
            "slow" => !is_fast,
            "blocking" => self.can_block() || matches!(self.name, "WAIT" | "WAITAOF"),
            "dangerous" => matches!(self.name, "FLUSHDB" | "FLUSHALL" | "KEYS" | "INFO" | "RESTORE"),
            _ => false,
        };
        CATEGORIES.into_iter().filter(has).collect()
    }
}
