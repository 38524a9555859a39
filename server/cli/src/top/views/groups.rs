//! The table of Raft groups, with their leaders and the members that lag behind.

use drey_client::proto::GroupStatus;
use drey_service::text::numbers::format_count;

use crate::live::cluster::Cluster;
use crate::top::table::{Cell, Column, Row, Table};
use crate::top::theme::{BAD, QUIET, WARNING};

/// A member with a smaller lag is not reported: its missing entries are probably on their way.
const LAG_NORMAL_MAX: u64 = 1_000;

const COLUMNS: &[Column] = &[
    Column::number("GROUP", 5, 0),
    Column::name("LEADER", 8, 0),
    Column::number("TERM", 10, 2),
    Column::number("COMMITTED", 12, 0),
    Column::text("CONTENT", 14, 1),
    Column::text("BEHIND", 12, 0),
];

pub(super) fn table(cluster: &Cluster) -> Table {
    let row = |group: &GroupStatus| {
        let leader = match group.leader {
            0 => Cell::text("none").style(BAD),
            leader => Cell::text(cluster.name_of(leader)),
        };
        let at_leader = cluster.group_at_leader(group);
        let committed = at_leader.unwrap_or(group).committed;
        Row::new(
            group.id.to_string(),
            vec![
                Cell::number(group.id.to_string(), group.id.into()),
                leader,
                Cell::number(group.term.to_string(), group.term as f64),
                Cell::number(format_count(committed), committed as f64),
                Cell::text(if group.id == 0 { "members, tokens" } else { "buckets" }),
                behind(cluster, at_leader),
            ],
        )
    };
    let rows = cluster.groups().iter().map(row).collect();
    Table { columns: COLUMNS, rows, empty: "Waiting for a node to answer.".to_owned() }
}

/// Returns the members that lack many committed entries.
fn behind(cluster: &Cluster, at_leader: Option<&GroupStatus>) -> Cell {
    let Some(group) = at_leader else { return Cell::text("unknown").style(QUIET) };
    let mut lagging: Vec<(u64, u64)> = lags(group).filter(|(_, lag)| *lag > LAG_NORMAL_MAX).collect();
    lagging.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
    let lag = lagging.first().map_or(0, |(_, lag)| *lag);
    if lagging.is_empty() {
        return Cell::number("nobody", 0.0).style(QUIET);
    }
    let words = lagging.iter().map(|(member, lag)| format!("{} by {}", cluster.name_of(*member), format_count(*lag)));
    Cell::number(words.collect::<Vec<_>>().join(", "), lag as f64).style(WARNING)
}

/// Returns how many committed entries each member lacks, as its leader knows.
pub(super) fn lags(group: &GroupStatus) -> impl Iterator<Item = (u64, u64)> {
    group.match_index.iter().map(|(member, index)| (*member, group.committed.saturating_sub(*index)))
}
