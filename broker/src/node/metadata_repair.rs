//! Loads the metadata log. If it is damaged and the cluster has other nodes, it is fetched again.
//!
//! | step | a start that was cut off before it |
//! |---|---|
//! | another node whose log has all that this node had applied sends a snapshot | finds the damage again |
//! | the `generation` file says that the log is being replaced, and that this node has lost metadata | the same |
//! | the log's directory is renamed to `-stray`, with all its files | fetches a snapshot, and renames it |
//! | the snapshot is beside a new, empty log | the same |
//! | the `generation` file says that the log has been replaced | the same |
//!
//! The node then takes part in the quorum as one that was rolled back does, so it casts no vote twice.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::{Either, select};
use model::{PartitionId, TopicId, TopicPartition, Uuid};
use replication::link::Identity;
use replication::rollback::{Admission, Member};
use runtime::{Clock, Effects};
use storage::{LogConfig, LogManagers, StorageError};

use super::join::Interrupted;
use crate::config::{BrokerConfig, millis};
use crate::controller::generations::{DIVERGED, Generations};
use crate::controller::{Admitted, Controller};
use crate::metadata::{CLUSTER_METADATA, LaterRelease};
use crate::peers::{Dialer, RequestLine};

/// Kafka's id of the metadata topic.
const METADATA_TOPIC_ID: TopicId = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

/// A read can return wrong bytes once. The log counts as damaged when it fails to load this often.
const LOADS_MAX: usize = 3;
/// The pause after no node has sent a snapshot.
const PAUSE: Duration = Duration::from_millis(200);

/// The metadata log of a node that starts.
pub(super) struct MetadataStart<'a, E: Effects> {
    pub(super) effects: &'a E,
    pub(super) config: &'a Arc<BrokerConfig>,
    pub(super) me: &'a Arc<Identity>,
    pub(super) logs: &'a LogManagers<E>,
}

impl<E: Effects> MetadataStart<'_, E> {
    /// Load the log, after the snapshot that a node got when it was `admitted` just now. Waiting for another node ends with `stop`.
    ///
    /// # Errors
    /// The log cannot be used, and no other node has replaced it.
    pub(super) async fn load(
        &self,
        admitted: Option<Admitted>,
        stop: impl Future<Output = ()>,
    ) -> anyhow::Result<Rc<Controller<E>>> {
        let generations = Generations::open(self.effects, self.me.node_id, self.logs.dirs()).await;
        if generations.check().admission() == Admission::Diverged {
            bail!(DIVERGED);
        }
        self.record_lost_writes(&generations).await?;
        let mut damage = anyhow!("its replacement was interrupted");
        let loads = if generations.check().is_refetching() { 0 } else { LOADS_MAX };
        for _ in 0..loads {
            match self.open(&generations, admitted.clone()).await {
                Err(error) if is_damage(&error) && self.find_peers(&generations).await => damage = error,
                outcome => return outcome,
            }
        }
        tracing::warn!(
            cause = format!("{damage:#}"),
            "the metadata log is damaged; fetching it from another node"
        );
        let fetched = match select(pin!(stop), pin!(self.fetch(&generations))).await {
            Either::Left(_) => return Err(Interrupted.into()),
            Either::Right((fetched, _)) => fetched,
        };
        let Some(fetched) = fetched else {
            return Err(damage.context("the metadata log is damaged, and no other node sent an intact one within initial.broker.registration.timeout.ms; start the other nodes, then this one again"));
        };
        self.set_refetching(&generations, true).await?;
        self.logs.keep_aside(&name(), self.me.directory).await?;
        let controller = self.open(&generations, Some(fetched)).await?;
        self.set_refetching(&generations, false).await?;
        Ok(controller)
    }

    async fn open(
        &self,
        generations: &Rc<Generations>,
        admitted: Option<Admitted>,
    ) -> anyhow::Result<Rc<Controller<E>>> {
        let log_config = LogConfig {
            retention_ms: None,
            retention_bytes: None,
            delete_retention: false,
            segment_bytes: self.config.metadata_segment_bytes(),
            segment_ms: self.config.metadata_segment_age().map_or(u64::MAX, millis),
            // A change is one batch.
            max_message_bytes: usize::MAX,
            ..LogConfig::default()
        };
        let opened = self.logs.open_log(name(), METADATA_TOPIC_ID, self.me.directory, log_config).await;
        let log = opened.context("the metadata log")?;
        match log.offline() {
            Some(error) if generations.has_peers() => return Err(error.into()),
            Some(error) => return Err(error).context("the metadata log is damaged, so this node must not vote; run `millrace repair`, restore the directory from a backup or, if the cluster has other nodes, start with an empty directory"),
            None => {}
        }
        let (effects, me, dialer) =
            (self.effects.clone(), Arc::clone(self.me), Rc::new(Dialer::new(self.config)));
        Box::pin(Controller::load_checked(effects, me, dialer, log, admitted, Some(Rc::clone(generations))))
            .await
    }

    async fn find_peers(&self, generations: &Generations) -> bool {
        let dir = self.logs.dirs().metadata().path().join(name().dir_name());
        Box::pin(generations.find_peers(self.effects, &dir)).await
    }

    /// Treat the directories that were opened without a damaged journal or checkpoint as rolled back.
    async fn record_lost_writes(&self, generations: &Generations) -> anyhow::Result<()> {
        for dir in self.logs.dirs().all().iter().filter(|dir| dir.has_lost_writes()) {
            anyhow::ensure!(
                self.find_peers(generations).await,
                "{} has damaged files, now ending in .damaged, and this node knows of no other. Remove its file lost-writes to start without them, or also rename them back and run `millrace repair`",
                dir.path().display()
            );
            generations.check().note_lost_writes(dir.directory_id());
            generations.store_all(self.effects).await.context("cannot record the loss of a damaged file")?;
            dir.forget_lost_writes(self.effects).await?;
        }
        Ok(())
    }

    /// Ask the other members in turn, until one sends a snapshot or the time is up.
    async fn fetch(&self, generations: &Generations) -> Option<Admitted> {
        let (clock, dialer) = (self.effects.clock(), Rc::new(Dialer::new(self.config)));
        let line = RequestLine::with_dialer(self.effects.clone(), Arc::clone(self.me), dialer);
        let members: Vec<Member> = generations.check().other_members().cloned().collect();
        let deadline = clock.now() + self.config.join_patience();
        while clock.now() < deadline {
            for member in &members {
                let fetched =
                    generations.fetch_snapshot(self.effects, &line, (self.me.node_id, member)).await;
                line.end();
                if fetched.is_some() {
                    return fetched;
                }
            }
            clock.sleep(PAUSE).await;
        }
        None
    }

    async fn set_refetching(&self, generations: &Generations, is_refetching: bool) -> anyhow::Result<()> {
        generations.check().set_refetching(is_refetching);
        generations.store_all(self.effects).await.context("cannot record the replacement of the metadata log")
    }
}

pub(super) fn name() -> TopicPartition {
    TopicPartition::new(CLUSTER_METADATA, PartitionId(0))
}

/// Whether the stored bytes are wrong or missing, as opposed to a disk that fails or is full, or the data of a later release.
fn is_damage(error: &anyhow::Error) -> bool {
    !error.chain().any(|cause| match cause.downcast_ref() {
        Some(
            StorageError::Corrupt { .. }
            | StorageError::Missing { .. }
            | StorageError::Mismatch { .. }
            | StorageError::OtherTopic { .. },
        ) => false,
        Some(_) => true,
        None => cause.is::<io::Error>() || cause.is::<LaterRelease>(),
    })
}
