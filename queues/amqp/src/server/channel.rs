//! A channel: its life cycle, and the dispatch of its methods.

use std::collections::BTreeMap;
use std::mem::take;

use bytes::BytesMut;
use queue_types::Settlement;

use super::confirms::Confirms;
use super::prefetch::Raise;
use super::publishing::{Content, PUBLISH, Publish};
use super::reservations::Reservations;
use super::transaction::Transaction;
use super::unacked::Unacked;
use super::{ChannelId, Destinations, Host, Origin, Request, Response, Shared, Subscription};
use crate::mutant::{Mutant, planted};
use crate::{Code, Exception, Frame, Method};

const VISITS_WITHOUT_YIELD: usize = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Closed,
    Open,
    /// One side has sent `channel.close`.
    Closing,
}

/// What a channel has done with a frame. Unless it is taken, it must be given again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Receipt {
    Taken,
    /// The connection may not publish now.
    PublishWaits,
    /// An earlier publish waits for credit, and may be dropped if the client disconnects. The client may be forwarding the message
    /// that it settles, which would then be lost.
    SettlementWaits,
}

/// What a channel does when its request is complete.
#[derive(Debug)]
pub(super) enum Pending {
    Nothing,
    Reply(Method<'static>),
    /// The response has the arguments of the reply.
    Report,
    Consume(Subscription),
    Cancel(Origin),
    Get {
        no_ack: bool,
    },
    Commit {
        bytes: usize,
    },
    FlushForClose,
    Close,
}

#[derive(Debug, Default)]
pub(super) struct Channel {
    pub(super) id: ChannelId,
    pub(super) state: State,
    /// The latest method, and whether it wants no reply.
    method: (u16, u16),
    pub(super) nowait: bool,
    pub(super) pending: Option<Box<Pending>>,
    /// Frames that wait for the request, or for the end of a block.
    pub(super) backlog: BytesMut,
    pub(super) content: Option<Box<Content>>,
    pub(super) used: Destinations,
    pub(super) has_published: bool,
    /// The latest wait for credit that included one of its publishes.
    pub(super) credit_wait: Option<u64>,
    pub(super) confirms: Option<Confirms>,
    pub(super) transaction: Option<Transaction>,
    pub(super) last_queue: String,
    pub(super) consumers: BTreeMap<String, Origin>,
    /// Consumers whose queue is gone, and whose client has not been notified yet.
    pub(super) cancelled_tags: Vec<String>,
    pub(super) reply_address: Option<String>,
    /// The limit for each new consumer, and the limit for all together.
    pub(super) prefetch: u16,
    pub(super) global_prefetch: u16,
    pub(super) raise: Raise,
    /// Only once a delivery has waited for the global limit.
    pub(super) reservations: Option<Box<Reservations>>,
    /// Unsettled deliveries that count toward the global limit.
    pub(super) prefetched: usize,
    pub(super) last_tag: u64,
    pub(super) unacked: Unacked,
}

/// A channel, for monitoring.
#[derive(Debug)]
pub struct ChannelStatus<'a> {
    /// Its number.
    pub number: u16,
    /// The prefetch of new consumers.
    pub prefetch: u16,
    /// Deliveries that the client holds.
    pub unacked: usize,
    /// Publishes without an outcome, in confirm mode.
    pub unconfirmed: Option<u64>,
    /// Publishes of the open transaction, in transaction mode.
    pub uncommitted: Option<usize>,
    /// Its consumers.
    pub consumers: Vec<&'a Subscription>,
}

impl Channel {
    pub(super) fn new(number: u16) -> Self {
        Self { id: ChannelId(number.into()), ..Self::default() }
    }

