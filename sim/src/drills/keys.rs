//! Drills with many keys and many scans.

use drey_core::limits::{DELETE_STEP_KEYS_MAX, KEYS_COUNTED_MAX, SCAN_PAGE_BYTES_MAX, VIEW_IDLE_MS_MIN, VIEWS_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, Page, ReadOp, Reply, Write};
use drey_core::small_limits::BATCH_OPS_MAX;
use drey_core::{NodeId, Version, ViewId};

use super::client::{DrillClient, Stop, broken, empty_range, ensure, has_code, prefix, put};

/// The number of keys beyond those that one step deletes.
const EXCESS: usize = 500;

/// A range with many keys is deleted in steps, or at once.
pub(super) fn many_keys(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    // The size of a bounded bucket is counted again after a restart.
    let created = client.create(None, Some(1 << 30))?.created_version;
    let keys = DELETE_STEP_KEYS_MAX + EXCESS;
    fill(client, "k", keys)?;
    let counted = client.describe()?.keys_estimate as usize;
    ensure("a count ends at its limit", counted == KEYS_COUNTED_MAX, counted)?;

    let delete = |range, in_steps| Write::DeleteRange { range, return_keys: false, in_steps };
    let first_step = (KeyRange::default(), DELETE_STEP_KEYS_MAX, true);
    let steps = [(empty_range(), 0, false), first_step, (prefix("k"), EXCESS, false)];
    for (range, expected, has_more) in steps {
        let reply = client.succeeds(client.write(delete(range, true)))?;
        let is_right = matches!(reply, Reply::DeleteRange { deleted: Some(deleted), more, .. }
            if (deleted as usize, more) == (expected, has_more));
        ensure("each step deletes as much as it may", is_right, reply)?;
    }
    let found = client.list(empty_range())?;
    ensure("an empty range has no keys", found.is_empty(), found)?;
    let last = client.apply([put("z", "1")])?;
    find_change(client, Version(created.0 + 1), last)?;
    fill(client, "n", keys)?;
    client.apply([BatchOp::DeleteRange { range: prefix("n"), return_keys: false }])?;
    let left = client.list(prefix("n"))?.len();
    ensure("a batch deletes more than a step", left == 0, left)?;
    fill(client, "m", keys)?;
    fill(client, "o", 4 * keys)?;
    client.extended(Write::Protect { is_protected: true })?;
    client.succeeds(client.write(delete(prefix("o"), false)))?;
    client.fails("a protected bucket is not nearly emptied", client.write(delete(prefix("m"), false)), "refused")
}

fn fill(client: &mut DrillClient<'_>, beginning: &str, keys: usize) -> Result<(), Stop> {
    let puts: Vec<BatchOp> = (0..keys).map(|number| put(format!("{beginning}{number}"), "v")).collect();
    puts.chunks(BATCH_OPS_MAX).try_for_each(|puts| client.apply(puts.to_vec()).map(drop))
}

/// Finds the change of the key `z` behind more changes than one read examines.
fn find_change(client: &mut DrillClient<'_>, mut from: Version, version: Version) -> Result<(), Stop> {
    loop {
        match client.succeeds(client.watch(prefix("z"), from))? {
            Reply::Changes(read) if read.changes.is_empty() && read.next > from => from = read.next,
            Reply::Changes(read) if read.changes.iter().map(|change| change.version).eq([version]) => return Ok(()),
            // The host has received a snapshot.
            Reply::ChangesForgotten { .. } => return Err(Stop::Interrupted),
            reply => return Err(broken("a watch finds its change among many", reply)),
        }
    }
}

/// A new scan takes the view of an idle one, but never that of an active one.
pub(super) fn many_scans(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    // The first page has only the small value.
    client.apply([put("a", "small"), put("b", vec![7; SCAN_PAGE_BYTES_MAX])])?;
    client.get("a")?;
    let start = client.local_read(client.scan(KeyRange::default(), false));
    let mut rounds = Vec::new();
    for _ in 0..3 {
        client.world.run_for(VIEW_IDLE_MS_MIN + client.plan.timing.tick_ms)?;
        let answers = client.request_all(vec![start.clone(); VIEWS_MAX + 1])?;
        let view = |answer: &Result<Reply, _>| match answer {
            Ok(Reply::Page(Page { next, .. })) => *next,
            _ => None,
        };
        let views: Vec<ViewId> = answers.iter().filter_map(view).collect();
        let is_right = views.len() == VIEWS_MAX && answers.iter().any(|answer| has_code(answer, "overloaded"));
        ensure("all scans but one get a view", is_right, views.len())?;
        rounds.push(*client.rng.pick(&views));
    }
    for &view in &rounds[..2] {
        client.fails("an idle scan has lost its view", client.local_read(ReadOp::ScanNext { view }), "compacted")?;
    }
    let reply = client.succeeds(client.local_read(ReadOp::ScanNext { view: rounds[2] }))?;
    let is_last = matches!(&reply, Reply::Page(Page { entries, next: None, .. }) if entries.len() == 1);
    ensure("a new scan continues", is_last, reply)?;

    let view = ViewId { at: Some(NodeId(u64::MAX)), ..rounds[2] };
    client.fails("a view is lost with its node", client.local_read(ReadOp::ScanNext { view }), "compacted")?;
    client.succeeds(client.local_read(ReadOp::ScanEnd { view })).map(drop)
}
