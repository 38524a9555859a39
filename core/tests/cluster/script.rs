//! Runs the commands of the text tests, one per line. `testdata/README.md` lists them.

use bytes::Bytes;
use drey_core::config::LiveSettings;
use drey_core::log::SegmentId;
use drey_core::machine::keys::Generation;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{ChangesRead, Command, Operation, ReadMode, ReadOp, Write};
use drey_core::placement::{SYSTEM_GROUP, group_of};
use drey_core::raft::message::forged_message;
use drey_core::store::{Read, Store, WriteSet};
use drey_core::wire::{Body, Envelope};
use drey_core::{DiskSpace, GroupId, Input, NodeId, Version};
use raft::eraftpb::{self, MessageType};

use super::Cluster;
use super::disk::Torn;
use super::node::Node;
use super::words::{DEADLINE_MS, Words, duration_ms, key, number, pair};
use super::writes::{command, system};
use super::{histories, programs, reports};

/// The cluster of a script, and the copies of disks that the script has made.
pub(crate) struct Script {
    cluster: Cluster,
    copies: std::collections::BTreeMap<u64, Copy>,
}

/// The disk and the store of a node, as they were at some time.
struct Copy {
    files: std::collections::BTreeMap<SegmentId, Vec<u8>>,
    store: super::store::SharedStore,
}

impl Script {
    pub(crate) fn new() -> Script {
        Script { cluster: Cluster::new(), copies: Default::default() }
    }

    /// Runs one command, and returns what happened.
    pub(crate) fn run(&mut self, line: &str) -> String {
        let words = Words::parse(line);
        self.command(&words);
        self.cluster.trace.take()
    }

