//! SUBSCRIBE and UNSUBSCRIBE.

use std::sync::Arc;

use super::{Connection, Host, Pending, Request, Response};
use crate::packet::kind::{SUBACK, UNSUBACK};
use crate::reason::require;
use crate::topic::split_share;
use crate::{Error, Options, Packet, Properties, Property, Reason, RetainHandling, Version};

/// A SUBSCRIBE in progress.
#[derive(Debug)]
pub(super) struct Change {
    id: u16,
    subscription_id: u32,
    filters: Vec<(Arc<str>, Options)>,
}

/// A SUBACK or an UNSUBACK.
#[derive(Debug)]
pub(super) struct Reply {
    kind: u8,
    id: u16,
    reasons: Vec<u8>,
    first_error: Option<Error>,
}

impl Reply {
    fn refuse(&mut self, error: Error, version: Version) {
        let reason =
            if version == Version::V5 { error.reason.for_packet(self.kind) } else { Reason::UNSPECIFIED };
        self.reasons.push(reason.0);
        self.first_error.get_or_insert(error);
    }
}

/// One result for each filter, also if the request failed as a whole.
fn results(result: Result<Response, Error>, filters: usize) -> Vec<Result<bool, Error>> {
    match result {
        Ok(Response::Filters(results)) if results.len() == filters => results,
        Ok(_) => vec![Err(Reason::UNSPECIFIED.because("the subscriptions could not be changed")); filters],
        Err(error) => vec![Err(error); filters],
    }
}

impl Connection {
    pub(super) fn is_changing_subscriptions(&self) -> bool {
        self.pending.is_some() || self.retained.as_ref().is_some_and(|retained| retained.suback.is_some())
    }

    pub(super) fn receive_subscribe(
        &mut self,
        host: &mut dyn Host,
        id: u16,
        properties: Properties<'_>,
        filters: &[(&str, Options)],
    ) -> Result<(), Error> {
        let subscription_id = properties.iter().find_map(|property| match property {
            Property::SubscriptionId(id) => u32::try_from(id).ok(),
            _ => None,
        });
        let filters = filters.iter().map(|&(filter, options)| (filter.into(), self.granted(filter, options)));
        let change = Change { id, subscription_id: subscription_id.unwrap_or(0), filters: filters.collect() };
        if self.retained.as_ref().is_some_and(|retained| retained.has_too_many_filters()) {
            let error =
                Reason::QUOTA_EXCEEDED.because("too many subscriptions wait for their retained messages");
            return self.complete_subscribe(host, change, Err(error));
        }
        self.prepare_change(host);
        host.request(Request::Subscribe { filters: change.filters.clone(), id: change.subscription_id });
        self.pending = Some(Pending::Subscribe(Box::new(change)));
        Ok(())
    }

    fn granted(&self, filter: &str, asked: Options) -> Options {
        match split_share(filter) {
            (Some(_), _) => {
                Options { qos: asked.qos.min(1), retain_handling: RetainHandling::Never, ..asked }
            }
            _ if self.peer.is_bridge => Options { no_local: true, retain_as_published: true, ..asked },
            _ => asked,
        }
    }

    fn prepare_change(&mut self, host: &mut dyn Host) {
        self.deliver_waiting(host);
        self.record_stages(host);
    }

    pub(super) fn complete_subscribe(
        &mut self,
        host: &mut dyn Host,
        change: Change,
        result: Result<Response, Error>,
    ) -> Result<(), Error> {
        let mut reply = Reply { kind: SUBACK, id: change.id, reasons: Vec::new(), first_error: None };
        for (result, (filter, options)) in
            results(result, change.filters.len()).into_iter().zip(change.filters)
        {
            match (result, options.retain_handling) {
                (Err(error), _) => reply.refuse(error, self.version()),
                (Ok(_), RetainHandling::Never) | (Ok(true), RetainHandling::IfNew) => {
                    reply.reasons.push(options.qos)
                }
                (Ok(_), _) => {
                    reply.reasons.push(options.qos);
                    let retained = self.retained.get_or_insert_default();
                    retained.add(filter, options, change.subscription_id, self.session.stores);
                }
            }
        }
        let Some(retained) = &mut self.retained else {
            return self.send_reply(&reply);
        };
        retained.suback = Some(reply);
        self.continue_retained(host);
        Ok(())
    }

    pub(super) fn receive_unsubscribe(&mut self, host: &mut dyn Host, id: u16, filters: &[&str]) {
        self.prepare_change(host);
        if let Some(retained) = &mut self.retained {
            retained.cancel(&filters.iter().copied().collect());
        }
        self.pending = Some(Pending::Unsubscribe { id, filters: filters.len() });
        host.request(Request::Unsubscribe(filters.iter().map(|&filter| filter.into()).collect()));
    }

    pub(super) fn complete_unsubscribe(
        &mut self,
        id: u16,
        filters: usize,
        result: Result<Response, Error>,
    ) -> Result<(), Error> {
        let mut reply = Reply { kind: UNSUBACK, id, reasons: Vec::new(), first_error: None };
        for result in results(result, filters) {
            match result {
                Ok(true) => reply.reasons.push(Reason::SUCCESS.0),
                Ok(false) => reply.reasons.push(Reason::NO_SUBSCRIPTION_EXISTED.0),
                Err(error) if self.version() == Version::V5 => reply.refuse(error, Version::V5),
                // Before MQTT 5 an UNSUBACK cannot report a failure.
                Err(error) => return Err(error),
            }
        }
        self.send_reply(&reply)
    }

    pub(super) fn send_reply(&mut self, reply: &Reply) -> Result<(), Error> {
        let (id, reasons) = (reply.id, &reply.reasons[..]);
        let error = reply.first_error.as_ref().filter(|_| self.peer.wants_reason_strings);
        let is_sent = self.out.explain(error.map(|error| &*error.text), |out, properties| {
            out.reply(&match reply.kind {
                SUBACK => Packet::SubAck { id, properties, reasons },
                _ => Packet::UnsubAck { id, properties, reasons },
            })
        });
        require(is_sent, Reason::PACKET_TOO_LARGE, "the reply exceeds the Maximum Packet Size")
    }
}
