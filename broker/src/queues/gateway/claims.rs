//! A client's claim to an MQTT session. The gateway ends every claim that a store grants, however the client ends.

use std::rc::Rc;

use ::topology::mqtt::Subscriber;
use queue_engine::pipe::ClientId;
use queue_types::mqtt::{Claim, Connect, MqttCommand, MqttOutcome, home_of};
use queue_types::{ConsumerId, Outcome, QueueRef, StoreId, TableVersion, publisher_id};
use runtime::Effects;
use runtime::sync::oneshot;

use super::filters::Filters;
use super::state::{Awaited, State, Token};
use super::{Answer, Client, Consumer, QueueError, local_store};

/// A `Connect` that awaits its answer.
pub(super) struct Connecting {
    publisher: u64,
    local_store: StoreId,
    caller: oneshot::Sender<Option<Outcome>>,
}

/// The session that a client has.
pub(super) struct Claimed {
    pub(super) queue: QueueRef,
    pub(super) epoch: u64,
    consumer: ConsumerId,
    pub(super) subscriber: Rc<Subscriber>,
    pub(super) filters: Filters,
}

impl<E: Effects> Client<E> {
    /// Begin or resume an MQTT session. This chooses `connect.consumer`. Its events may reach the inbox before the answer is taken.
    pub(crate) fn connect(&self, home: StoreId, connect: Connect) -> Answer<MqttOutcome> {
        let local_store = local_store(&self.session().shard);
        let awaited = self.session().state().connect(self.id(), (home, self.table()), local_store, connect);
        let session = Rc::clone(self.session());
        Box::pin(async move {
            match awaited.await.map_err(|_| session.loss())? {
                Some(Outcome::Mqtt(outcome)) => Ok(outcome),
                other => Err(QueueError::of(other)),
            }
        })
    }

    /// End the connection to the session, if there is one. Dropping the client does this too, and sends the will.
    pub(crate) fn disconnect(&self, sends_will: bool, expiry_s: Option<u32>) -> Answer<()> {
        let (token, awaited) = Token::caller();
        let was_connected = self.session().state().disconnect(self.id(), sends_will, expiry_s, Some(token));
        Box::pin(async move {
            if was_connected {
                awaited.await?;
            }
            Ok(())
        })
    }
}

impl Claimed {
    /// The consumer in the home store. It gets deliveries only if the session is persistent, but is always cancelled at a takeover.
    pub(super) const fn consumer(&self) -> Consumer {
        Consumer { id: self.consumer, queue: QueueRef { store: home_of(self.queue.id), id: self.queue.id } }
    }
}

impl State {
    pub(super) fn claimed(&self, client: ClientId) -> Option<&Claimed> {
        self.clients.get(&client)?.claimed.as_deref()
    }

    pub(super) fn connect(
        &mut self,
        client: ClientId,
        home: (StoreId, TableVersion),
        local_store: StoreId,
        mut connect: Connect,
    ) -> Awaited {
        let ((caller, awaited), publisher) = (oneshot::channel(), publisher_id(&connect.client_id));
        connect.consumer = ConsumerId(self.next_id());
        let token = Token::Connect(Box::new(Connecting { publisher, local_store, caller }));
        self.send(client, home, MqttCommand::Connect(Box::new(connect)).into(), Some(token));
        awaited
    }

    pub(super) fn connect_answered(
        &mut self,
        client: ClientId,
        connecting: Connecting,
        outcome: Option<Outcome>,
    ) {
        if let Some(Outcome::Mqtt(MqttOutcome::Connected(connected))) = &outcome {
            let (claim @ Claim { session, epoch }, consumer) = (connected.claim, connected.consumer);
            let Some(inbox) =
                self.clients.get_mut(&client).filter(|it| !it.is_closed && it.claimed.is_none())
            else {
                let disconnect =
                    MqttCommand::Disconnect { claim, consumer, sends_will: true, expiry_s: None };
                return self.push(client, (home_of(session), TableVersion(0)), disconnect.into(), None);
            };
            let store = if connected.is_persistent { home_of(session) } else { connecting.local_store };
            let (queue, subscriber) =
                (QueueRef { store, id: session }, Subscriber::new(client, connecting.publisher));
            inbox.claimed =
                Some(Box::new(Claimed { queue, epoch, consumer, subscriber, filters: Filters::default() }));
        }
        drop(connecting.caller.send(outcome));
    }

    /// Returns whether the client had a claim. If its pipe has closed, the store has ended the claim, or will.
    pub(super) fn disconnect(
        &mut self,
        client: ClientId,
        sends_will: bool,
        expiry_s: Option<u32>,
        token: Option<Token>,
    ) -> bool {
        let Some(claimed) = self.clients.get_mut(&client).and_then(|it| it.claimed.take()) else {
            return false;
        };
        let claim = Claim { session: claimed.queue.id, epoch: claimed.epoch };
        let disconnect = MqttCommand::Disconnect { claim, consumer: claimed.consumer, sends_will, expiry_s };
        self.with_pipe(home_of(claim.session), |pipe| {
            pipe.push(client, TableVersion(0), disconnect.into(), token)
        });
        self.leave_filters(client, *claimed);
        true
    }
}
