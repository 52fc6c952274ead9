//! The metrics of the shovels and MQTT bridges that this broker runs.

use std::collections::BTreeMap;

use relay::{State, Status};

use super::QueueMetrics;
use super::exposition::Exposition;
use super::exposition::Kind::{self, Counter, Gauge};

type Family = (&'static str, Kind, &'static str, fn(&Status) -> u64);

#[rustfmt::skip]
const FAMILIES: [Family; 5] = [
    ("millrace_relay_up", Gauge, "Whether a shovel or an MQTT bridge is connected and has no error. Paused ones are left out.", |it| (it.state == State::Running && it.reason.is_none()).into()),
    ("millrace_relay_sent_total", Counter, "Messages that a shovel has moved, or that a bridge has sent to its remote broker.", |it| it.counts.sent),
    ("millrace_relay_received_total", Counter, "Messages that a bridge has taken from its remote broker.", |it| it.counts.received),
    ("millrace_relay_pending_messages", Gauge, "Messages that a shovel or a bridge holds until its target confirms them.", |it| it.counts.pending),
    ("millrace_relay_dropped_total", Counter, "Messages that a shovel or a bridge has given up.", |it| it.counts.dropped),
];

pub(super) fn render(out: &mut Exposition, shards: &[QueueMetrics]) {
    // A relay that moves can be on two shards' lists for a moment.
    let relays: BTreeMap<_, _> = shards
        .iter()
        .flat_map(|it| &*it.relays)
        .filter(|it| it.1.state != State::Paused)
        .map(|it| (&it.0, &it.1))
        .collect();
    for (family, metric, help, value) in FAMILIES.into_iter().filter(|_| !relays.is_empty()) {
        out.family(family, metric, help);
        for ((kind, vhost, name), status) in &relays {
            out.sample(
                family,
                &[("kind", &kind.component()), ("vhost", vhost), ("name", name)],
                value(status),
            );
        }
    }
}
