//! The rules that turn samples into findings. docs/findings.md describes each.
//!
//! Load alone must cause no finding. So a rule looks at the fast end of its durations, which load leaves alone,
//! and discounts what large amounts of data explain.

use std::time::Duration;

use drey_client::proto::Finding;
use drey_core::copies::{CopyStage, CopyStatus};
use drey_core::limits::HISTORY_FOREVER_MS;
use drey_core::operation::GroupStatus;
use drey_core::operation::bucket_state::BucketState;
use drey_core::{GroupId, LogIndex, NodeId};
use drey_node::Role;

use super::expiries::{certificate_ends, token_ends};
use super::sample::{Sample, Samples};
use super::write_limits::WriteLimit;
use crate::text::duration::format as format_time;
use crate::text::numbers::{format_bytes, format_count};

type Rule = fn(&Samples) -> Vec<Finding>;

pub(super) const SLOW_DISK: &str = "slow_disk";
pub(super) const NO_BACKUP: &str = "no_backup";

/// The most likely causes come first. The [limits that stop writes](WriteLimit) come before all of them.
const RULES: [(&str, Rule); 15] = [
    (SLOW_DISK, slow_disk),
    ("little_memory", little_memory),
    ("relayed_link", relayed_links),
    ("slow_link", slow_links),
    ("stalled_copy", stalled_copies),
    ("lagging_member", lagging_members),
    ("lagging_standby", super::standby::lagging_standby),
    ("uncompacted_history", uncompacted_histories),
    ("abandoned_import", abandoned_imports),
    ("certificate_ends", certificate_ends),
    ("token_ends", token_ends),
    ("issuer_keys", issuer_keys),
    ("late_backup", late_backup),
    (NO_BACKUP, no_backup),
    ("open_authority", open_authority),
];

/// Returns the kinds of findings.
pub fn finding_kinds() -> Vec<&'static str> {
    let mut kinds: Vec<_> = WriteLimit::ALL.iter().map(|limit| limit.kind()).collect();
    kinds.dedup();
    kinds.extend(RULES.map(|(kind, _)| kind));
    kinds
}

/// The most findings of one rule. There may be thousands of buckets.
const FINDINGS_PER_RULE_MAX: usize = 20;

/// A sync or a round trip above this is slow.
const SLOW: Duration = Duration::from_millis(100);
/// Durations are judged over the shortest period that is this long and has so many of them.
const PERIOD_MS_MIN: u64 = 5_000;
const DURATIONS_MIN: u64 = 5;
/// A sync that takes this long hangs.
const HANGS_MS: u64 = 5_000;
/// Any disk or link carries this much. The time that it needs for its data is no sign of a fault.
const BYTES_PER_S_MIN: u64 = 10 << 20;
/// A member lags if it lacks writes of this age.
const LAG_MS: u64 = 10_000;
const STALLED_MS: u64 = 20_000;
/// A history that is smaller or younger needs no finding, unless it threatens the disk.
const HISTORY_BYTES_MIN: u64 = 256 << 20;
const HISTORY_AGE_MS_MIN: u64 = 3_600_000;

pub(super) fn apply(samples: &Samples) -> Vec<Finding> {
    let of_kind = |(kind, mut found): (&'static str, Vec<Finding>)| {
        found.sort_by(|one, other| one.summary.cmp(&other.summary));
        found.dedup_by(|one, other| one.summary == other.summary);
        found.into_iter().take(FINDINGS_PER_RULE_MAX).map(move |finding| Finding { kind: kind.to_owned(), ..finding })
    };
    let of_limits = WriteLimit::ALL.iter().map(|limit| (limit.kind(), limit.findings(samples)));
    of_limits.chain(RULES.into_iter().map(|(kind, rule)| (kind, rule(samples)))).flat_map(of_kind).collect()
}

pub(super) fn of_member(member: &str, summary: String, evidence: String, next: impl Into<String>) -> Finding {
    Finding { member: member.to_owned(), summary, evidence, next: next.into(), ..Finding::default() }
}

