//! The handle through which a connection publishes and consumes.

use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Poll};

use ::topology::Owner;
use futures_util::FutureExt;
use queue_types::{Command, Delivery, EntryId, Message, Outcome, QueueRef, Settlement, TableVersion, Target};
use runtime::Effects;
use runtime::sync::oneshot;

use super::session::Session;
use super::state::{Awaited, Token};
use super::{Answer, Confirm, ConsumeOptions, Consumer, Counts, Event, FlushScope, QueueError, Transaction};
use crate::queues::{pipes, topology};
use crate::shard::services::ShardServices;

/// One client of a shard's gateway. Dropping the last clone closes it in the background.
///
/// A method that returns an [`Answer`] queues its command at the call, in order with publishes. The answer may be dropped. It has no
/// timeout, so it waits out a failover.
#[derive(Clone)]
pub(crate) struct Client<E: Effects>(Rc<Handle<E>>);

struct Handle<E: Effects>(Rc<Session<E>>);

/// Cancels a consumer whose client has stopped waiting for it.
struct PendingConsume<E: Effects> {
    session: Rc<Session<E>>,
    consumer: Option<Consumer>,
}

/// Returns an entry that has arrived for a `get`, but was not taken.
struct PendingGet<E: Effects> {
    session: Rc<Session<E>>,
    queue: QueueRef,
    awaited: Awaited,
}

impl<E: Effects> Client<E> {
    pub(crate) fn new(shard: &Rc<ShardServices<E>>) -> Self {
        Self(Rc::new(Handle(Session::new(shard))))
    }

    pub(super) fn session(&self) -> &Rc<Session<E>> {
        &self.0.0
    }

    /// Unique in this gateway.
    pub(crate) fn id(&self) -> u64 {
        self.session().id
    }

    /// This client as the owner of exclusive queues. It is only valid once the shard has had a routing table.
    pub(crate) fn owner(&self) -> Owner {
        Owner { gateway: pipes::gateway_id(&self.session().shard), connection: self.id() }
    }

    /// Ready while the inbox has events. Only the last caller is woken.
    pub(crate) fn poll_events(&self, context: &mut Context<'_>) -> Poll<()> {
        self.session().state().clients.get_mut(&self.id()).map_or(Poll::Pending, |inbox| inbox.poll(context))
    }

    /// Move all events to the end of `into`. The caller must settle each delivery exactly once.
    pub(crate) fn take_events(&self, into: &mut VecDeque<Event>) {
        self.session().state().with_inbox(self.id(), |inbox| inbox.take(into));
    }

    /// Send a message to the sorted `targets` that routing table `table` gave. It is confirmed when all of them have it.
    /// Returns [`Client::credit_wait`] if this message has to wait for credit.
    pub(crate) fn publish(
        &self,
        table: TableVersion,
        targets: &[Target],
        message: Message,
        confirm: Option<Confirm>,
    ) -> Option<u64> {
        let token = confirm.map(Token::Confirm);
        let waits = self.session().state().publish(self.id(), (targets, table), message, token);
        waits.then(|| self.credit_wait())?
    }

    /// A number that stays the same for as long as any publishes wait for credit, and is not used again.
    /// The end of the wait wakes the caller of [`Client::poll_events`].
    pub(crate) fn credit_wait(&self) -> Option<u64> {
        self.session().state().clients.get(&self.id())?.credit_wait()
    }

    /// Publish, and return whether all targets have the message.
    pub(crate) async fn publish_confirmed(
        &self,
        table: TableVersion,
        targets: &[Target],
        message: Message,
    ) -> Result<bool, QueueError> {
        let (token, awaited) = Token::caller();
        self.session().state().publish(self.id(), (targets, table), message, Some(token));
        match awaited.await.map_err(|_| self.loss())? {
            None => Ok(true),
            Some(_) => self.session().check().map(|()| false),
        }
    }

    /// The reason for [`Event::Lost`].
    pub(crate) fn loss(&self) -> QueueError {
        self.session().loss()
    }

    /// If not, the connection must stop reading until [`Event::Writable`].
    pub(crate) fn may_publish(&self) -> bool {
        self.session().state().clients.get(&self.id()).is_none_or(|inbox| inbox.may_publish())
    }

    /// Finish or return a delivery. Adjacent entries become one command.
    pub(crate) fn settle(&self, queue: QueueRef, entry: EntryId, how: Settlement) {
        self.session().state().settle(self.id(), queue, entry, how);
    }

    /// Reopen a consumer's window by the encoded size of messages that have left the broker.
    pub(crate) fn sent(&self, consumer: Consumer, bytes: u64) {
        self.session().state().with_pipe(consumer.queue.store, |pipe| pipe.drained(consumer.id, bytes));
    }

    pub(crate) fn set_prefetch(&self, consumer: Consumer, prefetch: u32) {
        self.session().state().set_prefetch(consumer.id, prefetch);
    }

    /// Add a consumer. None of its events is in the inbox before the answer has been taken.
    pub(crate) fn consume(&self, queue: QueueRef, options: ConsumeOptions) -> Answer<Consumer> {
        let (consumer, awaited) = self.session().state().attach(self.id(), (queue, self.table()), options);
        let mut pending = PendingConsume { session: Rc::clone(self.session()), consumer: Some(consumer) };
        Box::pin(async move {
            let outcome = awaited.await.map_err(|_| pending.session.loss())?;
            pending.consumer = None;
            let mut state = pending.session.state();
            if outcome.is_some() {
                state.end_subscription(consumer.id);
                return Err(QueueError::of(outcome));
            }
            state.start(pending.session.id, consumer.id);
            Ok(consumer)
        })
    }

