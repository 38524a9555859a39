//! Translates command lines of other systems, such as etcdctl, to those of drey.
//!
//! Only a command line that drey does not understand is translated. clap's own aliases cannot do
//! this: `--grpc-address` means `--listen` for `drey start` and `--server` for the other commands,
//! and clap would suggest aliases to users who mistype an option.

use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use Meaning::{Different, Implied, Same, Url};
use clap::Command;
use clap::parser::ValueSource;

use super::etcd_flags;
use crate::output::shell_line;
use crate::{Exit, Failure};

/// The meaning of another system's option or command in drey.
#[derive(Clone, Copy)]
enum Meaning {
    /// It has this name in drey.
    Same(&'static str),
    /// The same, for a value that is a URL there and an address here.
    Url(&'static str),
    /// It is what drey does by default.
    Implied,
    /// drey does it differently, or not yet: the reason, and a command to try. If the command is
    /// empty or only an option, the same command line without this option is suggested.
    Different(&'static str, &'static str),
}

type Table = &'static [(&'static [&'static str], Meaning)];

const ONE_PORT: &str = "one port serves clients and other nodes: --listen sets it, and --join names it";
const ONE_HTTP_PORT: &str = "one port serves HTTP, gRPC and other nodes: --listen sets it";
const NO_CONFIG: &str = "only a node has a configuration file; `drey context` saves the options here, and each is a variable, such as DREY_SERVER";

/// Options of `drey start`.
const START: Table = &[
    (&["id", "node", "node-id"], Same("name")),
    (&["grpc-address", "bind", "addr", "tcp", "grpcport", "port"], Same("listen")),
    (&["listen-client-urls"], Url("listen")),
    (&["advertise-client-urls"], Url("advertise")),
    (&["wal-dir"], Same("log-dir")),
    (&["cors"], Same("cors-origin")),
    (&["peer-grpc-address"], Same("join")),
    (&["db", "dir"], Same("data-dir")),
    (&["storage-engine"], Same("engine")),
    (&["inmem"], Same("engine=memory")),
    (&["config-file"], Same("config")),
    (&["bootstrap"], Implied),
    (&["raft-address", "raft", "raftport"], Different(ONE_PORT, "")),
    (&["http-address", "api"], Different(ONE_HTTP_PORT, "")),
    (&["log"], Different("--log-dir DIR moves the write-ahead log; --log-level debug sets what the node reports", "")),
    (&["ca", "ca-file", "trusted-ca-file", "cacert"], Same("tls-ca")),
    (&["cert", "cert-file"], Same("tls-cert")),
    (&["key", "key-file"], Same("tls-key")),
    (
        &["certificate-file", "common-name"],
        Different(
            "members authenticate each other by a shared secret, which `drey secret` prints",
            "--cluster-secret-file FILE",
        ),
    ),
];

/// Options of all other commands.
const CLIENT: Table = &[
    (&["grpc-address", "addr", "endpoints"], Same("server")),
    (&["ca", "ca-file", "cacert", "certificate-file"], Same("tls-ca")),
    (&["cert", "cert-file"], Same("tls-cert")),
    (&["key", "key-file"], Same("tls-key")),
    (&["common-name"], Different("a node's certificate must have the name or address of --server", "")),
    (&["config", "config-file"], Different(NO_CONFIG, "")),
];

/// Commands.
const COMMANDS: Table = &[
    (&["put"], Same("set")),
    (&["del"], Same("delete")),
    (&["rm", "unset", "erase"], Different("`drey delete` removes a key, and `drey drop` a bucket", "drey delete KEY")),
    (&["list"], Same("ls")),
    (&["status", "info"], Same("node")),
    (&["endpoint"], Different("each node reports its own state", "drey node")),
    (
        &["member", "members"],
        Different("`drey start --join` adds a member, `drey remove NAME` removes one", "drey cluster"),
    ),
    (&["server", "kvs-server", "raft-server"], Same("start")),
    (&["move-leader"], Same("transfer")),
    (&["keys", "KEYS"], Different("`drey scan` lists keys", "drey scan --keys-only --match 'GLOB'")),
    (&["ping", "ttl", "TTL", "PING"], Different("the shell knows the commands of Redis", "drey shell")),
];

fn find(table: Table, word: &str) -> Option<Meaning> {
    table.iter().find(|(names, _)| names.contains(&word)).map(|(_, meaning)| *meaning)
}

/// Returns the name that a command has in drey.
pub(crate) fn own_command(typed: &str) -> &str {
    if let Some(Same(name)) = find(COMMANDS, typed) { name } else { typed }
}

/// Returns the name that an option of a client has in drey.
pub(crate) fn own_option(typed: &str) -> &str {
    if let Some(Same(name)) = find(CLIENT, typed) { name } else { typed }
}

/// Translates a command line. Words that are unknown here, too, stay unchanged.
pub(crate) fn translate(words: &[OsString]) -> Result<Vec<OsString>, Failure> {
    let drey = super::parse::definition();
    // Redis commands are often written in capitals.
    let command = |word: &OsString| {
        let word = word.to_str()?.to_ascii_lowercase();
        (drey.find_subcommand(&word).is_some() || find(COMMANDS, &word).is_some()).then_some(word)
    };
    let found = words.iter().enumerate().skip(1).find_map(|(index, word)| Some((index, command(word)?)));
    let (at, typed) = found.unwrap_or_default();
    let command = match find(COMMANDS, &typed) {
        Some(Same(name)) => name,
        Some(Different(why, next)) => return Err(refusal(&typed, why, next)),
        _ => typed.as_str(),
    };
    let mut ours = Vec::with_capacity(words.len());
    let table = if command == "start" { START } else { CLIENT };
    let known = drey.find_subcommand(command);
    let is_joining = words.iter().filter_map(|word| option(word)).any(|(name, _)| name.ends_with("join"));
    let (mut refused, mut is_for_etcd, mut wants_tls) = (None, false, false);
    let theirs = words;
    let mut words = words.iter().enumerate().peekable();
    while let Some((index, word)) = words.next() {
        if index == at && index > 0 {
            ours.push(command.into());
            continue;
        }
        if word == "--" {
            // The words after `--` are no options.
            ours.push(word.clone());
            ours.extend(words.by_ref().map(|(_, word)| word.clone()));
            break;
        }
        let Some((name, value)) = option(word) else {
            ours.push(word.clone());
            continue;
        };
        let of_etcd = || {
            etcd_flags::explain(name)
                .filter(|_| command == "start")
                .map(|(why, next)| refusal(&format!("start --{name}"), why, next))
        };
        match find(table, name) {
            // drey's own option, with a single dash like in Go programs.
            None if is_option(&drey, name) || known.is_some_and(|known| is_option(known, name)) => {
                ours.push(long(name, value));
            }
            None => ours.push(of_etcd().map_or(Ok(word.clone()), Err)?),
            Some(Url(own)) => {
                is_for_etcd = true;
                let urls = if value.is_empty() { words.next().map_or(value, |(_, next)| next) } else { value };
                let urls = urls.to_str().unwrap_or_default().trim_start_matches('=');
                wants_tls |= urls.contains("https://");
                let address = etcd_flags::address(urls)
                    .map_err(|(why, next)| Failure::usage(&format!("cannot use --{name}"), why, next))?;
                ours.push(format!("--{own}={address}").into());
            }
            Some(Same(name)) => ours.push(long(name, value)),
            Some(Implied) if value == "=false" && !is_joining => {
                refused = refused.or(Some((name, "a new node founds its own cluster or joins one", "--join ADDR")));
            }
            Some(Implied) => {}
            Some(Different(why, next)) => {
                refused = refused.or(Some((name, why, next)));
                if value.is_empty() {
                    words.next_if(|(_, next)| !next.as_bytes().starts_with(b"-"));
                }
            }
        }
    }
    match refused {
        None if is_for_etcd => check_start_for_etcd(&ours, wants_tls).map(|()| ours),
        None => Ok(ours),
        Some((name, why, next)) if next.is_empty() || next.starts_with("--") => {
            if is_joining {
                adapt_to_joining(theirs, &mut ours);
            }
            let next = format!("{} {next}", shell_line(&ours));
            Err(refusal(&format!("{command} --{name}"), why, next.trim_end()))
        }
        Some((name, why, next)) => Err(refusal(&format!("{command} --{name}"), why, next)),
    }
}

/// Returns the value of an option, and the place of the word that has it.
fn value_of<'a>(words: &'a [OsString], wanted: &str) -> Option<(usize, &'a str)> {
    words.iter().enumerate().find_map(|(at, word)| match option(word)? {
        (name, _) if name != wanted => None,
        (_, value) if value.is_empty() => Some((at + 1, words.get(at + 1)?.to_str()?)),
        (_, value) => Some((at, &value.to_str()?[1..])),
    })
}

/// Mends the suggestion for a further node. Other stores give each id a directory of its own. They are joined at the
/// port of their HTTP API, which is as far from the clients' port on the first node as on this one.
fn adapt_to_joining(theirs: &[OsString], ours: &mut Vec<OsString>) {
    let port = |name| value_of(theirs, name)?.1.rsplit(':').next()?.parse::<u16>().ok().map(i32::from);
    if let (Some(api), Some(clients), Some(joined)) = (port("api"), port("tcp"), port("join"))
        && let Some((at, _)) = value_of(ours, "join")
        && let Some((start, _)) = ours[at].to_str().unwrap_or_default().rsplit_once(':')
    {
        ours[at] = format!("{start}:{}", joined - api + clients).into();
    }
    if let (Some((_, name)), None) = (value_of(ours, "name"), value_of(ours, "data-dir")) {
        ours.push(format!("--data-dir={name}").into());
    }
}

/// Fails if etcd would serve TLS or find its data with this command line, and drey would not.
fn check_start_for_etcd(words: &[OsString], wants_tls: bool) -> Result<(), Failure> {
    let Ok(matches) = super::parse::definition().try_get_matches_from(words) else { return Ok(()) };
    let Some(start) = matches.subcommand_matches("start") else { return Ok(()) };
    if wants_tls && !start.contains_id("tls_cert") && !start.contains_id("config") {
        let why = "an https:// URL needs a certificate, and drey reads none from ETCD_CERT_FILE";
        return Err(Failure::usage(
            "cannot serve TLS",
            why,
            "--cert-file FILE and --key-file FILE, or drey cert --help",
        ));
    }
    let is_new = start.get_one::<PathBuf>("data_dir").is_some_and(|path| !path.exists());
    if !is_new || start.value_source("data_dir") != Some(ValueSource::DefaultValue) || start.contains_id("config") {
        return Ok(());
    }
    let name = start.get_one::<String>("name").cloned().or_else(|| env::var("ETCD_NAME").ok());
    let by_default = || format!("{}.etcd", name.as_deref().unwrap_or("default")).into();
    let directory = env::var_os("ETCD_DATA_DIR").map_or_else(by_default, PathBuf::from);
    if !directory.exists() {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Refused,
        format!("etcd would serve {}, which a node cannot", directory.display()),
        "start drey with a new directory, and copy the keys with `drey import DIRECTORY`, or with \
         `drey import etcd://HOST:2379` while etcd runs",
        "drey start --data-dir NEW, then drey import --help",
    ))
}

/// Says what to use instead of the variable of a flag, if etcd has that flag.
pub(crate) fn advice_for_flag_of_etcd(flag: &str) -> Option<String> {
    let drey = super::parse::definition();
    let own = match find(START, flag) {
        Some(Same(own) | Url(own)) if !own.contains('=') => Some(own),
        _ => drey.find_subcommand("start").filter(|start| is_option(start, flag)).map(|_| flag),
    };
    let with_own = own.map(|own| format!("use {} or --{own}", crate::config::variables::name(own)));
    with_own.or_else(|| etcd_flags::explain(flag).map(|(why, _)| why.to_owned()))
}

fn refusal(what: &str, why: &str, next: &str) -> Failure {
    Failure::new(Exit::Usage, format!("there is no `drey {}`", what.trim_start()), why, next)
}

/// Returns the name of a long option, and the rest of the word: `=VALUE` or nothing.
fn option(word: &OsStr) -> Option<(&str, &OsStr)> {
    let word = word.as_bytes().strip_prefix(b"-")?;
    let word = word.strip_prefix(b"-").unwrap_or(word);
    let end = word.iter().position(|byte| *byte == b'=').unwrap_or(word.len());
    let (name, value) = word.split_at(end);
    // A single letter is a short option.
    let name = std::str::from_utf8(name).ok().filter(|name| name.len() > 1)?;
    Some((name, OsStr::from_bytes(value)))
}

fn is_option(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == Some(name))
}

