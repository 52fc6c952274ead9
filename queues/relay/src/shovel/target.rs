//! The connection on which a shovel publishes.

use std::collections::BTreeSet;

use amqp::Method;

use super::client::{CHANNEL, Client, Event, Message};
use super::lookup::Lookup;
use super::rules::Rules;
use crate::Result;
use crate::machine::Phase;
use crate::window::{WINDOW_MAX, Window};

/// A returned message is recognized by its address, its length and this much of its body.
const COMPARED_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Lookup(Lookup),
    SelectingConfirms,
    Publishing,
}

pub(super) struct Target {
    pub(super) client: Client,
    step: Step,
    published: u64,
    /// The publishes that may have been returned. Their confirms do not count.
    returned: BTreeSet<u64>,
    return_cause: String,
}

impl Target {
    pub(super) const fn new(client: Client) -> Self {
        Self {
            client,
            step: Step::Lookup(Lookup::Channel),
            published: 0,
            returned: BTreeSet::new(),
            return_cause: String::new(),
        }
    }

    pub(super) fn phase(&self) -> Phase {
        self.client.phase(self.step == Step::Publishing)
    }

    pub(super) fn handle(
        &mut self,
        now_ms: u64,
        rules: &Rules,
        window: &mut Window<Message>,
        event: Event<'_>,
    ) -> Result {
        let place = &rules.target;
        match (&mut self.step, event) {
            (Step::Lookup(lookup), event) => {
                if lookup.step(&mut self.client, place, place.queue.as_deref(), event)?.is_some() {
                    self.client.send(&Method::ConfirmSelect { nowait: false });
                    self.step = Step::SelectingConfirms;
                }
            }
            (Step::SelectingConfirms, Event::Method(Method::ConfirmSelectOk)) => self.step = Step::Publishing,
            (
                Step::Publishing,
                Event::Method(
                    method @ (Method::BasicAck { tag, multiple } | Method::BasicNack { tag, multiple, .. }),
                ),
            ) => {
                while let Some(number) = window.first_in_flight(if multiple { 0..=tag } else { tag..=tag }) {
                    match (self.returned.remove(&number), method) {
                        (true, _) => window.refuse(now_ms, number, &self.return_cause),
                        (_, Method::BasicAck { .. }) => window.confirm(number),
                        _ => window.refuse(
                            now_ms,
                            number,
                            "the target refuses a message; a queue may be at its length limit",
                        ),
                    }
                }
            }
            // The next connection declares the queue again.
            (Step::Publishing, Event::Message(None, _)) if place.queue.is_some() => {
                return Err("the target queue does not exist".to_owned());
            }
            // Between two exchanges a shovel acts as a binding. No durable queue could keep the messages that would wait for this one.
            (Step::Publishing, Event::Message(None, message)) if rules.source.queue.is_none() => {
                window.note_drop(unroutable(&message))
            }
            (Step::Publishing, Event::Message(None, message)) => self.note_return(window, &message),
            (_, event) => return Err(event.into_error()),
        }
        Ok(())
    }

    /// A return has no number. So all publishes that look like it are repeated, or all in flight if none does.
    fn note_return(&mut self, window: &Window<Message>, returned: &Message) {
        fn features(it: &Message) -> (usize, &[u8], &[u8], &[u8]) {
            (it.body.len(), &it.key, &it.exchange, &it.body[..it.body.len().min(COMPARED_BYTES)])
        }
        let is_alike =
            |message: Option<&Message>| message.is_some_and(|it| features(it) == features(returned));
        let is_known = window.in_flight().any(|(_, message)| is_alike(message));
        self.returned.extend(
            window
                .in_flight()
                .filter(|(_, message)| !is_known || is_alike(*message))
                .map(|(number, _)| number),
        );
        self.return_cause = unroutable(returned);
    }

    pub(super) fn publish(&mut self, now_ms: u64, window: &mut Window<Message>) {
        while self.step == Step::Publishing
            && self.client.is_writable()
            && let Some(Message { exchange, key, properties, body }) = window.due(now_ms, WINDOW_MAX)
        {
            self.client.send(&Method::BasicPublish {
                exchange,
                routing_key: key,
                mandatory: true,
                immediate: false,
            });
            self.client.output.content(CHANNEL, properties, body, Some(body));
            self.published += 1;
            window.sent(self.published);
        }
    }
}

fn unroutable(message: &Message) -> String {
    let [exchange, key] = [&message.exchange, &message.key].map(|it| String::from_utf8_lossy(it));
    format!("the target has no binding for exchange '{exchange}' and routing key '{key}'")
}
