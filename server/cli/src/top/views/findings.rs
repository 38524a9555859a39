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
        let parts = wrap_words(text, width.saturating_sub(LABEL_WIDTH));
        let line =
            |(part, label)| Line::from(vec![Span::styled(format!("{label:<LABEL_WIDTH$}"), QUIET), Span::raw(part)]);
        parts.into_iter().zip(labels).map(line).collect::<Vec<_>>()
    };
    let style = if finding.is_notice { QUIET } else { WARNING };
    let head = wrap_words(&finding.summary, width).into_iter().map(|line| Line::styled(line, style)).collect();
    [head, wrapped("  why:", &finding.evidence), wrapped("  try:", &finding.next)].concat()
}

/// Breaks a sentence at its spaces. Only a word that is longer than a line is split.
fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ').flat_map(|word| value::lines(word.as_bytes(), ValueFormat::Text, width)) {
        match lines.last_mut() {
            Some(line) if Span::raw(line.as_str()).width() + Span::raw(&word).width() < width => {
                line.push(' ');
                line.push_str(&word);
            }
            _ => lines.push(word),
        }
    }
    lines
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_break_between_words() {
        assert_eq!(wrap_words("run drey backup status", 11), ["run drey", "backup", "status"]);
        assert_eq!(wrap_words("in a-long-bucket now", 9), ["in", "a-long-bu", "cket now"]);
    }
}
