//! Keeps dead letters and redriven messages from bypassing the ACLs of topics.

use queue_types::{Catalog, Message, QueueId, QueueInfo, TableVersion, Target};

/// A routing table in which a stream queue can be reached only through a binding. Creating the binding required write access to the topic,
/// whereas anyone can name a queue in a routing key or a header.
pub(super) struct GuardedCatalog<'a>(pub(super) &'a dyn Catalog);

impl Catalog for GuardedCatalog<'_> {
    fn version(&self) -> TableVersion {
        self.0.version()
    }

    fn queue(&self, id: QueueId) -> Option<QueueInfo> {
        self.0.queue(id)
    }

    fn is_durable(&self, id: QueueId) -> bool {
        self.0.is_durable(id)
    }

    fn removed_since(&self, version: TableVersion) -> Option<Vec<QueueId>> {
        self.0.removed_since(version)
    }

    fn route(&self, vhost: &str, message: &Message, due_at: Option<&str>, targets: &mut Vec<Target>) -> bool {
        let before = targets.len();
        let exists = self.0.route(vhost, message, due_at, targets);
        if message.parts().0.exchange.is_empty()
            && targets.extract_if(before.., |it| is_topic(it)).count() > 0
        {
            // With no other target the message is kept, as for a missing exchange.
            return targets.len() > before;
        }
        exists
    }

    fn next_session(&self, from: QueueId) -> Option<QueueId> {
        self.0.next_session(from)
    }

    fn find(&self, vhost: &str, queue: &str) -> Option<Target> {
        self.0.find(vhost, queue).filter(|target| !is_topic(target))
    }
}

const fn is_topic(target: &Target) -> bool {
    matches!(target, Target::Topic(_))
}
