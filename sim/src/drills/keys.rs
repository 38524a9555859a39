//! Drills with many keys and many scans.

use drey_core::limits::{
    BATCH_OPS_MAX, DELETE_RANGE_KEYS_MAX, KEYS_COUNTED_MAX, SCAN_PAGE_BYTES_MAX, VIEW_IDLE_MS_MIN, VIEWS_MAX,
};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, Page, ReadOp, Reply, Write};
use drey_core::{NodeId, Version, ViewId};

use super::driller::{Driller, Stop, broken, empty_range, ensure, has_code, prefix, put};

/// The number of keys beyond those that one request may delete.
const EXCESS: usize = 500;

/// A range with too many keys is deleted in steps, or not at all.
pub(super) fn many_keys(driller: &mut Driller<'_>) -> Result<(), Stop> {
    // The size of a bounded bucket is counted again after a restart.
    let created = driller.create(None, Some(1 << 30))?.created_version;
    let keys = DELETE_RANGE_KEYS_MAX + EXCESS;
    fill(driller, "k", keys)?;
    let counted = driller.describe()?.keys_estimate as usize;
    ensure("a count ends at its limit", counted == KEYS_COUNTED_MAX, counted)?;

    let delete = |range, in_steps| Write::DeleteRange { range, return_keys: false, in_steps };
    let at_once = driller.write(delete(prefix("k"), false));
    driller.fails("too many keys are not deleted", at_once, "invalid_argument")?;
    let delete_op = BatchOp::DeleteRange { range: prefix("k"), return_keys: false };
    let in_batch = driller.batch([put("a", "1"), delete_op]);
    driller.fails("too many keys are not deleted in a batch", in_batch, "invalid_argument")?;
    let left = driller.list(KeyRange::default())?.len();
    ensure("a refused deletion has no effect", left == keys, left)?;

    let first_step = (KeyRange::default(), DELETE_RANGE_KEYS_MAX, true);
    let steps = [(empty_range(), 0, false), first_step, (prefix("k"), EXCESS, false)];
    for (range, expected, has_more) in steps {
        let reply = driller.succeeds(driller.write(delete(range, true)))?;
        let is_right = matches!(reply, Reply::DeleteRange { deleted: Some(deleted), more, .. }
            if (deleted as usize, more) == (expected, has_more));
        ensure("each step deletes as much as it may", is_right, reply)?;
    }
    let found = driller.list(empty_range())?;
    ensure("an empty range has no keys", found.is_empty(), found)?;
    let last = driller.apply([put("z", "1")])?;
    find_change(driller, Version(created.0 + 1), last)?;
    fill(driller, "m", keys)
}

fn fill(driller: &mut Driller<'_>, beginning: &str, keys: usize) -> Result<(), Stop> {
    let puts: Vec<BatchOp> = (0..keys).map(|number| put(format!("{beginning}{number}"), "v")).collect();
    puts.chunks(BATCH_OPS_MAX).try_for_each(|puts| driller.apply(puts.to_vec()).map(drop))
}

/// Finds the change of the key `z` behind more changes than one read examines.
fn find_change(driller: &mut Driller<'_>, mut from: Version, version: Version) -> Result<(), Stop> {
    loop {
        match driller.succeeds(driller.watch(prefix("z"), from))? {
            Reply::Changes(read) if read.changes.is_empty() && read.next > from => from = read.next,
            Reply::Changes(read) if read.changes.iter().map(|change| change.version).eq([version]) => return Ok(()),
            // The host has received a snapshot.
            Reply::ChangesForgotten { .. } => return Err(Stop::Interrupted),
            reply => return Err(broken("a watch finds its change among many", reply)),
        }
    }
}

/// A new scan takes the view of an idle one, but never that of an active one.
pub(super) fn many_scans(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    // The first page has only the small value.
    driller.apply([put("a", "small"), put("b", vec![7; SCAN_PAGE_BYTES_MAX])])?;
    driller.get("a")?;
    let start = driller.local_read(driller.scan(KeyRange::default(), false));
    let mut rounds = Vec::new();
    for _ in 0..3 {
        driller.world.run_for(VIEW_IDLE_MS_MIN + driller.plan.timing.tick_ms)?;
        let answers = driller.ask_all(vec![start.clone(); VIEWS_MAX + 1])?;
        let view = |answer: &Result<Reply, _>| match answer {
            Ok(Reply::Page(Page { next, .. })) => *next,
            _ => None,
        };
        let views: Vec<ViewId> = answers.iter().filter_map(view).collect();
        let is_right = views.len() == VIEWS_MAX && answers.iter().any(|answer| has_code(answer, "overloaded"));
        ensure("all scans but one get a view", is_right, views.len())?;
        rounds.push(*driller.rng.pick(&views));
    }
    for &view in &rounds[..2] {
        driller.fails("an idle scan has lost its view", driller.local_read(ReadOp::ScanNext { view }), "compacted")?;
    }
    let reply = driller.succeeds(driller.local_read(ReadOp::ScanNext { view: rounds[2] }))?;
    let is_last = matches!(&reply, Reply::Page(Page { entries, next: None, .. }) if entries.len() == 1);
    ensure("a new scan continues", is_last, reply)?;

    let view = ViewId { at: Some(NodeId(u64::MAX)), ..rounds[2] };
    driller.fails("a view is lost with its node", driller.local_read(ReadOp::ScanNext { view }), "compacted")?;
    driller.succeeds(driller.local_read(ReadOp::ScanEnd { view })).map(drop)
}
