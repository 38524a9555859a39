//! Drills on histories: one replaces a bucket in a restore, and one ends during a scan.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::archive::{Part, Record, expiring_batches, restoring_batches};
use drey_core::limits::{BUCKETS_PER_GROUP_MAX, FORMER_VALUE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX};
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{ChangesRead, Moment, Page, ReadOp, Reply, Write};
use drey_core::unfinished_buckets::unfinished_names;
use drey_core::{Error, Version};

use super::archives::archive;
use crate::drills::client::{DrillClient, Stop, broken, ensure, key, put};

const KEEP_MS: u64 = 3_600_000;
/// A scan of the past skips the versions of a key that has so many, instead of reading them.
const BUSY_VERSIONS: usize = 40;

/// The keys and values after each version.
type States = Vec<(Version, BTreeMap<Bytes, Bytes>)>;

pub(super) fn histories(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    restored_history(client)?;
    mistakes(client)?;
    ended_history(client)
}

fn create(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.extended(Write::CreateWithHistory {
        default_ttl_ms: None,
        max_bytes: None,
        if_not_exists: false,
        created_ms: 1,
        keep_ms: KEEP_MS,
    })?;
    Ok(())
}

/// A restore brings the past back, and takes the later writes away. A watcher continues only if it has
/// followed the archived bucket, and has seen none of those writes.
fn restored_history(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    create(client)?;
    let states = write_states(client)?;
    check_states(client, &states)?;
    let reply = changes_from(client, Version(1))?;
    let is_whole =
        matches!(&reply, Reply::Changes(read) if read.changes.first().is_some_and(|it| it.version == states[0].0));
    ensure("a bucket that began with its history has no earlier changes", is_whole, reply)?;
    let (archived, last) = (archive(client)?, states[states.len() - 1].0);
    client.apply([put("lost", "")])?;
    let lost = client.apply([put("busy", "lost")])?;
    let is_elsewhere = client.rng.chance(500);
    if is_elsewhere {
        create(client)?;
    }
    // An archive of another cluster can have the name of a different bucket, so it is no copy.
    let is_copy = is_elsewhere && client.rng.chance(500);
    restore(client, archived, last, is_copy)?;

    check_states(client, &states)?;
    let now = client.list(KeyRange::default())?;
    ensure(
        "a restore brings the archived keys",
        now.iter().map(|it| &it.key).eq(states[states.len() - 1].1.keys()),
        now,
    )?;
    let get_at = |at| {
        client.read(ReadOp::GetAt { bucket: client.bucket.clone(), keys: vec![key("busy")], at, bytes_max: usize::MAX })
    };
    let (in_gap, in_future) = (get_at(Moment::Version(lost)), get_at(Moment::TimeMs(u64::MAX >> 2)));
    client.fails("a lost version cannot be read", in_gap, "compacted")?;
    client.fails("the future cannot be read", in_future, "future_version")?;
    for (from, continues) in [(last, !is_elsewhere), (lost, false)] {
        let reply = changes_from(client, from)?;
        let is_right = match &reply {
            Reply::Changes(read) => continues && read.changes.first().is_some_and(|change| change.version == from),
            Reply::ChangesForgotten { first } => !continues && *first > lost,
            _ => false,
        };
        ensure("a watcher gets the changes of one history", is_right, (from, is_elsewhere, reply))?;
    }
    Ok(())
}

fn changes_from(client: &mut DrillClient<'_>, from: Version) -> Result<Reply, Stop> {
    let (bucket, range) = (client.bucket.clone(), KeyRange::default());
    let read = ChangesRead { bucket, range, from: Some(from), waits: false, with_previous: false, bytes_max: 1 };
    client.succeeds(client.read(ReadOp::changes(Box::new(read))))
}

/// A history with a large value that does not compress goes through an archive.
pub(super) fn large_history(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    create(client)?;
    let value: Bytes = (0..=FORMER_VALUE_BYTES_MAX).map(|_| client.rng.below(256) as u8).collect();
    client.apply([put("large", value.clone())])?;
    let last = client.apply([put("small", "1")])?;
    let archived = archive(client)?;
    client.apply([put("large", "lost")])?;
    restore(client, archived, last, false)?;
    ensure("a restore brings a large value", client.get("large")? == Some(value), last)
}