pub(super) fn of_bucket(bucket: &str, summary: String, evidence: String, next: String) -> Finding {
    Finding { bucket: bucket.to_owned(), summary, evidence, next, ..Finding::default() }
}

/// Rounds to what a person needs.
fn roughly(ms: u64) -> String {
    format_time(if ms < 2_000 { ms } else { ms / 1_000 * 1_000 })
}

/// Returns the time that the slowest sound disk or link needs for the writes since a sample.
fn time_for_data(now: &Sample, then: &Sample) -> Duration {
    Duration::from_millis(now.log_bytes().saturating_sub(then.log_bytes()) / (BYTES_PER_S_MIN / 1_000))
}

fn slow_disk(samples: &Samples) -> Vec<Finding> {
    let name = &samples.latest.status.name;
    let next = format!("see what else uses that disk (`iostat -x 1`), or move {name} to a faster one");
    let evidence = hanging_sync(samples).or_else(|| slow_syncs(samples));
    Vec::from_iter(evidence.map(|evidence| of_member(name, format!("the disk of {name} is slow"), evidence, next)))
}

fn hanging_sync(samples: &Samples) -> Option<String> {
    let has_hung_since = |then: &&Sample| {
        then.log_writes
            .iter()
            .zip(&samples.latest.log_writes)
            .any(|(then, now)| now.ended == then.ended && now.ended < then.begun)
    };
    let first = samples.older_than(HANGS_MS).take_while(has_hung_since).last()?;
    Some(format!("a sync of its log has not ended for {} or more", roughly(samples.age_ms(first))))
}

fn slow_syncs(samples: &Samples) -> Option<String> {
    let now = &samples.latest;
    let mut periods = samples.older_than(PERIOD_MS_MIN).map(|then| (then, now.log_syncs.since(&then.log_syncs)));
    let (then, syncs) = periods.find(|(_, syncs)| syncs.count() >= DURATIONS_MIN)?;
    let count = u32::try_from(syncs.count()).ok()?;
    let is_slow = syncs.quantile(0.25) > SLOW && syncs.total.saturating_sub(time_for_data(now, then)) / count > SLOW;
    let (mean, period) = (roughly((syncs.total / count).as_millis() as u64), roughly(samples.age_ms(then)));
    is_slow.then(|| {
        format!("{count} syncs of its log took {mean} on average in the last {period}; an SSD needs under 10ms")
    })
}

fn little_memory(samples: &Samples) -> Vec<Finding> {
    let Sample { status, memory_budget_bytes, .. } = &samples.latest;
    let is_short = |sample: &&Sample| sample.status.memory_bytes > memory_budget_bytes / 10 * 9;
    if !samples.span(PERIOD_MS_MIN).is_some_and(|span| span.iter().all(is_short)) {
        return Vec::new();
    }
    let (name, used, budget) = (&status.name, format_bytes(status.memory_bytes), format_bytes(*memory_budget_bytes));
    let next = format!("give {name} more memory, and raise its --memory if that is set");
    vec![of_member(name, format!("{name} has little memory"), format!("it uses {used} of its {budget}"), next)]
}

fn relayed_links(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let own = &latest.status.name;
    let of_link = |(peer, relay): &(NodeId, NodeId)| {
        let peer = latest.status.members.iter().find(|member| member.id == *peer)?;
        let (name, relay) = (&peer.name, name_of(latest, *relay)?);
        let evidence = format!("it reaches {name} only through {relay}, so it now depends on both");
        let next = format!("check the firewalls and the routes from {own} to {}", peer.address);
        Some(of_member(own, format!("{own} cannot connect to {name}"), evidence, next))
    };
    latest.relayed.iter().filter_map(of_link).collect()
}

