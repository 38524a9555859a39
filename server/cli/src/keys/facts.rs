//! Shows what the other protocols have stored with a key: its lease, its lock, its flags, and the groups of its stream.

use std::io::{self, IsTerminal};

use bytes::Bytes;
use drey_client::proto::{ConsumerGroup, KeyFacts, KeyLock};
use drey_client::{Bucket, ReadMode};
use drey_service::text::numbers::format_count;

use super::key_path::KeyPath;
use crate::Context;
use crate::output::printable;

/// Reads the facts about a key. They only add to its value, so an older node or an error gives none.
pub(crate) async fn read(bucket: &Bucket, key: &Bytes, mode: ReadMode) -> KeyFacts {
    bucket.key_facts(key.clone(), mode).await.unwrap_or_default()
}

/// Returns a sentence for each fact.
pub(crate) fn lines(facts: &KeyFacts) -> Vec<String> {
    let mut lines = Vec::from_iter(facts.lease.map(|lease| format!("The key ends with etcd's lease {lease:016x}.")));
    if let Some(lock) = &facts.lock {
        let end = if lock.is_deleted_with_session { "deleted" } else { "released" };
        lines.extend([describe_lock(lock), format!("The key is {end} when that session ends.")]);
    }
    if facts.flags != 0 {
        lines.push(format!("Consul's clients see the flags {}.", facts.flags));
    }
    lines.extend(facts.groups.iter().map(describe_group));
    if facts.has_too_many_groups {
        lines.push("The stream has too many groups to show: use XINFO GROUPS.".to_owned());
    }
    lines
}

fn describe_lock(lock: &KeyLock) -> String {
    format!("Consul's session {} holds its lock.", printable(lock.session.as_bytes()))
}

fn describe_group(group: &ConsumerGroup) -> String {
    let lag = group.lag.map_or("an unknown lag".to_owned(), |lag| format!("a lag of {}", format_count(lag)));
    format!(
        "Group {} has {lag}, with {} pending; its last delivered entry is {}.",
        printable(&group.name),
        format_count(group.pending),
        printable(group.last_delivered_id.as_bytes())
    )
}

/// Prints the facts about a key below its value, on a terminal.
pub(super) async fn print(context: &mut Context, key_path: &KeyPath, mode: ReadMode) -> io::Result<()> {
    let facts = read(&context.client.bucket(&key_path.bucket), &key_path.key, mode).await;
    lines(&facts).iter().try_for_each(|line| context.output.line(&format!("({line})")))
}

/// Warns a person who is about to change a locked key. A script makes no further call for this.
pub(super) async fn warn_if_locked(context: &Context, key_path: &KeyPath) {
    if !io::stderr().is_terminal() {
        return;
    }
    if let Some(lock) = read(&context.client.bucket(&key_path.bucket), &key_path.key, ReadMode::Local).await.lock {
        eprintln!("warning: this changes a key that another program may rely on. {}", describe_lock(&lock));
    }
}