    fn command(&mut self, words: &Words) {
        let cluster = &mut self.cluster;
        match words.at(0) {
            "settings" => settings(cluster, words),
            "trace" => {
                cluster.trace.messages = words.has("messages");
                cluster.trace.log = words.has("log");
                cluster.trace.store = words.has("store");
                cluster.trace.answers_only = words.has("answers");
                cluster.trace.system_group = words.has("system");
                cluster.trace.name_groups |= words.has("system");
            }
            "add-nodes" => {
                cluster.trace.name_groups = cluster.settings.groups > 1;
                cluster.trace.mute = true;
                cluster.add_nodes(words.number(1), words.option("shards").map_or(1, |shards| number(shards) as u32));
                cluster.stabilize();
                cluster.trace.mute = false;
            }
            "add-node" => cluster.add_joined(words.number(1), words.option("shards").map_or(1, |n| number(n) as u32)),
            "join" | "leave" => cluster.write(words.number(1), words.deadline_ms(), Command::system(system(words))),
            "members" => {
                let mode = if words.has("local") { ReadMode::Local } else { ReadMode::Linearizable };
                cluster.read(words.number(1), words.deadline_ms(), SYSTEM_GROUP, mode, ReadOp::Members);
            }
            "transfer" => {
                let (group, to) = (GroupId(words.number(2) as u32), NodeId(words.number(3)));
                cluster.request(words.number(1), group, DEADLINE_MS, Operation::Transfer(group, to), true);
            }
            "silence" => silence(cluster, &words.numbers(1)),
            "campaign" => cluster.campaign(words.number(1)),
            "elect" => elect(cluster, words.number(1)),
            "tick" => {
                let all: Vec<u64> = cluster.nodes.keys().copied().collect();
                let some = words.numbers(2);
                for _ in 0..words.number(1) {
                    for &id in if some.is_empty() { &all } else { &some } {
                        cluster.tick(id);
                    }
                }
            }
            "run" => cluster.run(words.number(1) as usize),
            "advance" => {
                let tick_ms = cluster.settings.timing.tick_ms;
                assert!(duration_ms(words.at(1)).is_multiple_of(tick_ms), "whole ticks pass");
                cluster.run((duration_ms(words.at(1)) / tick_ms) as usize);
            }
            "down" => {
                let stopped = cluster.nodes.values_mut().filter(|node| !node.is_running());
                let ms = duration_ms(words.at(1));
                stopped.for_each(|node| (node.now.mono_ms, node.now.wall_ms) = (7, node.now.wall_ms + ms));
            }
            "wall" => {
                let (back, word) = match words.at(2).split_at_checked(1).expect("+ or - and a duration") {
                    ("+", word) => (false, word),
                    ("-", word) => (true, word),
                    _ => panic!("neither forward nor back"),
                };
                let wall_ms = &mut cluster.node(words.number(1)).now.wall_ms;
                *wall_ms = if back { *wall_ms - duration_ms(word) } else { *wall_ms + duration_ms(word) };
            }
            "clock" => reports::clocks(cluster, words),
            "pass-ms" => cluster.pass_time(words.number(1), words.number(2)),
            "stabilize" if words.has("counting") => counting(cluster, Cluster::stabilize),
            "stabilize" => cluster.stabilize(),
            "deliver" => {
                cluster.deliver(words.plain.get(1).map(|word| pair(word)));
            }
            "work" => words.numbers(1).into_iter().for_each(|id| cluster.work(id)),
            "put" | "delete" | "expire" | "delete-range" | "batch" | "txn" | "create" | "rename-bucket"
            | "drop-bucket" | "open-session" => {
                cluster.write(words.number(1), words.deadline_ms(), command(words));
            }
            "get" | "scan" | "buckets" | "watch" => read(cluster, words),
            "task" => cluster.task(words.number(1), words.deadline_ms(), programs::task(words)),
            "operations" => cluster.task(words.number(1), words.deadline_ms(), programs::operations(words)),
            "hold-rounds" => words.numbers(1).into_iter().for_each(|id| cluster.node(id).rounds_held = true),
            "release-rounds" => words.numbers(1).into_iter().for_each(|id| cluster.node(id).rounds_held = false),
            "finish-rounds" => finish_rounds(cluster, words.number(1)),
            "create-history" | "end-history" | "compact" | "create-keyspace" | "grant" | "put-leased" => {
                histories::write(cluster, words)
            }
            "get-at" | "lease" => histories::read(cluster, words),
            "fill" => fill(cluster, words),
            "flood" => flood(cluster, words),
            "drop" => {
                let lost = cluster.network.lose(pair(words.at(1)));
                cluster.trace.line(format!("{lost} frames lost"));
            }
            "duplicate" => {
                let count = cluster.network.duplicate(pair(words.at(1)));
                cluster.trace.line(format!("{count} frames come twice"));
            }
            "hold" => words.plain[1..].iter().for_each(|word| cluster.network.hold(pair(word), true)),
            "release" => words.plain[1..].iter().for_each(|word| cluster.network.hold(pair(word), false)),
            "under-way" => {
                for ((from, to), frames) in cluster.network.under_way() {
                    cluster.trace.line(format!("{from}->{to}: {frames} frames"));
                }
            }
            "partition" => partition(cluster, words),
            "heal" => cluster.network.heal(),
            "disconnect" => cluster.disconnect(words.number(1), words.number(2)),
            "hand-over" => cluster.hand_over(words.number(1)),
            "gone" => cluster.gone(words.number(1), words.number(2)),
            "connect" => cluster.connect(words.number(1), words.number(2)),
            "hold-disk" => words.numbers(1).into_iter().for_each(|id| cluster.node(id).disk.held = true),
            "release-disk" => words.numbers(1).into_iter().for_each(|id| cluster.node(id).disk.held = false),
            "fail-disk" => cluster.node(words.number(1)).disk.failing = true,
            "fail-spool" => cluster.node(words.number(1)).spool_failing = true,
            "hold-store" => words.numbers(1).into_iter().for_each(|id| cluster.node(id).store_held = true),
            "release-store" => words.numbers(1).into_iter().for_each(|id| cluster.node(id).store_held = false),
            "crash" => {
                let torn = match (words.has("torn"), words.has("written")) {
                    (true, _) => Torn::FirstBlock,
                    (_, true) => Torn::Whole,
                    _ => Torn::Lost,
                };
                let keep =
                    words.option("store-keeps").map_or(Some(0), |keep| (keep != "all").then(|| number(keep) as usize));
                for word in words.plain[1..].iter().filter(|word| word.chars().all(char::is_numeric)) {
                    cluster.crash(number(word), torn, keep);
                }
            }
            "restart" => {
                let shards = words.option("shards").map(|shards| number(shards) as u32);
                for id in words.numbers(1) {
                    if let Some(format) = words.option("format") {
                        cluster.node(id).format = number(format) as u16;
                    }
                    cluster.restart(id, shards);
                }
            }
            "continue-alone" => cluster.continue_alone(words.number(1)),
            "copies" => reports::copies(cluster),
            "limits" => reports::limits(cluster, words.number(1)),
            "status" => reports::status(cluster, words.plain.get(1).map(|word| number(word))),
            "log-dump" => reports::log_dump(cluster, words.number(1)),
            "segments" => {
                let segments: Vec<String> =
                    cluster.node(words.number(1)).disk.segments().map(|segment| segment.to_string()).collect();
                segments.into_iter().for_each(|segment| cluster.trace.line(segment));
            }
            "damage" => {
                let disk = &mut cluster.node(words.number(1)).disk;
                let segment = disk.segments().nth(words.number(2) as usize).expect("so many segments");
                disk.damage(segment, words.number(3) as usize);
            }
            "room" => {
                let room = DiskSpace { free_bytes: words.number(2) << 20, reserve_bytes: words.number(3) << 20 };
                cluster.node(words.number(1)).tell(&Input::DiskSpace(room));
            }
            "change" => {
                settings(cluster, words);
                let settings = LiveSettings {
                    snapshot_bytes_per_second: cluster.settings.transfer.bytes_per_second,
                    scrub_interval_ms: cluster.settings.scrub.interval_ms,
                    join_timeout_ms: cluster.settings.timing.join_timeout_ms,
                };
                cluster.node(words.number(1)).tell(&Input::Settings(settings));
            }
            "doubt-members" => cluster.node(words.number(1)).require_member_changes(None),
            "trust-members" => cluster.node(words.number(1)).require_member_changes(Some(0)),
            "alter" => alter(cluster.node(words.number(1)), words.at(2)),
            "copy-disk" => {
                let node = cluster.node(words.number(1));
                let copy = Copy { files: node.disk.copy(), store: node.store.copy() };
                self.copies.insert(words.number(1), copy);
            }
            "restore-disk" => {
                let copy = self.copies.remove(&words.number(1)).expect("copied before");
                let node = cluster.node(words.number(1));
                node.disk.restore(copy.files);
                node.store = copy.store;
            }
            "compare" => reports::compare(cluster),
            "inject" => inject(cluster, words),
            other => panic!("no such command: {other}"),
        }
    }
}

