//! What a command needs of each of its keys.

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::system::access::BucketRights;

use crate::commands::{Invocation, is};

enum Need {
    /// Either permission, because the reply has no part of the value.
    Any,
    Read,
    Write,
    Both,
}

/// Returns the first key or pattern that the rights do not cover.
pub(super) fn denied<'a>(rights: &BucketRights, invocation: Invocation<'a>) -> Option<&'a Bytes> {
    let is_allowed = |place, key: &[u8]| match need(invocation, place) {
        Need::Any => rights.knows(key),
        Need::Read => rights.read.contains(key),
        Need::Write => rights.write.contains(key),
        Need::Both => rights.read_and_write.contains(key),
    };
    let mut keys = invocation.command.keys(invocation.arguments).enumerate();
    keys.find(|(place, key)| !is_allowed(*place, key)).map(|(_, key)| key).or_else(|| denied_lookup(rights, invocation))
}

/// Returns the declared keys of a command that it does not only write.
pub(crate) fn read_keys<'a>(invocation: Invocation<'a>) -> impl Iterator<Item = &'a Bytes> {
    let keys = invocation.command.keys(invocation.arguments).enumerate();
    keys.filter(move |(place, _)| !matches!(need(invocation, *place), Need::Write)).map(|(_, key)| key)
}

/// `SORT` can look up any key that begins like one of its patterns.
fn denied_lookup<'a>(rights: &BucketRights, Invocation { command, arguments }: Invocation<'a>) -> Option<&'a Bytes> {
    let options = if matches!(command.name, "SORT" | "SORT_RO") { &arguments[1..] } else { &[] };
    let mut patterns = options.windows(2).filter(|pair| is(&pair[0], "BY") || is(&pair[0], "GET")).map(|pair| &pair[1]);
    let is_covered = |prefix| KeyRange::prefix(prefix).is_ok_and(|range| rights.read.covers(&range));
    patterns.find(|pattern| memchr::memchr(b'*', pattern).is_some_and(|star| !is_covered(pattern.slice(..star))))
}

/// A command that is not listed needs the most.
fn need(Invocation { command, arguments }: Invocation<'_>, place: usize) -> Need {
    let has_option = |from: usize, name| arguments[from..].iter().any(|argument| is(argument, name));
    let first_and_rest = |first, rest| if place == 0 { first } else { rest };
    match command.name {
        "EXISTS" | "HEXISTS" | "HLEN" | "HSTRLEN" | "LLEN" | "MEMORY" | "OBJECT" | "SCARD" | "SISMEMBER" | "STRLEN"
        | "TOUCH" | "TYPE" | "XLEN" | "ZCARD" => Need::Any,
        _ if command.only_reads() => Need::Read,
        "WATCH" => Need::Read,
        "SET" if !has_option(2, "GET") && !has_option(2, "IFEQ") => Need::Write,
        "BITFIELD" if !has_option(1, "SET") && !has_option(1, "INCRBY") => Need::Read,
        "APPEND" | "DEL" | "DELETE" | "EXPIRE" | "EXPIREAT" | "GEOADD" | "HDEL" | "HEXPIRE" | "HEXPIREAT" | "HMSET"
        | "HPERSIST" | "HPEXPIRE" | "HPEXPIREAT" | "HSET" | "HSETNX" | "LINSERT" | "LPUSH" | "LPUSHX" | "LREM"
        | "LSET" | "LTRIM" | "MSET" | "MSETNX" | "PERSIST" | "PEXPIRE" | "PEXPIREAT" | "PFADD" | "PSETEX"
        | "RESTORE" | "RPUSH" | "RPUSHX" | "SADD" | "SETEX" | "SETNX" | "SETRANGE" | "SREM" | "UNLINK" | "XACK"
        | "XADD" | "XDEL" | "XGROUP" | "XSETID" | "XTRIM" | "ZADD" | "ZREM" | "ZREMRANGEBYLEX" | "ZREMRANGEBYRANK"
        | "ZREMRANGEBYSCORE" => Need::Write,
        "BITOP" | "GEOSEARCHSTORE" | "SDIFFSTORE" | "SINTERSTORE" | "SUNIONSTORE" | "ZDIFFSTORE" | "ZINTERSTORE"
        | "ZRANGESTORE" | "ZUNIONSTORE" => first_and_rest(Need::Write, Need::Read),
        "BLMOVE" | "BRPOPLPUSH" | "LMOVE" | "RENAME" | "RENAMENX" | "RPOPLPUSH" | "SMOVE" => {
            first_and_rest(Need::Both, Need::Write)
        }
        "COPY" | "GEORADIUS" | "GEORADIUSBYMEMBER" | "SORT" => first_and_rest(Need::Read, Need::Write),
        "PFMERGE" => first_and_rest(Need::Both, Need::Read),
        _ => Need::Both,
    }
}
