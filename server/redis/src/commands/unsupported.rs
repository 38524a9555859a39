//! The commands of Redis that drey refuses, each with drey's own way to the same end.

use bytes::Bytes;

use super::is;
use crate::refusal::{Refusal, repeat};

const BACKUPS: &str = "every write is on disk already, and `drey backup save` makes a backup";
const MEMBERS: &str = "the nodes replicate and fail over by themselves: see `drey join` and `drey transfer`";
const EXPORTS: &str = "use `drey export` and `drey import`";
const CALLS: &str = "SLOWLOG, `drey calls` and `drey top` show the calls and their latency";
const SETTINGS: &str = "the options of `drey start` are the settings, and `drey config` shows them";

/// Commands, or commands with a subcommand behind a bar.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("ACL|LOAD", "the cluster stores each change of a user at once, and `drey import --users` reads an ACL file"),
    ("SAVE BGSAVE BGREWRITEAOF", BACKUPS),
    ("FAILOVER PSYNC REPLICAOF SLAVEOF", MEMBERS),
    ("MIGRATE RESTORE-ASKING SWAPDB", EXPORTS),
    ("LATENCY", CALLS),
    ("CONFIG|REWRITE", SETTINGS),
    ("CONFIG|RESETSTAT", "its counters only grow, and `drey stat` shows their rates"),
    ("SCRIPT|DEBUG", "let the script return what you want to see"),
    ("CLIENT|PAUSE CLIENT|UNPAUSE", "a node that stops hands its clients over by itself"),
    ("MEMORY|DOCTOR MEMORY|MALLOC-STATS MEMORY|PURGE MEMORY|STATS", "`drey node` shows the memory"),
    ("OBJECT|FREQ OBJECT|IDLETIME", "it does not record the reads of keys"),
    ("MODULE|LOAD MODULE|LOADEX MODULE|UNLOAD", "it has no modules"),
    ("DEBUG PFDEBUG PFSELFTEST", "`drey check` verifies the files of a node"),
    ("SHUTDOWN", "send the process SIGTERM, or use `drey leave`"),
];

/// The beginnings of the commands of well-known modules.
const OF_MODULES: [&str; 9] = ["JSON.", "FT.", "TS.", "BF.", "CF.", "CMS.", "TOPK.", "TDIGEST.", "GRAPH."];

/// The commands of [`UNSUPPORTED`] whose other subcommands work.
pub(super) fn has_unsupported_subcommands(name: &str) -> bool {
    matches!(name, "ACL" | "CONFIG" | "SCRIPT" | "CLIENT" | "MEMORY" | "OBJECT" | "MODULE")
}

/// Returns the refusal of a request, if drey knows it and does not support it.
pub(super) fn find(name: &[u8], arguments: &[Bytes]) -> Option<Refusal> {
    let is_sent = |entry: &&str| match entry.split_once('|') {
        Some((command, subcommand)) => {
            is(name, command) && arguments.first().is_some_and(|first| is(first, subcommand))
        }
        None => is(name, entry),
    };
    UNSUPPORTED.iter().find_map(|(entries, advice)| {
        let entry = entries.split(' ').find(is_sent)?;
        Some(Refusal::unsupported(entry.replace('|', " "), advice))
    })
}

/// Returns the error for a name that the table of commands lacks.
pub(crate) fn refuse_unknown(name: &[u8], arguments: &[Bytes]) -> Refusal {
    // Scripts probe for modules, which Redis may lack as well.
    if OF_MODULES.iter().any(|start| name.get(..start.len()).is_some_and(|own| is(own, start))) {
        return Refusal::error(format_args!("unknown command '{}': drey does not support modules", repeat(name)));
    }
    find(name, arguments).unwrap_or_else(|| Refusal::unknown_command(name, arguments))
}

/// Returns whether Redis has a command of this name, which drey lacks.
pub(crate) fn is_unsupported(name: &[u8]) -> bool {
    find(name, &[]).is_some()
}
