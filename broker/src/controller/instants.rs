//! The metadata as of an instant, for a recovery point. No change waits for it.

use std::cell::RefCell;
use std::sync::Arc;

use model::Offset;
use runtime::{Clock, Effects, Monotonic};

use super::Controller;
use crate::metadata::MetadataImage;

/// An instant, and the metadata before the first proposal that has followed it.
pub(super) type Watched = RefCell<Option<(Monotonic, Option<(Arc<MetadataImage>, Offset)>)>>;

impl<E: Effects> Controller<E> {
    /// The term in which this node is the active controller.
    pub(crate) fn term(&self) -> Option<u64> {
        self.leads_in.get()
    }

    /// The image with all changes that were proposed before a future instant, and the end of the log then. It is committed once a later
    /// change of the same term is. `None` if the instant has passed.
    pub(crate) async fn image_at(&self, instant: Monotonic) -> Option<(Arc<MetadataImage>, Offset)> {
        let clock = self.effects.clock();
        if clock.now() >= instant {
            return None;
        }
        self.watched.replace(Some((instant, None)));
        while clock.now() < instant {
            clock.sleep_until(instant).await;
        }
        let newest = Arc::clone(self.in_flight.borrow().newest());
        self.note_proposal(&newest);
        self.watched.take()?.1
    }

    /// Call this just before a change to `image` is proposed.
    pub(super) fn note_proposal(&self, image: &Arc<MetadataImage>) {
        if let Some((instant, found @ None)) = &mut *self.watched.borrow_mut()
            && self.effects.clock().now() >= *instant
        {
            *found = Some((Arc::clone(image), image.lasting_offset(self.log.progress().log_end)));
        }
    }
}
