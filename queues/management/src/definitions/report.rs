//! What an import has done with each object.

use serde::Serialize;

use crate::{Error, Result};

/// Further skipped or failed objects are only counted.
const NOTES_MAX: usize = 1000;

#[derive(Clone, Default, Serialize)]
pub(super) struct Note {
    pub(super) kind: &'static str,
    pub(super) vhost: Option<String>,
    pub(super) name: String,
    pub(super) reason: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) commands: Vec<String>,
}

#[derive(Default, Serialize)]
pub(super) struct Report {
    changed: usize,
    unchanged: usize,
    pub(super) skipped_count: usize,
    pub(super) failed_count: usize,
    pub(super) skipped: Vec<Note>,
    pub(super) failed: Vec<Note>,
    /// What was added to policies and parameters, or changed in them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    adapted: Vec<Note>,
}

impl Report {
    pub(super) fn skip(&mut self, note: Note) {
        self.skipped_count += 1;
        self.skipped.extend((self.skipped_count <= NOTES_MAX).then_some(note));
    }

    pub(super) fn count(&mut self, has_changed: bool) {
        self.changed += usize::from(has_changed);
        self.unchanged += usize::from(!has_changed);
    }

    pub(super) fn append(&mut self, other: Self) {
        self.changed += other.changed;
        self.unchanged += other.unchanged;
        self.skipped_count += other.skipped_count;
        self.skipped.extend(other.skipped);
        self.skipped.truncate(NOTES_MAX);
    }

    pub(super) fn adapt(&mut self, note: Note) {
        if self.adapted.len() < NOTES_MAX {
            self.adapted.push(note);
        }
    }

    pub(super) fn fail(&mut self, note: Note) {
        self.failed_count += 1;
        self.failed.extend((self.failed_count <= NOTES_MAX).then_some(note));
    }

    /// Record the outcome for an object whose refusal does not fail the import.
    pub(super) fn record_optional(&mut self, note: Note, outcome: Result<bool>) -> Result<()> {
        match outcome {
            Ok(has_changed) => self.count(has_changed),
            Err(error) if error.status.is_server_error() => return Err(error),
            Err(Error { reason, .. }) => self.skip(Note { reason, ..note }),
        }
        Ok(())
    }

    /// A `note` that has a reason says how an object that already exists differs from the file.
    pub(super) fn record(&mut self, note: Note, outcome: Result<bool>) -> Result<()> {
        match outcome {
            Ok(true) => self.changed += 1,
            Ok(false) if note.reason.is_empty() => self.unchanged += 1,
            Ok(false) => self.skip(note),
            Err(error) if error.status.is_server_error() => return Err(error),
            // As in RabbitMQ, an existing object stays as it is and does not fail the import.
            Err(Error { reason, .. }) if reason.starts_with("inequivalent arg") => {
                self.skip(Note { reason, ..note })
            }
            Err(Error { reason, .. }) => self.fail(Note { reason, ..note }),
        }
        Ok(())
    }
}
