//! The values in effect at a start and where each comes from, for `millrace check`.

use super::broker_config::BrokerConfig;
use super::definition::Effect;
use super::definitions::Definitions;
use super::layers::ConfigSource;
use super::sources::StaticSettings;

/// Stands in place of a secret.
pub(super) const HIDDEN: &str = "[hidden]";

/// A setting as it counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// The key.
    pub name: &'static str,
    /// Its value; empty where it has none.
    pub value: String,
    /// Where it comes from.
    pub origin: String,
    /// Whether somebody set it, or the machine decided it.
    pub is_default: bool,
}

/// All broker settings that do something, by name; `places` knows where they were set.
#[must_use]
pub fn effective_settings(config: &BrokerConfig, places: &StaticSettings) -> Vec<EffectiveSetting> {
    let queue_listeners = config.queue_listeners();
    let mut settings: Vec<EffectiveSetting> = Definitions::broker()
        .filter(|row| row.effect == Effect::Active)
        .map(|row| {
            let found = config.layers.effective(row);
            let computed =
                config.layers.computed.contains_key(row.name) && !config.layers.fixed.contains_key(row.name);
            let origin = match &found {
                _ if computed => "computed from the available memory".to_owned(),
                Some(found) if found.source == ConfigSource::Default => "default".to_owned(),
                Some(found) => {
                    let old_name = || places.place("broker.id").filter(|_| found.name == "node.id");
                    let place = places.place(found.name).or_else(old_name).unwrap_or("set at startup");
                    if found.name == row.name {
                        place.to_owned()
                    } else {
                        format!("{} ({place})", found.name)
                    }
                }
                None => "default".to_owned(),
            };
            let is_default = origin == "default";
            // The default of such a listener depends on other settings, so the table has none.
            let listener = queue_listeners.iter().find(|it| it.is_optional && it.kind.key == row.name);
            let value = match (listener, &found) {
                (Some(default), _) => default.listener.address(),
                (None, Some(_)) if row.sensitive => HIDDEN.to_owned(),
                (None, Some(found)) if found.factor != 1 => super::read::integer(found).to_string(),
                (None, Some(found)) => found.text.trim().to_owned(),
                (None, None) => String::new(),
            };
            EffectiveSetting { name: row.name, value, origin, is_default }
        })
        .collect();
    settings.sort_by_key(|setting| setting.name);
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_listener_for_queues_is_shown_only_if_it_opens() {
        for (assignment, expected) in [
            ("node.id=1", "127.0.0.1:1883"),
            ("listeners=PLAINTEXT://:1", ""),
            ("millrace.mqtt.listen=:2", ":2"),
        ] {
            let mut places = StaticSettings::default();
            places.add_assignment(assignment);
            let settings = effective_settings(&places.clone().build().unwrap(), &places);
            assert_eq!(settings.iter().find(|it| it.name == "millrace.mqtt.listen").unwrap().value, expected);
        }
    }
}
