//! The worst inputs of the Redis commands. Each is sent alone, between two writes in `MULTI`, and
//! after a write in a script.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::target::{Outcome, Target};
use super::{Cost, Input, MIB};

/// The stored data. A `large` collection is above the limit of a reply. Those named `few` are made
/// again for each input that changes one.
const DATA: [&str; 18] = [
    "18x SET value:# x^1000000",
    "18x RPUSH list:large x^1000000",
    "18x SADD set:large x^1000000#",
    "18x ZADD zset:large # x^1000000#",
    "18x HSET hash:large # x^1000000",
    "4x RPUSH list:many #*5000",
    "4x SADD set:many #*5000",
    "4x ZADD zset:many #,#*5000",
    "4x HSET hash:many #,#*5000",
    // A set whose large member shares its page with changes that wait.
    "1x SADD set:mixed x^1000000 y^2000",
    "1x SADD set:mixed xy",
    // Entries of many tiny fields.
    "130x XADD stream:wide * a*16000",
    "1x XGROUP CREATE stream:wide group 0",
    "1x XREADGROUP GROUP group x^100000 COUNT 1 STREAMS stream:wide >",
    "1x SETBIT bits:sparse 4294967295 1",
    "1x RPUSH list:same 0*7000",
    "1x SET digits 1^1500000",
    "1x SET weight:0 1^1500000",
];
const FEW: [&str; 8] = [
    "RPUSH list:few #*1000",
    "SADD set:few #*1000",
    "ZADD zset:few #,#*1000",
    "HSET hash:few #,#*1000",
    "XADD stream:few 1-1 a*16000",
    "XGROUP CREATE stream:few group 0",
    "XREADGROUP GROUP group one STREAMS stream:few >",
    "SET value:few x^1000000",
];