    pub(super) fn status<'a>(&self, shared: &'a Shared) -> Option<ChannelStatus<'a>> {
        let consumers = self.consumers.values().filter_map(|origin| shared.consumers.get(origin));
        (self.state == State::Open).then(|| ChannelStatus {
            number: self.id.number(),
            prefetch: self.prefetch,
            unacked: self.unacked.len(),
            unconfirmed: self.confirms.as_ref().map(Confirms::outstanding),
            uncommitted: self.transaction.as_ref().map(Transaction::messages),
            consumers: consumers.map(|consumer| &consumer.subscription).collect(),
        })
    }

    pub(super) fn receive(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        frame: Frame<'_>,
        rest: &mut &[u8],
    ) -> Result<Receipt, Exception> {
        if self.content.is_some() {
            if !host.may_publish() {
                return Ok(Receipt::PublishWaits);
            }
            self.continue_content(shared, host, frame).map_err(|error| error.during(PUBLISH))?;
            return Ok(Receipt::Taken);
        }
        match (frame.kind, self.state) {
            (Frame::METHOD, _) => {}
            (_, State::Closing) => return Ok(Receipt::Taken),
            _ => {
                return Err(
                    Code::UnexpectedFrame.because("expected method frame, got non method frame instead")
                );
            }
        }
        let method = Method::decode(frame.payload)?;
        (self.method, self.nowait) = (method.id(), false);
        let outcome = match (self.state, method) {
            (State::Open, Method::BasicPublish { exchange, routing_key, mandatory, immediate: false }) => {
                if !host.may_publish() {
                    return Ok(Receipt::PublishWaits);
                }
                self.begin_publish(shared, host, Publish { exchange, routing_key, mandatory }, rest)
            }
            (
                State::Open,
                Method::BasicAck { .. } | Method::BasicNack { .. } | Method::BasicReject { .. },
            ) if self.awaits_credit(host) && !planted(Mutant::AckOvertakesPublish) => {
                return Ok(Receipt::SettlementWaits);
            }
            (State::Open | State::Closing, Method::ChannelOpen) => {
                Err(Code::ChannelError.because("second 'channel.open' seen"))
            }
            (State::Open, _) => self.run(shared, host, method),
            _ => self.run_while_not_open(shared, host, method),
        };
        outcome.map(|()| Receipt::Taken).map_err(|error| error.during(self.method))
    }

    fn run_while_not_open(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        method: Method<'_>,
    ) -> Result<(), Exception> {
        match (self.state, method) {
            (State::Closed, Method::ChannelOpen) => {
                shared.channels_opened += 1;
                shared.traffic.channels_opened += 1;
                let id = ChannelId(shared.channels_opened << 16 | u64::from(self.id.number()));
                *self = Self { id, state: State::Open, method: self.method, ..Self::default() };
                if host.check_new_channel(id.number()) {
                    shared.requests += 1;
                    self.pending = Some(Box::new(Pending::Reply(Method::ChannelOpenOk)));
                } else {
                    self.reply(shared, &Method::ChannelOpenOk);
                }
            }
            (State::Closed, _) => return Err(Code::ChannelError.because("expected 'channel.open'")),
            (_, Method::ChannelClose { .. }) => self.reply(shared, &Method::ChannelCloseOk),
            (_, Method::ChannelCloseOk) => self.state = State::Closed,
            _ => {}
        }
        Ok(())
    }

    fn run(&mut self, shared: &mut Shared, host: &mut dyn Host, method: Method<'_>) -> Result<(), Exception> {
        match method {
            Method::BasicAck { tag, multiple } => {
                let before = self.unacked.len();
                self.settle(host, tag, multiple, Settlement::Ack)?;
                shared.traffic.acked += (before - self.unacked.len()) as u64;
            }
            Method::BasicNack { tag, multiple, requeue } => {
                self.settle(
                    host,
                    tag,
                    multiple,
                    if requeue { Settlement::Requeue } else { Settlement::Reject },
                )?;
            }
            Method::BasicReject { tag, requeue } => {
                self.settle(host, tag, false, if requeue { Settlement::Fail } else { Settlement::Reject })?;
            }
            Method::BasicRecoverAsync { requeue } => self.recover(host, requeue)?,
            Method::BasicRecover { requeue } => {
                self.recover(host, requeue)?;
                self.reply(shared, &Method::BasicRecoverOk);
            }
            Method::BasicQos { prefetch_size: 0, prefetch_count, global } => {
                self.set_qos(shared, host, prefetch_count, global)
            }
            Method::BasicQos { prefetch_size, .. } => {
                return Err(Code::NotImplemented.because(format!("prefetch_size!=0 ({prefetch_size})")));
            }
            Method::BasicConsume { queue, consumer_tag, no_ack, exclusive, nowait, arguments, .. } => {
                self.nowait = nowait;
                let (queue, tag) = (self.queue_name(queue)?.into(), consumer_tag.into());
                let arguments = arguments.to_table();
                self.consume(
                    shared,
                    host,
                    Subscription { queue, tag, no_ack, exclusive, prefetch: 0, arguments },
                )?;
            }
            Method::BasicCancel { consumer_tag, nowait } => self.cancel(shared, host, consumer_tag, nowait),
            Method::BasicGet { queue, no_ack } => {
                shared.gets.waiting.push_back((self.id.number(), self.queue_name(queue)?.into()));
                self.pending = Some(Box::new(Pending::Get { no_ack }));
            }
            Method::BasicPublish { .. } => return Err(Code::NotImplemented.because("immediate=true")),
            Method::ConfirmSelect { nowait } => self.select_confirms(shared, nowait)?,
            Method::TxSelect => self.select_transactions(shared)?,
            Method::TxCommit => self.commit(shared, host)?,
            Method::TxRollback => self.roll_back(shared, host)?,
            Method::ChannelFlow { active: true } => {
                self.reply(shared, &Method::ChannelFlowOk { active: true })
            }
            Method::ChannelFlow { .. } => return Err(Code::NotImplemented.because("active=false")),
            Method::ChannelClose { code, .. } => {
                // An operator has stopped the consumer, which says nothing about its messages.
                let is_forced = code == Code::ConnectionForced as u16;
                let how = if is_forced { Settlement::Requeue } else { Settlement::Fail };
                self.begin_close(shared, host, how, Pending::FlushForClose);
            }
            Method::AccessRequest => self.reply(shared, &Method::AccessRequestOk { ticket: 1 }),
            _ => self.define(shared, host, method)?,
        }
        Ok(())
    }

    pub(super) fn reply(&self, shared: &mut Shared, method: &Method<'_>) {
        if !self.nowait {
            shared.out.method(self.id.number(), method);
        }
    }

    pub(super) fn request(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        request: Request,
        then: Pending,
    ) {
        self.pending = Some(Box::new(then));
        shared.request(host, self.id.number(), request);
    }

    /// Keep a client from stalling the thread by repeating a short method that visits many consumers or deliveries.
    pub(super) fn yield_after(&mut self, shared: &mut Shared, host: &mut dyn Host, visited: usize) {
        if visited > VISITS_WITHOUT_YIELD {
            self.request(shared, host, Request::Yield, Pending::Nothing);
        }
    }

    pub(super) fn complete(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        result: Result<Response, Exception>,
    ) -> Result<(), Exception> {
        let pending = self.pending.take().map_or(Pending::Nothing, |pending| *pending);
        match pending {
            Pending::Commit { bytes } => shared.transaction_bytes -= bytes,
            Pending::Get { .. } => shared.gets.running -= 1,
            _ => {}
        }
        let count = |messages| u32::try_from(messages).unwrap_or(u32::MAX);
        match (pending, result.map_err(|error| error.during(self.method))?) {
            (Pending::Nothing, _) => {}
            (Pending::Reply(method), _) => self.reply(shared, &method),
            (Pending::Report, Response::Queue { name, messages, consumers }) => {
                self.reply(
                    shared,
                    &Method::QueueDeclareOk { queue: &name, messages: count(messages), consumers },
                );
                self.last_queue = name;
            }
            (Pending::Report, Response::Deleted { messages }) => {
                self.reply(shared, &Method::QueueDeleteOk { messages: count(messages) });
            }
            (Pending::Report, Response::Purged { messages }) => {
                self.reply(shared, &Method::QueuePurgeOk { messages: count(messages) });
            }
            (Pending::Consume(subscription), Response::Consuming { source, address }) => {
                self.reply_address = self.reply_address.take().or(address);
                self.add_consumer(shared, subscription, source);
            }
            (Pending::Cancel(origin), _) => {
                if let Some(tag) = self.remove_consumer(shared, host, origin) {
                    self.reply(shared, &Method::BasicCancelOk { consumer_tag: &tag });
                }
            }
            (Pending::Get { no_ack }, Response::Got { source, delivery, messages }) => {
                self.send_got(shared, source, &delivery, no_ack, count(messages));
            }
            (Pending::Get { .. }, _) => {
                shared.traffic.got_nothing += 1;
                self.reply(shared, &Method::BasicGetEmpty);
            }
            (Pending::Commit { .. }, _) => self.reply(shared, &Method::TxCommitOk),
            (Pending::FlushForClose, _) => {
                let flush =
                    Request::Flush { used: take(&mut self.used), awaits_credit: self.awaits_credit(host) };
                self.request(shared, host, flush, Pending::Close);
            }
            (Pending::Close, _) => {
                self.state = State::Closed;
                self.reply(shared, &Method::ChannelCloseOk);
            }
            (Pending::Report | Pending::Consume(_), _) => {
                return Err(Code::InternalError.because("the response does not match the request"));
            }
        }
        self.notify_cancels(shared);
        Ok(())
    }

    /// Send `channel.close`. No request may be in progress.
    pub(super) fn fail(&mut self, shared: &mut Shared, host: &mut dyn Host, exception: &Exception) {
        let number = self.id.number();
        host.report(number, exception);
        let (code, text, (class, method)) = (exception.code as u16, exception.to_string(), exception.method);
        shared.out.method(number, &Method::ChannelClose { code, text: text.as_bytes(), class, method });
        self.begin_close(shared, host, Settlement::Fail, Pending::Nothing);
    }

    fn begin_close(&mut self, shared: &mut Shared, host: &mut dyn Host, how: Settlement, then: Pending) {
        self.cancel_consumers(shared, host);
        self.release(shared, host, how);
        self.request(shared, host, Request::AwaitCancels, then);
    }

    /// Drop unfinished publishes, and return the deliveries that the client holds.
    pub(super) fn release(&mut self, shared: &mut Shared, host: &mut dyn Host, how: Settlement) {
        self.confirms = None;
        shared.publishers -= usize::from(take(&mut self.has_published));
        shared.content_bytes -= self.content.take().map_or(0, |content| content.bytes());
        if let Some(transaction) = self.transaction.take()
            && !planted(Mutant::ForgetsUncommittedAcks)
        {
            self.discard(shared, transaction);
        }
        for held in take(&mut self.unacked).into_held() {
            host.settle(held.source.origin, held.entry, how);
        }
    }
}
