//! `drey node` and `drey cluster`: the status of one node, and of the cluster as that node sees it.

use std::collections::BTreeMap;

use drey_client::proto::{Finding, StatusResponse};
use drey_service::findings::findings_of_cluster;
use drey_service::json::copies::{CopyView, WithCopies};
use drey_service::json::regions::RegionView;
use drey_service::json::status::{ClusterView, GroupView, LimitView, MemberView, Metadata, cluster_view, node_view};
use drey_service::text::duration;
use drey_service::text::numbers::format_bytes;
use serde::Serialize;

use super::status;
use super::survey::Survey;
use super::verdict::Verdict;
use crate::live::formats::clock;
use crate::output::printable;
use crate::{Context, Exit, Failure};

/// `drey cluster` fits a terminal of this height, unless the members and the findings alone need more.
const SCREEN_LINES: usize = 24;
/// The verdict, the lines about the cluster, the head of the members, and the gaps between them.
const FIXED_LINES: usize = 9;
const COPIES_SHOWN_MAX: usize = 3;
/// So many committed entries can wait to be applied in a busy group.
const USUAL_LAG_MAX: u64 = 1_000;

pub(crate) async fn node(context: &mut Context) -> Result<(), Failure> {
    let status = status(context, "cannot show the node").await?;
    let node = WithCopies::of(node_view(&status), &status);
    if context.output.is_json() {
        context.output.json(&node)?;
        return Ok(());
    }
    let view = &node.view;
    let metadata = &view.metadata;
    let lines = [
        ("node", format!("{} (id {})", view.name, view.id)),
        ("address", view.address.to_owned()),
        ("state", view.state.replace('_', " ")),
        ("leads", format!("{} of {} groups", view.leader_count, view.groups)),
        ("leader changes", metadata.leader_changes.to_string()),
        ("cluster", metadata.cluster.to_owned()),
        ("version", metadata.version.to_owned()),
        ("engine", metadata.engine.to_owned()),
        ("runtime", describe_runtime(metadata)),
        ("shards", metadata.shards.to_string()),
        ("uptime", duration::format(metadata.uptime_ms)),
        ("memory", format_bytes(metadata.memory_bytes)),
        ("disk used", format_bytes(metadata.disk_bytes)),
        ("disk free", describe_disk_space(metadata)),
        ("scrub", metadata.scrub.describe()),
    ];
    for (name, value) in lines {
        context.output.line(&format!("{name:<16}{value}"))?;
    }
    context.output.line("")?;
    show_findings(context, &status.findings, usize::MAX)?;
    show_copies(context, &node.copies)?;
    let (used, unused): (Vec<_>, Vec<_>) = metadata.limits.iter().partition(|limit| limit.used + limit.refused > 0);
    if !used.is_empty() {
        let row = |limit: &&LimitView<'_>| {
            let amount = |amount| if limit.is_bytes() { format_bytes(amount) } else { amount.to_string() };
            vec![limit.name.to_owned(), amount(limit.used), amount(limit.max), limit.refused.to_string()]
        };
        context.output.table(&["LIMIT", "USED", "MAX", "REFUSED"], &[1, 2, 3], used.iter().map(row).collect())?;
    }
    context.output.line(&format!("{} limits are unused. --output json lists them.", unused.len()))?;
    Ok(())
}

