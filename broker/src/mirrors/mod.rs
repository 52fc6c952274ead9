//! Links, which mirror topics from another Kafka-protocol cluster with their offsets. docs/internals/links.md describes the design.
//!
//! [`copy`] runs on every shard and fetches the records of the partitions that it leads. [`control`] runs beside the active controller,
//! copies everything else, and promotes. Both reach the other cluster through [`source`], and each other through [`calls`].

pub(crate) mod api;
mod calls;
mod control;
mod copy;
mod source;

use std::cell::RefCell;
use std::fmt::Display;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::{AbortHandle, LocalBoxFuture, abortable};
use runtime::{Clock, Effects};

pub(crate) use self::calls::{answer_node, status};
pub(crate) use self::control::{execute, stats};
use crate::metadata::EntryKind;
use crate::shard::services::ShardServices;

/// How often a shard looks for changed links and leaderships, while there are links.
const TICK: Duration = Duration::from_millis(100);

/// A longer error is truncated. The source chooses a part of it.
const ERROR_BYTES_MAX: usize = 400;

/// A shard's part of all links. It refers to the shard, so only the task of [`run`] owns it.
struct Links<E: Effects> {
    copiers: RefCell<copy::Copiers<E>>,
    /// Only the active controller has any.
    keepers: RefCell<control::Keepers<E>>,
}

impl<E: Effects> Links<E> {
    fn of(shard: &ShardServices<E>) -> Option<Rc<Self>> {
        shard.existing_extension::<Weak<Self>>()?.upgrade()
    }
}

/// Run this shard's part of all links, until the broker stops.
pub(crate) async fn run<E: Effects>(shard: Rc<ShardServices<E>>) {
    let links = Rc::new(Links { copiers: RefCell::new(copy::Copiers::new()), keepers: RefCell::default() });
    shard.extension(|| Rc::downgrade(&links));
    while !shard.stopping() {
        links.copiers.borrow_mut().reconcile(&shard);
        control::reconcile(&mut links.keepers.borrow_mut(), &shard);
        if shard.image().entry_names(EntryKind::Link).next().is_none() {
            shard.current.image_changed().await;
        } else {
            shard.effects.clock().sleep(TICK).await;
        }
    }
}

/// A task that ends when this is dropped.
struct Task(AbortHandle);

impl Task {
    fn spawn(effects: &impl Effects, work: LocalBoxFuture<'static, ()>) -> Self {
        let (work, handle) = abortable(work);
        effects.spawn(async move { work.await.unwrap_or_default() });
        Self(handle)
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// `None` if `work` takes longer than `timeout`.
async fn within<T>(effects: &impl Effects, timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
    let clock = effects.clock();
    clock.finish_by(clock.now() + timeout, pin!(work)).await
}

/// An error with its causes, for the status.
fn describe(error: &dyn Display) -> String {
    let mut text = format!("{error:#}");
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    text
}
