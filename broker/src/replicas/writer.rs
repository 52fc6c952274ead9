//! Who may write to a partition: clients, or the link that mirrors it.

use runtime::Effects;

use super::Partition;
use crate::metadata::TopicImage;
use crate::metadata::mirrors::MirrorState;
use crate::mutant::links::{Mutant, planted};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Clients,
    Link,
    /// A mirror that is being adopted or sealed, or has stopped.
    Nobody,
}

impl<E: Effects> Partition<E> {
    /// Take over what the metadata says about the topic's link.
    pub(super) fn apply_mirror(&self, topic: &TopicImage) {
        self.writer.set(match topic.mirror() {
            None => Writer::Clients,
            Some(mirror) if mirror.copies() => Writer::Link,
            Some(_) => Writer::Nobody,
        });
        if planted(Mutant::KeepsSourceProducers)
            || (planted(Mutant::FollowerKeepsSourceProducers) && !self.leads())
        {
            return;
        }
        if let Some(offset) = topic.promotion_offset(self.name.partition) {
            self.log.promote_at(offset);
        }
    }

    pub(crate) fn takes_clients(&self) -> bool {
        self.writer.get() == Writer::Clients && !self.log.is_promotion_pending()
    }
}

/// Whether clients that cannot write to this topic should try again.
pub(crate) fn is_writable_soon(topic: &TopicImage) -> bool {
    topic
        .mirror()
        .is_none_or(|it| matches!(it.state, MirrorState::Promoting(_) | MirrorState::Sealing { .. }))
}
