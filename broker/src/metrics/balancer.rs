//! The balancer's metrics, which only the active controller of a cluster has.

use balancer::{State, Status};

use super::exposition::Exposition;
use super::exposition::Kind::{Counter, Gauge};

pub(super) fn render(status: &Status) -> String {
    let throttle: f64 =
        status.brokers.iter().filter_map(|it| it.throttle_bytes_per_s).fold(0.0, |sum, it| sum + it as f64);
    let gone = status.brokers.iter().filter(|it| it.state == "gone").count();
    #[rustfmt::skip]
    let families = [
        ("imbalance_ratio", Gauge, "How far the busiest broker's traffic is above the mean, as a share of the mean.", status.imbalance_percent / 100.0),
        ("waiting", Gauge, "1 if the balancer is paused, or has found a problem that no move solves.", f64::from(status.state == State::Waiting)),
        ("gone_brokers", Gauge, "Brokers that have been down for longer than millrace.balancer.replace.after.ms.", gone as f64),
        ("planned_moves", Gauge, "Planned moves that have not started.", status.planned_moves as f64),
        ("planned_bytes", Gauge, "Bytes that the planned moves will copy.", status.planned_bytes as f64),
        ("running_moves", Gauge, "The balancer's moves in progress.", status.running_moves as f64),
        ("throttle_bytes_per_second", Gauge, "The sum of the rates at which brokers may copy for the balancer.", throttle),
        ("completed_moves_total", Counter, "Moves that the balancer has completed.", status.completed_moves as f64),
        ("cancelled_moves_total", Counter, "Moves of the balancer that were cancelled or overridden.", status.cancelled_moves as f64),
    ];
    let mut page = Exposition::default();
    for (name, kind, help, value) in families {
        let name = format!("millrace_balancer_{name}");
        page.family(&name, kind, help);
        page.sample(&name, &[], value);
    }
    page.finish()
}
