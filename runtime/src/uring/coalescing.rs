//! Decides when a shard serves several slow clients with each wake-up (docs/internals/adr/0030-coalesced-wakeups.md). Pure.
//!
//! Waking a thread costs about as much as handling a small message. Clients that send rarely lose no throughput by a short delay, but a
//! client that waits for each response would. So any other traffic of note ends the coalescing.

use std::time::Duration;

use crate::time::Monotonic;

/// Decisions are made once in each window. A connection that was silent for as long is slow.
const WINDOW: Duration = Duration::from_millis(100);

/// Coalescing pays from this many messages in each interval.
const MESSAGES_MIN: u32 = 2;

/// The further bytes that each slow message may cause, for acknowledgements and headers.
const EXTRA_RECEIVED_BYTES: usize = 8;
const EXTRA_SENT_BYTES: usize = 16;

/// Other threads, which may serve fast clients, may wake the shard once for so many slow messages.
const MESSAGES_PER_WAKE: usize = 16;

/// What a shard did in one window.
#[derive(Debug, Default)]
struct Traffic {
    slow_messages: usize,
    slow_bytes: usize,
    other_bytes: usize,
    sent_bytes: usize,
    wakes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Coalescing {
    /// The time between two wake-ups. Zero switches coalescing off.
    pub(super) interval: Duration,
    window_start: Monotonic,
    traffic: Traffic,
    /// Set while wake-ups are coalesced.
    next_wakeup: Option<Monotonic>,
}

impl Coalescing {
    pub(super) fn note_received(&mut self, bytes: usize, silent_for: Duration) {
        if silent_for >= WINDOW && bytes > 0 {
            self.traffic.slow_messages += 1;
            self.traffic.slow_bytes += bytes;
        } else {
            self.traffic.other_bytes += bytes;
        }
    }

    pub(super) const fn note_sent(&mut self, bytes: usize) {
        self.traffic.sent_bytes += bytes;
    }

    pub(super) const fn note_wake(&mut self) {
        self.traffic.wakes += 1;
    }

    /// Until when a shard that has become idle ignores completions, if at all.
    #[inline]
    pub(super) fn sleeps_until(&mut self, now: Monotonic) -> Option<Monotonic> {
        if now >= self.window_start + WINDOW {
            let time = now.since(self.window_start);
            self.next_wakeup = self.pays(time).then(|| self.next_wakeup.unwrap_or(now));
            (self.window_start, self.traffic) = (now, Traffic::default());
        }
        let next = self.next_wakeup.as_mut()?;
        if *next <= now {
            *next = (*next + self.interval).max(now);
        }
        Some(*next)
    }

    fn pays(&self, time: Duration) -> bool {
        let Traffic { slow_messages, slow_bytes, other_bytes, sent_bytes, wakes } = self.traffic;
        self.interval.saturating_mul(u32::try_from(slow_messages).unwrap_or(u32::MAX)) >= time * MESSAGES_MIN
            && other_bytes <= slow_messages * EXTRA_RECEIVED_BYTES
            && sent_bytes <= slow_bytes + slow_messages * EXTRA_SENT_BYTES
            && wakes <= slow_messages / MESSAGES_PER_WAKE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_micros(700);

    /// The wake-ups in the second second of a fleet with this rate. Other clients act at each wake-up of that second.
    fn wakeups(interval: Duration, per_s: u64, others: fn(&mut Coalescing)) -> u64 {
        let mut model = Coalescing { interval, ..Coalescing::default() };
        let (gap, mut now, mut handled, mut count) = (1_000_000_000 / per_s, Monotonic(0), 0, 0);
        while handled < 2 * per_s {
            now = model.sleeps_until(now).unwrap_or(Monotonic(handled * gap));
            assert!(now.since(Monotonic(handled * gap)) <= interval, "a message waited too long");
            while handled * gap <= now.0 {
                model.note_received(120, Duration::from_secs(1));
                model.note_sent(124);
                model.note_received(4, Duration::ZERO);
                handled += 1;
            }
            if handled > per_s {
                others(&mut model);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn a_large_fleet_takes_one_wakeup_in_each_interval() {
        assert!((1_425..=1_435).contains(&wakeups(INTERVAL, 5_000, |_| ())));
    }

    #[test]
    fn a_small_fleet_or_an_interval_of_zero_delays_nothing() {
        assert_eq!(
            (wakeups(INTERVAL, 2_000, |_| ()), wakeups(Duration::ZERO, 5_000, |_| ())),
            (2_000, 5_000)
        );
    }

    #[test]
    fn a_fast_producer_consumer_or_shard_ends_it_within_two_windows() {
        let others: [fn(&mut Coalescing); 3] =
            [|it| it.note_received(30, INTERVAL), |it| it.note_sent(60), Coalescing::note_wake];
        for (index, other) in others.into_iter().enumerate() {
            assert!(wakeups(INTERVAL, 5_000, other) >= 4_250, "case {index}");
        }
    }
}
