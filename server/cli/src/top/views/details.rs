//! The details of one node, group, bucket, log line or call.

use drey_client::proto::tail_item::Item;
use drey_client::proto::{Limit, ServedCall};
use drey_service::text::duration::format as format_duration;
use drey_service::text::numbers::{format_bytes, format_count};
use ratatui_core::style::Style;
use ratatui_core::text::{Line, Span};

use super::{Subject, events, groups, nodes};
use crate::buckets::measured;
use crate::live::cluster::Cluster;
use crate::live::{call_text, formats};
use crate::top::app::App;
use crate::top::events::Event;
use crate::top::theme::{BAD, QUIET, TITLE, WARNING};
use crate::top::value::{self, ValueFormat};

/// The width of the labels.
const LABEL_WIDTH: usize = 16;

/// A node's limit is shown if more than this percentage of it is in use.
const USED_PERCENT_MIN: u64 = 50;

pub(super) fn lines(app: &App, subject: &Subject, width: u16) -> Vec<Line<'static>> {
    let width = usize::from(width);
    match subject {
        Subject::Node(name) => node(&app.cluster, name, width),
        Subject::Group(id) => group(&app.cluster, *id),
        Subject::Bucket(name) => bucket(app, name),
        Subject::LogLine | Subject::Call => {
            app.opened.as_ref().map_or_else(Vec::new, |event| self::event(event, width))
        }
    }
}

/// Creates a line with a label.
fn fact(label: &str, text: impl Into<String>) -> Line<'static> {
    styled(label, text, Style::new())
}

fn styled(label: &str, text: impl Into<String>, style: Style) -> Line<'static> {
    Line::from(vec![Span::styled(format!("{label:<LABEL_WIDTH$}"), QUIET), Span::styled(text.into(), style)])
}

/// Creates the lines of a text that may be longer than one line.
fn long(label: &str, text: &str, width: usize) -> Vec<Line<'static>> {
    let lines = value::lines(text.as_bytes(), ValueFormat::Text, width.saturating_sub(LABEL_WIDTH));
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    lines.into_iter().zip(labels).map(|(line, label)| fact(label, line)).collect()
}

fn gone(what: &str) -> Vec<Line<'static>> {
    vec![Line::styled(format!("This {what} is not there any more."), QUIET)]
}

fn node(cluster: &Cluster, name: &str, width: usize) -> Vec<Line<'static>> {
    let Some(member) = cluster.members().iter().find(|member| member.name == name) else { return gone("node") };
    let view = cluster.view_of(name);
    let (state, style) = nodes::state(cluster, member);
    let mut lines = vec![
        styled("state", state, style),
        fact("address", &member.address),
        fact("role", nodes::role(member)),
        fact("leads", format!("{} of {} groups", member.leader_count, cluster.groups().len())),
    ];
    if let Some(step) = cluster.series.latest_of(name).filter(|_| member.reachable) {
        let latencies = |p50, p99| format!("p50 {}, p99 {}", formats::latency(p50), formats::latency(p99));
        let rates = |rate, p50, p99| match rate {
            0.0 => "none".to_owned(),
            rate => format!("{}/s, {}", formats::rate(rate), latencies(p50, p99)),
        };
        lines.extend([
            fact("reads", rates(step.reads, step.read_p50_us, step.read_p99_us)),
            fact("writes", rates(step.writes, step.write_p50_us, step.write_p99_us)),
            fact("errors", format!("{}/s", formats::rate(step.failures))),
            fact("clients", format_count(step.connections)),
            fact("CPU", format!("{} of a core", formats::cpu(step.cpu))),
        ]);
    }
    let Some(view) = view else {
        lines.push(Line::default());
        lines.push(Line::styled("Nothing else is known while the node does not answer.", QUIET));
        return lines;
    };
    lines.extend([fact("memory", format_bytes(view.memory_bytes)), fact("disk used", format_bytes(view.disk_bytes))]);
    if let Some(disk) = &view.disk_space {
        let reserve = match disk.reserve_bytes {
            0 => String::new(),
            bytes => format!(", of which {} are reserved", format_bytes(bytes)),
        };
        let words = format!("{} free{reserve}", format_bytes(disk.free_bytes));
        let style = if disk.level == "enough" { Style::new() } else { WARNING };
        lines.push(styled("disk", words, style));
    }
    let reason = if view.runtime_reason.is_empty() { String::new() } else { format!(": {}", view.runtime_reason) };
    lines.extend([
        fact("uptime", format_duration(view.uptime_ms)),
        fact("version", format!("{}, data format {}", view.version, member.format)),
    ]);
    lines.extend(long("runtime", &format!("{} shards on {}{reason}", view.shards, view.runtime), width));
    lines.push(fact("engine", &view.engine));
    lines.push(fact("leader changes", format_count(view.leader_changes)));
    lines.push(fact("cluster", view.cluster_id()));
    let used = |limit: &&Limit| limit.refused > 0 || limit.used * 100 > limit.max.saturating_mul(USED_PERCENT_MIN);
    let limits: Vec<&Limit> = view.limits.iter().filter(used).collect();
    if !limits.is_empty() {
        lines.push(Line::default());
        lines.push(Line::styled("Limits that were used much", TITLE));
        lines.extend(limits.into_iter().map(|limit| {
            let refused = if limit.refused > 0 {
                format!(", refused {} times", format_count(limit.refused))
            } else {
                String::new()
            };
            let text = format!("{} of {}{refused}", format_count(limit.used), format_count(limit.max));
            styled(&limit.name.replace('_', " "), text, if limit.refused > 0 { WARNING } else { Style::new() })
        }));
    }
    lines
}

