//! What the group coordinator is told of removed topics and ended transactions.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use model::{EndMarker, Ticket, Uuid};

use crate::config::BrokerConfig;
use crate::metadata::MetadataImage;

/// Something that the coordinator has to know and that nobody asks it for.
#[derive(Debug, Clone)]
pub enum GroupNotice {
    /// The metadata has changed.
    Metadata {
        /// As it is now.
        image: Arc<MetadataImage>,
        /// The broker's settings by it.
        broker: Arc<BrokerConfig>,
        /// Topics or partitions have come or gone.
        has_other_partitions: bool,
    },
    /// Topics are gone; offsets committed in them are forgotten, but not those in new ones of their names. All coordinators share
    /// what they are told.
    TopicsDeleted(Rc<DeletedTopics>),
    /// Topics that may have gone while nobody could take note of it: before a kill, or during a load.
    RemovedBefore(RemovalCheck),
    /// A marker was appended to the coordinator's log; it may not be committed yet. It ends what was written with earlier tickets; without one, everything.
    Marked(EndMarker, Option<Ticket>),
}

/// Deleted topics by name, with the ids of those that had it.
pub type DeletedTopics = BTreeMap<Arc<str>, Vec<Uuid>>;

/// Tells by name and id whether a topic was removed. The id is zero where a record does not tell.
#[derive(Clone)]
pub struct RemovalCheck(Rc<IsRemoved>);

type IsRemoved = dyn Fn(&str, Uuid) -> bool;

impl RemovalCheck {
    /// Topics for which `is_removed` is true.
    pub fn new(is_removed: impl Fn(&str, Uuid) -> bool + 'static) -> Self {
        Self(Rc::new(is_removed))
    }

    /// Whether the topic was removed.
    #[must_use]
    pub fn contains(&self, name: &str, topic_id: Uuid) -> bool {
        (self.0)(name, topic_id)
    }
}

impl fmt::Debug for RemovalCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RemovalCheck")
    }
}
