//! Flow control for a link between members: how many bytes may be unacknowledged, and when the link counts as dead.
//!
//! Bytes that a node has handed to the network can no longer be overtaken, whether they wait in its socket, in a proxy
//! or in a router. So the sender hands over only what the link has lately delivered in a short time, and keeps the rest
//! in its [flows](super::flows), where heartbeats and small writes pass it.
//!
//! The receiver acknowledges frames on the same connection, with the sequence number of the last one as a `u64`.

use std::collections::VecDeque;

use drey_types::knobs::Knob;

/// The window of a link that has been idle.
const WINDOW_BYTES_MIN: usize = 64 << 10;
/// The smallest window of a link that may be narrow.
const NARROW_WINDOW_BYTES_MIN: usize = 32 << 10;
/// The largest window of a link without latency. If its bandwidth drops suddenly, a heartbeat waits behind this much.
const NEARBY_WINDOW_BYTES_MAX: usize = 2 << 20;
const WINDOW_BYTES_MAX: usize = 32 << 20;
/// What each millisecond of the round trip adds to the smallest and to the largest window.
const MIN_BYTES_PER_MS: usize = 5 << 10;
const MAX_BYTES_PER_MS: usize = 256 << 10;
/// The window is half as large again as what was delivered within a round trip and this time.
const QUEUE_MS: u64 = 50;
/// A longer round trip does not enlarge the window, because queues may have caused it. So the windows of all links that
/// share a bottleneck queue at most 300 ms of data there.
const ROUND_TRIP_MS_MAX: u64 = 150;
/// A measurement of the round trip is replaced by a longer one after this time, because routes change.
const ROUND_TRIP_KEPT_MS: u64 = 2_000;
/// Under load, it grows by at most this much, so that no queue grows suddenly.
const ROUND_TRIP_STEP_MS: u64 = 25;
/// A link may be narrow if its round trip grows under load, or if a frame takes this much longer. Its window then follows
/// only its deliveries, until it has not been full for some time.
const NARROW_DELAY_MS: u64 = 4 * QUEUE_MS;
const NARROW_KEPT_MS: u64 = 60_000;
/// A receiver acknowledges a frame if it has acknowledged none for this time.
const ACK_EVERY_MS: u64 = 100;
/// A link is dead after this many checks without an acknowledgement.
const SILENT_CHECKS_MAX: u32 = 7;

/// Returns how many bytes a flow sends in its turn, and after how many a receiver acknowledges.
pub(super) fn quantum_bytes() -> usize {
    Knob::LinkWindowBytes.or(WINDOW_BYTES_MIN) / 4
}

/// The frames that were handed to the network at once.
#[derive(Debug)]
struct Sent {
    last_sequence: u64,
    bytes: usize,
    at_ms: u64,
    /// The unacknowledged bytes, including these. If they are few, the acknowledgement shows the latency of the link.
    under_way_bytes: usize,
}

/// The sender's side.
#[derive(Debug, Default)]
pub(super) struct SendWindow {
    unacked: VecDeque<Sent>,
    unacked_bytes: usize,
    /// The time and the size of the recent deliveries, and the sum of the sizes.
    deliveries: VecDeque<(u64, usize)>,
    delivered_bytes: usize,
    round_trip_ms: u64,
    measured_ms: Option<u64>,
    /// When the link was last found to be narrow.
    narrow_ms: Option<u64>,
    silent_checks: u32,
}

/// The result of a periodic check of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    Acknowledged,
    /// The link needs a frame, so that its receiver has something to acknowledge.
    Silent,
    Dead,
}

impl SendWindow {
    fn bytes_min(&self) -> usize {
        Knob::LinkWindowBytes.or(match self.narrow_ms {
            Some(_) => NARROW_WINDOW_BYTES_MIN,
            None => WINDOW_BYTES_MIN.max(self.round_trip_ms as usize * MIN_BYTES_PER_MS),
        })
    }

    fn bytes(&self) -> usize {
        let bytes_max = NEARBY_WINDOW_BYTES_MAX + self.round_trip_ms as usize * MAX_BYTES_PER_MS;
        (self.delivered_bytes * 3 / 2).min(bytes_max).min(WINDOW_BYTES_MAX).max(self.bytes_min())
    }

    /// Returns how many further bytes may be handed to the network.
    pub(super) fn room(&self) -> usize {
        self.bytes().saturating_sub(self.unacked_bytes)
    }

    /// Returns how many bytes should leave together. Only whole frames are acknowledged, and if one filled the window,
    /// the data would leave in bursts.
    pub(super) fn burst_bytes(&self) -> usize {
        self.bytes() / 4
    }

    pub(super) fn sent(&mut self, last_sequence: u64, bytes: usize, now_ms: u64) {
        self.unacked_bytes += bytes;
        self.unacked.push_back(Sent { last_sequence, bytes, at_ms: now_ms, under_way_bytes: self.unacked_bytes });
    }

    /// Takes the acknowledgement of all frames up to this one.
    pub(super) fn acknowledged(&mut self, sequence: u64, now_ms: u64) {
        self.silent_checks = 0;
        let was_full = self.room() == 0;
        let recent_ms = self.round_trip_ms + QUEUE_MS;
        let mut bytes = 0;
        while let Some(sent) = self.unacked.pop_front_if(|sent| sent.last_sequence <= sequence) {
            self.unacked_bytes -= sent.bytes;
            // A large frame is acknowledged at one moment, although it was delivered over a longer time.
            bytes += sent.bytes * recent_ms as usize / now_ms.saturating_sub(sent.at_ms).max(recent_ms) as usize;
            if sent.last_sequence == sequence {
                self.measure(&sent, now_ms);
            }
        }
        if self.narrow_ms.is_some() && was_full {
            self.narrow_ms = Some(now_ms);
        }
        self.narrow_ms.take_if(|narrow_ms| now_ms >= *narrow_ms + NARROW_KEPT_MS);
        self.delivered_bytes += bytes;
        match self.deliveries.back_mut() {
            Some((at_ms, of_same_time)) if *at_ms == now_ms => *of_same_time += bytes,
            _ => self.deliveries.push_back((now_ms, bytes)),
        }
        let since_ms = now_ms.saturating_sub(recent_ms);
        while let Some((_, old_bytes)) = self.deliveries.pop_front_if(|(at_ms, _)| *at_ms < since_ms) {
            self.delivered_bytes -= old_bytes;
        }
    }