fn group(cluster: &Cluster, id: u32) -> Vec<Line<'static>> {
    let Some(group) = cluster.groups().iter().find(|group| group.id == id) else { return gone("group") };
    let at_leader = cluster.group_at_leader(group);
    let committed = at_leader.unwrap_or(group).committed;
    let leader = match group.leader {
        0 => styled("leader", "none: writes and reads wait until there is one", BAD),
        leader => fact("leader", cluster.name_of(leader)),
    };
    let content = if id == 0 { "the members of the cluster, and who may use it" } else { "buckets" };
    let mut lines = vec![
        leader,
        fact("content", content),
        fact("term", group.term.to_string()),
        fact("committed", format!("{} entries of the log", format_count(committed))),
        Line::default(),
    ];
    let Some(at_leader) = at_leader else {
        lines.push(Line::styled("Only its leader knows what the members have.", QUIET));
        return lines;
    };
    lines.push(Line::styled("What the members have on disk", TITLE));
    let mut lags: Vec<(u64, u64)> = groups::lags(at_leader).collect();
    lags.sort();
    lines.extend(lags.into_iter().map(|(member, lag)| {
        let words = if lag == 0 { "everything".to_owned() } else { format!("all but {} entries", format_count(lag)) };
        fact(&cluster.name_of(member), words)
    }));
    if let Some(scrub) = &at_leader.scrub {
        let finished =
            scrub.finished_ms_ago.map_or("not yet".to_owned(), |ago| format!("{} ago", format_duration(ago)));
        let style = if scrub.differences > 0 { BAD } else { Style::new() };
        lines.extend([
            Line::default(),
            Line::styled("Scrub of the members' data", TITLE),
            fact("last finished", finished),
            styled("differences", format_count(scrub.differences), style),
        ]);
    }
    lines
}

fn bucket(app: &App, name: &str) -> Vec<Line<'static>> {
    let Some(buckets) = &app.buckets else { return vec![Line::styled("Loading the bucket.", QUIET)] };
    let Some(bucket) = buckets.iter().find(|bucket| bucket.name == name) else { return gone("bucket") };
    let group = app.cluster.groups().iter().find(|group| group.id == bucket.group);
    let leader = group.filter(|group| group.leader != 0).map(|group| app.cluster.name_of(group.leader));
    let expires = bucket
        .default_ttl_ms
        .map(|ttl_ms| format!("after {}, unless they are written with another time", format_duration(ttl_ms)));
    vec![
        fact("keys", measured(bucket, "about ", format_count(bucket.keys_estimate))),
        fact("size", measured(bucket, "about ", format_bytes(bucket.bytes_estimate))),
        fact("limit", bucket.max_bytes.map_or("none".to_owned(), format_bytes)),
        fact("keys expire", expires.unwrap_or_else(|| "only if they are written with a time to live".to_owned())),
        fact("group", format!("{}, led by {}", bucket.group, leader.as_deref().unwrap_or("nobody"))),
        fact("created", created(bucket.created_ms)),
    ]
}

fn created(created_ms: u64) -> String {
    let now_ms = drey_node::runtime::now().wall_ms;
    if created_ms == 0 {
        "with the cluster".to_owned()
    } else {
        format!("{} ago", format_duration(now_ms.saturating_sub(created_ms)))
    }
}

fn event(event: &Event, width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![
        fact("time", format!("{}.{:03} UTC", formats::clock(event.item.at_ms), event.item.at_ms % 1_000)),
        fact("node", &event.member),
    ];
    match &event.item.item {
        Some(Item::Log(line)) => {
            lines.push(styled("level", &line.level, events::style_of(&line.level)));
            lines.push(fact("part", &line.target));
            lines.extend(long("message", &line.message, width));
            lines.extend(line.fields.iter().flat_map(|field| long(&field.name, &field.value, width)));
        }
        Some(Item::Call(call @ ServedCall { protocol, bucket, key, duration_us, code, .. })) => {
            let style = if code == "ok" { Style::new() } else { BAD };
            lines.extend(long("call", &call_text::command(call), width));
            lines.push(styled("result", code.replace('_', " "), style));
            lines.push(fact("took", formats::latency((*duration_us).max(1))));
            lines.push(fact("spent in", call_text::time_spent(call)));
            lines.push(fact("client", format!("{}, by {protocol}", call_text::client(call))));
            lines.push(fact("bucket", bucket));
            lines.extend(long("key", key, width));
        }
        None => {}
    }
    lines
}
