//! The findings of the cluster, each with its evidence and its next step.

use drey_client::proto::Finding;
use ratatui_core::text::{Line, Span};

use crate::live::cluster::Cluster;
use crate::top::theme::{GOOD, QUIET, WARNING};
use crate::top::value::{self, ValueFormat};

const LABEL_WIDTH: usize = 7;

fn lines_of(finding: &Finding, width: usize) -> Vec<Line<'static>> {
    let wrapped = |label: &'static str, text: &str| {
        let labels = std::iter::once(label).chain(std::iter::repeat(""));
        let parts = value::lines(text.as_bytes(), ValueFormat::Text, width.saturating_sub(LABEL_WIDTH));
        let line =
            |(part, label)| Line::from(vec![Span::styled(format!("{label:<LABEL_WIDTH$}"), QUIET), Span::raw(part)]);
        parts.into_iter().zip(labels).map(line).collect::<Vec<_>>()
    };
    let head = Line::styled(finding.summary.clone(), if finding.is_notice { QUIET } else { WARNING });
    [vec![head], wrapped("  why:", &finding.evidence), wrapped("  try:", &finding.next)].concat()
}

pub(super) fn all(cluster: &Cluster, width: usize) -> Vec<Line<'static>> {
    let findings = cluster.findings();
    if findings.is_empty() {
        return vec![Line::styled("The nodes find nothing wrong.", GOOD)];
    }
    findings.iter().flat_map(|finding| lines_of(finding, width).into_iter().chain([Line::default()])).collect()
}

/// Returns at most `room` lines for the first view. A notice gets only one.
pub(in crate::top) fn brief(cluster: &Cluster, width: usize, room: usize) -> Vec<Line<'static>> {
    let of_finding = |finding: &Finding| match finding.is_notice {
        true => vec![Line::styled(format!("{}: see :findings", finding.summary), QUIET)],
        false => lines_of(finding, width),
    };
    let mut lines: Vec<_> = cluster.findings().iter().flat_map(of_finding).collect();
    if lines.len() > room {
        lines.truncate(room);
        lines.last_mut().into_iter().for_each(|last| *last = Line::styled("There is more: see :findings", QUIET));
    }
    lines
}