/// Makes a node the leader. The followers of another leader hear nothing for an election timeout,
/// and then the node campaigns.
fn elect(cluster: &mut Cluster, id: u64) {
    let follows = |node: &mut Node| {
        let this = NodeId(node.id);
        let statuses = node.statuses();
        let groups = statuses.iter().flat_map(|(_, status)| &status.groups);
        groups.into_iter().any(|group| group.leader.is_some_and(|leader| leader != this))
    };
    let followers: Vec<u64> = cluster
        .nodes
        .values_mut()
        .filter(|node| node.id != id && node.is_running())
        .filter_map(|node| follows(node).then_some(node.id))
        .collect();
    silence(cluster, &followers);
    cluster.campaign(id);
    cluster.stabilize();
}

/// Lets an election timeout pass on these nodes. They receive nothing, and all messages are lost.
fn silence(cluster: &mut Cluster, ids: &[u64]) {
    for &id in ids {
        for _ in 0..cluster.settings.timing.election_ticks {
            cluster.tick(id);
            cluster.work(id);
        }
    }
    cluster.network.take(None);
}

/// Passes the results of a node's held rounds to its shards. Its later rounds are held again.
fn finish_rounds(cluster: &mut Cluster, id: u64) {
    cluster.node(id).rounds_held = false;
    cluster.work(id);
    cluster.node(id).rounds_held = true;
}

fn settings(cluster: &mut Cluster, words: &Words) {
    for (name, value) in &words.options {
        let settings = &mut cluster.settings;
        match *name {
            "groups" => settings.groups = number(value) as u32,
            "format" => settings.format = number(value) as u16,
            "segment-bytes" => settings.log.segment_bytes = number(value),
            "chunk-bytes" => settings.transfer.chunk_bytes = number(value) as usize,
            "snapshot-rate" => settings.transfer.bytes_per_second = number(value),
            "scrub-every" => settings.scrub.interval_ms = duration_ms(value),
            "scrub-part-bytes" => settings.scrub.part_bytes = number(value),
            "terms" => settings.timing.clock_based_terms = *value == "clock",
            "spool" => settings.has_spool = *value == "yes",
            "held-bytes" => settings.log.catch_up_bytes_max = number(value),
            "backlog-bytes" => settings.backlog_bytes_max = number(value) as usize,
            "voters" => settings.voters_max = number(value) as usize,
            "place-timeout" => settings.timing.join_timeout_ms = duration_ms(value),
            "segments-kept" => settings.log.segments_kept = number(value) as usize,
            other => panic!("no such setting: {other}"),
        }
    }
}

/// Flips a bit of a value in a node's store. The key is in the bucket `default`.
fn alter(node: &mut Node, key: &str) {
    let group = group_of(&BucketName::DEFAULT, node.config(0).groups);
    let key = Generation::new(group, 0).data(Version(0)).key(key.as_bytes());
    let mut value = node.store.get(&key).expect("the store works").expect("the key is there").to_vec();
    *value.last_mut().expect("a value has flags") ^= 1;
    let changes = [(key, Some(value.into()))].into();
    node.store.write(WriteSet { changes }).expect("the store works");
}

