//! The fields of an MQTT bridge, and how it maps topics.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use mqtt::topic;
use serde_json::{Value as Json, json};

use super::client::Dialect;
use super::{LOCAL, REMOTE};
use crate::fields::{Fields, LIST_MAX};
use crate::{End, Endpoint, Result};

/// For each end, the fields with its filters, its prefix, and the subscriptions that earlier definitions made there.
const FIELDS: [[&str; 3]; 2] =
    [["out", "local_prefix", "removed_out"], ["in", "remote_prefix", "removed_in"]];
const FILTER_BYTES_MAX: usize = 4096;

#[derive(Clone)]
pub(crate) struct Rules {
    pub(super) sides: [Side; 2],
    pub(super) client_id: Option<String>,
    /// `None` for the best that the remote broker accepts.
    pub(super) dialect: Option<Dialect>,
    /// The largest packet for the remote broker.
    pub(super) packet_bytes_max: Option<NonZeroUsize>,
}

/// What a bridge takes from one broker.
#[derive(Clone)]
pub(super) struct Side {
    /// With the prefix.
    pub(super) filters: Vec<String>,
    pub(super) prefix: String,
    pub(super) removed: Vec<String>,
}

impl Rules {
    pub(crate) fn read(fields: &mut Fields) -> Result<Self> {
        let rules = Self {
            sides: [Side::read(fields, LOCAL)?, Side::read(fields, REMOTE)?],
            client_id: fields.name("client_id")?,
            dialect: fields.parsed("protocol", "5, 3.1.1-bridge or 3.1.1")?,
            packet_bytes_max: fields.parsed("max_packet_size", "a positive number of bytes")?,
        };
        if rules.sides.iter().all(|side| side.filters.is_empty()) {
            return Err("a bridge needs a filter for in or for out".to_owned());
        }
        if rules.client_id.as_ref().is_some_and(|id| id.is_empty() || id.contains(char::is_control)) {
            return Err("client_id must not be empty or have a control character".to_owned());
        }
        let is_reserved =
            |filter: &str| format!("{}{filter}/", rules.sides[LOCAL].prefix).starts_with("$SYS/");
        if rules.sides[REMOTE].patterns().any(is_reserved) {
            return Err("$SYS is reserved for this cluster's statistics; set a local prefix".to_owned());
        }
        rules.dialect.map_or(Ok(()), |dialect| rules.check_echo(dialect)).map(|()| rules)
    }

    /// Fail if the remote broker would send the bridge its own messages.
    pub(super) fn check_echo(&self, dialect: Dialect) -> Result {
        let mut pairs = self.sides[LOCAL]
            .patterns()
            .flat_map(|out| self.sides[REMOTE].patterns().map(move |it| (out, it)));
        match pairs.find(|(out, inward)| dialect == Dialect::Plain && overlap(out, inward)) {
            Some((out, inward)) => Err(format!(
                "the filters {out} and {inward} overlap, so messages would loop without MQTT 5 or the bridge flag"
            )),
            None => Ok(()),
        }
    }

    /// The topic at the other end, if the bridge forwards this one.
    pub(super) fn map(&self, from: End, name: &str) -> Option<String> {
        let (source, prefix) = (&self.sides[from], &self.sides[1 - from].prefix);
        source.matching(name).next()?;
        // `a/#` also matches `a`.
        let mapped = name
            .strip_prefix(&*source.prefix)
            .map_or_else(|| prefix.trim_end_matches('/').to_owned(), |rest| [prefix, rest].concat());
        Some(mapped)
    }

    /// The local filters for the topics that come from the remote broker.
    pub(super) fn inward_filters(&self) -> Vec<String> {
        let mapped = self.sides[REMOTE].patterns().map(|it| [&self.sides[LOCAL].prefix, it].concat());
        mapped.filter(|it| topic::check_filter(it).is_ok() && !it.starts_with("$share/")).collect()
    }

    pub(crate) fn describe(&self, remote: &Endpoint) -> Json {
        let mut fields = json!({"remote": remote.shown});
        for (side, [filters, prefix, _]) in self.sides.iter().zip(FIELDS) {
            fields[filters] = side.patterns().collect();
            fields[prefix] = side.prefix.as_str().into();
        }
        fields
    }
}

impl Side {
    fn read(fields: &mut Fields, end: End) -> Result<Self> {
        let [filters_key, prefix_key, removed_key] = FIELDS[end];
        let prefix = fields.name(prefix_key)?.unwrap_or_default();
        if prefix.contains(['+', '#']) || prefix.contains(char::is_control) {
            return Err(format!("{prefix_key} must not have a wildcard or a control character"));
        }
        let filters = BTreeSet::from_iter(fields.list(filters_key)?.iter().map(|it| format!("{prefix}{it}")));
        let side =
            Self { filters: filters.into_iter().collect(), prefix, removed: fields.list(removed_key)? };
        for filter in side.filters.iter().chain(&side.removed) {
            topic::check_filter(filter)
                .map_err(|error| format!("{filters_key} {filter:.80}: {}", error.text))?;
            if filter.starts_with("$share/")
                || filter.len() > FILTER_BYTES_MAX
                || filter.contains(char::is_control)
            {
                return Err(format!(
                    "{filters_key}: a filter must not be shared, or have a control character or over {FILTER_BYTES_MAX} bytes"
                ));
            }
        }
        Ok(side)
    }

    /// The filters that match a topic.
    pub(super) fn matching(&self, name: &str) -> impl Iterator<Item = &String> {
        self.filters.iter().filter(|filter| topic::matches(filter, name.as_bytes()))
    }

    /// The filters without the prefix.
    fn patterns(&self) -> impl Iterator<Item = &str> {
        self.filters.iter().map(|filter| &filter[self.prefix.len()..])
    }
}

/// Record the subscriptions of the `old` definition that the new one lacks. They stay in the sessions until the bridge removes them.
pub(crate) fn note_removed_filters(value: &mut Json, old: &Json) {
    let (Ok(new), Ok(mut old)) = (read_sides(value), read_sides(old)) else { return };
    let [new_marker, old_marker] = [&new, &old].map(marker);
    old[LOCAL].filters.push(old_marker);
    for (end, (new, old)) in new.into_iter().zip(old).enumerate() {
        let removed: Vec<_> = old
            .filters
            .into_iter()
            .chain(old.removed)
            .filter(|it| !new.filters.contains(it) && *it != new_marker)
            .take(LIST_MAX)
            .collect();
        if !removed.is_empty() || !new.removed.is_empty() {
            value[FIELDS[end][2]] = removed.into();
        }
    }
}

fn read_sides(value: &Json) -> Result<[Side; 2]> {
    let fields = &mut Fields::of(value)?;
    Ok([Side::read(fields, LOCAL)?, Side::read(fields, REMOTE)?])
}

/// The filter that the local session has once the retained messages have been copied with these filters and prefixes.
pub(super) fn marker(sides: &[Side; 2]) -> String {
    let mapping = sides.each_ref().map(|side| format!("{}\t{}", side.prefix, side.filters.join("\t")));
    format!("$millrace/copied/{:016x}", queue_types::publisher_id(&mapping.join("\n")))
}

/// Whether some topic matches both filters.
fn overlap(one: &str, other: &str) -> bool {
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(one), Some(other)) if one == other || one == "+" || other == "+" => {}
            _ => return false,
        }
    }
}
