//! Commands of a script that print the state of the cluster.

use drey_core::placement::{all_groups, group_of};

use super::Cluster;
use super::trace::time;
use super::words::Words;

/// Prints what each replica's store knows about the time, and how many keys of a bucket it has.
pub(crate) fn clocks(cluster: &mut Cluster, words: &Words) {
    let bucket = words.bucket(1);
    let group = group_of(&bucket, cluster.settings.groups);
    let mut lines = Vec::new();
    for node in cluster.nodes.values() {
        let Some(clock) = node.clock(group) else { continue };
        let due = clock.next_due_ms.map_or("nothing is due".into(), |due| format!("due at {}", time(due)));
        let keys = node.stored_keys(group, &bucket);
        let clock_ms = clock.stamp.clock_ms;
        let shows = if clock_ms == 0 { "not begun".into() } else { time(clock_ms) };
        lines.push(format!("{}: {shows}, {due}, {keys} keys stored", node.id));
    }
    lines.into_iter().for_each(|line| cluster.trace.line(line));
}

/// Prints the limits that are in use or have refused something.
pub(crate) fn limits(cluster: &mut Cluster, id: u64) {
    for (_, status) in cluster.node(id).statuses() {
        for limit in status.limits.into_iter().filter(|limit| limit.used > 0 || limit.refused > 0) {
            let (name, used, max, refused) = (limit.name, limit.used, limit.max, limit.refused);
            cluster.trace.line(format!("{id}: {name} {used} of {max}, {refused} refused"));
        }
    }
}

/// Prints the copies that each node knows of, and the size of its spool.
pub(crate) fn copies(cluster: &mut Cluster) {
    for id in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        let (copies, blocks) = cluster.node(id).copies();
        for copy in copies {
            cluster.trace.line(format!(
                "{id}: copy {}->{} {}, snapshot {} KB, backlog {} KB",
                copy.from,
                copy.to,
                copy.stage,
                copy.snapshot_bytes / 1000,
                copy.backlog_bytes / 1000
            ));
        }
        if blocks > 0 {
            cluster.trace.line(format!("{id}: {blocks} blocks in the spool"));
        }
    }
}

pub(crate) fn status(cluster: &mut Cluster, only: Option<u64>) {
    for id in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        if only.is_some_and(|only| only != id) {
            continue;
        }
        let node = cluster.node(id);
        if !node.is_running() {
            cluster.trace.line(format!("{id}: stopped"));
            continue;
        }
        if let Some(why) = node.failed() {
            cluster.trace.line(format!("{id}: failed: {why}"));
            continue;
        }
        for (shard, status) in node.statuses() {
            for group in status.groups {
                if !cluster.trace.shows(group.group) {
                    continue;
                }
                let of = if cluster.trace.name_groups {
                    format!(" group {} on shard {shard}", group.group)
                } else {
                    String::new()
                };
                let leader = group.leader.map_or("none".into(), |leader| leader.to_string());
                let matched: Vec<String> =
                    group.matched.iter().map(|(peer, index)| format!("{peer}: {index}")).collect();
                let matched =
                    if matched.is_empty() { String::new() } else { format!(", matched {}", matched.join(" ")) };
                cluster.trace.line(format!(
                    "{id}:{of} leader {leader}, term {}, committed {}, applied {}{matched}",
                    group.term, group.committed, group.applied
                ));
            }
        }
    }
}

pub(crate) fn log_dump(cluster: &mut Cluster, id: u64) {
    let node = cluster.node(id);
    let config = node.config(0).log_config();
    match node.disk.scan(&config) {
        Err(damage) => cluster.trace.line(damage.to_string()),
        Ok(found) => {
            for (group, log) in
                found.groups.iter().filter(|(group, _)| cluster.trace.shows(**group)).collect::<Vec<_>>()
            {
                let state = log.hard_state;
                let vote = state.vote.map_or("none".into(), |vote| vote.to_string());
                let entries: Vec<String> =
                    log.entries.iter().map(|entry| format!("{}/{}", entry.index, entry.term)).collect();
                let intent = log.intent.as_ref().map_or(String::new(), |meta| format!(", installing {}", meta.index));
                cluster.trace.line(format!(
                    "group {group}: term {}, vote {vote}, truncated {}/{}, entries [{}]{intent}",
                    state.term,
                    log.truncated.0,
                    log.truncated.1,
                    entries.join(" ")
                ));
            }
        }
    }
}

/// Prints whether the running replicas of each group hold the same state.
pub(crate) fn compare(cluster: &mut Cluster) {
    for group in all_groups(cluster.settings.groups) {
        if !cluster.trace.shows(group) {
            continue;
        }
        let mut hashes: Vec<Option<u64>> =
            cluster.nodes.values().filter(|node| node.is_running()).map(|node| node.state_hash(group)).collect();
        let count = hashes.len();
        hashes.dedup();
        let equal = if hashes.len() == 1 { "equal" } else { "different" };
        let of = if cluster.trace.name_groups { format!(" (group {group})") } else { String::new() };
        cluster.trace.line(format!("{count} replicas hold {equal} states{of}"));
    }
}
