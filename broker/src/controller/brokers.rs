//! What the active controller does about the brokers of the cluster: registers them, hears them, and has others lead where one is not
//! heard any more.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::{BrokerEpoch, DirectoryId, LeaderEpoch, NodeId, Offset};
use net::protocol::ErrorCode;
use replication::lane::PartitionKey;
use replication::link::{Alteration, Purpose, Registration};
use replication::{BrokerRole, Heartbeat, Millis, RecoveryReport, SessionError, Sessions};
use runtime::{Clock, Effects, Monotonic};

use super::{Controller, ControllerHost};
use crate::config::millis;
use crate::metadata::decide::{
    AlterPartitions, CHANGED_AT_ONCE, ChangeRoles, Command, Decision, DrainLeaderships, ElectLeaders,
    Election, Facts, FollowLeaderRacks, FollowSettings, LeadPreferred, RaiseInternalReplicas,
    RecoverPartitions, RegisterBroker, RoleChange, is_draining, is_to_be_replaced, leader_rack,
};
use crate::metadata::{
    BrokerImage, ControllerError, Endpoint, MetadataImage, MetadataRecord, PartitionImage, RECOVERY_LEVEL,
    SupportedFeature,
};
use crate::peers::PeerError;

/// The pauses before a broker is dialled whose connection has ended: the kernel closes its listeners a little later.
const PROBE_PAUSES: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(40), Duration::from_millis(150)];

/// How long a broker has to be there before it leads again what it is the first replica of, and how often that is looked at then.
const PREFERRED_AFTER: Duration = Duration::from_secs(10);

/// Several heartbeats, and less than a client waits for metadata.
const UNFENCING_WAIT: Duration = Duration::from_secs(3);

/// How often the sessions are looked at.
const LOOK: Duration = Duration::from_millis(100);

/// Who is alive, as far as this node has heard while it leads in a term.
pub(super) struct Heard {
    term: u64,
    sessions: Sessions,
}

/// What brokers have of partitions that nobody leads.
pub(super) type Reports = BTreeMap<PartitionKey, BTreeMap<DirectoryId, RecoveryReport>>;

