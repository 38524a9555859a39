//! Expiry: a key with a TTL exists for that time, disappears soon after, and does not return. All
//! times are those of the simulated world, not of a node's clock.

use super::Violation;
use crate::workloads::ttl_keys::{KeyOperation, LATE_MS_MAX, Seen, TimedCall, TtlKeys};

/// The invariant that no key disappears before its TTL has passed.
pub const EARLY: &str = "nothing expires early";
/// The invariant that an expired key does not return.
pub const BACK: &str = "what has expired stays gone";
/// The invariant that a key disappears soon after its TTL has passed.
pub const LATE: &str = "what has expired goes";
const LEFT: &str = "no more time is left than was given";

/// Twice the largest difference between two right wall clocks. After a restart of all nodes, they
/// decide how much time has passed.
pub const WALL_CLOCK_SKEW_MS_MAX: u64 = 40;
/// How late a key may expire that was written during the faults. While a group has no leader, its
/// clock advances by the members' wall clocks, and a wrong one may hide that all nodes were down
/// for a while.
pub const LATE_AFTER_FAULTS_MS_MAX: u64 = 20_000;

/// Checks each key.
pub fn check(ttl_keys: &TtlKeys) -> Result<(), Violation> {
    for (number, key) in ttl_keys.keys.iter().enumerate() {
        let (name, calls) = ttl_keys.of(number);
        let late_ms_max = if key.probe { LATE_MS_MAX } else { LATE_AFTER_FAULTS_MS_MAX };
        check_key(&calls, late_ms_max).map_err(|(invariant, at)| {
            let calls: String = calls.iter().map(|call| format!("\n  {call:?}")).collect();
            let seen = format!("{name}: {at:?}; all that was asked about it:{calls}");
            Violation { at_ms: Some(at.returned_ms), ..Violation::new(invariant, seen) }
        })?;
    }
    Ok(())
}

/// The lifetime of a key after a write: it cannot expire before `from_ms`, and must have expired by
/// `until_ms`.
struct Lifetime {
    from_ms: u64,
    until_ms: u64,
}

fn lifetime(call: &TimedCall) -> Lifetime {
    let ttl_ms = match call.ask {
        KeyOperation::Put { ttl_ms, .. } => Some(ttl_ms),
        KeyOperation::Expire { ttl_ms } => ttl_ms,
        KeyOperation::Read => unreachable!("no write"),
    };
    let known = matches!(call.seen, Seen::There { .. });
    let after = |ms: u64| ttl_ms.map_or(u64::MAX, |ttl_ms| ms.saturating_add(ttl_ms));
    Lifetime { from_ms: after(call.called_ms), until_ms: if known { after(call.returned_ms) } else { u64::MAX } }
}

