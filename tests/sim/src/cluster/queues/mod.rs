//! The queue workload: AMQP clients on any broker, under the same faults as the Kafka workload.
//!
//! `ledger.rs` has the invariants that clients can see. Those about a store's own state are checked by the engine's model test.

mod binder;
mod channel;
mod consumer;
mod layout;
mod ledger;
mod publisher;

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use runtime::Clock;

pub(super) use self::layout::declare_all;
use self::layout::{ARCHIVE, QUEUES, ROUTES};
pub(crate) use self::ledger::Ledger;
use super::clients::Client;
use super::faults::Trouble;
use super::nodes::name_of;
use super::oracle::Broken;
use super::plan::{Item, Plan, Workload};
use super::stage::Stage;

const AMQP_PORT: u16 = 5672;
const SEGMENT_BYTES: usize = 1 << 20;
/// A store looks for dead records after a minute of rest.
const SWEEP_TIME_MAX: Duration = Duration::from_secs(150);

/// What one AMQP client does until the faults are over.
#[derive(Debug, Clone)]
pub(crate) enum Role {
    Publisher(publisher::Publisher),
    Consumer(consumer::Consumer),
    Binder,
}

impl Role {
    fn draw(number: usize, rng: &mut fastrand::Rng) -> Self {
        let pause_ms = [20, 100, 400][rng.usize(0..3)];
        match number % 5 {
            0 | 3 => Self::Publisher(publisher::Publisher {
                route: rng.bool().then(|| rng.usize(0..ROUTES.len())),
                burst: [1, 10, 100][rng.usize(0..3)],
                bytes_max: [16, 2_000, 200_000][rng.usize(0..3)],
                transactional: rng.u8(0..5) == 0,
                pause_ms,
            }),
            2 if rng.bool() => Self::Binder,
            _ => Self::Consumer(consumer::Consumer {
                queue: rng.choice(QUEUES).filter(|it| *it != ARCHIVE).unwrap_or(QUEUES[0]),
                prefetch: [None, Some(1), Some(20), Some(0)][rng.usize(0..4)],
                pause_ms,
            }),
        }
    }

    pub(super) async fn run(self, mut client: Client) {
        while !client.stage.is_healed() {
            match &self {
                Self::Publisher(publisher) => publisher.session(&mut client).await,
                Self::Consumer(consumer) => consumer.session(&mut client).await,
                Self::Binder => binder::session(&mut client).await,
            };
            client.pause(200).await;
        }
    }
}

impl Plan {
    /// The same faults, with AMQP clients in place of the Kafka clients.
    #[must_use]
    pub fn with_queues(mut self) -> Self {
        let mut rng = fastrand::Rng::with_seed(self.seed.rotate_left(8) ^ 0x616d_7170);
        self.workload = Workload::Queues;
        // Damage to the end of a log may lose confirmed messages, which the ledger has no exception for.
        self.items.retain(|_, it| {
            !matches!(it, Item::Admin { .. } | Item::Trouble { what: Trouble::Rot { .. }, .. })
        });
        for (number, item) in &mut self.items {
            if !matches!(item, Item::Trouble { .. } | Item::Ending { .. }) {
                *item = Item::Amqp(Role::draw(*number, &mut rng));
            }
        }
        let settings = [
            ("millrace.amqp.listen", format!("0.0.0.0:{AMQP_PORT}")),
            ("millrace.queue.stores", rng.u8(1..5).to_string()),
            ("millrace.queue.segment.bytes", SEGMENT_BYTES.to_string()),
            ("millrace.queue.checkpoint.bytes", [1 << 10, 1 << 16, 1 << 24][rng.usize(0..3)].to_string()),
        ];
        self.settings.extend(settings.map(|(key, value)| (key.to_owned(), value)));
        self
    }
}

/// Empty all queues, and check that no message is missing.
pub(super) async fn drain(stage: Rc<Stage>, node: &str, seed: u64) {
    let readers =
        (seed..).zip(QUEUES).map(|(seed, queue)| consumer::drain(Client::new(&stage, node, seed), queue));
    join_all(readers).await;
    let missing = stage.ledger.borrow().check_complete();
    report(&stage, missing);
}

/// **Invariant**: once the queues are empty, each replica of a store shrinks to three segments.
pub(super) async fn check_space(stage: &Stage) -> Result<(), Broken> {
    let clock = stage.world.clock();
    let deadline = clock.now() + SWEEP_TIME_MAX;
    while let Some(what) = (0..stage.brokers.len()).find_map(|number| oversized_store(stage, number)) {
        if clock.now() >= deadline {
            return Err(Broken { invariant: "space", what });
        }
        clock.sleep(Duration::from_secs(10)).await;
    }
    Ok(())
}

fn oversized_store(stage: &Stage, broker: usize) -> Option<String> {
    let (disk, mut sizes) = (stage.world.disk(&name_of(broker)), std::collections::BTreeMap::new());
    let files = disk.files();
    // A broker that lost its disk has left its first directory behind.
    let is_wiped = files.iter().any(|path| path.starts_with("/other"));
    for path in files.iter().filter(|path| path.starts_with("/other") == is_wiped) {
        if path.to_string_lossy().contains("/__queues-") && path.extension().is_some_and(|it| it == "log") {
            // Without the prewritten zeros.
            let used = disk.read(path).and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0));
            *sizes.entry(path.parent()?).or_insert(0) += used.unwrap_or(0);
        }
    }
    let (store, bytes) = sizes.into_iter().find(|(_, bytes)| *bytes > 3 * SEGMENT_BYTES)?;
    Some(format!("{} of {} still has {bytes} bytes", store.display(), name_of(broker)))
}

fn report(stage: &Stage, checked: Result<(), Broken>) {
    if let Err(broken) = checked {
        stage.oracle.broke(broken.invariant, broken.what);
    }
}
