//! Finds out whether a broker without MQTT 5 closes the connection because of a message's size.
//!
//! A close may also stem from ACLs, a full disk or the network, and the message must then be kept. So the bridge sends a short
//! UNSUBSCRIBE, and then one as large as the message. Neither has an effect. If the broker answers only the first, the size is the cause.
//!
//! | Step | Ends with | Next |
//! |---|---|---|
//! | `Idle` | a close while one large message is in flight | `Due` |
//! | `Due` | a new connection | `Short` |
//! | `Short` | the response | `Long` |
//! | `Long` | a prompt close | `Idle`, with one more failed round |
//!
//! Any other close or response leads to `Idle`, and resets the count of rounds.

use super::client::Client;

/// A smaller packet is never taken to be too large.
const PACKET_BYTES_MIN: usize = 1024;
/// The message and the long request must fail in turn this often.
const ROUNDS: u8 = 2;
/// A later close may be a timeout on a slow network.
const CLOSE_MS_MAX: u64 = 5_000;
const FILTER: &str = "millrace-size-probe";
const FILTER_BYTES_MAX: usize = 32 << 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Idle,
    Due,
    Short,
    /// With the time of the request.
    Long(u64),
}

/// The message that was alone in flight when the connection ended.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Suspect {
    /// Its place in the window.
    pub(super) sequence: u64,
    /// The size of its packet, without the fixed header.
    pub(super) bytes: usize,
}

#[derive(Default)]
pub(super) struct SizeProbe {
    step: Step,
    suspect: Suspect,
    failed_rounds: u8,
}

impl SizeProbe {
    /// Send the short request if it is due, and return whether messages may be published.
    pub(super) fn advance(&mut self, client: &mut Client) -> bool {
        if self.step == Step::Due && client.is_connected() {
            client.unsubscribe(vec![FILTER]);
            self.step = Step::Short;
        }
        self.step == Step::Idle
    }

    pub(super) fn on_response(&mut self, now_ms: u64, client: &mut Client) {
        if self.step != Step::Short {
            *self = Self::default();
            return;
        }
        // The packet id and the length of each filter take two bytes.
        let bytes = self.suspect.bytes - 2;
        let (count, padded) = (bytes.div_ceil(FILTER_BYTES_MAX), format!("{FILTER:-<FILTER_BYTES_MAX$}"));
        client.unsubscribe((0..count).map(|at| &padded[..(bytes + at) / count - 2]).collect());
        self.step = Step::Long(now_ms);
    }

    /// The connection has failed. Returns the message to drop, if its size is the cause.
    pub(super) fn on_close(&mut self, now_ms: u64, suspect: Option<Suspect>) -> Option<Suspect> {
        match (self.step, suspect.filter(|it| it.bytes >= PACKET_BYTES_MIN)) {
            (Step::Idle, Some(suspect)) if suspect == self.suspect => self.step = Step::Due,
            (Step::Idle, Some(suspect)) => *self = Self { step: Step::Due, suspect, failed_rounds: 0 },
            (Step::Long(sent_ms), _) if now_ms <= sent_ms + CLOSE_MS_MAX => {
                (self.step, self.failed_rounds) = (Step::Idle, self.failed_rounds + 1);
            }
            _ => *self = Self::default(),
        }
        (self.failed_rounds == ROUNDS).then(|| std::mem::take(self).suspect)
    }
}
