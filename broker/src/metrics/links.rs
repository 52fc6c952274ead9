//! The metrics of links, which only the active controller has.

use super::exposition::Exposition;
use super::exposition::Kind::Gauge;

/// One link in figures.
#[derive(Debug, Clone, Default)]
pub(crate) struct LinkStats {
    pub(crate) name: String,
    pub(crate) mirrors: f64,
    pub(crate) stopped: f64,
    pub(crate) lag_records: f64,
    pub(crate) lag_seconds: f64,
    pub(crate) late_records: f64,
}

type Family = (&'static str, &'static str, fn(&LinkStats) -> f64);

#[rustfmt::skip]
const FAMILIES: [Family; 5] = [
    ("millrace_link_mirrors", "Topics that are mirrors of a link.", |it| it.mirrors),
    ("millrace_link_stopped_mirrors", "Mirrors that no longer match their source.", |it| it.stopped),
    ("millrace_link_lag_records", "Records that the source is known to have beyond the mirrors.", |it| it.lag_records),
    ("millrace_link_lag_seconds", "How far the slowest mirror is behind. It grows while the source cannot be reached.", |it| it.lag_seconds),
    ("millrace_link_late_records", "Records that the source has beyond the promotion offsets.", |it| it.late_records),
];

pub(super) fn render(links: &[LinkStats]) -> String {
    let mut page = Exposition::default();
    for (name, help, value) in FAMILIES.into_iter().filter(|_| !links.is_empty()) {
        page.family(name, Gauge, help);
        links.iter().for_each(|link| page.sample(name, &[("link", &link.name)], value(link)));
    }
    page.finish()
}
