//! What runs beside the active controller for each link. Each kind of work is a task of its own, so one that fails delays no other.
//!
//! Everything that must outlast a controller is in the metadata, so its successor continues from there.

mod access;
mod commands;
mod deleted_groups;
mod offsets;
mod promotion;
mod readiness;
mod status;
mod topics;
mod watch;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use futures_util::future::LocalBoxFuture;
use runtime::{Clock, Effects, Monotonic};

pub(crate) use self::commands::execute;
pub(crate) use self::status::stats;
pub(super) use self::status::status;
use super::api::GroupStatus;
use super::source::Source;
use super::{TICK, Task, describe, within};
use crate::config::Settings;
use crate::metadata::decide::mirrors::LinkChange;
use crate::metadata::mirrors::{Link, Mirror};
use crate::metadata::{ControllerError, MetadataImage, TopicImage};
use crate::metrics::links::LinkStats;
use crate::shard::services::ShardServices;

/// The keepers of all links.
pub(super) struct Keepers<E: Effects> {
    /// By the link's name.
    running: BTreeMap<String, (Rc<Keeper<E>>, Vec<Task>)>,
    /// The metadata that they match.
    seen: Weak<MetadataImage>,
}

impl<E: Effects> Default for Keepers<E> {
    fn default() -> Self {
        Self { running: BTreeMap::new(), seen: Weak::new() }
    }
}

/// One revision of a link. Lives on shard 0 of the active controller.
pub(super) struct Keeper<E: Effects> {
    shard: Rc<ShardServices<E>>,
    link: Link,
    source: Rc<Source<E>>,
    findings: RefCell<Findings>,
}

/// What the tasks have last found.
#[derive(Default)]
struct Findings {
    /// By kind of work.
    errors: BTreeMap<&'static str, String>,
    /// Why a topic has no mirror, or lacks a setting.
    topics: BTreeMap<String, String>,
    groups: Vec<GroupStatus>,
    copied: deleted_groups::CopiedGroups,
    missing_users: Vec<String>,
    late_records: BTreeMap<String, i64>,
    /// What each promotion waits for.
    obstacles: BTreeMap<u64, String>,
    failing_since: Option<Monotonic>,
    stats: Option<LinkStats>,
}

/// Have a keeper for each link while this shard has the active controller.
pub(super) fn reconcile<E: Effects>(keepers: &mut Keepers<E>, shard: &Rc<ShardServices<E>>) {
    if shard.controller.as_ref().is_none_or(|it| !it.leads()) {
        *keepers = Keepers::default();
        return;
    }
    let image = shard.image();
    if keepers.seen.ptr_eq(&Arc::downgrade(&image)) {
        return;
    }
    keepers.seen = Arc::downgrade(&image);
    let mut before = std::mem::take(&mut keepers.running);
    for link in image.links() {
        let kept = before.remove(&link.name).filter(|(keeper, _)| keeper.link == link);
        let name = link.name.clone();
        let running =
            kept.unwrap_or_else(|| Rc::new(Keeper::new(shard, link, image.link_security(&name))).start());
        keepers.running.insert(name, running);
    }
}

type Work<E> = for<'a> fn(&'a Keeper<E>) -> LocalBoxFuture<'a, anyhow::Result<()>>;

impl<E: Effects> Keeper<E> {
    fn new(shard: &Rc<ShardServices<E>>, link: Link, security: Settings) -> Self {
        Self {
            source: Source::new(shard, &link, security),
            shard: Rc::clone(shard),
            link,
            findings: RefCell::default(),
        }
    }

    fn start(self: Rc<Self>) -> (Rc<Self>, Vec<Task>) {
        let regular: [(&str, Work<E>); 6] = [
            ("copy topics", |it| Box::pin(it.copy_topics(None))),
            ("copy group offsets", |it| Box::pin(it.follow_groups())),
            ("copy ACLs", |it| Box::pin(it.copy_acls())),
            ("copy quotas", |it| Box::pin(it.copy_quotas())),
            ("compare users", |it| Box::pin(it.compare_users())),
            ("look for late writes", |it| Box::pin(it.find_late_writes())),
        ];
        let mut tasks: Vec<LocalBoxFuture<'static, ()>> =
            vec![Box::pin(Rc::clone(&self).watch()), Box::pin(Rc::clone(&self).promote())];
        for (what, work) in regular.into_iter().filter(|_| !self.link.is_paused) {
            let keeper = Rc::clone(&self);
            tasks.push(Box::pin(async move {
                loop {
                    keeper.note(what, work(&keeper).await);
                    keeper.shard.effects.clock().sleep(keeper.shard.config().link_sync_interval()).await;
                }
            }));
        }
        let tasks = tasks.into_iter().map(|work| Task::spawn(&self.shard.effects, work)).collect();
        (self, tasks)
    }

    /// Wait for the next round of a task that acts on the states of topics. Its last round began with the metadata `seen`.
    async fn pause_after(&self, seen: &Arc<MetadataImage>, is_urgent: bool) {
        self.shard.effects.clock().sleep(TICK).await;
        if !is_urgent && Arc::ptr_eq(seen, &self.shard.image()) {
            within(
                &self.shard.effects,
                self.shard.config().link_sync_interval(),
                self.shard.current.image_changed(),
            )
            .await;
        }
    }

    /// Keep the outcome of some work for the status, and log when it begins or ceases to fail.
    fn note(&self, what: &'static str, outcome: anyhow::Result<()>) {
        let (errors, link) = (&mut self.findings.borrow_mut().errors, &self.link.name);
        match outcome.map_err(|error| describe(&error)) {
            Err(error) if errors.insert(what, error.clone()).is_none() => {
                tracing::warn!(link, error, "cannot {what}; retrying")
            }
            Ok(()) if errors.remove(what).is_some() => tracing::info!(link, "the link can {what} again"),
            _ => {}
        }
    }

    /// Commit what `decide` changes. It may create topics with the `new_names`.
    async fn change(
        &self,
        new_names: &[&str],
        decide: &mut dyn FnMut(&mut LinkChange<'_>) -> Result<(), ControllerError>,
    ) -> Result<(), ControllerError> {
        let controller = self.shard.controller.as_ref().expect("shard 0 has the controller");
        let changed = controller.change_all(&self.shard, new_names, |image, facts| {
            let mut change = LinkChange::new(image, facts, &self.link)?;
            decide(&mut change).map(|()| (change.records, change.others, ()))
        });
        Box::pin(changed).await
    }

    /// Change the link's mirrors.
    async fn update(&self, update: &mut dyn FnMut(&TopicImage, &mut Mirror)) -> Result<(), ControllerError> {
        self.change(&[], &mut |change| {
            change.update(&mut *update);
            Ok(())
        })
        .await
    }

    fn now_ms(&self) -> i64 {
        self.shard.effects.clock().unix_ms()
    }
}