fn check_key(calls: &[&TimedCall], late_ms_max: u64) -> Result<(), (&'static str, TimedCall)> {
    let may_write =
        |call: &&&TimedCall| call.ask != KeyOperation::Read && !matches!(call.seen, Seen::Refused | Seen::Gone);
    for call in calls {
        // The writes of a key do not overlap.
        let before = |write: &&&TimedCall| write.returned_ms <= call.called_ms;
        let writes: Vec<&TimedCall> = calls.iter().filter(may_write).copied().collect();
        let last_known = writes.iter().rev().find(|write| before(write) && matches!(write.seen, Seen::There { .. }));
        // Later writes that may have been applied before the reply.
        let later = writes.iter().filter(|write| {
            write.called_ms < call.returned_ms
                && last_known.is_none_or(|known| write.called_ms >= known.returned_ms)
                && !std::ptr::eq(**write, *call)
        });
        let possible: Vec<Lifetime> = last_known.into_iter().chain(later).map(|write| lifetime(write)).collect();
        match call.seen {
            Seen::Gone => {
                let earliest_ms = possible.iter().map(|lifetime| lifetime.from_ms).min().unwrap_or_default();
                if last_known.is_some() && call.returned_ms.saturating_add(WALL_CLOCK_SKEW_MS_MAX) < earliest_ms {
                    return Err((EARLY, (*call).clone()));
                }
            }
            Seen::There { ttl_ms } if !matches!(call.ask, KeyOperation::Put { .. }) => {
                // A put with an unknown outcome may be applied late, but only once.
                let there_before = |earlier: &&&TimedCall| {
                    matches!(earlier.seen, Seen::There { .. }) && earlier.returned_ms <= call.called_ms
                };
                let gone_between = calls.iter().filter(there_before).any(|there| {
                    let gone = |gone: &&TimedCall| {
                        gone.seen == Seen::Gone
                            && gone.called_ms >= there.returned_ms
                            && gone.returned_ms <= call.called_ms
                    };
                    calls.iter().copied().any(|call| gone(&call))
                });
                if gone_between {
                    return Err((BACK, (*call).clone()));
                }
                let latest_ms = possible.iter().map(|lifetime| lifetime.until_ms).max().unwrap_or(u64::MAX);
                if call.called_ms > latest_ms.saturating_add(late_ms_max) {
                    return Err((LATE, (*call).clone()));
                }
                let given = writes.iter().map(|write| match write.ask {
                    KeyOperation::Put { ttl_ms, .. } => Some(ttl_ms),
                    KeyOperation::Expire { ttl_ms } => ttl_ms,
                    KeyOperation::Read => None,
                });
                let most_ms = given.flatten().max().unwrap_or_default();
                if ttl_ms.is_some_and(|left_ms| left_ms > most_ms) {
                    return Err((LEFT, (*call).clone()));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(ask: KeyOperation, called_ms: u64, returned_ms: u64, seen: Seen) -> TimedCall {
        TimedCall::made((ask, seen), called_ms, returned_ms)
    }

    const THERE: Seen = Seen::There { ttl_ms: None };
    const PUT: KeyOperation = KeyOperation::Put { ttl_ms: 1_000, batch: false };

    fn broken(calls: &[TimedCall]) -> Option<&'static str> {
        check_key(&calls.iter().collect::<Vec<_>>(), 500).err().map(|(invariant, _)| invariant)
    }

    #[test]
    fn a_key_exists_for_its_ttl_and_expires_soon_after() {
        let read = |at, seen| call(KeyOperation::Read, at, at + 10, seen);
        let put = || call(PUT, 0, 100, THERE);
        assert_eq!(broken(&[put(), read(900, THERE), read(1_000, Seen::Gone), read(2_000, Seen::Gone)]), None);
        assert_eq!(broken(&[put(), read(800, Seen::Gone)]), Some(EARLY));
        assert_eq!(broken(&[put(), read(1_600, THERE)]), None, "not too late yet");
        assert_eq!(broken(&[put(), read(1_601, THERE)]), Some(LATE));
        assert_eq!(broken(&[put(), read(1_200, Seen::Gone), read(1_300, THERE)]), Some(BACK));
        assert_eq!(broken(&[put(), read(500, Seen::There { ttl_ms: Some(1_001) })]), Some(LEFT));
    }

    #[test]
    fn an_unknown_put_may_be_applied_late_but_only_once() {
        let read = |at, seen| call(KeyOperation::Read, at, at + 10, seen);
        let put = |seen| call(PUT, 0, 100, seen);
        assert_eq!(broken(&[put(Seen::Unknown), read(200, Seen::Gone), read(300, THERE)]), None);
        let again = [put(Seen::Unknown), read(200, THERE), read(300, Seen::Gone), read(400, THERE)];
        assert_eq!(broken(&again), Some(BACK));
    }

    #[test]
    fn a_new_ttl_counts_from_its_own_call() {
        let read = |at, seen| call(KeyOperation::Read, at, at + 10, seen);
        let expire = |ttl_ms, seen| call(KeyOperation::Expire { ttl_ms }, 500, 600, seen);
        let put = || call(PUT, 0, 100, THERE);
        assert_eq!(broken(&[put(), expire(Some(2_000), THERE), read(1_500, Seen::Gone)]), Some(EARLY));
        assert_eq!(broken(&[put(), expire(Some(2_000), THERE), read(2_500, Seen::Gone)]), None);
        assert_eq!(broken(&[put(), expire(None, THERE), read(99_000, THERE)]), None);
        assert_eq!(broken(&[put(), expire(None, THERE), read(99_000, Seen::Gone)]), Some(EARLY));
        assert_eq!(broken(&[put(), expire(Some(2_000), Seen::Unknown), read(1_100, Seen::Gone)]), None);
        assert_eq!(broken(&[put(), expire(Some(2_000), Seen::Unknown), read(900, Seen::Gone)]), Some(EARLY));
        assert_eq!(broken(&[put(), expire(Some(2_000), Seen::Gone)]), Some(EARLY), "it found nothing");
        let late = call(KeyOperation::Expire { ttl_ms: Some(9) }, 1_300, 1_400, THERE);
        assert_eq!(broken(&[put(), read(1_200, Seen::Gone), late]), Some(BACK));
    }
}
