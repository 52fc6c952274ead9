//! Opens a shovel's channel and finds its queue. A queue that exists is not declared again, because its arguments may differ.

use amqp::Method;

use super::client::{ACCESS_REFUSED, Client, Event, NOT_FOUND};
use super::rules::Place;
use crate::Result;

/// What the lookup waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    Channel,
    /// The response to a passive declaration.
    Probe,
    /// A new channel, because the queue is missing.
    ChannelToDeclare,
    /// A new channel, because the user may not look at the queue. It may still be allowed to use it.
    ChannelWithoutQueue,
    Declaration,
}

/// The result of a lookup.
#[derive(Default)]
pub(super) struct Found {
    pub(super) queue: String,
    pub(super) messages: Option<u64>,
    pub(super) consumers: u32,
}

impl Lookup {
    /// `queue` is empty for one that the broker is to name.
    pub(super) fn step(
        &mut self,
        client: &mut Client,
        place: &Place,
        queue: Option<&str>,
        event: Event<'_>,
    ) -> Result<Option<Found>> {
        *self = match (*self, event, queue) {
            (Self::Channel, Event::Method(Method::ChannelOpenOk), None)
            | (Self::ChannelWithoutQueue, Event::Method(Method::ChannelOpenOk), _) => {
                return Ok(Some(Found { queue: queue.unwrap_or_default().to_owned(), ..Found::default() }));
            }
            (Self::Channel, Event::Method(Method::ChannelOpenOk), Some(queue)) if !queue.is_empty() => {
                client.declare(queue, None);
                Self::Probe
            }
            (Self::Channel | Self::ChannelToDeclare, Event::Method(Method::ChannelOpenOk), Some(queue)) => {
                client.declare(queue, Some(&place.arguments.clone().unwrap_or_default()));
                Self::Declaration
            }
            (Self::Probe, Event::Refused(NOT_FOUND, _), _) if place.arguments.is_some() => {
                client.reopen();
                Self::ChannelToDeclare
            }
            (Self::Probe, Event::Refused(ACCESS_REFUSED, _), _) => {
                client.reopen();
                Self::ChannelWithoutQueue
            }
            (
                Self::Probe | Self::Declaration,
                Event::Method(Method::QueueDeclareOk { queue, messages, consumers }),
                _,
            ) => {
                return Ok(Some(Found {
                    queue: queue.to_owned(),
                    messages: Some(messages.into()),
                    consumers,
                }));
            }
            (_, event, _) => return Err(event.into_error()),
        };
        Ok(None)
    }
}
