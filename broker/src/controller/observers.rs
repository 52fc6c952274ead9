//! Brokers that are no members of the quorum. Each asks one that is nearer to it for what is committed
//! ([`replication::quorum::relay_of`]), and keeps that as a learner does; so it can become one at any time.
//!
//! A quorum of one member takes itself for a single broker. So if there is no other member, one observer is recorded as a learner without
//! an address. Nobody connects to that placeholder, and it continues to observe.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{DirectoryId, NodeId};
use replication::link::{LeaderReply, LeaderRequest};
use replication::quorum::{MEMBERS_MAX, MemberChange, VoterId, relay_of};
use runtime::{Clock, Effects};

use super::roles::only_observes;
use super::{Controller, ControllerHost};
use crate::metadata::{BrokerImage, ControllerError, QuorumMember};
use crate::peers::RequestLine;

/// How long a relay may be silent; it answers four times as often. Twice as long when all members have failed in a row, up to the second one: a snapshot takes its time.
const PATIENCE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(16)];
/// The pause before another one is asked.
const PAUSE: Duration = Duration::from_millis(50);
/// How long an observer stays with a relay that answers before it looks for its place in the tree again.
const STAY: Duration = Duration::from_secs(10);

impl<E: Effects> Controller<E> {
    /// Follow the metadata for as long as this broker is no member, and ask to be one when there is a place.
    pub async fn observe(self: Rc<Self>) {
        let clock = self.effects.clock();
        let (line, mut attempts) = (
            RequestLine::with_dialer(self.effects.clone(), Arc::clone(&self.me), Rc::clone(&self.dialer)),
            0,
        );
        while self.is_observer() && !self.log.has_failed() {
            if self.log.quorum().is_held() {
                clock.sleep(PAUSE).await;
                continue;
            }
            let (members, image) = (self.members().unwrap_or_default().concat(), self.image());
            let mut ids: Vec<NodeId> = members.iter().map(|member| member.node_id).collect();
            ids.retain(|id| *id != self.me.node_id);
            ids.sort();
            let serving = image.brokers().filter(|broker| broker.is_active() && !ids.contains(&broker.id));
            let serving: Vec<NodeId> = serving.map(|broker| broker.id).collect();
            let Some(node_id) = relay_of(self.me.node_id, &ids, &serving, attempts) else { return };

            let candidates = serving.iter().filter(|node| !only_observes(&image, **node));
            if !self.is_broker_only.get()
                && candidates.take(MEMBERS_MAX - ids.len()).any(|node| *node == self.me.node_id)
            {
                self.effects.spawn(Rc::clone(&self).ask_for_place());
            }
            let until = clock.now() + STAY;
            let patience = PATIENCE[0].saturating_mul(1 << (attempts / ids.len()).min(8)).min(PATIENCE[1]);
            attempts += 1;
            while self.observe_once(&line, node_id, patience).await.is_some() {
                if clock.now() >= until || !self.is_observer() {
                    attempts = 0;
                    break;
                }
            }
            if attempts > 0 {
                line.end();
                clock.sleep(PAUSE).await;
            }
        }
        line.end();
    }

    async fn observe_once(&self, line: &RequestLine<E>, relay: NodeId, patience: Duration) -> Option<()> {
        let (clock, quorum) = (self.effects.clock(), self.log.quorum());
        let request = LeaderRequest::Observe { directory: self.me.directory, index: quorum.commit_index() };
        let asked = pin!(line.ask((relay, self.endpoint_of(relay)), request, Bytes::new()));
        let (LeaderReply::Relayed, message) = clock.finish_by(clock.now() + patience, asked).await?.ok()?
        else {
            return None;
        };
        quorum.receive(None, message).await.ok()
    }

    async fn ask_for_place(self: Rc<Self>) {
        let (node, directory) = (self.me.node_id, self.me.directory);
        if let Some((host, port)) = self.endpoint_of(node) {
            let _asked_again =
                self.ask(LeaderRequest::Readdress { node, directory, host, port }, Bytes::new()).await;
        }
    }

    /// Tell an observer what is committed behind the entry `index`, as soon as there is something; after a while that there is nothing.
    /// `None` if it had better ask somebody else.
    pub async fn relay(&self, directory: DirectoryId, index: u64) -> Option<Vec<Bytes>> {
        // It still hears the leader, but would report that nothing has changed.
        if self.is_metadata_stalled() {
            return None;
        }
        self.log.quorum().relay(VoterId::of(directory)?, index, PATIENCE[0]).await
    }

    /// Make this node an observer unless it votes. A controller may lack the settings to connect to a broker's listener, as in Kafka.
    pub(crate) fn set_broker_only(&self) {
        let is_voter =
            self.members().unwrap_or_default()[0].iter().any(|it| it.directory == self.me.directory);
        self.is_broker_only.set(!is_voter);
    }

    /// Whether this broker is no member of the quorum, as far as it knows, or is one only on record.
    #[must_use]
    pub fn is_observer(&self) -> bool {
        let members = self.members().unwrap_or_default().concat();
        let is_member = members.iter().any(|member| member.directory == self.me.directory);
        !members.is_empty() && (!is_member || self.is_broker_only.get())
    }

    /// Take a learner that only observes out of the quorum, or make it the placeholder. Returns whether that was a change.
    pub(super) async fn release_observer<H: ControllerHost<E>>(
        &self,
        host: &H,
    ) -> Result<bool, ControllerError> {
        let ([voters, mut learners], image) = (self.members()?, self.image());
        let is_needed = voters.len() + learners.len() == 2;
        // With another directory, the learner is a new node that has not registered yet.
        let observes = |it: &&mut QuorumMember| {
            let broker = image.broker(it.node_id).filter(|broker| broker.directories.contains(&it.directory));
            broker.is_some_and(|broker| broker.is_active()) && only_observes(&image, it.node_id)
        };
        let Some(observer) = learners.iter_mut().find(observes) else { return Ok(false) };
        if !is_needed {
            self.change_member(host, MemberChange::Remove, observer).await?;
        } else if observer.endpoint.take().is_some() {
            self.committed(self.change_members(host, MemberChange::Keep, &voters, &learners)?).await?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Before a member leaves, give an observer its place if the quorum would otherwise be alone.
    pub(super) async fn replace_last_learner<H: ControllerHost<E>>(
        &self,
        host: &H,
    ) -> Result<(), ControllerError> {
        let is_last = self.members()?.concat().len() == 2;
        let Some(mut observer) = self.observers().into_iter().find(|_| is_last) else { return Ok(()) };
        observer.endpoint.take_if(|_| only_observes(&self.image(), observer.node_id));
        self.seat(host, observer).await
    }

    /// The registered brokers that are no members.
    pub(super) fn observers(&self) -> Vec<QuorumMember> {
        let (members, image) = (self.members().unwrap_or_default().concat(), self.image());
        let others = image.brokers().filter(|broker| {
            broker.id != self.me.node_id && members.iter().all(|member| member.node_id != broker.id)
        });
        others.map(|broker| as_observer(broker)).collect()
    }
}

/// What the registration of a broker says of how to find it.
pub(super) fn as_observer(broker: &BrokerImage) -> QuorumMember {
    QuorumMember {
        node_id: broker.id,
        directory: broker.directories.first().copied().unwrap_or_default(),
        endpoint: broker.endpoints.first().map(|endpoint| (endpoint.host.clone(), endpoint.port)),
    }
}