fn long(name: &str, value: &OsStr) -> OsString {
    OsString::from_vec([b"--", name.as_bytes(), value.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::Parser;

    fn words(line: &str) -> Vec<OsString> {
        std::iter::once("drey").chain(line.split(' ')).map(OsString::from).collect()
    }

    #[test]
    fn options_of_other_systems_are_translated() {
        for (theirs, ours) in [
            (
                "start --id=n2 --grpc-address=:9002 --data-dir=n2 --storage-engine=levels --peer-grpc-address=:9000",
                "start --name n2 --listen 127.0.0.1:9002 --data-dir n2 --engine lsm --join 127.0.0.1:9000",
            ),
            ("join n4 127.0.0.1:9004 --grpc-address=:9002", "join n4 127.0.0.1:9004 --server 127.0.0.1:9002"),
            ("start -id=n1 -grpcport=50051 -bootstrap", "start --name n1 --listen 127.0.0.1:50051"),
            ("start -id n2 -bootstrap=false -join localhost:50051", "start --name n2 --join localhost:50051"),
            ("-server=localhost:50052 set k v", "--server localhost:50052 set k v"),
            ("start -addr localhost:9090", "start --listen localhost:9090"),
            ("get -addr localhost:9090 k", "get --server localhost:9090 k"),
            ("start -id n1 -tcp localhost:8080 -dir d", "start --name n1 --listen localhost:8080 --data-dir d"),
            ("start --db d --bind 127.0.0.1:7001 --bootstrap", "start --data-dir d --listen 127.0.0.1:7001"),
            ("start --inmem", "start --engine memory"),
            ("start --node n1 --port 8080", "start --name n1 --listen 127.0.0.1:8080"),
            ("put --endpoints a:1,b:2 k v", "set --server a:1,b:2 k v"),
            ("del put", "delete put"),
            ("SET k V", "set k V"),
            ("status", "node"),
            ("put -- k --id", "set -- k --id"),
        ] {
            let translated = translate(&words(theirs)).unwrap_or_else(|failure| panic!("{theirs}: {failure}"));
            let parse = |words| format!("{:?}", Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{error}")));
            assert_eq!(parse(translated), parse(words(ours)), "{theirs}");
        }
    }

    #[test]
    fn unsupported_options_are_errors_that_suggest_a_valid_command() {
        for (theirs, why, next) in [
            (
                "start --id=n1 --raft-address=127.0.0.1:7000 --grpc-address=:9000",
                ONE_PORT,
                "drey start --name=n1 --listen=:9000",
            ),
            ("start -id n1 -raft :7000 -tcp :8080 -bootstrap", ONE_PORT, "drey start --name n1 --listen :8080"),
            ("start -api localhost:8081 -id n1", ONE_HTTP_PORT, "drey start --name n1"),
            ("start -addr localhost:9090 -log my.log", "--log-dir", "drey start --listen localhost:9090"),
            (
                "start --db d --common-name c --bind :7",
                "drey secret",
                "drey start --data-dir d --listen :7 --cluster-secret-file FILE",
            ),
            (
                "server -id=n2 -grpcport=50052 -raftport=60052 -join=localhost:50051",
                ONE_PORT,
                "drey start --name=n2 --listen=50052 --join=localhost:50051 --data-dir=n2",
            ),
            (
                "raft-server -id n2 -tcp :8082 -api :8083 -dir d2 -join localhost:8081",
                ONE_HTTP_PORT,
                "drey start --name n2 --listen :8082 --data-dir d2 --join localhost:8080",
            ),
            ("start -id n2 -bootstrap=false", "joins one", "drey start --name n2 --join ADDR"),
            ("ls --config server.yaml", "DREY_SERVER", "drey ls"),
            ("member list", "drey remove NAME", "drey cluster"),
        ] {
            let failure = translate(&words(theirs)).expect_err(theirs);
            assert_eq!(failure.exit, Exit::Usage);
            let message = failure.to_string();
            assert!(message.contains(why) && message.ends_with(&format!("\n  try: {next}\n")), "{theirs}: {message}");
        }
    }

    #[test]
    fn unknown_words_stay_unchanged() {
        for line in ["set k -abc", "sett k v", "start --nonsense", "ls -d", "set k v --ttl -5s"] {
            assert_eq!(translate(&words(line)).ok(), Some(words(line)), "{line}");
        }
    }
}
