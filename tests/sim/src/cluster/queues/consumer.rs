//! Clients that take messages, and acknowledge, reject, requeue or keep them.

use std::time::Duration;

use amqp::Method;

use super::channel::{Channel, Received};
use super::ledger::{Reading, Verdict};
use super::{report, rest};
use crate::cluster::clients::Client;
use crate::cluster::oracle::Promise;

/// How long the last readers wait for missing messages.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(90);
/// How long a subscriber waits for a delivery before it does anything else.
const SILENCE: Duration = Duration::from_millis(300);

#[derive(Debug, Clone)]
pub(crate) struct Consumer {
    pub(super) queue: &'static str,
    /// `None` polls with `basic.get`.
    pub(super) prefetch: Option<u16>,
    pub(super) pause_ms: u64,
}

impl Consumer {
    pub(super) async fn session(&self, client: &mut Client) -> Option<()> {
        let mut session = Session::open(client, self.queue, self.prefetch).await?;
        for _ in 0..[3, 50, 1_000][client.rng.usize(0..3)] {
            if client.stage.is_healed() {
                break;
            }
            let received = if self.prefetch.is_some() {
                session.channel.receive(Duration::from_millis(self.pause_ms).min(SILENCE)).await?
            } else {
                session.channel.send(&Method::BasicGet { queue: self.queue, no_ack: false });
                Some(session.channel.reply("a get").await?).filter(|it| it.method() != Method::BasicGetEmpty)
            };
            let verdict = match client.rng.u8(0..40) {
                0 => Verdict::Keep,
                1..4 => Verdict::Requeue,
                4..14 => Verdict::Reject,
                _ => Verdict::Ack,
            };
            if let Some(received) = &received {
                session.settle(client, received, verdict)?;
            }
            if received.is_none() || client.rng.u8(0..10) == 0 {
                rest(client, self.pause_ms).await;
            }
        }
        // One in five disconnects without closing.
        if client.rng.u8(0..5) == 0 { None } else { session.close(client).await }
    }
}

/// Acknowledge everything in a queue, until all queues are empty and no message is missing.
pub(super) async fn drain(mut client: Client, queue: &'static str) {
    let began = client.now();
    let is_done = |client: &Client| {
        let stage = &client.stage;
        let checked =
            stage.stores.borrow().check_empty().and_then(|()| stage.ledger.borrow().check_complete());
        if Duration::from_nanos(client.now() - began) > DRAIN_TIME_MAX {
            report(stage, checked.clone());
        }
        checked.is_ok()
    };
    let read = async |client: &mut Client| {
        let mut session = Session::open(client, queue, Some(0)).await?;
        loop {
            match session.channel.receive(SILENCE).await? {
                Some(received) => session.settle(client, &received, Verdict::Ack)?,
                None if is_done(client) => return session.close(client).await,
                None => {}
            }
        }
    };
    while read(&mut client).await.is_none() {
        client.pause(200).await;
    }
}

struct Session {
    channel: Channel,
    reading: Reading,
}

impl Session {
    async fn open(client: &mut Client, queue: &'static str, prefetch: Option<u16>) -> Option<Self> {
        let mut channel = Channel::open(client).await?;
        let reading = Reading::new(queue, prefetch.is_some(), client.now());
        if let Some(prefetch) = prefetch {
            channel.consume(queue, prefetch, false).await?;
        }
        Some(Self { channel, reading })
    }

    fn settle(&mut self, client: &Client, received: &Received, verdict: Verdict) -> Option<()> {
        let (Method::BasicDeliver { tag, redelivered, .. } | Method::BasicGetOk { tag, redelivered, .. }) =
            received.method()
        else {
            panic!("a consumer received {:?}", received.method());
        };
        let (stage, queue, mut ledger) =
            (&client.stage, self.reading.queue, client.stage.ledger.borrow_mut());
        let message = ledger.identify(&received.body).map_err(|broken| report(stage, Err(broken))).ok()?;
        stage.oracle.tell(|| {
            format!(
                "{}: {verdict:?} {message} from {queue}, redelivered={redelivered}",
                self.channel.socket.name
            )
        });
        report(stage, ledger.delivered(&mut self.reading, message, redelivered, verdict, client.now()));
        match verdict {
            Verdict::Ack => self.channel.send(&Method::BasicAck { tag, multiple: false }),
            Verdict::Reject => self.channel.send(&Method::BasicReject { tag, requeue: false }),
            Verdict::Requeue => self.channel.send(&Method::BasicReject { tag, requeue: true }),
            Verdict::Keep => {}
        }
        Some(())
    }

    async fn close(self, client: &Client) -> Option<()> {
        self.channel.close().await?;
        let stage = &client.stage;
        stage.oracle.tell(|| format!("{} has closed its channel on {}", client.name, self.reading.queue));
        report(stage, stage.ledger.borrow_mut().committed(self.reading, client.now()));
        stage.oracle.promises.give(Promise::Commit);
        Some(())
    }
}