impl<E: Effects> Controller<E> {
    /// Register a broker that has started. It is fenced until it says that it is ready.
    ///
    /// # Errors
    /// [`ControllerError`]: another one has its id, or this node does not lead.
    pub(super) async fn register<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        registration: Registration,
    ) -> Result<BrokerEpoch, ControllerError> {
        let Registration { node, incarnation, directories, endpoints, rack, features, clean_stop } =
            registration;
        let endpoint = |(listener, host, port)| Endpoint { listener, host, port, security_protocol: 0 };
        let broker = BrokerImage {
            id: node,
            incarnation,
            directories,
            endpoints: endpoints.into_iter().map(endpoint).collect(),
            features: features
                .into_iter()
                .map(|(name, min, max)| SupportedFeature { name, min, max })
                .collect(),
            rack,
            ..BrokerImage::default()
        };
        let broker = broker.with_reported_cordons();
        // A directory is locked by the process that uses it: who has the same ones is the successor, or, somewhere else, may have a copy of them.
        let image = self.image();
        let is_successor = image.broker(node).is_none_or(|before| {
            before.directories == broker.directories
                && (before.is_fenced || node == host.node_id() || before.endpoints == broker.endpoints)
        });
        let is_heard =
            !is_successor && self.with_sessions(host, |sessions, now| sessions.is_heard(node, now));
        let command = RegisterBroker { broker, clean_stop, is_heard };
        self.note_lost_records(host, &command).await?;
        loop {
            if let Some(epoch) = self.change(host, command.clone(), false, None).await? {
                self.with_sessions(host, |sessions, now| sessions.register(node, epoch, now));
                return Ok(epoch);
            }
        }
    }

    /// Before a new incarnation registers, record an unclean election for each partition whose only replica was rolled back. Readers
    /// and other logs may know of offsets that it will use again.
    async fn note_lost_records<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        registration: &RegisterBroker,
    ) -> Result<(), ControllerError> {
        let (image, broker) = (self.image(), &registration.broker);
        let rolled_back: Vec<DirectoryId> = broker.rolled_back().collect();
        if rolled_back.is_empty()
            || image.broker(broker.id).is_some_and(|it| it.incarnation == broker.incarnation)
        {
            return Ok(());
        }
        // A clone of a running broker is refused.
        self.change(host, registration.clone(), true, None).await?;
        let keys: Vec<PartitionKey> = image
            .partitions_on(broker.id)
            .filter(|(.., it)| it.replicas.len() == 1 && rolled_back.contains(&it.directory(broker.id)))
            .map(|(topic, partition, _)| PartitionKey { topic: topic.id, partition })
            .collect();
        for keys in keys.chunks(CHANGED_AT_ONCE) {
            self.change(host, BeginUncleanEpochs(keys.to_vec()), false, None).await?;
        }
        Ok(())
    }

    /// Take in a heartbeat, without waiting for anything; yield the broker's role. If another one is due, a later one tells that.
    ///
    /// # Errors
    /// [`ControllerError`]: it has to register.
    pub(super) fn hear<H: ControllerHost<E>>(
        &self,
        host: &H,
        heartbeat: Heartbeat,
    ) -> Result<BrokerRole, ControllerError> {
        let (image, committed) = (self.image(), self.committed_offset());
        let Heartbeat { node: id, epoch, wants_shutdown, .. } = heartbeat;
        let role =
            image.broker(id).map(|broker| broker.role()).ok_or(SessionError::NotRegistered { node: id });
        let role = role.map_err(|error| refusal(&error))?;
        let next = self.with_sessions(host, |sessions, now| {
            sessions.hear(&heartbeat, now)?;
            // Both cost more the larger the cluster is, and count only for who leaves.
            let others = image.brokers().take_while(|_| wants_shutdown);
            let roles = others.map(|broker| (broker.id, broker.role())).collect();
            let leads = wants_shutdown && is_to_be_replaced(&image, id);
            Ok(sessions.next_role(&heartbeat, role, leads, committed, &roles))
        });
        let next = next.map_err(|error| refusal(&error))?;
        if (role, next) == (BrokerRole::Fenced, BrokerRole::Gone) {
            self.with_sessions(host, |sessions, _| sessions.note_death(id, epoch));
            return Ok(next);
        }
        if role == next {
            return Ok(next);
        }
        self.due_roles.borrow_mut().insert(id, RoleChange { id, epoch, role: next });
        self.has_due_roles.notify_one();
        Ok(role)
    }

    /// Find out whether a broker has died whose connection has ended: its machine refuses another one.
    pub async fn probe<H: ControllerHost<E>>(&self, host: &H, node: NodeId) {
        let Some(epoch) = self.image().broker(node).filter(|it| !it.is_fenced).map(|it| it.epoch) else {
            return;
        };
        for pause in PROBE_PAUSES {
            self.effects.clock().sleep(pause).await;
            let Some((name, port)) = self.endpoint_of(node).filter(|_| self.leads()) else { return };
            let dialled =
                pin!(self.dialer.dial(&self.effects, &self.me, Purpose::Quorum, (&name, port), Some(node)));
            match self.effects.clock().finish_by(self.effects.clock().now() + LOOK, dialled).await {
                Some(Ok(connection)) => return connection.end(),
                Some(Err(PeerError::Io(error))) if error.kind() == ErrorKind::ConnectionRefused => {
                    self.with_sessions(host, |sessions, _| sessions.note_death(node, epoch));
                    return self.has_due_roles.notify_one();
                }
                _ => {}
            }
        }
    }

    /// Elect leaders as an operator asks; yield Kafka's code for each partition. Begin until `deadline` or never.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn elect<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        election: Election,
        keys: BTreeSet<PartitionKey>,
        deadline: Monotonic,
    ) -> Result<BTreeMap<PartitionKey, ErrorCode>, ControllerError> {
        let mut codes = BTreeMap::new();
        for keys in Vec::from_iter(keys).chunks(CHANGED_AT_ONCE) {
            let reported = |key| {
                self.reports.borrow().get(key).into_iter().flat_map(BTreeMap::values).copied().collect()
            };
            let partitions = keys.iter().map(|key| (*key, reported(key))).collect();
            let elected =
                self.change(host, ElectLeaders { election, partitions }, false, Some(deadline)).await?;
            codes.extend(keys.iter().copied().zip(elected));
        }
        Ok(codes)
    }

    /// Put on record what a leader wants of its partitions, each on its own merits.
    ///
    /// # Errors
    /// [`ControllerError`]: the leader has to register, or this node does not lead.
    pub(super) async fn alter<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        leader: NodeId,
        epoch: BrokerEpoch,
        alterations: Vec<(PartitionKey, Alteration)>,
    ) -> Result<(), ControllerError> {
        let partitions: Vec<_> =
            alterations.into_iter().map(|(key, it)| (key.topic, key.partition, it)).collect();
        let asked = partitions.clone();
        let outcomes = self.change(host, AlterPartitions { leader, epoch, partitions }, false, None).await?;
        for ((topic, partition, alteration), outcome) in asked.iter().zip(outcomes) {
            if let Err(code) = outcome {
                // Its leader asks again, by what the metadata says then.
                tracing::debug!(%leader, %topic, %partition, ?alteration, %code, "rejected a leader's request to alter a partition");
            }
        }
        Ok(())
    }

    /// Take in what a broker has of partitions that nobody leads; elect leaders where enough have said so. A report about a
    /// partition with a leader is a follower's claim to replace it.
    ///
    /// # Errors
    /// This node does not lead.
    pub(super) async fn recover<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        reports: Vec<(PartitionKey, RecoveryReport)>,
    ) -> Result<(), ControllerError> {
        let image = self.image();
        let is_unled = |key: &PartitionKey| {
            image.partition(*key).is_some_and(|partition| partition.leader == PartitionImage::NO_LEADER)
        };
        let (reports, claims): (Vec<_>, Vec<_>) = reports.into_iter().partition(|(key, _)| is_unled(key));
        // Other reports are late ones, from an epoch without a leader.
        let claims = claims.into_iter().filter(|(key, claim)| {
            image.partition(*key).is_some_and(|partition| partition.leader_epoch == claim.epoch)
        });
        let unled: Vec<_> = {
            let mut known = self.reports.borrow_mut();
            known.retain(|key, _| is_unled(key));
            let mut changed = BTreeSet::new();
            for (key, report) in reports {
                known.entry(key).or_default().insert(report.directory, report);
                changed.insert(key);
            }
            let unled = changed.into_iter().map(|key| (key, known[&key].values().copied().collect()));
            unled.chain(claims.map(|(key, claim)| (key, vec![claim]))).collect()
        };
        if unled.is_empty() { Ok(()) } else { self.change(host, RecoverPartitions(unled), false, None).await }
    }

    /// Have others lead where a broker is not heard any more, as long as this node leads.
    pub async fn tend_brokers<H: ControllerHost<E>>(self: Rc<Self>, host: H) {
        let clock = host.effects().clock();
        while self.leading_others().await {
            let (image, dead, next_look) = (self.image(), self.log.take_dead(), clock.now() + LOOK);
            let silent = self.with_sessions(&host, |sessions, now| {
                for broker in dead.iter().filter_map(|node| image.broker(*node)) {
                    sessions.note_death(broker.id, broker.epoch);
                }
                sessions.expired(now)
            });
            let mut due = self.due_roles.take();
            for broker in silent.into_iter().filter_map(|node| image.broker(node)) {
                let (id, epoch) = (broker.id, broker.epoch);
                due.remove(&id);
                if !broker.is_fenced {
                    tracing::warn!(node = %id, "a broker missed its heartbeats and is fenced; its partitions get new leaders");
                    due.insert(id, RoleChange { id, epoch, role: BrokerRole::Fenced });
                }
            }
            let due = ChangeRoles(due.into_values().collect());
            while !due.0.is_empty() && self.change(&host, due.clone(), false, None).await == Ok(false) {}
            clock.finish_by(next_look, pin!(self.has_due_roles.notified())).await;
        }
    }

    /// See to what is not urgent about partitions, as long as this node leads: they follow the settings, are led by their first replicas, and
    /// those of internal topics have all their replicas.
    pub async fn tend_partitions<H: ControllerHost<E>>(self: Rc<Self>, host: H) {
        let (mut configured_in, mut drained, mut sorted) = (None, Arc::default(), Arc::default());
        while self.leading_others().await {
            // `majority-fsync` takes effect when the cluster can have its feature level.
            let levels =
                [self.image().supports_level(RECOVERY_LEVEL), self.image().has_level(RECOVERY_LEVEL)];
            let term = self.leads_in.get().map(|term| (term, levels));
            if configured_in != term && self.change(&host, FollowSettings, false, None).await == Ok(true) {
                configured_in = term;
            }
            let image = self.image();
            if !Arc::ptr_eq(&image, &drained)
                && image.brokers().any(|broker| is_draining(&image, broker.id))
                && self.change(&host, DrainLeaderships, false, None).await == Ok(true)
            {
                drained = Arc::clone(&image);
            }
            if !Arc::ptr_eq(&image, &sorted)
                && (image.topics().all(|topic| leader_rack(&topic.configs).is_none())
                    || self.change(&host, FollowLeaderRacks, false, None).await == Ok(true))
            {
                sorted = image;
            }
            self.use_settled(&host, &self.image()).await;
            host.effects().clock().sleep(LOOK * 5).await;
        }
    }

    /// Wait briefly while all brokers are fenced. A broker accepts clients before its first heartbeat has unfenced it, and clients do not
    /// retry the error that creating a topic would get.
    pub(super) async fn wait_for_active_broker(&self) {
        let unfenced = pin!(async {
            while self.leads() && !self.log.is_alone() && self.image().brokers().all(|it| it.is_fenced) {
                self.applied.notified().await;
            }
        });
        self.effects.clock().finish_by(self.effects.clock().now() + UNFENCING_WAIT, unfenced).await;
    }

    /// Complete when this node leads, and there are others; with `false` if it never will.
    pub(super) async fn leading_others(&self) -> bool {
        while !self.log.has_failed() && (!self.leads() || self.log.is_alone()) {
            self.due_roles.take();
            self.applied.notified().await;
        }
        !self.log.has_failed()
    }

    /// Have brokers that have been back for a while lead again what they are the first replicas of, and copy internal topics.
    async fn use_settled<H: ControllerHost<E>>(self: &Rc<Self>, host: &H, image: &MetadataImage) {
        let now = self.effects.clock().now();
        let mut settled = self.settled.borrow().clone();
        settled.retain(|node, _| image.broker(*node).is_some_and(|broker| broker.is_active()));
        for broker in image.brokers().filter(|broker| broker.is_active()) {
            settled.entry(broker.id).or_insert(now + PREFERRED_AFTER);
        }
        let due: Vec<NodeId> =
            settled.iter().filter(|(_, due)| **due <= now).map(|(node, _)| *node).collect();
        if !due.is_empty() {
            let _tried_again = self.change(host, RaiseInternalReplicas, false, None).await;
        }
        for node in due {
            let is_all = !host.config().rebalances_leaders()
                || self.change(host, LeadPreferred(node), false, None).await.unwrap_or(false);
            if is_all {
                settled.insert(node, now + PREFERRED_AFTER);
            }
        }
        self.settled.replace(settled);
    }

    /// The end of a broker's committed metadata in its last heartbeat, if this node is the active controller.
    pub(super) fn reported_end(&self, node: NodeId) -> Option<Offset> {
        let heard = self.heard.borrow();
        let heard = heard.as_ref().filter(|heard| Some(heard.term) == self.leads_in.get())?;
        let (_, applied) = heard.sessions.last_heard(node, Millis(self.effects.clock().now().as_millis()))?;
        (applied >= Offset::ZERO).then_some(applied)
    }

    /// Work on the sessions of the present term; a new one begins with a whole session for everybody but the former controller.
    pub(super) fn with_sessions<T>(
        &self,
        host: &impl ControllerHost<E>,
        work: impl FnOnce(&mut Sessions, Millis) -> T,
    ) -> T {
        let now = Millis(self.effects.clock().now().as_millis());
        let term = self.leads_in.get().unwrap_or(0);
        let mut heard = self.heard.borrow_mut();
        if heard.as_ref().is_none_or(|heard| heard.term != term) {
            let image = self.image();
            let brokers = image.brokers().map(|broker| (broker.id, broker.epoch));
            let mut sessions = Sessions::new(millis(host.config().broker_session()), brokers, now);
            if let Some((former, heard_at)) = self.log.take_former_leader() {
                sessions.note_former(former, Millis(heard_at.as_millis()), now);
            }
            *heard = Some(Heard { term, sessions });
        }
        work(&mut heard.as_mut().expect("it is there").sessions, now)
    }
}

/// Gives partitions a new epoch with the same leader, and records that they have lost acknowledged records.
struct BeginUncleanEpochs(Vec<PartitionKey>);

impl Command for BeginUncleanEpochs {
    type Outcome = ();
    const IS_URGENT: bool = true;

    fn decide(self, image: &MetadataImage, _: &Facts) -> Result<Decision<()>, ControllerError> {
        let records = self.0.into_iter().filter_map(|key| {
            let before = image.partition(key).filter(|it| it.replicas.len() == 1)?;
            let (leader_epoch, partition_epoch) =
                (LeaderEpoch(before.leader_epoch.0 + 1), before.partition_epoch + 1);
            let image = PartitionImage {
                leader_epoch,
                partition_epoch,
                unclean_epoch: leader_epoch,
                ..before.clone()
            };
            Some(MetadataRecord::Partition { topic_id: key.topic, partition: key.partition, image })
        });
        Ok(Decision { records: records.collect(), outcome: () })
    }
}

fn refusal(error: &SessionError) -> ControllerError {
    let code = match error {
        SessionError::NotRegistered { .. } => ErrorCode::BrokerIdNotRegistered,
        _ => ErrorCode::StaleBrokerEpoch,
    };
    ControllerError::new(code, error.to_string())
}
