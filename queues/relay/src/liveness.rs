//! The heartbeats of a connection, and the time limit on its requests.

use crate::Result;

/// How long a broker may take over a request. For the first, this includes the lookup, TCP and TLS.
const REQUEST_TIMEOUT_MS: u64 = 20_000;

pub(crate) struct Liveness {
    /// The negotiated heartbeat timeout or keep alive.
    pub(crate) period_s: u16,
    heard_ms: u64,
    beat_ms: u64,
    asked_ms: Option<u64>,
}

impl Liveness {
    pub(crate) const fn new(now_ms: u64, period_s: u16) -> Self {
        Self { period_s, heard_ms: now_ms, beat_ms: now_ms, asked_ms: Some(now_ms) }
    }

    pub(crate) const fn heard(&mut self, now_ms: u64) {
        self.heard_ms = now_ms;
    }

    /// Return whether a heartbeat is due. Time in which the relay does not read is not held against the broker.
    pub(crate) fn check(&mut self, now_ms: u64, is_reading: bool, awaits_response: bool) -> Result<bool> {
        self.asked_ms = (awaits_response && is_reading).then(|| self.asked_ms.unwrap_or(now_ms));
        if !is_reading {
            self.heard(now_ms);
        }
        let period_ms = 1000 * u64::from(self.period_s);
        if self.asked_ms.is_some_and(|asked| now_ms >= asked + REQUEST_TIMEOUT_MS) {
            return Err(format!("the broker has not responded within {} s", REQUEST_TIMEOUT_MS / 1000));
        }
        if !awaits_response && now_ms > self.heard_ms + 2 * period_ms {
            return Err(format!("the broker has sent nothing for {} s", 2 * period_ms / 1000));
        }
        let is_due = now_ms >= self.beat_ms + period_ms / 3;
        if is_due {
            self.beat_ms = now_ms;
        }
        Ok(is_due)
    }
}