/// Inputs with a part of their error, which is empty if they are served. See [`expand`].
const ON_KEYS: &[(&str, &str)] = &[
    ("GET bits:sparse", "at once"),
    ("SET value:few x^4000000", ""),
    ("SET value:few x^1500000 GET*7000", ""),
    ("GETDEL bits:sparse", "at once"),
    ("GETEX value:few EX 9999999999", "100 years"),
    ("GETSET value:few x^1500000", ""),
    ("MGET value:1*4000", "the"),
    ("MGET bits:sparse*4000", "too large"),
    ("MSET new:#,x^1000*3000", ""),
    ("MSETNX new:#,x^1000*3000", ""),
    ("SETNX x^5000 a", "the key has"),
    ("SETEX value:few 9999999999 a", "100 years"),
    ("PSETEX value:few 1 x^4000000", ""),
    ("APPEND value:few x^3000000", ""),
    ("STRLEN bits:sparse", ""),
    ("GETRANGE bits:sparse 0 -1", "at once"),
    ("SUBSTR bits:sparse 0 -1", "at once"),
    ("SETRANGE new 500000000 a", "exceeds"),
    ("INCR x^5000", "the key has"),
    ("DECR x^5000", "the key has"),
    ("INCRBY x^5000 1", "the key has"),
    ("DECRBY x^5000 1", "the key has"),
    ("INCRBYFLOAT bits:sparse 1", "at once"),
    ("DEL value:few*2000 list:few", ""),
    ("DEL none:#*7000 value:few", ""),
    ("DELETE value:few*2000", ""),
    ("UNLINK value:few*2000", ""),
    ("EXISTS value:1*7000 value:#*18", ""),
    ("TOUCH value:1*7000 value:#*18", ""),
    ("TYPE list:large", ""),
    ("RENAME zset:few x^4096", ""),
    ("RENAMENX list:large set:large", ""),
    ("COPY stream:wide new", "writes more than"),
    ("DUMP stream:wide", "takes more than"),
    ("DUMP bits:sparse", "at once"),
    ("DUMP zset:many", ""),
    ("RESTORE x^5000 0 x^4000000", "the key has"),
    ("COPY zset:large new", "writes more than"),
    ("TTL list:large", ""),
    ("PTTL value:1", ""),
    ("EXPIRETIME value:1", ""),
    ("PEXPIRETIME value:1", ""),
    ("EXPIRE value:few 100000 LT*7000", ""),
    ("PEXPIRE value:few 9000000000000000", "100 years"),
    ("EXPIREAT value:few 99999999999", "100 years"),
    ("PEXPIREAT value:few 9000000000000000", "100 years"),
    ("PERSIST value:1", ""),
    ("LCS value:1 value:2", "the product"),
    ("OBJECT ENCODING digits", ""),
    ("MEMORY USAGE list:large", ""),
    ("PFADD sketch #*7000", ""),
    ("PFADD bits:sparse a", "at once"),
    ("PFCOUNT sketch*7000", ""),
    ("PFMERGE sketch*7000", ""),
    // Hashes.
    ("HSET hash:few #,x^1000*3000", ""),
    ("HMSET hash:few a,b*3500", ""),
    ("HEXPIRE hash:few 1000 FIELDS 7000 #*7000", ""),
    ("HPEXPIRE hash:few 9000000000000000 FIELDS 1 a", "100 years"),
    ("HEXPIREAT hash:few 1 FIELDS 7000 #*7000", ""),
    ("HPEXPIREAT hash:large 4000000000000 FIELDS 18 #*18", ""),
    ("HPERSIST hash:many FIELDS 7000 #*7000", ""),
    ("HTTL hash:many FIELDS 7000 #*7000", ""),
    ("HPTTL hash:many FIELDS 7000 1*7000", ""),
    ("HEXPIRETIME hash:large FIELDS 7000 #*7000", ""),
    ("HPEXPIRETIME hash:few FIELDS 3 x^1000000#*3", ""),
    ("HSETNX hash:few a x^4000000", ""),
    ("HDEL hash:few #*7000", ""),
    ("HINCRBY hash:few x^4000000 1", ""),
    ("HINCRBYFLOAT hash:few a 0^1500000", ""),
    ("HGET hash:large 1", ""),
    ("HMGET hash:large 1*7000", "the reply"),
    ("HEXISTS hash:large x^3000000", ""),
    ("HSTRLEN hash:large 1", ""),
    ("HLEN hash:large", ""),
    ("HGETALL hash:large", "reply"),
    ("HKEYS hash:large", ""),
    ("HVALS hash:large", "reply"),
    ("HRANDFIELD hash:large -250000 WITHVALUES", "too large"),
    ("HRANDFIELD hash:many -9000000000000000000", "elements"),
    ("HSCAN hash:many 0 MATCH ?^65000 COUNT 9000000000", ""),
    // Lists.
    ("LPUSH list:few x^1000*3000", ""),
    ("RPUSH list:few a*7000", ""),
    ("LPUSHX list:few a*7000", ""),
    ("RPUSHX list:few x^4000000", ""),
    ("LPOP list:large 9000000000", "reply"),
    ("RPOP list:large 9000000000", "reply"),
    ("BLPOP none:#*2000 list:few 1", ""),
    ("BRPOP none*7000 0.001", ""),
    ("LMPOP 7001 none*7000 list:large LEFT COUNT 9000000000", "reply"),
    ("BLMPOP 1 1 list:large RIGHT COUNT 9000000000", "reply"),
    ("LMOVE list:large list:large LEFT RIGHT", ""),
    ("BLMOVE list:large x^5000 LEFT RIGHT 1", "the key has"),
    ("RPOPLPUSH list:large list:large", ""),
    ("BRPOPLPUSH list:large list:large 1", ""),
    ("LINSERT list:large BEFORE x^999999y a", ""),
    ("LSET list:few 0 x^4000000", ""),
    ("LREM list:large 0 x^999999y", ""),
    ("LTRIM list:few -9000000000000000000 1", ""),
    ("LLEN list:large", ""),
    ("LINDEX list:large -1", ""),
    ("LRANGE list:large 0 -1", "reply"),
    ("LPOS list:same 0 RANK -1 COUNT 0", ""),
    // Sets.
    ("SADD set:few x^1000#*3000", ""),
    ("SREM set:few #*7000", ""),
    ("SPOP set:large 9000000000", "reply"),
    ("SMOVE set:few x^5000 1", "the key has"),
    ("SCARD set:large", ""),
    ("SISMEMBER set:large x^3000000", ""),
    ("SMISMEMBER set:mixed xy*7000", ""),
    ("SMEMBERS set:large", "reply"),
    ("SRANDMEMBER set:mixed -250000", "too large"),
    ("SSCAN set:large 0 MATCH *?^65000*", "steps"),
    ("SUNION set:large*7000", "reply"),
    ("SINTER set:many*7000", ""),
    ("SDIFF set:many none*7000", ""),
    ("SINTERCARD 7000 set:large*7000", ""),
    ("SINTERCARD 7000 set:many,set:few*3500 LIMIT 1", ""),
    ("SUNIONSTORE new set:large*7000", "writes more than"),
    ("SINTERSTORE new set:large*7000", "writes more than"),
    ("SDIFFSTORE new set:large set:many*7000", "writes more than"),
    // Sorted sets.
    ("ZADD zset:few 1,x^1000#*3000", ""),
    ("ZADD zset:few #,a*3500", ""),
    ("ZINCRBY zset:few 1 x^4000000", ""),
    ("ZREM zset:few #*7000", ""),
    ("ZPOPMIN zset:large 9000000000", "reply"),
    ("ZPOPMAX zset:large 9000000000", "reply"),
    ("BZPOPMIN none:#*2000 zset:few 1", ""),
    ("BZPOPMAX none*7000 0.001", ""),
    ("ZMPOP 1 zset:large MIN COUNT 9000000000", "reply"),
    ("BZMPOP 1 1 zset:large MAX COUNT 9000000000", "reply"),
    ("ZCARD zset:large", ""),
    ("ZSCORE zset:large x^3000000", ""),
    ("ZMSCORE zset:large x*7000", ""),
    ("ZRANK zset:large x^1000000#", ""),
    ("ZREVRANK zset:many 1 WITHSCORE", ""),
    ("ZRANDMEMBER zset:large -250000 WITHSCORES", "too large"),
    ("ZSCAN zset:large 0 MATCH *?^65000*", "steps"),
    ("ZUNION 7000 zset:large*7000", "steps"),
    ("ZUNION 7000 zset:many*7000", "elements"),
    ("ZINTER 7000 zset:large*7000", "reply"),
    ("ZDIFF 7000 zset:many set:large*6999", ""),
    ("ZINTERCARD 7000 zset:large,set:large*3500", ""),
    ("ZUNIONSTORE new 1 zset:large", "writes more than"),
    ("ZINTERSTORE new 3000 zset:large*3000 WEIGHTS #*3000", "writes more than"),
    ("ZDIFFSTORE new 7000 zset:large none*6999", "writes more than"),
    ("ZRANGE zset:large 0 -1 WITHSCORES", "reply"),
    ("ZREVRANGE zset:large 0 -1", "reply"),
    ("ZRANGEBYSCORE zset:many -inf +inf LIMIT 19999 9000000000", ""),
    ("ZREVRANGEBYSCORE zset:large +inf -inf", "reply"),
    ("ZRANGEBYLEX zset:large [x^1000000 +", "reply"),
    ("ZREVRANGEBYLEX zset:large + -", "reply"),
    ("ZRANGESTORE new zset:large 0 -1", "writes more than"),
    ("ZCOUNT zset:many -inf +inf", ""),
    ("ZLEXCOUNT zset:large [x^1500000 [x^1500001", ""),
    ("ZREMRANGEBYRANK zset:few 1 9000000000", ""),
    ("ZREMRANGEBYSCORE zset:few 1 +inf", ""),
    ("ZREMRANGEBYLEX zset:few [x^3000000 +", ""),
    ("SORT list:same BY weight:* ALPHA", "steps"),
    ("SORT list:same BY none GET,weight:**3500", "elements"),
    ("SORT list:large ALPHA STORE new", "writes more than"),
    ("SORT_RO list:many BY none LIMIT 0 1", ""),
    ("SORT_RO list:same BY none GET weight:*", "reply"),
    // Positions. The scores of these sets are close to the south pole.
    ("GEOADD zset:few 1,1,x^1000#*3000", ""),
    ("GEOPOS zset:many 1*7000", ""),
    ("GEOHASH zset:many 1*7000", ""),
    ("GEODIST zset:large x^1000000# x^1000000#", ""),
    ("GEOSEARCH zset:many FROMMEMBER 1 BYBOX 1e300 1e300 km ASC*7000 COUNT 10 WITHCOORD WITHDIST", ""),
    ("GEOSEARCHSTORE new zset:large FROMLONLAT 0 0 BYRADIUS inf m", "writes more than"),
    ("GEORADIUS zset:many 0 0 1e9 km STOREDIST new", ""),
    ("GEORADIUS_RO zset:large 0 0 1e9 km", "reply"),
    ("GEORADIUSBYMEMBER zset:many 1 0 m COUNT 9000000000 ANY", ""),
    ("GEORADIUSBYMEMBER_RO zset:large x^1000000# 1 km", "reply"),
    // Streams.
    ("XADD stream:few * x^1000,a*2000", ""),
    ("XTRIM stream:few MAXLEN 0", ""),
    ("XDEL stream:few 1-#*7000", ""),
    ("XSETID stream:few 9-9 ENTRIESADDED,9*3000", ""),
    ("XLEN stream:wide", ""),
    ("XRANGE stream:wide - +", "reply"),
    ("XREVRANGE stream:wide + -", "reply"),
    ("XREAD STREAMS stream:few*3500 0*3500", "reply"),
    ("XREAD STREAMS stream:wide*3500 0*3500", "elements"),
    ("XREADGROUP GROUP group one STREAMS stream:few*3500 0*3500", "reply"),
    ("XREADGROUP GROUP group two STREAMS stream:wide >", "reply"),
    ("XACK stream:few group 1-1*7000", ""),
    ("XPENDING stream:wide group IDLE 1 - + 9000000000", ""),
    ("XCLAIM stream:few group two 0 1-1*500", "reply"),
    ("XCLAIM stream:few group x^1000000 0 1-1*7000 JUSTID", "writes more than"),
    ("XAUTOCLAIM stream:few group two 0 - COUNT 9000000000", ""),
    ("XGROUP CREATECONSUMER stream:few group x^4000000", ""),
    ("XINFO STREAM stream:wide FULL COUNT 0", "reply"),
    // Bits.
    ("SETBIT value:few 4294967295 1", ""),
    ("GETBIT bits:sparse 4294967295", ""),
    ("BITCOUNT bits:sparse", ""),
    ("BITPOS bits:sparse 1", ""),
    ("BITOP XOR new value:1*7000", "of BITOP"),
    ("BITOP NOT new bits:sparse", "of BITOP"),
    ("BITFIELD value:few SET,u8,1#000,1*1700", ""),
    ("BITFIELD_RO bits:sparse GET,i64,1#00000*2000", ""),
];

