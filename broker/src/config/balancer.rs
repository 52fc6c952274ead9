//! The balancer's settings as typed values.

use balancer::{MODE_SETTING, Mode, Settings};

use super::read::Reader;

pub(super) fn read(reader: &Reader<'_>) -> Settings {
    let mode = reader.optional_text(MODE_SETTING).unwrap_or_default();
    let is_named = |it: &Mode| it.name().eq_ignore_ascii_case(mode.trim());
    Settings {
        mode: [Mode::Off, Mode::Auto].into_iter().find(is_named).unwrap_or(Mode::Suggest),
        window_ms: reader.u64("millrace.balancer.window.ms"),
        threshold_percent: reader.u32("millrace.balancer.threshold.percent"),
        min_traffic_bytes_per_s: reader.u64("millrace.balancer.min.traffic.bytes.per.second"),
        min_disk_bytes: reader.u64("millrace.balancer.min.disk.bytes"),
        disk_max_percent: reader.u32("millrace.balancer.disk.max.percent"),
        cooldown_ms: reader.u64("millrace.balancer.cooldown.ms"),
        pace_ms: reader.u64("millrace.balancer.pace.ms"),
        moves_max: reader.usize("millrace.balancer.moves.max"),
        throttle_min_bytes_per_s: reader.u64("millrace.balancer.throttle.min.bytes.per.second"),
        throttle_max_bytes_per_s: reader.u64("millrace.balancer.throttle.max.bytes.per.second"),
        replace_after_ms: reader.optional_u64("millrace.balancer.replace.after.ms"),
        replace_max_percent: reader.usize("millrace.balancer.replace.max.percent"),
        excluded_topics: reader.list("millrace.balancer.excluded.topics").into_iter().collect(),
        elects_preferred: reader.boolean("auto.leader.rebalance.enable"),
    }
}
