//! The settings of one group: its own, or else the broker's.

use std::collections::BTreeSet;
use std::time::Duration;

use super::definition::Scope;
use super::{BrokerConfig, ConfigError, ConfigErrorKind, Definitions, Settings, read, value};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const STANDBYS: &str = "streams.num.standby.replicas";
const TAGS: &str = "streams.rack.aware.assignment.tags";

/// Kafka Streams allows a client 5 tags.
const TAGS_MAX: usize = 16;
const TAG_BYTES_MAX: usize = 1_024;

/// What counts for one group.
#[derive(Debug)]
pub struct GroupSettings<'a> {
    /// What it inherits.
    pub broker: &'a BrokerConfig,
    /// What was set for it.
    pub own: Settings,
}

/// `share.auto.offset.reset`: where a share group begins in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    /// At its start.
    Earliest,
    /// At its end.
    Latest,
    /// At the first record that is not older than this.
    ByDuration(Duration),
}

impl GroupSettings<'_> {
    /// The value of a setting that is a number.
    ///
    /// # Panics
    /// If groups have no such number.
    #[must_use]
    pub fn number(&self, key: &str) -> u32 {
        let definition = Definitions::find(Scope::Group, key).expect("a key of the table");
        let default = definition.default.filter(|_| definition.synonyms.is_empty());
        let number = match self
            .own
            .get(key)
            .map(String::as_str)
            .or(default)
            .map(|text| value::parse(definition, text))
        {
            Some(Ok(value::Value::Integer(own))) => own,
            // A stored value that this release cannot parse has nothing to inherit if the broker lacks the setting.
            _ => self.broker.layers.effective(definition).map_or(0, |found| read::integer(&found)),
        };
        u32::try_from(number).expect("the table declares it as INT of at least 0")
    }

    /// Whether the group has set a key to this word.
    #[must_use]
    pub fn is(&self, key: &str, word: &str) -> bool {
        self.own.get(key).is_some_and(|own| own.trim().eq_ignore_ascii_case(word))
    }

    /// `share.auto.offset.reset`; `None` if it cannot be understood.
    #[must_use]
    pub fn offset_reset(&self) -> Option<OffsetReset> {
        match self.own.get("share.auto.offset.reset").map_or("latest", |text| text.trim()) {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            other => {
                let iso_8601 = other.strip_prefix("by_duration:")?.to_lowercase();
                let duration = iso_8601.strip_prefix('p')?;
                let (days, time) = duration.split_once('t').unwrap_or((duration, ""));
                // Months and years have no fixed length.
                let parsed = client::parse_duration(&format!("{days}{time}"));
                parsed.filter(|_| !days.contains(['m', 'y'])).map(OffsetReset::ByDuration)
            }
        }
    }

    /// `errors.deadletterqueue.topic.name`, unless it is blank.
    pub(crate) fn dead_letter_topic(&self) -> Option<&str> {
        self.own.get(DEAD_LETTER_TOPIC).map(|name| name.trim()).filter(|name| !name.is_empty())
    }

    /// The first and the longest delay before a record is delivered again.
    pub(crate) fn retry_backoff_ms(&self) -> (u64, u64) {
        match self.number("millrace.share.retry.backoff.ms") {
            0 => (0, 0),
            first => (first.into(), self.number("millrace.share.retry.backoff.max.ms").max(first).into()),
        }
    }

    /// The settings of a streams group.
    pub(crate) fn streams(&self) -> streams::Settings {
        let broker = read::Reader { layers: &self.broker.layers };
        let inherited = || broker.list("group.streams.rack.aware.assignment.tags");
        let mut tags = self.own.get(TAGS).map_or_else(inherited, |own| value::list(own));
        // Earlier releases stored these settings without checking them.
        tags.retain(|tag| tag.len() <= TAG_BYTES_MAX);
        tags.truncate(TAGS_MAX);
        streams::Settings {
            heartbeat_interval_ms: self.number("streams.heartbeat.interval.ms"),
            session_timeout_ms: self.number("streams.session.timeout.ms"),
            assignment_interval_ms: self.number("streams.assignment.interval.ms"),
            initial_delay_ms: self.number("streams.initial.rebalance.delay.ms"),
            standbys: self.number(STANDBYS).min(self.standbys_max()) as usize,
            tags,
            members_max: broker.usize("group.streams.max.size"),
            keeps_descriptions: self.broker.keeps_topology_descriptions(),
        }
    }

    fn standbys_max(&self) -> u32 {
        read::Reader { layers: &self.broker.layers }.u32("group.streams.max.standby.replicas")
    }

    fn check_streams(&self) -> Result<(), String> {
        let max = self.standbys_max();
        if self.own.contains_key(STANDBYS) && self.number(STANDBYS) > max {
            return Err(format!("{STANDBYS} must be at most {max} (group.streams.max.standby.replicas)"));
        }
        let tags = self.own.get(TAGS).map(|own| value::list(own)).unwrap_or_default();
        let usable: BTreeSet<_> =
            tags.iter().filter(|tag| (1..=TAG_BYTES_MAX).contains(&tag.len())).collect();
        if usable.len().min(TAGS_MAX) < tags.len() {
            return Err(format!(
                "{TAGS} must have at most {TAGS_MAX} different keys, each of 1 to {TAG_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }

    /// Check the group's own settings against the broker's bounds, and against each other.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let refuse = |message| Err(ConfigError::new(ConfigErrorKind::InvalidValue, message));
        for key in self.own.keys() {
            let bound = |which| {
                let name = format!("group.{}", key.replacen('.', which, 1));
                Some((
                    read::integer(&self.broker.layers.effective(Definitions::find(Scope::Broker, &name)?)?),
                    name,
                ))
            };
            if let Some(((min, min_name), (max, max_name))) = bound(".min.").zip(bound(".max."))
                && Definitions::find(Scope::Group, key).is_some()
                && !(min..=max).contains(&self.number(key).into())
            {
                return refuse(format!("{key} must be from {min} ({min_name}) to {max} ({max_name})"));
            }
        }
        if self.dead_letter_topic().is_some_and(|name| name.starts_with("__")) {
            return refuse(format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"));
        }
        for kind in ["consumer", "share", "streams"] {
            let (session, heartbeat) =
                (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
            if self.number(&session) <= self.number(&heartbeat) {
                return refuse(format!("{session} must be greater than {heartbeat}"));
            }
        }
        self.check_streams().or_else(refuse)?;
        match self.offset_reset() {
            Some(_) => Ok(()),
            None => refuse(
                "share.auto.offset.reset must be earliest, latest or by_duration:PnDTnHnMn.nS".to_owned(),
            ),
        }
    }
}

impl BrokerConfig {
    pub(crate) fn keeps_topology_descriptions(&self) -> bool {
        let reader = read::Reader { layers: &self.layers };
        reader
            .optional_text("group.streams.topology.description.plugin.class")
            .is_some_and(|it| !it.is_empty())
    }

    pub(crate) fn share_stores_enable(&self) -> bool {
        read::Reader { layers: &self.layers }.boolean("millrace.share.stores.enable")
    }

    pub(crate) fn creates_dead_letter_topics(&self) -> bool {
        read::Reader { layers: &self.layers }.boolean("errors.deadletterqueue.auto.create.topics.enable")
    }

    pub(crate) fn dead_letter_prefix(&self) -> String {
        let reader = read::Reader { layers: &self.layers };
        reader.optional_text("errors.deadletterqueue.topic.name.prefix").unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_settings_count_within_the_bounds_of_the_broker() {
        let broker = &BrokerConfig::default();
        let with =
            |key: &str, value: &str| GroupSettings { broker, own: [(key.into(), value.into())].into() };
        let (limit, reset) = ("share.delivery.count.limit", "share.auto.offset.reset");
        assert_eq!([with(limit, "7").number(limit), with(reset, "latest").number(limit)], [7, 5]);
        assert_eq!([with(limit, "10").check().is_ok(), with(limit, "11").check().is_ok()], [true, false]);
        assert_eq!(
            with(reset, "by_duration:P1DT2M").offset_reset(),
            Some(OffsetReset::ByDuration(Duration::from_secs(86_520)))
        );
        let backoff = |first| with("millrace.share.retry.backoff.ms", first).retry_backoff_ms();
        assert_eq!(["5", "70000", "x"].map(backoff), [(5, 60_000), (70_000, 70_000), (0, 0)]);
        assert_eq!(with(limit, "7").retry_backoff_ms(), (0, 0));
        let overflow = "by_duration:PT18446744073709551615.5S0.5S";
        for refused in ["none", "by_duration:P1M", "by_duration:1h", "by_duration:P", overflow] {
            assert!(with(reset, refused).check().is_err(), "{refused}");
        }
    }
}
