//! Reads the retained messages of new subscriptions from the stores, as fast as the client takes them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::slice;
use std::sync::Arc;

use queue_types::mqtt::{MqttCommand, Page, Stage, Track, home_of, store_of, tracked_entry};
use queue_types::{Message, QueueRef, StoreId};

use super::in_flight::{Flight, first_stage};
use super::output::Outgoing;
use super::subscribing::Reply;
use super::{Connection, Host, Origin, Report, Tag};
use crate::Options;

/// The most pages that are requested at once.
const READS_MAX: usize = 8;
/// No page is requested while this much waits for the client.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// A SUBSCRIBE is refused while the filters that wait hold this much.
const FILTER_BYTES_MAX: usize = 1 << 20;

/// The stores that one subscription still has to read.
#[derive(Debug, Clone)]
struct Scan {
    filter: Arc<str>,
    options: Options,
    subscription_id: u32,
    stores: Range<u16>,
    from: Arc<str>,
}

impl Scan {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.filter.len()
    }
}

#[derive(Debug)]
struct Found {
    message: Message,
    qos: u8,
    subscription_id: u32,
    expires_ms: u64,
}

impl Found {
    fn outgoing(&self, host: &dyn Host, id: u16, unix_ms: i64) -> Outgoing<'_> {
        let mut publish = Outgoing::new(host, &self.message, unix_ms);
        (publish.id, publish.envelope.qos, publish.envelope.retain) = (id, self.qos, true);
        if self.subscription_id != 0 {
            publish.subscription_ids = slice::from_ref(&self.subscription_id);
        }
        publish
    }
}

/// It exists until the last retained message is in the output.
#[derive(Debug, Default)]
pub(super) struct Retained {
    /// It waits for the reads, unless they fill the buffer. Otherwise a message that is published after the SUBACK
    /// could arrive twice: retained and live.
    pub(super) suback: Option<Reply>,
    scans: VecDeque<Scan>,
    pub(super) filter_bytes: usize,
    /// The requested pages by number, with `None` if the client has unsubscribed since.
    reads: BTreeMap<u64, Option<Scan>>,
    last_read: u64,
    found: VecDeque<Found>,
    /// Messages that the home store is adding to a persistent session, with their packet ids.
    tracking: VecDeque<(u16, Found)>,
    pub(super) message_bytes: usize,
}

impl Retained {
    pub(super) const fn has_too_many_filters(&self) -> bool {
        self.filter_bytes >= FILTER_BYTES_MAX
    }

    pub(super) fn add(&mut self, filter: Arc<str>, options: Options, subscription_id: u32, stores: u16) {
        let stores = match store_of(filter.as_bytes(), stores) {
            StoreId::Shared(store) if !filter.contains(['+', '#']) => store..store + 1,
            _ => 0..stores,
        };
        let scan = Scan { filter, options, subscription_id, stores, from: Arc::default() };
        self.filter_bytes += scan.bytes();
        self.scans.push_back(scan);
    }

    pub(super) fn cancel(&mut self, filters: &BTreeSet<&str>) {
        self.scans.retain(|scan| !filters.contains(&*scan.filter));
        self.filter_bytes = self.scans.iter().map(Scan::bytes).sum();
        for read in self.reads.values_mut() {
            read.take_if(|scan| filters.contains(&*scan.filter));
        }
    }

    fn request_pages(&mut self, host: &mut dyn Host) {
        while self.reads.len() < READS_MAX && self.message_bytes < MESSAGE_BYTES_MAX {
            let Some(scan) = self.scans.front_mut() else {
                return;
            };
            if let Some(store) = scan.stores.next() {
                self.last_read += 1;
                self.reads.insert(self.last_read, Some(Scan { stores: store..store + 1, ..scan.clone() }));
                let command =
                    MqttCommand::ReadRetained { filter: scan.filter.clone(), from: scan.from.clone() };
                host.send(StoreId::Shared(store), command, Some(Tag::Read(self.last_read).encode()));
            }
            if scan.stores.is_empty() {
                self.filter_bytes -= scan.bytes();
                self.scans.pop_front();
            }
        }
    }
}