/// The inputs of commands that no script can call, or that concern no keys.
const OTHERS: &[(&str, &str)] = &[
    ("PING x^2000000", ""),
    ("ECHO x^2000000", ""),
    ("TIME", ""),
    ("CLIENT LIST ID #*16000", ""),
    ("COMMAND DOCS SET*16000", "at most"),
    ("COMMAND GETKEYS DEL a*16000", ""),
    ("CONFIG GET ?^1000*300", ""),
    ("PUBLISH x^5000 a", "the channel has"),
    ("PUBLISH a x^4000000", ""),
    ("PUBSUB NUMSUB x^200*16000", "the reply has"),
    ("INFO everything*16000", ""),
    ("UNWATCH", ""),
    ("SPUBLISH a x^4000000", ""),
    ("CLIENT TRACKING ON BCAST PREFIX,#:*8000", "prefixes"),
    ("COMMAND LIST FILTERBY PATTERN ?^2000000", "the pattern has"),
    ("ACL GENPASS 4096", ""),
    ("SENTINEL MASTER x^2000000", ""),
    ("MODULE LIST", ""),
    ("ROLE", ""),
    ("SLOWLOG GET -1", ""),
    ("MONITOR", ""),
    ("WAIT 9000000000 0", ""),
    ("WAITAOF 1 9000000000 0", ""),
    ("LASTSAVE", ""),
    ("LOLWUT VERSION 9000000000", ""),
    ("EVAL return(struct.pack('c0',string.rep('x',2e7))) 0", "MiB"),
    ("EVAL x^600000 0", "the script has"),
    ("EVAL return(string.rep('x',1e9)) 0", "not enough memory"),
    ("EVAL_RO return(^2000 0", "levels"),
    ("EVAL_RO return(#ARGV) 0 a*16000", ""),
];

