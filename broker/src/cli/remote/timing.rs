//! The options of `millrace topic produce` that write the `millrace-*` headers.

use clap::Args;
use client::brokers::{Brokers, Position};
use queue_types::QueueHeaders;

use super::note;
use crate::config::delivery::{DELIVER_TO, QUEUE_HEADERS, reads_headers};
use crate::config::{Settings, millis};

#[derive(Debug, Args)]
pub(super) struct Timing {
    /// Deliver each record after this long, such as 500ms, 10m or 2d
    #[arg(long, value_name = "DURATION", value_parser = duration::<{ QueueHeaders::DELAY_MS_MAX }>)]
    delay: Option<u64>,
    /// Deliver each record at this time, such as 2026-01-31T12:00 (in UTC unless a zone such as +01:00 follows)
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "delay")]
    deliver_at: Option<u64>,
    /// Expire each record this long after it is due, for share groups and queues
    #[arg(long, value_name = "DURATION", value_parser = duration::<{ QueueHeaders::TTL_MS_MAX }>)]
    ttl: Option<u64>,
    /// Give each record a priority from 0 to 255 (the highest), for share groups and queues
    #[arg(long, value_name = "N")]
    priority: Option<u8>,
}

impl Timing {
    pub(super) fn headers(&self) -> Vec<(String, String)> {
        let all = [
            (QueueHeaders::DELAY, self.delay),
            (QueueHeaders::DELIVER_AT, self.deliver_at),
            (QueueHeaders::TTL, self.ttl),
            (QueueHeaders::PRIORITY, self.priority.map(u64::from)),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_string()))).collect()
    }

    pub(super) fn warn_if_ignored(&self, brokers: &mut Brokers<'_>, topic: &str) {
        if !self.headers().is_empty() && settings_of(brokers, topic).is_some_and(|it| !reads_headers(&it)) {
            note(format_args!(
                "warning: topic {topic} ignores delay, TTL and priority; set {QUEUE_HEADERS}=true for share groups, or {DELIVER_TO}=TOPIC for other consumers"
            ));
        }
    }
}

/// The settings of a topic, if the user may see them.
pub(super) fn settings_of(brokers: &mut Brokers<'_>, topic: &str) -> Option<Settings> {
    let entries = client::topics::visible_settings(&mut brokers.any, topic).ok()??;
    Some(entries.into_iter().filter_map(|it| Some((it.name, it.value?))).collect())
}

fn duration<const MAX_MS: u64>(text: &str) -> Result<u64, String> {
    let parsed = client::parse_duration(text)
        .ok_or("write a number with a unit, such as 500ms, 30s, 10m, 2h or 7d")?;
    let rounded_up = millis(parsed).saturating_add((parsed.subsec_nanos() % 1_000_000 > 0).into());
    if rounded_up <= MAX_MS {
        Ok(rounded_up)
    } else {
        Err(format!("the limit is {} days", MAX_MS / 86_400_000))
    }
}

fn time(text: &str) -> Result<u64, &'static str> {
    match text.parse() {
        // A position can also be an age, which has no hyphen.
        Ok(Position::Time(unix_ms @ 0..)) if text.contains('-') => Ok(unix_ms.cast_unsigned()),
        _ => Err("write a time such as 2026-01-31T12:00 (UTC) or 2026-01-31T12:00:00+01:00"),
    }
}
