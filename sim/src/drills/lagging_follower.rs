//! A drill in which a follower lags in one way after the other, and is asked for each write as soon
//! as that is acknowledged.

use drey_core::operation::{BatchOp, Operation, ReadOp, Reply};

use super::driller::{Driller, Stop, key, violated};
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

pub(super) fn lagging_follower(driller: &mut Driller<'_>) -> Result<(), Stop> {
    use Lag::*;
    driller.create(None, None)?;
    let mut lags = [SlowLinks, LostAppend, HangingDisk, StalledStore, Pause, Restart];
    driller.rng.shuffle(&mut lags);
    let mut acknowledged = 0;
    for lag in lags {
        let (leader, follower) = driller.leader_and_follower()?;
        let length_ms = draw_length_ms(driller, lag);
        let until_ms = driller.world.now_ms() + length_ms;
        driller.host = leader;
        match lag {
            SlowLinks => driller.world.slow_down(follower, length_ms / 2, until_ms),
            LostAppend => driller.world.block_messages(leader, follower, true),
            HangingDisk => driller.world.hang_disk(follower, until_ms),
            StalledStore => driller.world.stall_store(follower, length_ms),
            Pause => driller.world.pause(follower, length_ms),
            Restart => driller.world.stop(&[follower]),
        }
        let written = driller.succeeds(increment(driller));
        match lag {
            LostAppend => driller.world.block_messages(leader, follower, false),
            Restart => {
                driller.world.start(&[follower]);
                driller.world.run_for(TICK_MS)?;
                driller.world.stop_disturbances();
            }
            _ => {}
        }
        written?;
        acknowledged = write_and_read(driller, (leader, follower), acknowledged + 1, lag, length_ms)?;
    }
    Ok(())
}

/// Draws how long a follower lags. Often that exceeds the time after which it acts: it repeats a
/// request for a read index, or leaves its reads to the leader.
fn draw_length_ms(driller: &mut Driller<'_>, lag: Lag) -> u64 {
    let timing = driller.plan.timing;
    let patience_ms = match lag {
        // The latency is half of the length.
        Lag::SlowLinks => 2 * (timing.read_retry_ms + timing.tick_ms),
        Lag::HangingDisk | Lag::StalledStore => timing.election_ms(),
        Lag::LostAppend | Lag::Pause | Lag::Restart => 0,
    };
    let length_ms = driller.rng.between(timing.election_ms() / 4, timing.election_ms() / 2);
    if driller.rng.chance(700) { patience_ms + length_ms } else { length_ms }
}

fn increment(driller: &Driller<'_>) -> Operation {
    driller.batch([BatchOp::Increment { key: key("count"), by: 1 }])
}

/// Increments a counter at the leader, and reads it at the follower. Takes and returns the number
/// of acknowledged increments.
fn write_and_read(
    driller: &mut Driller<'_>,
    (leader, follower): (usize, usize),
    mut acknowledged: u64,
    lag: Lag,
    length_ms: u64,
) -> Result<u64, Stop> {
    let get = driller.read(ReadOp::Get { bucket: driller.bucket.clone(), key: key("count") });
    let until_ms = driller.world.now_ms() + length_ms;
    let (mut reads, mut least, mut write) = (Vec::new(), Vec::new(), None);
    while driller.world.now_ms() < until_ms {
        if write.is_none() || driller.world.now_ms().is_multiple_of(READ_EVERY_MS) {
            driller.host = follower;
            reads.extend(driller.send([get.clone()]));
            least.push(acknowledged);
        }
        if write.is_none() {
            driller.host = leader;
            write = driller.send([increment(driller)]).pop();
        }
        driller.world.run_for(TICK_MS)?;
        if let Some(answer) = write.and_then(|id| driller.world.shared.borrow_mut().exchange.take_drill_reply(id)) {
            acknowledged += u64::from(answer.is_ok());
            write = None;
        }
    }
    acknowledged += driller.receive(write.as_slice())?.iter().filter(|answer| answer.is_ok()).count() as u64;
    for (answer, least) in driller.receive(&reads)?.into_iter().zip(least) {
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