    fn measure(&mut self, sent: &Sent, now_ms: u64) {
        let took_ms = now_ms.saturating_sub(sent.at_ms);
        let before_ms = self.round_trip_ms;
        let is_outdated = self.measured_ms.is_none_or(|measured_ms| now_ms >= measured_ms + ROUND_TRIP_KEPT_MS);
        let is_loaded = sent.under_way_bytes >= quantum_bytes();
        if sent.under_way_bytes <= Knob::LinkWindowBytes.or(WINDOW_BYTES_MIN) && (is_outdated || took_ms <= before_ms) {
            let longest_ms = if is_loaded { before_ms + ROUND_TRIP_STEP_MS } else { u64::MAX };
            self.round_trip_ms = took_ms.min(longest_ms).min(ROUND_TRIP_MS_MAX);
            self.measured_ms = Some(now_ms);
        }
        let has_grown = self.round_trip_ms >= before_ms + ROUND_TRIP_STEP_MS;
        if is_loaded && (has_grown || took_ms > before_ms + NARROW_DELAY_MS) {
            self.narrow_ms = Some(now_ms);
        }
    }

    /// Counts a period. Periods are counted and not timed, so that a pause of this process is not taken for silence.
    pub(super) fn check(&mut self) -> Liveness {
        self.silent_checks += 1;
        match self.silent_checks {
            1 => Liveness::Acknowledged,
            2..SILENT_CHECKS_MAX => Liveness::Silent,
            _ => Liveness::Dead,
        }
    }
}

/// The receiver's side: decides which frames are acknowledged.
#[derive(Clone, Debug, Default)]
pub(super) struct Acknowledger {
    unacked_bytes: usize,
    acked_ms: Option<u64>,
}

impl Acknowledger {
    pub(super) fn received(&mut self, bytes: usize) {
        self.unacked_bytes += bytes;
    }

    /// Returns whether to acknowledge the last frame now.
    pub(super) fn take_due(&mut self, now_ms: u64) -> bool {
        let is_late = self.acked_ms.is_none_or(|acked_ms| now_ms >= acked_ms + ACK_EVERY_MS);
        let is_due = self.unacked_bytes >= quantum_bytes() || (self.unacked_bytes > 0 && is_late);
        if is_due {
            *self = Acknowledger { unacked_bytes: 0, acked_ms: Some(now_ms) };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps a link busy for ten seconds. Returns the bytes of the last second, and their longest delay in ms.
    fn saturate(bytes_per_ms: usize, round_trip_ms: u64) -> (usize, u64) {
        let mut window = SendWindow::default();
        let mut on_the_way: VecDeque<(u64, u64, u64, usize)> = VecDeque::new();
        let mut free_at_us = 0;
        // A link begins with heartbeats.
        let mut sequence = 1;
        window.sent(sequence, 100, 0);
        window.acknowledged(sequence, round_trip_ms);
        let mut last_second = (0, 0);
        for now_ms in round_trip_ms..10_000 {
            while let Some((_, sent_ms, acked, bytes)) = on_the_way.pop_front_if(|(at_ms, ..)| *at_ms <= now_ms) {
                window.acknowledged(acked, now_ms);
                if now_ms >= 9_000 {
                    last_second = (last_second.0 + bytes, last_second.1.max(now_ms - sent_ms));
                }
            }
            while window.room() > 0 {
                sequence += 1;
                let bytes = window.room().min(window.burst_bytes()).max(quantum_bytes());
                window.sent(sequence, bytes, now_ms);
                free_at_us = free_at_us.max(now_ms * 1_000) + (bytes * 1_000 / bytes_per_ms) as u64;
                on_the_way.push_back((free_at_us / 1_000 + round_trip_ms, now_ms, sequence, bytes));
            }
        }
        last_second
    }

    #[test]
    fn a_link_is_used_fully_and_its_queue_stays_short() {
        for (bytes_per_ms, round_trip_ms) in
            [(250, 1), (250, 80), (2_500, 1), (2_500, 80), (125_000, 80), (1_000_000, 1)]
        {
            let (bytes, delay_ms) = saturate(bytes_per_ms, round_trip_ms);
            assert!(bytes >= bytes_per_ms * 900, "{bytes_per_ms} B/ms, {round_trip_ms} ms: {bytes} B/s");
            assert!(delay_ms <= 400, "{bytes_per_ms} B/ms, {round_trip_ms} ms: a frame took {delay_ms} ms");
        }
    }

    #[test]
    fn a_link_without_acknowledgements_is_probed_and_then_dead() {
        let mut window = SendWindow::default();
        assert_eq!([window.check(), window.check()], [Liveness::Acknowledged, Liveness::Silent]);
        window.acknowledged(1, 0);
        let checks: Vec<Liveness> = (0..SILENT_CHECKS_MAX).map(|_| window.check()).collect();
        assert_eq!(checks.iter().position(|liveness| *liveness == Liveness::Dead), Some(checks.len() - 1));
    }
}