/// The inputs of commands that `MULTI` does not queue, and those with an error that Redis has too.
const ONLY_ALONE: &[(&str, &str)] = &[
    ("HELLO 2 SETNAME,a*8000", ""),
    ("SELECT x^2000000", "name"),
    ("AUTH x^2000000 x^2000000", "WRONGPASS"),
    ("RESET", ""),
    ("QUIT", ""),
    ("REPLCONF capa,eof*8000", ""),
    ("SYNC", ""),
    ("SUBSCRIBE #*16000", "subscriptions"),
    ("PSUBSCRIBE ?^60000", ""),
    ("UNSUBSCRIBE #*16000", ""),
    ("PUNSUBSCRIBE #*16000", ""),
    ("SSUBSCRIBE #*16000", "subscriptions"),
    ("SUNSUBSCRIBE #*16000", ""),
    ("CLUSTER KEYSLOT x^2000000", "disabled"),
    ("ASKING", "disabled"),
    ("READONLY", "disabled"),
    ("READWRITE", "disabled"),
    ("MOVE value:1 x^2000000", "name"),
    ("DBSIZE", ""),
    ("SCAN 0 MATCH *?^65000* COUNT 9000000000", ""),
    ("KEYS *?^65000*", ""),
    ("RANDOMKEY", ""),
    ("MULTI", ""),
    ("EXEC", "without MULTI"),
    ("DISCARD", "without MULTI"),
    ("WATCH value:#*18", ""),
    ("WATCH #*16000", "are watched"),
    ("FCALL x^2000000 0", "not found"),
    ("FCALL_RO f 16000 #*16000", "not found"),
    ("FUNCTION LOAD x^2000000", "the script has"),
    ("FUNCTION RESTORE x^4000000", "checksum"),
    ("FUNCTION LIST LIBRARYNAME *?^65000*", ""),
    ("EVALSHA x^2000000 0", "NOSCRIPT"),
    ("EVALSHA_RO x^2000000 0", "NOSCRIPT"),
    ("SCRIPT EXISTS #*16000", ""),
    ("SCRIPT LOAD (^500000", "levels"),
    ("FLUSHALL x^2000000", "syntax"),
    ("FLUSHDB", ""),
];

