//! Starts consumers of queues, streams and direct replies, and gets single messages.

use std::sync::Arc;
use std::task::{Context, Poll};

use ::amqp::server::{Origin, REPLY_TO, Response, Source, Subscription};
use ::amqp::{Code, Exception};
use ::topology::Queue;
use queue_types::{Message, QueueKind, QueueRef, QueueSettings, Target};
use runtime::{Clock, Effects};

use super::requests::{Outcome, Services, refused};
use crate::queues::access::{Kind, Right};
use crate::queues::gateway::{ConsumeOptions, QueueError};
use crate::queues::streams;

/// The messages of a stream that may wait for the socket.
const STREAM_WINDOW_BYTES: usize = 256 << 10;

/// A reader of a stream. Acknowledgements only give it credit.
pub(super) struct StreamConsumer {
    queue: Arc<Queue>,
    reader: streams::Subscription,
    pub(super) prefetch: u16,
    pub(super) unacked: u16,
    pub(super) waiting_bytes: usize,
}

impl StreamConsumer {
    pub(super) const fn has_credit(&self) -> bool {
        let limit = if self.prefetch == 0 { u16::MAX } else { self.prefetch };
        self.unacked < limit && self.waiting_bytes < STREAM_WINDOW_BYTES
    }
}

impl<E: Effects> Services<E> {
    pub(super) async fn consume(&self, subscription: Subscription) -> Outcome {
        let name = &subscription.queue;
        if name == REPLY_TO {
            let replies = self.client.open_replies(self.vhost());
            let (source, address) = (Origin::Replies(replies.id).into(), Some(replies.name.to_string()));
            self.replies.borrow_mut().push(replies);
            return Ok(Response::Consuming { source, address });
        }
        let (queue, settings) = self.readable_queue(name).await?;
        let origin = match &queue.target {
            Target::Subscribers(_) => unreachable!("no queue has this target"),
            Target::Topic(topic) => self.consume_stream(&queue, topic, &subscription).await?,
            Target::Queue(queue) | Target::Delayed(queue, _) => {
                self.consume_queue(*queue, &subscription).await?
            }
        };
        Ok(Response::Consuming { source: self.source(origin, &settings), address: None })
    }

    async fn consume_queue(&self, queue: QueueRef, subscription: &Subscription) -> Result<Origin, Exception> {
        let described = || self.describe_queue(&subscription.queue);
        let priority = subscription.arguments.get("x-priority").map_or(Ok(0), |value| {
            value.as_i64().ok_or_else(|| {
                let (queue, got) = (described(), value.type_name());
                let text = format!("invalid arg 'x-priority' for {queue}: \"expected integer, got {got}\"");
                Code::PreconditionFailed.because(text)
            })
        })?;
        let options = ConsumeOptions {
            prefetch: subscription.prefetch.into(),
            priority: priority.try_into().unwrap_or(if priority < 0 { i32::MIN } else { i32::MAX }),
            exclusive: subscription.exclusive,
        };
        match self.client.consume(queue, options).await {
            Ok(consumer) => Ok(Origin::Consumer(consumer.id, consumer.queue)),
            Err(QueueError::InUse) => {
                Err(Code::AccessRefused.because(format!("{} in exclusive use", described())))
            }
            Err(error) => Err(self.queue_failure(error, &subscription.queue)),
        }
    }

    async fn consume_stream(
        &self,
        stream: &Arc<Queue>,
        topic: &str,
        subscription: &Subscription,
    ) -> Result<Origin, Exception> {
        let (queue, prefetch) = (self.describe_queue(&subscription.queue), subscription.prefetch);
        if subscription.no_ack {
            return Err(Code::NotImplemented
                .because(format!("automatic acknowledgement not supported by stream {queue}")));
        }
        if prefetch == 0 {
            return Err(Code::PreconditionFailed
                .because(format!("consumer prefetch count is not set for stream {queue}")));
        }
        let reader = streams::subscribe(&self.shard, topic, &subscription.queue, &subscription.arguments);
        let consumer = StreamConsumer {
            queue: Arc::clone(stream),
            reader: reader.await.map_err(refused)?,
            prefetch,
            unacked: 0,
            waiting_bytes: 0,
        };
        let id = self.next_stream.replace(self.next_stream.get() + 1);
        self.streams.borrow_mut().insert(id, consumer);
        Ok(Origin::Stream(id))
    }

    /// The messages that stream consumers have credit for. `None` ends a consumer.
    pub(super) fn poll_streams(&self, context: &mut Context<'_>) -> Vec<(u64, Option<Message>)> {
        let mut ready = Vec::new();
        self.streams.borrow_mut().retain(|id, stream| {
            while (stream.has_credit() || stream.reader.has_ended(context))
                && let Poll::Ready(message) = stream.reader.poll_next(context)
            {
                // Access to the topic may have been removed since the consumer started.
                let message = message.filter(|_| {
                    self.user().is_ok_and(|it| it.check_read(&self.shard, &stream.queue).is_ok())
                });
                let bytes = message.as_ref().map(|message| message.as_bytes().len());
                ready.push((*id, message));
                let Some(bytes) = bytes else { return false };
                stream.unacked += 1;
                stream.waiting_bytes += bytes;
            }
            true
        });
        ready
    }

    pub(super) async fn get(&self, name: &str) -> Outcome {
        let user = self.user()?;
        let (queue, settings) = self.readable_queue(name).await?;
        let queue = self.unless_stream(&queue, "basic.get")?;
        let got = self.client.get(queue).await.map_err(|error| self.queue_failure(error, name))?;
        let Some((delivery, messages)) = got else { return Ok(Response::Done) };
        let bytes = delivery.message.as_bytes().len();
        self.counters.delivered.update(|count| count + 1);
        self.counters.delivered_bytes.update(|total| total + bytes as u64);
        let delay = user.delivered(&self.shard, bytes);
        if !delay.is_zero() {
            self.shard.effects.clock().sleep(delay).await;
        }
        Ok(Response::Got { source: self.source(Origin::Get(queue), &settings), delivery, messages })
    }

    /// A queue that this connection may read. Permissions come first, so that they hide whether it exists.
    pub(super) async fn readable_queue(
        &self,
        name: &str,
    ) -> Result<(Arc<Queue>, Arc<QueueSettings>), Exception> {
        let user = self.user()?;
        user.check(&self.shard, Right::Read, Kind::Queue, self.vhost(), name)?;
        let table = self.table().await?;
        let queue = table.access_queue(self.vhost(), name, Some(self.client.owner())).map_err(refused)?;
        user.check_read(&self.shard, queue)?;
        Ok((Arc::clone(queue), table.queue_info(queue).settings))
    }

    pub(super) fn unless_stream(&self, queue: &Queue, method: &str) -> Result<QueueRef, Exception> {
        let Target::Queue(stored) = queue.target else {
            let text =
                format!("{method} not supported by stream queues {}", self.describe_queue(&queue.name));
            return Err(Code::NotImplemented.because(text));
        };
        Ok(stored)
    }

    fn source(&self, origin: Origin, settings: &QueueSettings) -> Source {
        let default_ms = u64::try_from(self.shard.config().amqp_consumer_timeout().as_millis()).ok();
        Source {
            origin,
            counts_deliveries: settings.kind == QueueKind::Quorum,
            has_free_nack: settings.retry.is_some(),
            timeout_ms: settings.consumer_timeout_ms.or(default_ms).filter(|ms| *ms > 0),
        }
    }
}
