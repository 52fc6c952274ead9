//! Clients that purge queues, change policies, redrive dead letters and use stream queues. Each has queues of its own, and carries on with
//! them after it has lost a connection.
//!
//! **Invariants**:
//!
//! - a purge removes every message that was confirmed before it, and none that is sent after it;
//! - a policy applies to every message that is sent after it was set;
//! - a redrive moves each dead letter back once;
//! - a stream has each confirmed message once, from publishers and as dead letters, in the order of each publishing channel.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use amqp::{Method, TableBuf};
use broker::node::simulated_operator;
use broker::shard::services::ShardServices;
use queue_types::{Properties, Table};
use runtime::Effects;
use runtime::sim::SimEffects;
use runtime::sync::oneshot;
use topology::{Change, PolicyKind, PolicySpec};

use super::channel::Channel;
use super::rest;
use crate::cluster::clients::Client;
use crate::cluster::oracle::Promise;
use crate::cluster::stage::within;

const BURST_MAX: u64 = 12;
const REST_MS: u64 = 2_000;
/// Longer than a broker retries a change of the topology.
const OPERATION_TIME_MAX: Duration = Duration::from_secs(35);
/// How long a redrive may show no effect before it is repeated.
const REDRIVE_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Chore {
    Purge,
    PolicyAndRedrive,
    Stream,
}

/// A message's body is its number.
struct Worker {
    client: Client,
    next_number: u64,
}

/// The confirmed messages of one channel.
type Burst = BTreeSet<u64>;

impl Chore {
    pub(super) async fn run(self, client: Client) {
        let mut worker = Worker { client, next_number: 0 };
        if matches!(self, Self::Stream) {
            return worker.use_stream().await;
        }
        while !worker.client.stage.is_healed() {
            let queue = format!("{self:?}-{}", worker.next_number);
            worker.declare(&queue, Table::new()).await;
            match self {
                Self::Purge => worker.purge(&queue).await,
                _ => worker.redrive(&queue).await,
            }
            worker.insist(async |channel| channel.delete(&queue).await).await;
        }
    }
}

impl Worker {
    /// Repeat a request on new connections until it is answered. Also returns whether the first attempt was.
    async fn insist<T>(&mut self, mut request: impl AsyncFnMut(&mut Channel) -> Option<T>) -> (T, bool) {
        let mut is_first = true;
        loop {
            if let Some(mut channel) = Channel::open(&mut self.client).await {
                match request(&mut channel).await {
                    Some(answer) => return (answer, is_first),
                    None => is_first = false,
                }
            }
            self.client.pause(200).await;
        }
    }

    async fn declare(&mut self, queue: &str, arguments: Table) {
        self.insist(async |channel| channel.declare(queue, false, &arguments).await).await;
    }

