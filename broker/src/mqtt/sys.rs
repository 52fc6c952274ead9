//! The topics `$SYS/broker/…`, with Mosquitto's names and formats. They describe the broker that the client is connected to.
//!
//! Nothing is stored or routed: each connection that subscribes to them sends itself their values.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::topology::mqtt::Grant;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use queue_types::{Message, MqttEnvelope};
use runtime::{Clock, Effects, Monotonic};

use super::handle::Handle;
use crate::listeners::listener::Started;
use crate::metrics::MqttCounters;
use crate::queues::{gateway, store};
use crate::shard::services::ShardServices;

/// Mosquitto's default `sys_interval`.
const INTERVAL: Duration = Duration::from_secs(10);
/// The connections of a shard share values of up to this age.
const AGE_MAX: Duration = Duration::from_secs(1);

/// Each topic with its payload, always in the same order.
type Values = Rc<[(String, String)]>;

#[derive(Default)]
struct Latest(RefCell<Option<(Monotonic, Values)>>);

/// A connection has new subscriptions to these topics.
#[derive(Default)]
pub(super) struct Subscribed {
    /// The filters that get the present values as retained messages.
    retained: Vec<Arc<str>>,
}

/// What a connection keeps while it subscribes.
pub(super) struct Watch {
    next: LocalBoxFuture<'static, Values>,
    retained: Vec<Arc<str>>,
    sent: Option<Values>,
}

/// Note a new or resumed subscription.
pub(super) fn note(subscribed: &mut Option<Box<Subscribed>>, filter: &Arc<str>, wants_retained: bool) {
    if filter.starts_with("$SYS/") {
        subscribed.get_or_insert_default().retained.extend(wants_retained.then(|| Arc::clone(filter)));
    }
}

/// The messages that are due. The watch ends when no subscription matches any more.
pub(super) fn poll<E: Effects>(
    place: &mut Option<Box<Watch>>,
    handle: &Handle<E>,
    context: &mut Context<'_>,
) -> Vec<(Message, Grant)> {
    if let Some(mut new) = handle.consumers.borrow_mut().sys.take() {
        let old = place.take().map(|it| (it.retained, it.sent)).unwrap_or_default();
        new.retained.extend(old.0);
        let next = Box::pin(values_after(Rc::clone(&handle.shard), Duration::ZERO));
        *place = Some(Box::new(Watch { next, retained: new.retained, sent: old.1 }));
    }
    let Some(watch) = place else { return Vec::new() };
    let Poll::Ready(values) = watch.next.poll_unpin(context) else { return Vec::new() };
    let (mut due, mut is_subscribed) = (Vec::new(), false);
    for (index, (topic, payload)) in values.iter().enumerate() {
        let Some(mut grant) = handle.client.grant(topic.as_bytes(), 0) else { continue };
        is_subscribed = true;
        let is_retained =
            watch.retained.iter().any(|filter| ::mqtt::topic::matches(filter, topic.as_bytes()));
        if is_retained || watch.sent.as_ref().is_some_and(|sent| sent[index].1 != *payload) {
            let envelope = MqttEnvelope { topic: topic.as_bytes(), retain: true, ..MqttEnvelope::default() };
            grant.retain_as_published |= is_retained;
            due.push((Message::from_mqtt(&envelope, payload.as_bytes()), grant));
        }
    }
    let next = Box::pin(values_after(Rc::clone(&handle.shard), INTERVAL));
    *place = is_subscribed.then(|| Box::new(Watch { next, retained: Vec::new(), sent: Some(values) }));
    // The new timer starts when it is polled.
    context.waker().wake_by_ref();
    due
}

async fn values_after<E: Effects>(shard: Rc<ShardServices<E>>, pause: Duration) -> Values {
    let (clock, latest) = (shard.effects.clock(), shard.extension(Latest::default));
    clock.sleep(pause).await;
    if let Some((_, values)) = latest.0.borrow().as_ref().filter(|(at, _)| clock.now().since(*at) < AGE_MAX) {
        return Rc::clone(values);
    }
    let parts = shard.call_all(|shard| async move { counts(&shard) }).await;
    let totals = COUNTS.iter().enumerate().flat_map(|(index, names)| {
        let total: u64 = parts.iter().map(|it| it[index]).sum();
        names.iter().map(move |name| (*name, total.to_string()))
    });
    let started = shard.existing_extension::<Started>().map_or(clock.now(), |it| it.0);
    let texts = [
        ("version", format!("millrace version {}", env!("CARGO_PKG_VERSION"))),
        ("uptime", format!("{} seconds", clock.now().since(started).as_secs())),
    ];
    let named = texts.into_iter().chain(totals).map(|(name, value)| (format!("$SYS/broker/{name}"), value));
    let values: Values = named.collect();
    latest.0.replace(Some((clock.now(), Rc::clone(&values))));
    values
}

/// The topics of each of the [`counts`].
const COUNTS: [&[&str]; 9] = [
    &["clients/connected", "clients/active"],
    &["clients/disconnected", "clients/inactive"],
    &["clients/total"],
    &["publish/messages/received", "messages/received"],
    &["publish/messages/sent", "messages/sent"],
    &["publish/messages/dropped"],
    &["publish/bytes/received", "bytes/received"],
    &["publish/bytes/sent", "bytes/sent"],
    &["retained messages/count"],
];

fn counts<E: Effects>(shard: &ShardServices<E>) -> [u64; 9] {
    let counters = shard.existing_extension::<MqttCounters>().unwrap_or_default();
    let stored = store::stats(shard).mqtt;
    let (connected, offline) = (counters.connections.get(), stored.sessions.saturating_sub(stored.connected));
    [
        connected,
        offline,
        connected + offline,
        counters.published.get(),
        counters.delivered.get(),
        gateway::live_dropped(shard),
        counters.published_bytes.get(),
        counters.delivered_bytes.get(),
        stored.retained,
    ]
}