/// Returns the exit code of `--check`. With a list of the `accepted` kinds of findings, it is that of `--strict`.
pub(crate) async fn cluster(context: &mut Context, accepted: Option<&[String]>) -> Result<Exit, Failure> {
    #[derive(Serialize)]
    struct Judged<'a> {
        #[serde(flatten)]
        verdict: &'a Verdict,
        #[serde(flatten)]
        cluster: &'a WithCopies<'a, ClusterView<'a>>,
    }
    let survey = Survey::around(status(context, "cannot show the cluster").await?, &context.client).await;
    let status = merged(&survey);
    let mut cluster = WithCopies::of(cluster_view(&status), &status);
    cluster.regions = RegionView::all_of(&status, &survey.others);
    let view = &cluster.view;
    let fails = |finding: &&Finding| accepted.is_some_and(|accepted| !accepted.contains(&finding.kind));
    let verdict =
        Verdict::of(&survey).with_findings(status.findings.iter().filter(fails).map(|it| &*it.kind).collect());
    let exit = verdict.exit;
    if context.output.is_json() {
        context.output.json(&Judged { verdict: &verdict, cluster: &cluster })?;
        return Ok(exit);
    }
    context.output.line(&format!("{}: {}", verdict.health, verdict.verdict))?;
    if !survey.is_complete() {
        context.output.line("some members did not answer in time, so their findings are missing")?;
    }
    if !status.findings.is_empty() {
        context.output.line("")?;
    }
    let mut troubles = describe_groups(&view.groups);
    troubles.extend(describe_versions(view.members.iter().map(|member| (member.name, member.version))));
    if let Some(lost) = view.members.iter().find(|member| !member.reachable) {
        troubles.push(format!("try: check the network of {}, or start it again", lost.name));
        let own = status.members.iter().find(|member| member.id == status.node);
        if let Some(own) =
            own.filter(|own| status.standby.is_some() && !own.region.is_empty() && exit == Exit::Unavailable)
        {
            let promote = context.suggest(&printable(format!("promote {} --force", own.region).as_bytes()));
            troubles.push(format!("     if the other region is lost: {promote}"));
        }
        // A member can only be removed by a quorum.
        if exit != Exit::Unavailable {
            troubles
                .push(format!("     if it is gone for good: {}", context.suggest(&format!("remove {}", lost.name))));
        }
    }
    let copies = &cluster.copies[..cluster.copies.len().min(COPIES_SHOWN_MAX)];
    let copy_lines = if copies.is_empty() { 0 } else { copies.len() + 4 };
    let other_lines = FIXED_LINES + cluster.regions.len() + view.members.len() + troubles.len() + copy_lines;
    show_findings(context, &status.findings, SCREEN_LINES.saturating_sub(other_lines))?;
    context.output.line(&format!("cluster {}, seen from {}", view.cluster, view.seen_by))?;
    context.output.line(&describe_format(view))?;
    if let Some(backup) = &cluster.backup {
        context.output.line(&printable(format!("the backup in {} {}", backup.place, backup.describe()).as_bytes()))?;
    }
    for region in &cluster.regions {
        context.output.line(&printable(region.describe().as_bytes()))?;
    }
    context.output.line("")?;
    let row = |member: &MemberView<'_>| {
        vec![
            member.id.to_string(),
            member.name.to_owned(),
            member.address.to_owned(),
            member.role.to_owned(),
            member.leader_count.to_string(),
            if member.reachable { "yes" } else { "no" }.to_owned(),
            if member.version.is_empty() { "-" } else { member.version }.to_owned(),
        ]
    };
    let rows = view.members.iter().map(row).collect();
    context.output.table(&["ID", "NAME", "ADDRESS", "ROLE", "LEADS", "REACHABLE", "VERSION"], &[0, 4], rows)?;
    troubles.iter().try_for_each(|line| context.output.line(line))?;
    if !copies.is_empty() {
        context.output.line("")?;
    }
    show_copies(context, copies)?;
    if copies.len() < cluster.copies.len() {
        context.output.line(&format!("{} copies are in progress. --output json lists them.", cluster.copies.len()))?;
    }
    Ok(exit)
}

/// Returns a line that names the members of each version, if they differ. An unknown version is empty.
fn describe_versions<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let mut names_by_version: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, version) in members.filter(|(_, version)| !version.is_empty()) {
        names_by_version.entry(version).or_default().push(name);
    }
    let parts: Vec<_> =
        names_by_version.iter().map(|(version, names)| format!("{version} on {}", names.join(", "))).collect();
    (parts.len() > 1).then(|| printable(format!("members run different versions: {}", parts.join("; ")).as_bytes()))
}