type Command = Vec<Vec<u8>>;

/// Returns the strings of a command. `a,b*3` repeats these strings, and `x^3` that byte. `#` counts the
/// repetitions from `first` on, and is 0 without any.
fn expand(template: &str, first: usize) -> Command {
    let mut strings = Vec::new();
    for word in template.split(' ') {
        let repetition = word.rsplit_once('*').and_then(|(group, count)| Some((group, count.parse::<usize>().ok()?)));
        let (group, count) = repetition.unwrap_or((word, 1));
        let parts: Vec<&str> = if repetition.is_some() { group.split(',').collect() } else { vec![group] };
        for number in first * count..(first + 1) * count {
            strings.extend(parts.iter().map(|part| expand_string(part, number)));
        }
    }
    strings
}

fn expand_string(template: &str, number: usize) -> Vec<u8> {
    let numbered =
        |text: &str| if text.contains('(') { text.to_owned() } else { text.replace('#', &number.to_string()) };
    let Some((start, rest)) = template.split_once('^') else { return numbered(template).into_bytes() };
    let (count, end) = rest.split_at(rest.find(|digit: char| !digit.is_ascii_digit()).unwrap_or(rest.len()));
    let (start, repeated) = start.split_at(start.len() - 1);
    [start, &repeated.repeat(count.parse().unwrap()), &numbered(end)].concat().into_bytes()
}