    fn require(&self, invariant: &'static str, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.client.stage.oracle.broke(invariant, what());
        }
    }

    /// Publish some messages, each once. It waits for the next fault first, so that it or the following request meets that.
    async fn publish(&mut self, queue: &str) -> Burst {
        rest(&mut self.client, REST_MS).await;
        let (first, mut confirmed) = (self.next_number, Burst::new());
        self.next_number += self.client.rng.u64(1..=BURST_MAX);
        let publishing = async {
            let mut channel = Channel::open(&mut self.client).await?;
            channel.call(&Method::ConfirmSelect { nowait: false }).await?;
            let mut waiting = Burst::from_iter(first..self.next_number);
            waiting
                .iter()
                .for_each(|it| channel.publish("", queue, &Properties::default(), &it.to_le_bytes()));
            while !waiting.is_empty() {
                let Method::BasicAck { tag, multiple } = channel.reply("a publish").await?.method() else {
                    break;
                };
                let last = first + tag - 1;
                confirmed.extend(waiting.extract_if(..=last, |it| multiple || *it == last));
            }
            Some(())
        };
        publishing.await;
        self.client.stage.oracle.tell(|| format!("{queue} has confirmed {confirmed:?}"));
        self.client.stage.oracle.promises.give(Promise::Records);
        confirmed
    }

    /// Consume without acknowledging until all of `wanted` have arrived, and return all that have.
    async fn read(&mut self, queue: &str, arguments: &Table, wanted: &Burst) -> Vec<u64> {
        let read = async |channel: &mut Channel| {
            channel.consume_with(queue, u16::MAX, false, arguments).await?;
            let (mut found, mut missing) = (Vec::new(), wanted.clone());
            while !missing.is_empty() {
                let received = channel.reply(&format!("its wait for {missing:?} in {queue}")).await?;
                found.push(number_in(&received.body));
                missing.remove(&number_in(&received.body));
            }
            Some(found)
        };
        let (found, _) = self.insist(read).await;
        self.require_once(queue, &found);
        found
    }

    fn require_once(&self, queue: &str, found: &[u64]) {
        let is_once = Burst::from_iter(found.iter().copied()).len() == found.len();
        self.require("one first delivery", is_once, || format!("{queue} has {found:?}"));
    }

    async fn purge(&mut self, queue: &str) {
        let before = self.publish(queue).await;
        let purge = async |channel: &mut Channel| {
            channel.send(&Method::QueuePurge { queue, nowait: false });
            let Method::QueuePurgeOk { messages } = channel.reply("a purge").await?.method() else {
                return None;
            };
            Some(messages as usize)
        };
        let (count, is_only_attempt) = self.insist(purge).await;
        self.client.stage.oracle.promises.give(Promise::Commit);
        // An attempt without a response may have removed the messages, or may still remove later ones.
        if is_only_attempt {
            self.require("purge", count >= before.len(), || {
                format!("{queue} had {before:?}, and reports {count}")
            });
            let after = self.publish(queue).await;
            let found = self.read(queue, &Table::new(), &after).await;
            self.require("purge", !found.iter().any(|it| before.contains(it)), || {
                format!("{queue} has {found:?}")
            });
        }
    }

    /// A policy makes all messages dead letters. After its removal, a redrive brings them back.
    async fn redrive(&mut self, queue: &str) {
        let (dead, vhost, kind) = (format!("{queue}.dead"), "/", PolicyKind::User);
        self.declare(&dead, Table::new()).await;
        let definition = Table::new()
            .with("message-ttl", 0)
            .with("dead-letter-exchange", "")
            .with("dead-letter-routing-key", dead.as_str());
        let spec =
            PolicySpec { pattern: format!("^{queue}$"), apply_to: "queues".into(), priority: 0, definition };
        self.change(Change::PutPolicy { vhost: vhost.into(), kind, name: queue.into(), spec }).await;
        let confirmed = self.publish(queue).await;
        let (ready, _) = self.insist(async |channel| channel.count(queue).await).await;
        self.require("policies", ready == 0, || format!("{queue} has {ready} messages despite its TTL of 0"));
        // Without the policy, a dead letter that is still in the outbox would be dropped.
        self.read(&dead, &Table::new(), &confirmed).await;
        self.change(Change::DeletePolicy { vhost: vhost.into(), kind, name: queue.into() }).await;
        while self.collect_redriven(queue, &dead, &confirmed).await.is_none() {
            self.client.pause(200).await;
        }
        self.insist(async |channel| channel.delete(&dead).await).await;
    }

    /// Dead letters that a lost consumer holds return late, so it redrives until all have arrived.
    async fn collect_redriven(&mut self, queue: &str, dead: &str, wanted: &Burst) -> Option<()> {
        let (mut channel, mut found) = (Channel::open(&mut self.client).await?, Vec::new());
        channel.consume(queue, 0, false).await?;
        loop {
            let dead = dead.to_owned();
            self.operate(move |shard| async move { simulated_operator::redrive(&shard, &dead).await }).await;
            while let Some(received) = channel.receive(REDRIVE_PAUSE).await? {
                found.push(number_in(&received.body));
            }
            self.require_once(queue, &found);
            if wanted.iter().all(|it| found.contains(it)) {
                return Some(());
            }
        }
    }

    async fn change(&mut self, change: Change) {
        loop {
            let change = change.clone();
            if self
                .operate(
                    move |shard| async move { simulated_operator::change_topology(&shard, change).await },
                )
                .await
            {
                return self.client.stage.oracle.promises.give(Promise::Change);
            }
            self.client.pause(200).await;
        }
    }

    /// Run an operation of the management API on any broker. Returns whether it is known to have succeeded.
    async fn operate<F: Future<Output = bool> + 'static>(
        &mut self,
        operation: impl FnOnce(Rc<ShardServices<SimEffects>>) -> F,
    ) -> bool {
        let running = Vec::from_iter(self.client.stage.shards.borrow().iter().filter_map(|it| it.upgrade()));
        let Some(shard) = self.client.rng.choice(running) else { return false };
        let (effects, (sender, outcome)) = (shard.effects.clone(), oneshot::channel());
        let operation = operation(shard);
        effects.spawn(async move { _ = sender.send(operation.await) });
        matches!(within(&self.client.effects, OPERATION_TIME_MAX, outcome).await, Some(Ok(true)))
    }

    async fn use_stream(&mut self) {
        let (stream, dying) = ("stream", "stream.dying");
        self.declare(stream, Table::new().with("x-queue-type", "stream")).await;
        let arguments = Table::new()
            .with("x-message-ttl", 0)
            .with("x-dead-letter-exchange", "")
            .with("x-dead-letter-routing-key", stream);
        self.declare(dying, arguments).await;
        let mut bursts = Vec::new();
        while !self.client.stage.is_healed() {
            let queue = if self.client.rng.bool() { stream } else { dying };
            bursts.push(self.publish(queue).await);
        }
        let all = bursts.iter().flatten().copied().collect();
        let found = self.read(stream, &Table::new().with("x-stream-offset", "first"), &all).await;
        for burst in bursts {
            let is_ordered = found.iter().filter(|it| burst.contains(it)).is_sorted();
            self.require("order", is_ordered, || format!("the stream has {burst:?} as {found:?}"));
        }
    }
}

impl Channel {
    /// The number of ready messages.
    async fn count(&mut self, queue: &str) -> Option<u32> {
        let arguments = TableBuf::new(&Table::new());
        self.send(&Method::QueueDeclare {
            queue,
            passive: true,
            durable: true,
            exclusive: false,
            auto_delete: false,
            nowait: false,
            arguments: arguments.view(),
        });
        let Method::QueueDeclareOk { messages, .. } = self.reply("a count").await?.method() else {
            return None;
        };
        Some(messages)
    }
}

fn number_in(body: &[u8]) -> u64 {
    u64::from_le_bytes(body.try_into().expect("only published bodies are delivered"))
}