fn slow_links(samples: &Samples) -> Vec<Finding> {
    let now = &samples.latest;
    let own = &now.status.name;
    let of_peer = |peer: &drey_core::system::Member| {
        // A read replica may be far away on purpose, and heartbeats wait behind a copy.
        let is_exempt = now.status.role(peer) == Role::ReadReplica || now.copies.iter().any(|copy| copy.to == peer.id);
        if is_exempt || !now.status.is_reachable(peer.id) {
            return None;
        }
        let since = |then: &Sample| Some(now.round_trips.get(&peer.id)?.since(then.round_trips.get(&peer.id)?));
        let mut periods = samples.older_than(PERIOD_MS_MIN).filter_map(|then| Some((then, since(then)?)));
        let (then, trips) = periods.find(|(_, trips)| trips.count() >= DURATIONS_MIN)?;
        let is_busy = time_for_data(now, then).as_millis() as u64 > samples.age_ms(then) / 2;
        if is_busy || trips.quantile(0.1) <= SLOW {
            return None;
        }
        let (name, mean) = (&peer.name, roughly(trips.total.as_millis() as u64 / trips.count()));
        let summary = format!("the link between {} and {} is slow", own.min(name), own.max(name));
        let evidence = format!("{name} answered the heartbeats of {own} after {mean} on average");
        Some(of_member(name, summary, evidence, "check the network between them (`ping`), and the CPU load of both"))
    };
    now.status.members.iter().filter_map(of_peer).collect()
}

fn group_in(sample: &Sample, id: GroupId) -> Option<&GroupStatus> {
    sample.status.groups.iter().map(|(_, group)| group).find(|group| group.group == id)
}

fn matched(group: &GroupStatus, member: NodeId) -> Option<LogIndex> {
    group.matched.iter().find(|(id, _)| *id == member).map(|(_, index)| *index)
}

fn name_of(sample: &Sample, id: NodeId) -> Option<&str> {
    sample.status.members.iter().find(|member| member.id == id).map(|member| member.name.as_str())
}

/// A copy that waits for its turn or is being installed shows no progress. It is judged only if its receiver is gone.
fn stalled_copies(samples: &Samples) -> Vec<Finding> {
    let (now, Some(span)) = (&samples.latest, samples.span(STALLED_MS)) else { return Vec::new() };
    let position = |sample: &Sample, of: &CopyStatus| {
        let copy = sample.copies.iter().find(|copy| (copy.group, copy.to) == (of.group, of.to))?;
        Some((copy.waits_for_turn, copy.snapshot_bytes, matched(group_in(sample, of.group)?, of.to)))
    };
    let of_copy = |copy: &CopyStatus| {
        let shows_progress = !copy.waits_for_turn && copy.stage != CopyStage::Installing;
        let is_judged = copy.from == now.status.node && (shows_progress || !now.status.is_reachable(copy.to));
        if !is_judged || span.iter().any(|then| position(then, copy) != position(now, copy)) {
            return None;
        }
        let (own, name) = (&now.status.name, name_of(now, copy.to)?);
        let evidence = format!(
            "group {} from {own} has stayed at {} for {} or more",
            copy.group,
            format_bytes(copy.snapshot_bytes),
            roughly(STALLED_MS)
        );
        let next = format!("read `drey tail --member {name}`, and check --snapshot-rate of {own}");
        Some(of_member(name, format!("the copy for {name} does not advance"), evidence, next))
    };
    now.copies.iter().filter_map(of_copy).collect()
}

/// A leader sees who lacks entries, and each node what it has not applied itself.
fn lagging_members(samples: &Samples) -> Vec<Finding> {
    let (now, Some(span)) = (&samples.latest, samples.span(LAG_MS)) else { return Vec::new() };
    let mut found = Vec::new();
    for (_, group) in &now.status.groups {
        let Some(then) = span.last().and_then(|then| group_in(then, group.group)) else { continue };
        let stored =
            group.matched.iter().filter(|_| then.term == group.term).map(|(id, index)| (*id, *index, "stored"));
        for (id, index, done) in stored.chain([(now.status.node, group.applied, "applied")]) {
            // A member that was away has a reason, and one that gets a copy has a rule of its own.
            let is_excused = |sample: &&Sample| {
                !sample.status.is_reachable(id)
                    || sample.copies.iter().any(|copy| (copy.group, copy.to) == (group.group, id))
            };
            if index >= then.committed || span.iter().any(is_excused) {
                continue;
            }
            let Some(name) = name_of(now, id) else { continue };
            let evidence = format!(
                "it has not {done} writes that are older than {}: it is at entry {} of {} in group {}",
                roughly(LAG_MS),
                format_count(index.0),
                format_count(group.committed.0),
                group.group
            );
            let next = format!("check the disk, the CPU and the network of {name}, and `drey tail --member {name}`");
            found.push(of_member(name, format!("{name} lags behind"), evidence, next));
        }
    }
    found
}