type Attempt<T> = Result<T, Box<dyn std::error::Error>>;

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(target: &Target) -> Attempt<Connection> {
        let socket = TcpStream::connect(&target.address)?;
        socket.set_read_timeout(Some(Duration::from_secs(120)))?;
        socket.set_nodelay(true)?;
        let mut connection = Connection(BufReader::new(socket));
        let login = target.token.iter().map(|token| vec!["AUTH".into(), token.clone().into()]);
        for command in login.chain([expand(&format!("SELECT {}", target.bucket), 0)]) {
            if let Outcome::Refused(error) = connection.call(&command)? {
                return Err(error.into());
            }
        }
        Ok(connection)
    }

    fn call(&mut self, command: &Command) -> Attempt<Outcome> {
        self.send(command)?;
        self.outcome(&mut Vec::new())
    }

    fn send(&mut self, command: &Command) -> Attempt<()> {
        let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
        for string in command {
            write!(bytes, "${}\r\n", string.len())?;
            bytes.extend(string.iter().chain(b"\r\n"));
        }
        Ok(self.0.get_mut().write_all(&bytes)?)
    }

    /// Reads a reply, and keeps its short strings. An error inside it means that only a part has failed.
    fn outcome(&mut self, strings: &mut Vec<String>) -> Attempt<Outcome> {
        let mut line = String::new();
        // `SYNC` sends empty lines until its file is ready.
        while self.0.read_line(&mut line)? == 1 {
            line.clear();
        }
        let (kind, text) = line.trim_end().split_at_checked(1).ok_or("the node has closed the connection")?;
        match (kind, text.parse::<u64>()) {
            ("-", _) => return Ok(Outcome::Refused(text.to_owned())),
            ("$", Ok(len @ ..100)) => {
                // The file of `SYNC` is binary.
                let mut bytes = Vec::new();
                (&mut self.0).take(len + 2).read_to_end(&mut bytes)?;
                strings.push(String::from_utf8_lossy(&bytes).trim_end().to_owned());
            }
            ("$", Ok(len)) => drop(std::io::copy(&mut (&mut self.0).take(len + 2), &mut std::io::sink())?),
            ("*", Ok(count)) => {
                for _ in 0..count {
                    if let Outcome::Refused(error) = self.outcome(strings)? {
                        return Err(format!("a part of the reply is an error: {error}").into());
                    }
                }
            }
            _ => {}
        }
        Ok(Outcome::Served)
    }
}

/// Sends commands. Returns the outcome of the last, or the first error if that was refused.
fn run(target: &Target, commands: &[Command]) -> Outcome {
    let attempt = || -> Attempt<Outcome> {
        let mut connection = Connection::open(target)?;
        let mut outcomes = Vec::new();
        for command in commands {
            match (connection.call(command), outcomes.last()) {
                (Ok(outcome), _) => outcomes.push(outcome),
                // A request that gets no memory ends its connection, so that its transaction cannot run without it.
                (Err(_), Some(Outcome::Refused(error))) if error.starts_with("BUSY ") => break,
                (Err(error), last) => return Err(format!("{error}, after {last:?}").into()),
            }
        }
        let first_error = outcomes.iter().find(|outcome| **outcome != Outcome::Served);
        match (first_error, outcomes.last()) {
            (None, _) => Ok(Outcome::Served),
            (Some(error), Some(Outcome::Refused(_))) => Ok(error.clone()),
            (Some(error), _) => Err(format!("the last command ran after {error:?}").into()),
        }
    };
    attempt().unwrap_or_else(|error| Outcome::Broken(error.to_string()))
}

