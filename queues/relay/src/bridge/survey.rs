//! Reads the local retained messages over a connection of its own, where they cannot be mistaken for live ones.
//!
//! This broker holds back a SUBACK while it reads retained messages for the connection, and sends those right after it. So the survey
//! repeats a subscription, and is complete when no retained message arrives between two responses.

use mqtt::{Options, Packet, Publish, RetainHandling};

use super::client::{Client, Dialect, Event, Session};
use crate::machine::Phase;
use crate::window::WINDOW_MAX;
use crate::{Endpoint, Result};

pub(super) struct Survey {
    pub(super) client: Client,
    filters: Vec<String>,
    /// Whether the last SUBSCRIBE asked for retained messages, or one has arrived since it was sent.
    may_have_more: bool,
}

impl Survey {
    /// `filters` must not be empty.
    pub(super) fn new(now_ms: u64, endpoint: &Endpoint, filters: Vec<String>) -> Self {
        let session = Session {
            dialect: Dialect::Five,
            client_id: "",
            is_clean: true,
            receive_max: WINDOW_MAX,
            packet_bytes_max: usize::MAX,
        };
        Self { client: Client::new(now_ms, endpoint, &session), filters, may_have_more: true }
    }

    /// Take packets off `input` up to the next retained message.
    pub(super) fn next<'a>(&mut self, now_ms: u64, input: &mut &'a [u8]) -> Result<Option<Publish<'a>>> {
        self.client.liveness.heard(now_ms);
        while let Some(event) = self.client.next(input, usize::MAX)? {
            match event {
                Event::Connected(_) => self.client.subscribe(&self.filters, options(RetainHandling::Always)),
                Event::Publish(publish) => {
                    if publish.qos > 0 {
                        self.client.send(&Packet::PubAck(publish.id.into()));
                    }
                    if publish.retain {
                        self.may_have_more = true;
                        return Ok(Some(publish));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// Return whether all retained messages have arrived.
    pub(super) fn advance(&mut self) -> bool {
        if self.client.phase() == Phase::Ready && std::mem::take(&mut self.may_have_more) {
            self.client.subscribe(&self.filters[..1], options(RetainHandling::Never));
        }
        self.client.phase() == Phase::Ready
    }
}

const fn options(retain_handling: RetainHandling) -> Options {
    Options { qos: 1, no_local: false, retain_as_published: false, retain_handling }
}