fn uncompacted_histories(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let space = latest.status.disk_space.0;
    let room_bytes = space.free_bytes.saturating_sub(space.reserve_bytes);
    let growing = latest.buckets.iter().filter_map(|BucketState { info: bucket, history, .. }| {
        let history = history.as_ref().filter(|history| history.keep_ms >= HISTORY_FOREVER_MS)?;
        let age_ms = latest.wall_ms.saturating_sub(history.first_ms);
        let is_old = history.bytes >= HISTORY_BYTES_MIN && age_ms >= HISTORY_AGE_MS_MIN;
        let threatens_disk = history.bytes >= HISTORY_BYTES_MIN / 16 && history.bytes > room_bytes / 4;
        let name = bucket.name.as_str();
        let (size, room) = (format_bytes(history.bytes), format_bytes(room_bytes));
        let evidence = format!("it has {size} from the last {}, and the disk has room for {room}", roughly(age_ms));
        let next = format!("`drey history {name} --keep 1h` removes older changes from now on");
        (is_old || threatens_disk)
            .then(|| of_bucket(name, format!("nobody compacts the history of bucket {name}"), evidence, next))
    });
    growing.collect()
}

fn abandoned_imports(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let imports = latest.buckets.iter().filter_map(|bucket| Some((&bucket.info.name, bucket.import.as_ref()?)));
    let abandoned = imports.filter(|(_, info)| info.is_abandoned()).map(|(name, info)| {
        let evidence = format!(
            "it follows {}, so it refuses writes and expires no keys, but `drey import` has been silent for {}",
            info.import.source,
            roughly(info.idle_ms)
        );
        let next = format!("run the import again, or end it with `drey import --abort {name}`");
        of_bucket(name.as_str(), format!("the import into bucket {name} is abandoned"), evidence, next)
    });
    abandoned.collect()
}

fn late_backup(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let late = latest.backup.as_ref().filter(|backup| backup.is_late).map(|backup| {
        let cause = backup.problem.as_ref().map_or(String::new(), |problem| format!(": {problem}"));
        Finding {
            summary: "the backup is late".to_owned(),
            evidence: format!("it lacks the writes of the last {}{cause}", roughly(backup.age_ms)),
            next: "remove the cause, and the backup catches up by itself: see `drey backup status`".to_owned(),
            ..Finding::default()
        }
    });
    Vec::from_iter(late)
}

fn issuer_keys(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let finding = |(issuer, why): &(String, String)| Finding {
        summary: format!("the keys of the issuer {issuer} are not refreshed, so a withdrawn one may still log in"),
        evidence: why.clone(),
        next: "mend the source of the keys, which `drey issuer ls` at that node shows".to_owned(),
        ..Finding::default()
    };
    latest.failing_issuers.iter().map(finding).collect()
}

fn open_authority(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let open = latest.waives_admissions.then(|| Finding {
        summary: "a node needs no admitted certificate to be a member".to_owned(),
        evidence: "the members have certificates, but --insecure or --allow-plaintext also accepts those without"
            .to_owned(),
        next: "once all members have a certificate, start them without that option".to_owned(),
        is_notice: true,
        ..Finding::default()
    });
    Vec::from_iter(open)
}

fn no_backup(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let missing = (latest.is_ready && latest.backup.is_none()).then(|| Finding {
        summary: "the cluster does not back itself up".to_owned(),
        evidence: "no continuous backup is set, and replication does not undo a wrong delete".to_owned(),
        next: "`drey backup to s3://BUCKET/FOLDER`, or to a directory".to_owned(),
        is_notice: true,
        ..Finding::default()
    });
    Vec::from_iter(missing)
}