/// Writes one key often, and its neighbors seldom.
fn write_states(client: &mut DrillClient<'_>) -> Result<States, Stop> {
    let (mut states, mut state) = (States::new(), BTreeMap::new());
    for number in 0..BUSY_VERSIONS {
        let neighbors = ["a", "z"].into_iter().filter(|_| client.rng.chance(100));
        let names: Vec<&'static str> = neighbors.chain(["busy"]).collect();
        let value = Bytes::from(number.to_string());
        state.extend(names.iter().map(|name| (Bytes::from(*name), value.clone())));
        states.push((client.apply(names.iter().map(|name| put(*name, value.clone())))?, state.clone()));
    }
    Ok(states)
}

fn check_states(client: &mut DrillClient<'_>, states: &States) -> Result<(), Stop> {
    let some = client.rng.below(states.len() as u64) as usize;
    for (version, state) in [0, some, states.len() - 2].map(|place| &states[place]) {
        for reverse in [false, true] {
            let pages = client.pages(scan_at(client, Moment::Version(*version), reverse))?;
            let mut found: Vec<_> =
                pages.iter().flat_map(|page| &page.entries).map(|it| (&it.key, &it.value)).collect();
            if reverse {
                found.reverse();
            }
            ensure("a past state is as it was", found.iter().copied().eq(state), (version, found))?;
        }
    }
    Ok(())
}

fn scan_at(client: &DrillClient<'_>, at: Moment, reverse: bool) -> ReadOp {
    let range = KeyRange::default();
    ReadOp::ScanAt { bucket: client.bucket.clone(), range, limit: 0, reverse, keys_only: false, at }
}

/// Replaces the client's bucket. Until its history is whole, the new one cannot be compacted or renamed.
fn restore(client: &mut DrillClient<'_>, archived: Vec<Part>, last: Version, is_copy: bool) -> Result<(), Stop> {
    let to = client.bucket.clone();
    client.bucket = unfinished_names(&to, client.plan.groups).next().expect("there are many");
    client.succeeds(client.write(Write::SkipVersions { last }))?;
    let mut created_version = client.create(None, None)?.created_version;
    let rename = |created_version| Write::RenameBucket { to: to.clone(), created_version, replace: true };
    for (part, archived) in (0..).zip(&archived[1..]) {
        match archived {
            Part::History(steps) => {
                let replay = |part| Write::Replay { part, steps: steps.clone(), is_copy };
                client.refuses("parts come in order", replay(part + 1), "invalid_argument")?;
                if part > 0 {
                    client.refuses("a part is not compacted", Write::Compact { to: Moment::Now }, "refused")?;
                    client.fails("a part is not renamed", client.write(rename(created_version)), "invalid_argument")?;
                }
                created_version = match client.extended(replay(part))? {
                    Reply::Created { bucket, .. } => bucket.created_version,
                    reply => return Err(broken("a part is replayed", reply)),
                };
            }
            Part::Record(Record::Entries { entries, .. }) => {
                let batches = [expiring_batches(entries, 0), restoring_batches(entries.clone(), 0, false)];
                let batches: Result<Vec<_>, Error> = batches.into_iter().collect();
                for batch in batches.map_err(|error| broken("keys are valid", error))?.concat() {
                    client.apply(batch.ops)?;
                }
            }
            _ => {}
        }
    }
    client.succeeds(client.write(rename(created_version)))?;
    client.bucket = to;
    Ok(())
}

fn mistakes(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let buckets = vec![BucketName::DEFAULT; BUCKETS_PER_GROUP_MAX + 1];
    let describe = client.read(ReadOp::Histories { bucket: client.bucket.clone(), buckets, bytes_max: usize::MAX });
    client.fails("a read describes only as many histories as a group has", describe, "invalid_argument")?;
    client.refuses("a history lasts a second", Write::SetHistory { keep_ms: Some(1) }, "invalid_argument")
}

/// The next page of a scan must not come from another history.
fn ended_history(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    create(client)?;
    client.apply_in_chunks((0..=SCAN_PAGE_ENTRIES_MAX).map(|number| put(number.to_string(), "")))?;
    let view = match client.succeeds(client.read(scan_at(client, Moment::Now, false)))? {
        Reply::Page(Page { next: Some(view), .. }) => view,
        reply => return Err(broken("a scan has two pages", reply)),
    };
    for keep_ms in [None, Some(KEEP_MS)] {
        client.extended(Write::SetHistory { keep_ms })?;
    }
    client.get("0")?;
    client.fails("a scan ends with its history", client.read(ReadOp::ScanNext { view }), "compacted")?;
    client.succeeds(client.write(Write::DropBucket { created_version: None })).map(drop)
}