    /// Remove a consumer. After the answer, all its deliveries are in the inbox, and every broker knows of an auto-delete.
    pub(crate) fn cancel(&self, consumer: Consumer) -> Answer<()> {
        self.session().cancel(consumer)
    }

    /// Take one message, and return it with the number that are still ready.
    pub(crate) fn get(&self, queue: QueueRef) -> Answer<Option<(Delivery, u64)>> {
        let (sender, awaited) = oneshot::channel();
        let (get, token) = (Command::Get { queue: queue.id }, Token::Get(Box::new((queue, sender))));
        self.session().state().request(self.id(), (queue, self.table()), get, token);
        Box::pin(PendingGet { session: Rc::clone(self.session()), queue, awaited }.take())
    }

    /// With `touch`, this counts as a use of a queue that expires.
    pub(crate) fn counts(&self, queue: QueueRef, touch: bool) -> Answer<Counts> {
        Box::pin(self.ask(queue, Command::Count { queue: queue.id, touch }).map(|outcome| match outcome? {
            Some(Outcome::Counts { ready, consumers }) => Ok(Counts { ready, consumers }),
            other => Err(QueueError::of(other)),
        }))
    }

    /// Returns the number of messages that were dropped.
    pub(crate) fn purge(&self, queue: QueueRef) -> Answer<u64> {
        self.remove(queue, Command::Purge { queue: queue.id })
    }

    /// Move up to `limit` dead letters back to where they died, and return their number.
    pub(crate) fn redrive(&self, queue: QueueRef, limit: u64) -> Answer<u64> {
        self.remove(queue, Command::Redrive { queue: queue.id, limit })
    }

    pub(crate) fn commit(&self, transaction: Transaction) -> Answer<()> {
        let (session, awaited) =
            (Rc::clone(self.session()), self.session().state().commit(self.id(), transaction));
        Box::pin(
            async move { awaited.await?.map_or(Ok(()), |_| session.check().and(Err(QueueError::Refused))) },
        )
    }

    /// Answered when all earlier commands and cancels of this client are committed.
    pub(crate) fn flush(&self) -> Answer<()> {
        self.session().flush()
    }

    /// Answered when the earlier commands of this client within `scope` are committed.
    pub(crate) fn flush_only(&self, scope: &FlushScope) -> Answer<()> {
        let (session, flushed) =
            (Rc::clone(self.session()), self.session().state().flush_only(self.id(), scope));
        Box::pin(async move {
            flushed.await?;
            session.check()
        })
    }

    /// Delete this client's exclusive queues, and refuse new ones. It waits for no other store.
    pub(crate) async fn delete_exclusive_queues(&self) {
        self.session().delete_exclusive_queues().await;
    }

    /// Cancel all consumers, return the deliveries in the inbox, delete the exclusive queues, and flush.
    pub(crate) fn close(&self) -> Answer<()> {
        self.session().close()
    }

    /// Note that the connection is gone, so that its requests stop waiting for a blocked store.
    pub(crate) fn abandon(&self) {
        self.session().state().abandon(self.id());
    }

    /// Send a command that is answered with a number of removed messages.
    pub(super) fn remove(&self, queue: QueueRef, command: Command) -> Answer<u64> {
        Box::pin(self.ask(queue, command).map(|outcome| match outcome? {
            Some(Outcome::Removed(count)) => Ok(count),
            other => Err(QueueError::of(other)),
        }))
    }

    fn ask(&self, queue: QueueRef, command: Command) -> Answer<Option<Outcome>> {
        let ((token, awaited), session) = (Token::caller(), Rc::clone(self.session()));
        session.state().request(self.id(), (queue, self.table()), command, token);
        Box::pin(async move { awaited.await.map_err(|_| session.loss()) })
    }

    pub(super) fn table(&self) -> TableVersion {
        topology::view(&self.session().shard).newest().version()
    }
}

impl<E: Effects> PendingGet<E> {
    async fn take(mut self) -> Result<Option<(Delivery, u64)>, QueueError> {
        match (&mut self.awaited).await.map_err(|_| self.session.loss())? {
            Some(Outcome::Got(delivery, ready)) => Ok(Some((*delivery, ready))),
            Some(Outcome::Empty) => Ok(None),
            other => Err(QueueError::of(other)),
        }
    }
}

impl<E: Effects> Drop for PendingGet<E> {
    fn drop(&mut self) {
        if let Some(Ok(Some(Outcome::Got(delivery, _)))) = (&mut self.awaited).now_or_never() {
            self.session.state().settle(self.session.id, self.queue, delivery.entry, Settlement::Unseen);
        }
    }
}

impl<E: Effects> Drop for PendingConsume<E> {
    fn drop(&mut self) {
        drop(self.consumer.map(|consumer| self.session.cancel(consumer)));
    }
}

impl<E: Effects> Drop for Handle<E> {
    fn drop(&mut self) {
        self.0.end();
    }
}
