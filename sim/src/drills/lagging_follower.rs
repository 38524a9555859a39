//! A drill in which a follower lags in one way after the other, and is asked for each write as soon
//! as that is acknowledged.

use drey_core::operation::{BatchOp, Operation, ReadOp, Reply};

use super::client::{DrillClient, Stop, key, violated};
use crate::world::TICK_MS;

/// The time between two reads that no write precedes. They keep a read index request under way.
const READ_EVERY_MS: u64 = 20;

/// What holds a follower back.
#[derive(Clone, Copy, Debug)]
enum Lag {
    SlowLinks,
    LostAppend,
    HangingDisk,
    StalledStore,
    Pause,
    Restart,
}

pub(super) fn lagging_follower(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    use Lag::*;
    client.create(None, None)?;
    let mut lags = [SlowLinks, LostAppend, HangingDisk, StalledStore, Pause, Restart];
    client.rng.shuffle(&mut lags);
    let mut acknowledged = 0;
    for lag in lags {
        let (leader, follower) = client.leader_and_follower()?;
        let length_ms = draw_length_ms(client, lag);
        let until_ms = client.world.now_ms() + length_ms;
        client.host = leader;
        match lag {
            SlowLinks => client.world.slow_down(follower, length_ms / 2, until_ms),
            LostAppend => client.world.block_messages(leader, follower, true),
            HangingDisk => client.world.hang_disk(follower, until_ms),
            StalledStore => client.world.stall_store(follower, length_ms),
            Pause => client.world.pause(follower, length_ms),
            Restart => client.world.stop(&[follower]),
        }
        let written = client.succeeds(increment(client));
        match lag {
            LostAppend => client.world.block_messages(leader, follower, false),
            Restart => client.start(&[follower])?,
            _ => {}
        }
        written?;
        acknowledged = write_and_read(client, (leader, follower), acknowledged + 1, lag, length_ms)?;
    }
    Ok(())
}

/// Draws how long a follower lags. Often that exceeds the time after which it acts: it repeats a
/// request for a read index, or leaves its reads to the leader.
fn draw_length_ms(client: &mut DrillClient<'_>, lag: Lag) -> u64 {
    let timing = client.plan.timing;
    let deadline_ms = match lag {
        // The latency is half of the length.
        Lag::SlowLinks => 2 * (timing.read_retry_ms + timing.tick_ms),
        Lag::HangingDisk | Lag::StalledStore => timing.election_ms(),
        Lag::LostAppend | Lag::Pause | Lag::Restart => 0,
    };
    let length_ms = client.rng.between(timing.election_ms() / 4, timing.election_ms() / 2);
    if client.rng.chance(700) { deadline_ms + length_ms } else { length_ms }
}

fn increment(client: &DrillClient<'_>) -> Operation {
    client.batch([BatchOp::Increment { key: key("count"), by: 1 }])
}

/// Increments a counter at the leader, and reads it at the follower. Takes and returns the number
/// of acknowledged increments.
fn write_and_read(
    client: &mut DrillClient<'_>,
    (leader, follower): (usize, usize),
    mut acknowledged: u64,
    lag: Lag,
    length_ms: u64,
) -> Result<u64, Stop> {
    let get = client.read(ReadOp::get(client.bucket.clone(), key("count")));
    let until_ms = client.world.now_ms() + length_ms;
    let (mut reads, mut least, mut write) = (Vec::new(), Vec::new(), None);
    while client.world.now_ms() < until_ms {
        if write.is_none() || client.world.now_ms().is_multiple_of(READ_EVERY_MS) {
            client.host = follower;
            reads.extend(client.send([get.clone()]));
            least.push(acknowledged);
        }
        if write.is_none() {
            client.host = leader;
            write = client.send([increment(client)]).pop();
        }
        client.world.run_for(TICK_MS)?;
        if let Some(answer) = write.and_then(|id| client.world.shared.borrow_mut().exchange.take_drill_reply(id)) {
            acknowledged += u64::from(answer.is_ok());
            write = None;
        }
    }
    acknowledged += client.receive(write.as_slice())?.iter().filter(|answer| answer.is_ok()).count() as u64;
    for (answer, least) in client.receive(&reads)?.into_iter().zip(least) {
        // A follower may refuse a read.
        let Ok(Reply::Entry(entry)) = answer else { continue };
        let count = entry.and_then(|entry| str::from_utf8(&entry.value).ok()?.parse::<u64>().ok());
        if count < Some(least) {
            let seen = format!("host {follower} lags by {lag:?}, and has read {count:?} after {least} increments");
            return Err(violated("a read shows each acknowledged write", seen));
        }
    }
    Ok(acknowledged)
}