impl Connection {
    pub(super) fn add_page(&mut self, host: &mut dyn Host, number: u64, page: Page<Message>) {
        let Some(mut retained) = self.retained.take() else {
            return;
        };
        if let Some(scan) = retained.reads.remove(&number).flatten() {
            for message in page.items {
                let Some((envelope, _)) = message.mqtt() else {
                    continue;
                };
                if scan.options.no_local && envelope.publisher == self.peer.publisher {
                    continue;
                }
                let (qos, expires_ms) = (envelope.qos.min(scan.options.qos), self.expires_ms(host, &message));
                let found = Found { message, qos, subscription_id: scan.subscription_id, expires_ms };
                let publish = found.outgoing(host, 0, self.unix_ms);
                if self.admits(host, &publish) {
                    retained.message_bytes += found.message.as_bytes().len();
                    retained.found.push_back(found);
                }
            }
            if let Some(from) = page.next {
                retained.filter_bytes += scan.bytes();
                retained.scans.push_front(Scan { from, ..scan });
            }
        }
        self.retained = Some(retained);
    }

    pub(super) fn continue_retained(&mut self, host: &mut dyn Host) {
        let Some(mut retained) = self.retained.take() else {
            return;
        };
        retained.request_pages(host);
        if let Some(reply) = retained.suback.take_if(|_| retained.reads.is_empty())
            && let Err(error) = self.send_reply(&reply)
        {
            return self.close(host, &error);
        }
        while retained.suback.is_none() && self.has_output_space() {
            let Some(found) = retained.found.pop_front_if(|found| self.has_window(found.qos)) else {
                break;
            };
            if found.expires_ms < self.now_ms {
                host.report(Report::Expired);
            } else if found.qos > 0 && self.session.is_persistent {
                retained.tracking.push_back((self.track(host, &found), found));
                continue;
            } else {
                let id = self.next_id();
                self.send_retained(host, id, &found, false);
            }
            retained.message_bytes -= found.message.as_bytes().len();
        }
        retained.request_pages(host);
        if !retained.reads.is_empty() || retained.message_bytes > 0 {
            self.retained = Some(retained);
        }
    }

    /// Reserve a packet id, and have the session keep the message for a resend.
    fn track(&mut self, host: &mut dyn Host, found: &Found) -> u16 {
        let (packet_id, stage) = (self.next_id(), first_stage(found.qos));
        self.in_flight
            .insert(packet_id, Flight { stage: Stage::Queued, source: None, follows_subscriptions: false });
        let track = Track { claim: self.session.claim, packet_id, stage, message: found.message.clone() };
        self.session.send_home(host, MqttCommand::Track(Box::new(track)), Some(Tag::Track));
        packet_id
    }

    pub(super) fn tracked(&mut self, host: &mut dyn Host, is_stored: bool) {
        let Some(retained) = &mut self.retained else {
            return;
        };
        let Some((id, found)) = retained.tracking.pop_front() else {
            return;
        };
        retained.message_bytes -= found.message.as_bytes().len();
        self.send_retained(host, id, &found, is_stored);
    }

    fn send_retained(&mut self, host: &mut dyn Host, id: u16, found: &Found, is_tracked: bool) {
        let publish = found.outgoing(host, id, self.unix_ms);
        self.send_publish(host, &publish);
        if found.qos > 0 {
            let queue =
                QueueRef { store: home_of(self.session.claim.session), id: self.session.claim.session };
            let source =
                is_tracked.then_some((Origin { consumer: self.session.consumer, queue }, tracked_entry(id)));
            self.in_flight
                .insert(id, Flight { stage: first_stage(found.qos), source, follows_subscriptions: false });
        }
    }
}
