//! This node's dynamic settings at the end of its metadata log, as it was at the start.
//!
//! A member of a cluster starts with the image of its last snapshot. Its TLS stores must not go back to that time: it would trust retired
//! certificates again, and might be unable to reach the quorum.

use model::NodeId;
use replication::quorum::{Entry, Payload};

use super::in_flight::Place;
use super::metadata_log::place_behind;
use crate::config::Settings;
use crate::metadata::{MetadataImage, settings_in};

pub(super) struct LoggedSettings {
    settings: Settings,
    /// The last batch that changes them. Only its term and its end are meaningful.
    changed_at: Place,
}

impl LoggedSettings {
    /// `entries` follow the `image`, which ends at `place`.
    pub(super) fn read(node: NodeId, image: &MetadataImage, place: Place, entries: &[Entry]) -> Self {
        let (mut settings, mut changed_at) = (image.broker_configs(Some(node)), place);
        for entry in entries {
            let Payload::Records(bytes) = &entry.payload else { continue };
            for batch in model::batches(bytes).flatten() {
                for (key, value) in settings_in(&batch, node) {
                    settings.remove(&key);
                    settings.extend(value.map(|value| (key, value)));
                    changed_at = place_behind(place, &batch);
                }
            }
        }
        Self { settings, changed_at }
    }

    /// `None` once the quorum has committed their last change, or replaced it in a later term.
    pub(super) fn ahead_of(&self, committed: Place) -> Option<&Settings> {
        ((committed.term, committed.end) < (self.changed_at.term, self.changed_at.end))
            .then_some(&self.settings)
    }
}