pub(super) fn store(target: &Target) {
    target.http(&format!("PUT /v1/buckets/{}", target.bucket), "", b"").expect_served();
    for line in DATA {
        let (count, template) = line.split_once("x ").unwrap();
        (0..count.parse().unwrap()).for_each(|first| run(target, &[expand(template, first)]).expect_served());
    }
}

/// Makes the small collections that an input names again, and fills the database that `SYNC` dumps.
fn restore(target: &Target, template: &str) {
    if template == "SYNC" && target.token.is_none() {
        let values = (0..18).map(|number| expand("SET value:# x^1000000", number));
        run(target, &std::iter::once(expand("SELECT 0", 0)).chain(values).collect::<Vec<_>>()).expect_served();
    }
    for key in template.split([' ', '*', ',']).filter(|key| key.ends_with(":few")).collect::<BTreeSet<_>>() {
        let deletion = format!("DEL {key} new");
        let lines = [deletion.as_str()].into_iter().chain(FEW.into_iter().filter(|line| line.contains(key)));
        run(target, &lines.map(|line| expand(line, 0)).collect::<Vec<_>>()).expect_served();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Alone,
    InMulti,
    InScript,
}

impl Place {
    fn cost_max(self, template: &str) -> Cost {
        if self == Place::InScript && template.contains("stream:wide") {
            // Millions of strings fill the memory of the script.
            Cost { peak_bytes: 160 * MIB, ..Cost::MAX }
        } else if template.contains("RAND") {
            Cost::LARGEST_REPLY
        } else {
            Cost::MAX
        }
    }

    fn commands(self, command: Command) -> Vec<Command> {
        const SCRIPT: &str = "redis.call('INCR', 'before') return redis.call(unpack(ARGV))";
        let short = |line| expand(line, 0);
        match self {
            Place::Alone => vec![command],
            Place::InMulti => vec![short("MULTI"), short("INCR before"), command, short("INCR after"), short("EXEC")],
            Place::InScript => vec![[vec!["EVAL".into(), SCRIPT.into(), "0".into()], command].concat()],
        }
    }
}

pub(super) fn inputs() -> Vec<Input> {
    let tables: [(_, &[Place]); 3] = [
        (ON_KEYS, &[Place::Alone, Place::InMulti, Place::InScript]),
        (OTHERS, &[Place::Alone, Place::InMulti]),
        (ONLY_ALONE, &[Place::Alone]),
    ];
    let mut inputs = Vec::new();
    for (table, places) in tables {
        for &(template, error) in table {
            for &place in places {
                let (name, arguments) = template.split_once(' ').unwrap_or((template, ""));
                let send = move |target: &Target| run(target, &place.commands(expand(template, 0)));
                let input = Input::new(name, format!("{arguments} ({place:?})"), send);
                let input = input.after(move |target| restore(target, template)).within(place.cost_max(template));
                inputs.push(if error.is_empty() { input } else { input.refused(error) });
            }
        }
    }
    inputs
}

fn rows(target: &Target) -> BTreeSet<String> {
    let mut connection = Connection::open(&Target { bucket: "0".to_owned(), ..target.clone() }).unwrap();
    let mut names = Vec::new();
    connection.send(&expand("COMMAND LIST", 0)).unwrap();
    connection.outcome(&mut names).unwrap().expect_served();
    names.iter().map(|name| name.to_uppercase()).collect()
}

#[test]
#[ignore = "it takes four minutes"]
fn each_call_withstands_its_worst_inputs() {
    super::walk(rows, store, inputs);
}

#[test]
fn each_command_has_a_worst_input() {
    let server = crate::support::server::Server::start();
    let target = Target { address: server.address().to_string(), token: None, bucket: String::new() };
    super::assert_covered(&rows(&target), &inputs());
}