fn read(cluster: &mut Cluster, words: &Words) {
    let from = words.option("from").map(number).map(Version);
    let mode = if words.has("local") || from.is_some() { ReadMode::Local } else { ReadMode::Linearizable };
    let bucket = words.bucket(2);
    let group = group_of(&bucket, cluster.settings.groups);
    let op = match words.at(0) {
        "get" => ReadOp::get(bucket, key(words.at(3))),
        "scan" => ReadOp::Scan { bucket, range: KeyRange::default(), limit: 0, reverse: false, keys_only: false },
        "watch" => ReadOp::changes(Box::new(ChangesRead {
            bucket,
            range: words.option("range").map(super::writes::range).unwrap_or_default(),
            from,
            waits: !words.has("now"),
            with_previous: words.has("previous"),
            bytes_max: words.option("bytes").map_or(1 << 20, number) as usize,
        })),
        _ => ReadOp::ListBuckets { prefix: String::new() },
    };
    cluster.read(words.number(1), words.deadline_ms(), group, mode, op);
}

/// Puts a number of keys with values of a given size, one after the other. Hides the replies.
fn fill(cluster: &mut Cluster, words: &Words) {
    let (id, bucket, count, bytes) = (words.number(1), words.bucket(2), words.number(3), words.number(4) as usize);
    for n in 0..count {
        let write = Write::Put {
            key: key(&format!("fill{n:04}")),
            value: vec![b'x'; bytes].into(),
            ttl_ms: words.option("ttl").map(duration_ms),
            condition: None,
            return_previous: false,
        };
        cluster.trace.hide_answers = true;
        cluster.write(id, DEADLINE_MS, Command { bucket: bucket.clone(), id: None, write });
        cluster.stabilize();
        cluster.trace.hide_answers = false;
    }
}

/// Sends a number of puts to a node before its next turn. Prints only how often each reply came.
fn flood(cluster: &mut Cluster, words: &Words) {
    let (id, bucket, count) = (words.number(1), words.bucket(2), words.number(3));
    let group = group_of(&bucket, cluster.settings.groups);
    counting(cluster, |cluster| {
        for n in 0..count {
            let write = Write::Put {
                key: key(&format!("flood{n}")),
                value: Bytes::new(),
                ttl_ms: None,
                condition: None,
                return_previous: false,
            };
            let command = Command { bucket: bucket.clone(), id: None, write };
            cluster.request(id, group, DEADLINE_MS, Operation::Write(command), false);
        }
        cluster.turn(id, false);
        cluster.stabilize();
    });
}

/// Counts the replies that come during `then`, instead of printing them.
fn counting(cluster: &mut Cluster, then: impl FnOnce(&mut Cluster)) {
    cluster.trace.count_answers = true;
    then(cluster);
    cluster.trace.count_answers = false;
    for (answer, count) in cluster.trace.take_answers() {
        cluster.trace.line(format!("{count} times: {answer}"));
    }
}

fn partition(cluster: &mut Cluster, words: &Words) {
    let line = words.plain[1..].join(" ");
    let sides: Vec<Vec<u64>> = line.split('|').map(|side| side.split_whitespace().map(number).collect()).collect();
    for (n, side) in sides.iter().enumerate() {
        for &from in side {
            for &to in sides.iter().enumerate().filter(|(m, _)| *m != n).flat_map(|(_, other)| other) {
                cluster.network.block((from, to));
            }
        }
    }
}

/// Sends a message with this type and these numbers, as a faulty peer would.
fn inject(cluster: &mut Cluster, words: &Words) {
    let (from, to) = pair(words.at(1));
    let mut message = eraftpb::Message { from, to, ..Default::default() };
    message.msg_type = match words.at(2) {
        "MsgAppend" => MessageType::MsgAppend,
        "MsgAppendResponse" => MessageType::MsgAppendResponse,
        "MsgHeartbeat" => MessageType::MsgHeartbeat,
        "MsgHup" => MessageType::MsgHup,
        "MsgPropose" => MessageType::MsgPropose,
        "MsgTimeoutNow" => MessageType::MsgTimeoutNow,
        other => panic!("no such type of message: {other}"),
    };
    for (name, value) in &words.options {
        let value = number(value);
        match *name {
            "from" => message.from = value,
            "to" => message.to = value,
            "term" => message.term = value,
            "index" => message.index = value,
            "log-term" => message.log_term = value,
            "commit" => message.commit = value,
            "entry" => {
                let index = value;
                message.entries.push(eraftpb::Entry { index, term: message.term, ..Default::default() });
            }
            other => panic!("no such field: {other}"),
        }
    }
    let message = forged_message(message);
    let group = GroupId(1);
    let node = cluster.node(to);
    let shard = node.shard_of(group);
    node.inbox(shard).add(Input::Message(NodeId(from), Envelope { group, body: Body::Raft(message) }));
    cluster.turn(to, false);
}
