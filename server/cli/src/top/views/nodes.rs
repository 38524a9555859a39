//! The table of members, with their state and their activity.

use drey_client::proto::{Member, member::Role};
use drey_service::text::numbers::format_bytes;

use crate::live::cluster::Cluster;
use crate::live::formats;
use crate::top::table::{Cell, Column, Row, Table};
use crate::top::theme::{BAD, GOOD, QUIET, WARNING};

const COLUMNS: &[Column] = &[
    Column::name("NODE", 6, 0),
    Column::text("STATE", 9, 0),
    Column::number("LEADS", 5, 1),
    Column::number("READS/S", 8, 0),
    Column::number("WRITES/S", 8, 0),
    Column::number("READ P99", 8, 5),
    Column::number("WRITE P99", 9, 4),
    Column::number("CPU", 5, 2),
    Column::number("MEMORY", 9, 3),
    Column::number("DISK FREE", 10, 5),
    Column::number("CLIENTS", 7, 6),
    Column::text("ROLE", 8, 7),
    Column::text("VERSION", 7, 8),
    Column::text("ADDRESS", 15, 6),
];

pub(super) fn table(cluster: &Cluster) -> Table {
    let rows = cluster.members().iter().map(|member| row(cluster, member)).collect();
    Table { columns: COLUMNS, rows, empty: "Waiting for a node to answer.".to_owned() }
}

fn row(cluster: &Cluster, member: &Member) -> Row {
    let step = cluster.series.latest_of(&member.name).filter(|_| member.reachable);
    let view = cluster.view_of(&member.name);
    let number = |number: Option<f64>, format: fn(f64) -> String| match number {
        Some(number) => Cell::number(format(number), number),
        None => Cell::number("–", -1.0).style(QUIET),
    };
    let latency = |us: Option<u64>| number(us.map(|us| us as f64), |us| formats::latency(us as u64));
    let bytes = |bytes: Option<u64>| number(bytes.map(|bytes| bytes as f64), |bytes| format_bytes(bytes as u64));
    let free = view.and_then(|view| view.disk_space.as_ref());
    // Without a connection, the last known state may be outdated.
    let (state, style) = if cluster.connection_error.is_some() { ("unknown", QUIET) } else { state(cluster, member) };
    Row::new(
        member.name.clone(),
        vec![
            Cell::text(&member.name),
            Cell::text(state).style(style),
            Cell::number(member.leader_count.to_string(), member.leader_count.into()),
            number(step.map(|step| step.reads), formats::rate),
            number(step.map(|step| step.writes), formats::rate),
            latency(step.map(|step| step.read_p99_us)),
            latency(step.map(|step| step.write_p99_us)),
            number(step.map(|step| step.cpu), formats::cpu),
            bytes(step.map(|step| step.memory_bytes)),
            bytes(free.map(|space| space.free_bytes)),
            number(step.map(|step| step.connections as f64), |count| format!("{count:.0}")),
            Cell::text(role(member)),
            Cell::text(&member.version),
            Cell::text(&member.address),
        ],
    )
}

/// Returns the state of a member, with its color.
pub(super) fn state(cluster: &Cluster, member: &Member) -> (&'static str, ratatui_core::style::Style) {
    let view = cluster.view_of(&member.name);
    let level = view.and_then(|view| view.disk_space.as_ref()).map(|space| space.level.as_str());
    let mut warnings = cluster.findings();
    warnings.retain(|finding| finding.member == member.name && !finding.is_notice);
    match (member.reachable, member.role(), level) {
        (false, ..) => ("gone", BAD),
        (_, Role::Leaving, _) => ("leaving", WARNING),
        (_, Role::Learner, _) => ("joining", WARNING),
        (_, _, Some("exhausted")) => ("disk full", BAD),
        (_, _, Some("low")) => ("disk low", WARNING),
        _ if warnings.iter().any(|finding| finding.kind == "slow_disk") => ("slow disk", WARNING),
        _ if !warnings.is_empty() => ("warning", WARNING),
        _ => ("alive", GOOD),
    }
}

/// Returns the role of a member.
pub(super) fn role(member: &Member) -> &'static str {
    match member.role() {
        Role::Voter => "voter",
        Role::Learner => "learner",
        Role::Leaving => "leaving",
        Role::ReadReplica => "read replica",
    }
}
