//! Declares and deletes queues, which takes both the topology and a store or topic.

use std::rc::Rc;

use ::topology::{Applied, Author, Change, Error, ErrorKind, Name, Naming, QueueSpec, names};
use queue_types::{Command, QueueKind, Target};
use runtime::Effects;

use super::{Client, Counts, FlushScope, QueueError};
use crate::queues::{streams, topology};

/// How often a declare starts again because the queue was deleted meanwhile.
const DECLARE_ATTEMPTS: usize = 16;

/// The result of a declare.
#[derive(Debug, Clone)]
pub(crate) struct Declared {
    pub(crate) name: Name,
    pub(crate) counts: Counts,
    pub(crate) is_new: bool,
}

impl<E: Effects> Client<E> {
    /// A name for a server-named queue.
    pub(crate) fn generate_name(&self) -> Name {
        let effects = &self.session().shard.effects;
        names::generated(u128::from(effects.random()) << 64 | u128::from(effects.random()))
    }

    /// Create a queue, or check that it exists with the same properties. A queue that its store has closed is replaced.
    pub(crate) async fn declare(
        &self,
        vhost: &str,
        name: &str,
        spec: QueueSpec,
        naming: Naming,
        author: Option<Author>,
    ) -> Result<Declared, Error> {
        let failed = |error: QueueError| error.for_queue(vhost, name);
        for _ in 0..DECLARE_ATTEMPTS {
            let applied = match Box::pin(self.record(vhost, name, &spec, naming, author.clone())).await {
                Ok(applied) => applied,
                Err(error) if self.was_closed(vhost, name, &error).await => continue,
                Err(error) => return Err(error),
            };
            let Some((id, target)) = applied.queue else { continue };
            let table = topology::view(&self.session().shard).newest();
            let expires =
                || table.queue_by_id(id).is_some_and(|it| table.queue_info(it).settings.expires_ms.is_some());
            // A store creates a queue at its first use, so it only needs to hear of one whose expiry has to start.
            let counts = if applied.changed && matches!(target, Target::Queue(_)) && !expires() {
                Some(Counts::default())
            } else {
                self.counts_unless_closed(&target, true).await.map_err(failed)?
            };
            if counts.is_some() || applied.changed {
                return Ok(Declared {
                    name: name.into(),
                    counts: counts.unwrap_or_default(),
                    is_new: applied.changed,
                });
            }
        }
        let text =
            format!("queue '{name}' in vhost '{vhost}' was deleted repeatedly while it was being declared");
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Check that a queue exists and that this client may use it.
    pub(crate) async fn declare_passive(&self, vhost: &str, name: &str) -> Result<Declared, Error> {
        let table = topology::current(&self.session().shard).await?;
        let target = table.access_queue(vhost, name, Some(self.owner()))?.target.clone();
        drop(table);
        let counts =
            self.counts_unless_closed(&target, true).await.map_err(|it| it.for_queue(vhost, name))?;
        Ok(Declared {
            name: name.into(),
            counts: counts.ok_or_else(|| Error::no_queue(vhost, name))?,
            is_new: false,
        })
    }

    /// Delete a queue. Returns how many messages it had, or `None` if it did not exist.
    pub(crate) async fn delete(
        &self,
        vhost: &str,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<Option<u64>, Error> {
        let shard = &self.session().shard;
        let queue = match topology::current(shard).await?.access_queue(vhost, name, Some(self.owner())) {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            found => found?.clone(),
        };
        let removed = match &queue.target {
            Target::Subscribers(_) => Err(QueueError::NotFound),
            Target::Topic(topic) => Box::pin(self.delete_topic(topic, if_empty)).await,
            Target::Queue(stored) | Target::Delayed(stored, _) => {
                self.remove(*stored, Command::Delete { queue: stored.id, if_unused, if_empty }).await
            }
        };
        let count = match removed {
            Err(QueueError::NotFound) => None,
            removed => Some(removed.map_err(|error| error.for_queue(vhost, name))?),
        };
        Box::pin(topology::remove_closed(shard, queue.id)).await?;
        Ok(count)
    }

    async fn delete_topic(&self, topic: &str, if_empty: bool) -> Result<u64, QueueError> {
        let count = self.count_topic(topic).await?;
        if if_empty && !Box::pin(streams::is_empty(&self.session().shard, topic)).await? {
            return Err(QueueError::NotEmpty);
        }
        streams::delete(&self.session().shard, topic).await?;
        Ok(count)
    }

    /// The count includes this client's earlier publishes.
    async fn count_topic(&self, topic: &str) -> Result<u64, QueueError> {
        self.flush_only(&FlushScope { has_topics: true, ..FlushScope::default() }).await?;
        Ok(Box::pin(streams::message_count(&self.session().shard, topic)).await)
    }

    /// Put a queue into the topology.
    async fn record(
        &self,
        vhost: &str,
        name: &str,
        spec: &QueueSpec,
        naming: Naming,
        author: Option<Author>,
    ) -> Result<Applied, Error> {
        let (session, shard) = (self.session(), Rc::clone(&self.session().shard));
        let table = topology::current(&shard).await?;
        let is_stream = match table.vhost(vhost).and_then(|vhost| vhost.queue(name)) {
            Some(_) => false,
            None => {
                table.check_queue(vhost, name, spec).is_ok_and(|it| it.settings.kind == QueueKind::Stream)
            }
        };
        let owner = self.owner();
        let change = Change::DeclareQueue {
            vhost: vhost.into(),
            name: name.into(),
            spec: spec.clone(),
            by: Some(owner),
            naming,
        };
        if is_stream {
            // A refused declare must not leave a topic behind.
            ::topology::precheck(&table, &change)?;
            Box::pin(streams::create(&shard, &names::stream_topic(vhost, name), &spec.arguments)).await?;
        }
        if !spec.exclusive {
            let applied = topology::change_for(&shard, change, author).await?;
            if let (false, Some((_, Target::Topic(topic)))) = (is_stream, &applied.queue) {
                // A Kafka client may have deleted the topic.
                Box::pin(streams::create(&shard, topic, &spec.arguments)).await?;
            }
            return Ok(applied);
        }
        session.declare_exclusive(owner, change, author).await.map_err(|error| error.for_queue(vhost, name))
    }

    /// Whether a declare failed because of a queue that was closed, and is removed now.
    async fn was_closed(&self, vhost: &str, name: &str, error: &Error) -> bool {
        let table = topology::view(&self.session().shard).newest();
        let Some(queue) = table.vhost(vhost).and_then(|vhost| vhost.queue(name)) else { return false };
        matches!(error.kind, ErrorKind::PreconditionFailed | ErrorKind::ResourceLocked)
            && matches!(self.counts_unless_closed(&queue.target, false).await, Ok(None))
    }

    /// A queue's counts. If its store has closed it, this finishes its removal instead.
    async fn counts_unless_closed(&self, target: &Target, touch: bool) -> Result<Option<Counts>, QueueError> {
        match target {
            Target::Subscribers(_) => Ok(None),
            Target::Topic(topic) => Ok(Some(Counts { ready: self.count_topic(topic).await?, consumers: 0 })),
            Target::Queue(queue) | Target::Delayed(queue, _) => match self.counts(*queue, touch).await {
                Err(QueueError::NotFound) => {
                    Box::pin(topology::remove_closed(&self.session().shard, queue.id)).await?;
                    Ok(None)
                }
                counts => counts.map(Some),
            },
        }
    }
}
