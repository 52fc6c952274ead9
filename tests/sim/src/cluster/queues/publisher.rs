//! A client that publishes bursts of messages, with confirms or in transactions. It never sends a message twice.

use std::collections::BTreeMap;

use amqp::{Method, TableBuf};
use queue_types::{Properties, Table};

use super::channel::Channel;
use super::layout::{BOUNDED, BRIEF, LATER, PRIORITY_MAX, ROUTES, exchange_of};
use super::ledger::Published;
use super::{report, rest};
use crate::cluster::clients::Client;
use crate::cluster::oracle::Promise;

/// Once a run has this many messages, bursts have only one.
const MESSAGES_MAX: usize = 4_000;
/// The bodies of a transaction stay below the smallest limit that a plan gives its brokers.
const TRANSACTION_BYTES_MAX: usize = 4_000_000;

#[derive(Debug, Clone)]
pub(crate) struct Publisher {
    /// An index into `ROUTES`, or `None` for all of them.
    pub(super) route: Option<usize>,
    pub(super) burst: usize,
    pub(super) bytes_max: usize,
    /// Once the bodies of the run add up to this, further ones are small.
    pub(super) run_bytes_max: usize,
    pub(super) transactional: bool,
    pub(super) pause_ms: u64,
}

impl Publisher {
    pub(super) async fn session(&self, client: &mut Client) -> Option<()> {
        let mut channel = Channel::open(client).await?;
        channel
            .call(&if self.transactional {
                Method::TxSelect
            } else {
                Method::ConfirmSelect { nowait: false }
            })
            .await?;
        let (stage, mut tags) = (client.stage.clone(), 1u64..);
        let session = stage.ledger.borrow_mut().new_session();
        while !stage.is_healed() {
            let burst = if stage.ledger.borrow().count() < MESSAGES_MAX { self.burst } else { 1 };
            let burst =
                if self.transactional { burst.min(TRANSACTION_BYTES_MAX / self.bytes_max) } else { burst };
            let burst = tags.by_ref().take(client.rng.usize(1..=burst));
            let mut waiting: BTreeMap<_, _> =
                burst.map(|tag| (tag, self.publish(client, &mut channel, session))).collect();
            if self.transactional {
                channel.send(&if client.rng.u8(0..4) == 0 { Method::TxRollback } else { Method::TxCommit });
            }
            while !waiting.is_empty() {
                let (last, multiple, is_stored) = match channel.reply("a publish").await?.method() {
                    Method::BasicAck { tag, multiple } => (tag, multiple, true),
                    Method::BasicNack { tag, multiple, .. } => (tag, multiple, false),
                    Method::TxCommitOk => (u64::MAX, true, true),
                    Method::TxRollbackOk => (u64::MAX, true, false),
                    other => panic!("a publisher received {other:?}"),
                };
                let answered = waiting.extract_if(..=last, |tag, _| multiple || *tag == last);
                let answered: Vec<_> = answered.map(|(_, message)| message).collect();
                assert!(!answered.is_empty(), "{} has a second confirm for {last}", channel.socket.name);
                stage.oracle.tell(|| format!("{}: stored={is_stored} {answered:?}", channel.socket.name));
                for message in answered {
                    report(&stage, stage.ledger.borrow_mut().answered(message, is_stored, client.now()));
                }
                stage.oracle.promises.give(Promise::Records);
            }
            rest(client, self.pause_ms).await;
        }
        channel.close().await
    }

    fn publish(&self, client: &mut Client, channel: &mut Channel, session: u64) -> usize {
        let (sent_at, rng, mut ledger) = (client.now(), &mut client.rng, client.stage.ledger.borrow_mut());
        let route = ROUTES[self.route.unwrap_or_else(|| rng.usize(0..ROUTES.len()))];
        // A refusal in a transaction closes the channel, and does not say which message it was for.
        let route = if self.transactional && route[0] == BOUNDED { ROUTES[0] } else { route };
        let bytes_max = if ledger.bytes < self.run_bytes_max { self.bytes_max } else { 16 };
        let (time_ms, priority) = (rng.u16(1..1_500), rng.u8(0..=PRIORITY_MAX));
        let message = ledger.publish(Published {
            route,
            session,
            sent_at,
            priority,
            time_ms,
            bytes: rng.usize(8..=bytes_max),
        });
        let (delay, expiration) =
            (TableBuf::new(&Table::new().with("x-delay", i32::from(time_ms))), time_ms.to_string());
        let properties = Properties {
            priority: Some(priority),
            headers: (route[0] == LATER).then(|| delay.view()),
            expiration: (route[0] == BRIEF).then_some(expiration.as_bytes()),
            ..Properties::default()
        };
        channel.publish(exchange_of(route), route[0], &properties, &ledger.body(message));
        message
    }
}