/// Returns a line for each kind of trouble that groups have.
fn describe_groups(groups: &[GroupView<'_>]) -> Vec<String> {
    let line = |trouble: &str, has_it: fn(&GroupView<'_>) -> bool| {
        let ids: Vec<_> = groups.iter().filter(|group| has_it(group)).map(|group| group.id.to_string()).collect();
        match ids.len() {
            0 => None,
            count if count == groups.len() => Some(format!("groups {trouble}: all")),
            _ => Some(format!("groups {trouble}: {}", ids.join(", "))),
        }
    };
    let leaderless = line("without a leader", |group| group.leader.is_none());
    let lagging =
        line("in which this node lags", |group| group.committed.saturating_sub(group.applied) > USUAL_LAG_MAX);
    leaderless.into_iter().chain(lagging).collect()
}

/// Adds what only other members know to a node's status: their findings, and the copies that they send.
fn merged(survey: &Survey) -> StatusResponse {
    let mut status = StatusResponse { findings: findings_of_cluster(survey.all()), ..survey.own.clone() };
    for leader in &survey.others {
        status.copies.retain(|copy| copy.from != leader.node);
        status.copies.extend(leader.copies.iter().filter(|copy| copy.from == leader.node).cloned());
    }
    status.copies.sort_by_key(|copy| (copy.group, copy.to));
    status
}

/// Each finding gets a line. The first ones get their two further lines, as far as these fit.
fn show_findings(context: &mut Context, findings: &[Finding], lines_max: usize) -> Result<(), Failure> {
    let detailed = (lines_max.saturating_sub(findings.len() + 1) / 2).max(1);
    for (place, Finding { kind, summary, evidence, next, since_ms, is_notice, .. }) in findings.iter().enumerate() {
        let head = match is_notice {
            true => format!("notice: {summary} ({kind})"),
            false => format!("warning: {summary} ({kind}, since {} UTC)", clock(*since_ms)),
        };
        let lines = [head, format!("  why: {evidence}"), format!("  try: {next}")];
        for line in &lines[..if place < detailed { 3 } else { 1 }] {
            context.output.line(&printable(line.as_bytes()))?;
        }
    }
    if detailed < findings.len() {
        context.output.line("--output json has the details of all findings.")?;
    }
    if !findings.is_empty() {
        context.output.line("")?;
    }
    Ok(())
}

fn show_copies(context: &mut Context, copies: &[CopyView<'_>]) -> Result<(), Failure> {
    if !copies.is_empty() {
        context.output.table(&CopyView::COLUMNS, &[0, 4, 5, 6], copies.iter().map(CopyView::row).collect())?;
        context.output.line("")?;
    }
    Ok(())
}

fn describe_runtime(node: &Metadata<'_>) -> String {
    match node.runtime_reason {
        "" => node.runtime.to_owned(),
        why => format!("{}: {why}", node.runtime),
    }
}

fn describe_disk_space(node: &Metadata<'_>) -> String {
    let (free, kept) = (format_bytes(node.free_bytes), format_bytes(node.reserve_bytes));
    match node.disk_space {
        "" => "unknown".to_owned(),
        "low" => format!("{free}: LOW, below the reserve of {kept}; other members take over as leaders"),
        "exhausted" => format!("{free}: FULL, the node accepts no data until there is space"),
        _ => format!("{free}, with a reserve of {kept}"),
    }
}

/// Describes the format of the cluster's data and, during an upgrade, why the next format is not in
/// use yet.
fn describe_format(cluster: &ClusterView<'_>) -> String {
    let ClusterView { format, next_format, seen_by, .. } = cluster;
    let Some(next) = next_format else {
        return match format {
            0 => format!("data format unknown: {seen_by} runs an older version"),
            _ => format!("data format {format}"),
        };
    };
    let holding_back = |reachable: bool| -> Vec<&str> {
        let members = cluster.members.iter().filter(|member| member.reachable == reachable);
        members.map(|member| member.name).filter(|name| cluster.format_held_back_by.contains(name)).collect()
    };
    let reasons = [("older version", holding_back(true)), ("not reachable", holding_back(false))];
    let reasons = reasons.into_iter().filter(|(_, names)| !names.is_empty());
    let reasons: Vec<_> = reasons.map(|(reason, names)| format!("{reason}: {}", names.join(", "))).collect();
    match reasons.is_empty() {
        true => format!("data format {format}, and {next} in a moment"),
        false => format!("data format {format}, not {next} yet ({})", reasons.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_named_only_if_their_known_versions_differ() {
        let described = |versions: [&'static str; 3]| describe_versions(["n1", "n2", "n3"].into_iter().zip(versions));
        assert_eq!(described(["0.1.5", "", "0.1.5"]), None);
        let expected = "members run different versions: 0.1.0 on n2; 0.1.5 on n1, n3";
        assert_eq!(described(["0.1.5", "0.1.0", "0.1.5"]).as_deref(), Some(expected));
    }
}
