//! Searches the audit log of one node.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use ::security::{AuditLog, AuditPosition};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{Error, Result};

pub(super) const EVENTS_MAX: usize = 500;
/// A node returns no further event once its matches have this size.
const BYTES_MAX: usize = 256 << 10;
/// All other events are changes.
const NO_CHANGES: [&str; 3] = ["login", "login_failed", "denied"];

/// A file's inode and an offset in it.
pub(super) type Place = (u64, u64);
pub(super) type Event = Map<String, Value>;

/// Which events are wanted.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditSearch {
    pub(super) principal: Option<String>,
    /// Event names, or `changes`. Empty for all.
    pub(super) events: Vec<String>,
    /// In lower case.
    pub(super) text: String,
    pub(super) limit: usize,
    /// Where each node continues. A node that is not named starts at its end.
    pub(super) before: Vec<(i32, Place)>,
}

/// What a node has found.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AuditMatches {
    /// Newest first, each with the place after it.
    pub(super) events: VecDeque<(Place, Event)>,
    /// Where the search stopped.
    pub(super) next: Place,
    /// The time of the oldest line that was read.
    pub(super) horizon: Option<String>,
}

impl AuditSearch {
    /// Search the log of this node. It blocks.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn run(&self, node: i32, log: &AuditLog) -> Result<AuditMatches> {
        let before = self
            .before
            .iter()
            .find(|it| it.0 == node)
            .map(|&(_, (file, offset))| AuditPosition { file, offset });
        let (mut found, mut bytes) = (AuditMatches::default(), 0);
        let stop = log.read_back(before, |at, line| {
            let Ok(event) = serde_json::from_str::<Event>(line) else { return ControlFlow::Continue(()) };
            found.horizon = text(&event, "time").map(str::to_owned);
            if self.matches(&event) {
                bytes += line.len();
                found.events.push_back(((at.file, at.offset), event));
            }
            let is_full = found.events.len() >= self.limit.min(EVENTS_MAX) || bytes >= BYTES_MAX;
            if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let stop = stop.map_err(|error| Error::unavailable(format!("cannot read the audit log: {error}")))?;
        Ok(AuditMatches { next: (stop.file, stop.offset), ..found })
    }

    fn matches(&self, event: &Event) -> bool {
        let name = text(event, "event").unwrap_or_default();
        let is_wanted =
            |wanted: &String| wanted == name || (wanted == "changes" && !NO_CHANGES.contains(&name));
        (self.events.is_empty() || self.events.iter().any(is_wanted))
            && self.principal.as_deref().is_none_or(|it| text(event, "principal") == Some(it))
            && (self.text.is_empty() || event.values().any(|it| contains(it, &self.text)))
    }
}

pub(super) fn text<'a>(event: &'a Event, field: &str) -> Option<&'a str> {
    event.get(field)?.as_str()
}

fn contains(value: &Value, text: &str) -> bool {
    match value {
        Value::String(it) => it.to_lowercase().contains(text),
        Value::Array(all) => all.iter().any(|it| contains(it, text)),
        Value::Object(all) => all.values().any(|it| contains(it, text)),
        other => other.to_string().contains(text),
    }
}
