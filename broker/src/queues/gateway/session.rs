//! The work of a client that must finish even if its connection ends first: cancels, declares of exclusive queues, and the cleanup.

use std::cell::{Cell, OnceCell, RefMut};
use std::rc::Rc;

use ::topology::{Applied, Author, Change, Owner};
use queue_engine::pipe::ClientId;
use queue_types::mqtt::is_session;
use queue_types::{Outcome, StoreId};
use runtime::Effects;
use runtime::sync::{Notify, oneshot};

use super::driver::Gateway;
use super::state::State;
use super::{Answer, Consumer, QueueError};
use crate::queues::topology;
use crate::shard::services::ShardServices;

pub(super) struct Session<E: Effects> {
    pub(super) shard: Rc<ShardServices<E>>,
    pub(super) gateway: Rc<Gateway>,
    pub(super) id: ClientId,
    /// Tasks that a flush waits for.
    running: Cell<usize>,
    /// Those of them that declare an exclusive queue.
    declaring: Cell<usize>,
    may_declare: Cell<bool>,
    /// Most clients never wait for it.
    finished: OnceCell<Box<Notify>>,
}

impl<E: Effects> Session<E> {
    pub(super) fn new(shard: &Rc<ShardServices<E>>) -> Rc<Self> {
        let gateway = Gateway::of(shard);
        let id = gateway.state.borrow_mut().add_client();
        Rc::new(Self {
            shard: Rc::clone(shard),
            gateway,
            id,
            running: Cell::new(0),
            declaring: Cell::new(0),
            may_declare: Cell::new(true),
            finished: OnceCell::new(),
        })
    }

    pub(super) fn state(&self) -> RefMut<'_, State> {
        self.gateway.state.borrow_mut()
    }

    pub(super) fn check(&self) -> Result<(), QueueError> {
        if self.state().is_lost(self.id) { Err(self.loss()) } else { Ok(()) }
    }

    /// The error of a command whose pipe has closed.
    pub(super) fn loss(&self) -> QueueError {
        let outage = self.state().clients.get(&self.id).and_then(|inbox| inbox.outage.clone());
        outage.map_or(QueueError::Lost, QueueError::Outage)
    }

    /// Run `work` to its end, whether or not its answer is awaited.
    fn run<T: 'static>(self: &Rc<Self>, work: Answer<T>) -> Answer<T> {
        let (this, (sender, answer)) = (Rc::clone(self), oneshot::channel());
        self.running.update(|running| running + 1);
        self.shard.effects.spawn(async move {
            let _unwanted = sender.send(work.await);
            this.running.update(|running| running - 1);
            this.finished.get().inspect(|it| it.notify_all());
        });
        Box::pin(async move { answer.await? })
    }

    pub(super) fn cancel(self: &Rc<Self>, consumer: Consumer) -> Answer<()> {
        let Some(detached) = self.state().detach(consumer.id) else { return Box::pin(async { Ok(()) }) };
        // The queues of MQTT end with their subscriptions.
        let is_mqtt = is_session(consumer.queue.id) || self.state().claimed(self.id).is_some();
        let this = Rc::clone(self);
        self.run(Box::pin(async move {
            let outcome = detached.await;
            this.state().end_subscription(consumer.id);
            if outcome? == Some(Outcome::Closed) && !is_mqtt {
                Box::pin(topology::remove_closed(&this.shard, consumer.queue.id)).await?;
            }
            Ok(())
        }))
    }

    pub(super) fn flush(self: &Rc<Self>) -> Answer<()> {
        let (this, flushed) = (Rc::clone(self), self.state().flush(self.id));
        Box::pin(async move {
            flushed.await?;
            this.until_idle().await;
            this.check()
        })
    }

    /// The deletion of the client's queues waits for this change, so that the queue cannot appear after it.
    pub(super) async fn declare_exclusive(
        self: &Rc<Self>,
        owner: Owner,
        change: Change,
        author: Option<Author>,
    ) -> Result<Applied, QueueError> {
        self.check()?;
        if !self.may_declare.get() {
            return Err(QueueError::Lost);
        }
        self.state().with_inbox(self.id, |inbox| inbox.own_store = Some(StoreId::Local(owner.gateway)));
        self.declaring.update(|count| count + 1);
        let this = Rc::clone(self);
        let declare = Box::pin(async move {
            let applied = topology::change_for(&this.shard, change, author).await;
            this.declaring.update(|count| count - 1);
            Ok(applied?)
        });
        self.run(declare).await
    }

    pub(super) async fn delete_exclusive_queues(&self) {
        self.may_declare.set(false);
        while self.declaring.get() > 0 {
            self.finished.get_or_init(Box::default).notified().await;
        }
        let own_store = self.state().clients.get(&self.id).and_then(|inbox| inbox.own_store);
        let Some(store @ StoreId::Local(gateway)) = own_store else { return };
        // Rejections must reach the queues first, or their dead letters would be lost. Publishes need not: the store may be blocked.
        let settled = self.state().settled(self.id, store);
        let _pipe_closed = settled.await;
        topology::release(&self.shard, Owner { gateway, connection: self.id }).await;
        self.state().with_inbox(self.id, |inbox| inbox.own_store = None);
    }

    /// It may be repeated, also after an earlier one was dropped.
    pub(super) fn close(self: &Rc<Self>) -> Answer<()> {
        self.stop_consuming();
        let this = Rc::clone(self);
        Box::pin(async move {
            this.delete_exclusive_queues().await;
            this.until_idle().await;
            this.flush().await
        })
    }

    /// Clean up after a client whose last handle is gone.
    pub(super) fn end(self: &Rc<Self>) {
        self.state().abandon(self.id);
        self.stop_consuming();
        let this = Rc::clone(self);
        self.shard.effects.spawn(async move {
            Box::pin(this.delete_exclusive_queues()).await;
            this.until_idle().await;
            this.state().remove_client(this.id);
        });
    }

    fn stop_consuming(self: &Rc<Self>) {
        let consumers = self.state().consumers_of(self.id);
        consumers.into_iter().for_each(|consumer| drop(self.cancel(consumer)));
        self.state().refuse_deliveries(self.id);
        self.state().disconnect(self.id, true, None, None);
    }

    async fn until_idle(&self) {
        while self.running.get() > 0 {
            self.finished.get_or_init(Box::default).notified().await;
        }
    }
}
