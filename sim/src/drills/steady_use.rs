//! Drills that use something for longer than it may be idle. Each use must start its idle time
//! again.

use drey_core::limits::{SCAN_PAGE_ENTRIES_MAX, SESSIONS_PER_GROUP_MAX, VIEW_IDLE_MS_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::{Operation, Page, ReadOp, Reply, Write, WriteId};
use drey_core::{Version, ViewId};

use super::cached_replies::{open_session, with_id};
use super::client::{CHUNK_LEN, DrillClient, Stop, all_served, broken, has_code, is_leaderless, prefix, put, violated};
use crate::world::{TICK_MS, World};

const INVARIANT: &str = "what is used does not time out";
/// The number of uses. Together, the pauses between them exceed each limit.
const USES: usize = 3;

/// The size of a slow snapshot's chunks.
pub(super) const CHUNK_BYTES: usize = 2 << 10;
/// The timeouts of a slow snapshot. Its receiver waits twice as long.
pub(super) const TIMEOUT_MS: u64 = 1_500;
const CHUNKS_PER_SECOND: u64 = 8;

/// A scan, a session and a watch are used from time to time, and last. A scan and a session that
/// are not used end meanwhile.
pub(super) fn steady_use(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.change_settings(0, 0);
    client.create(None, None)?;
    client.apply_in_chunks((0..=USES * SCAN_PAGE_ENTRIES_MAX).map(|number| put(format!("k{number}"), "")))?;
    let mut version = client.apply([put("watched", "")])?;
    client.await_agreement()?;
    let installed = client.world.shared.borrow().coverage.snapshots;
    let (view, idle_view) = (open_view(client)?, open_view(client)?);
    let (session, idle_session) = (open_session(client)?, open_session(client)?);
    let write = client.batch([put("watched", "")]);
    let in_session = |session, sequence| with_id(write.clone(), WriteId::in_session(session, sequence, sequence));

    for sequence in 1..=USES as u64 {
        let until_ms = client.world.now_ms() + VIEW_IDLE_MS_MAX / USES as u64 + TICK_MS;
        open_other_sessions(client)?;
        let waits_ms = 2 * VIEW_IDLE_MS_MAX;
        let watch = [client.send_within(client.watch(prefix("watched"), Version(version.0 + 1)), waits_ms)];
        client.world.run_until(|world| world.now_ms() >= until_ms)?;
        version = match client.request(in_session(session, sequence))? {
            Ok(Reply::Batch { version, .. }) => version,
            answer => return Err(violated(INVARIANT, format!("write {sequence} of a session: {answer:?}"))),
        };
        let page = client.request(next_page(client, view))?.map(drop);
        let watched = client.receive(&watch)?;
        if client.world.shared.borrow().coverage.snapshots != installed {
            // A snapshot ends views and watches.
            return Err(Stop::Interrupted);
        }
        page.map_err(|error| violated(INVARIANT, format!("page {sequence} of a scan: {error}")))?;
        let has_change = matches!(&watched[0], Ok(Reply::Changes(read))
            if read.changes.iter().map(|change| change.version).eq([version]));
        // The leader may change meanwhile.
        if !has_change && !is_leaderless(&watched[0]) {
            return Err(violated(INVARIANT, format!("a watch of version {version}: {watched:?}")));
        }
    }
    client.fails("an idle session makes room", in_session(idle_session, 1), "session_expired")?;
    let page = client.request(next_page(client, idle_view))?;
    if has_code(&page, "compacted") { Ok(()) } else { Err(broken("an idle scan ends", page.map(drop))) }
}

fn open_view(client: &mut DrillClient<'_>) -> Result<ViewId, Stop> {
    match client.succeeds(client.local_read(client.scan(KeyRange::default(), true)))? {
        Reply::Page(Page { next: Some(view), .. }) => Ok(view),
        reply => Err(broken("a scan has pages", reply)),
    }
}

fn next_page(client: &DrillClient<'_>, view: ViewId) -> Operation {
    client.local_read(ReadOp::ScanNext { view })
}

/// Sessions have no timeout, but newer ones displace them.
fn open_other_sessions(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let opens = vec![client.write(Write::OpenSession); SESSIONS_PER_GROUP_MAX.div_ceil(USES)];
    opens.chunks(CHUNK_LEN).try_for_each(|opens| all_served(&client.request_all(opens.to_vec())?))
}

/// A snapshot's chunks arrive steadily for longer than both sides wait for one. It must not start
/// again.
pub(super) fn slow_snapshot(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    const WATCHED_MS: u64 = 3 * TIMEOUT_MS;
    client.change_settings(CHUNKS_PER_SECOND * CHUNK_BYTES as u64, 0);
    client.create(None, None)?;
    let (leader, follower) = client.leader_and_follower()?;
    let replica = (client.group(), client.world.id_of(follower));
    client.stop_until_missed(follower)?;
    client.host = leader;
    // The log is too short for these values, and they outlast the time in which the drill watches.
    let chunks = 2 * CHUNKS_PER_SECOND * WATCHED_MS / 1_000;
    let values: Vec<_> = (0..chunks).map(|number| put(number.to_string(), vec![7; CHUNK_BYTES])).collect();
    values.chunks(4).try_for_each(|values| client.apply(values.to_vec()).map(drop))?;
    client.world.shared.borrow_mut().offered.clear();
    client.world.start(&[follower]);
    client.world.run_for(TICK_MS)?;
    client.world.stop_disturbances();

    let is_offered = |world: &World| world.shared.borrow().offered.contains(&replica);
    client.wait_until("a member catches up", |world| is_offered(world) || world.agrees(replica.0))?;
    let position = client.world.follows(leader, replica.0);
    // The first offer may be replaced before a chunk is sent.
    client.world.run_for(TIMEOUT_MS / 2)?;
    if !client.world.shared.borrow_mut().offered.remove(&replica) {
        return Err(Stop::Interrupted);
    }
    client.world.run_for(WATCHED_MS)?;
    // A new leader starts again, and so does one whose log has overtaken the snapshot.
    if is_offered(client.world) && client.world.follows(leader, replica.0) == position {
        return Err(violated(INVARIANT, format!("the snapshot for {replica:?} has started again")));
    }
    client.change_settings(0, 0);
    client.await_agreement()
}
