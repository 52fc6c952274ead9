//! Who takes part in the quorum: brokers that join. The first [`replication::quorum::MEMBERS_MAX`] are members, the others observers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::{DirectoryId, LeaderEpoch, NodeId, Offset};
use net::protocol::ErrorCode;
use replication::quorum::{MemberChange, VoterId};
use runtime::{Clock, Effects};

use super::in_flight::Place;
use super::observers::as_observer;
use super::roles::has_place;
use super::{Controller, ControllerHost, metadata_log};
use crate::metadata::decide::RegisterBroker;
use crate::metadata::{BrokerImage, ControllerError, Endpoint, QuorumMember, VoterRecords};

/// A broker that wants to join the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The id that it is to have; `None` for any.
    pub node_id: Option<NodeId>,
    /// The directory for its metadata log.
    pub directory: DirectoryId,
    /// Where others reach it.
    pub endpoint: (String, u16),
}

/// What a broker needs that has been let in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    /// Its id.
    pub node_id: NodeId,
    /// A snapshot of the metadata: where it ends, and in which epoch.
    pub end: (Offset, LeaderEpoch),
    /// The content of its file.
    pub snapshot: Vec<u8>,
}

/// How long a broker that stops waits until another one leads the quorum.
const HAND_OVER_PATIENCE: Duration = Duration::from_secs(2);
/// How long one of them has for it.
const HAND_OVER_ATTEMPT: Duration = Duration::from_millis(700);
const HAND_OVER_PAUSE: Duration = Duration::from_millis(20);

impl<E: Effects> Controller<E> {
    /// Let a broker take part in the quorum, at first without a vote. One that asks again is told the same. `endpoint` is where it has
    /// reached this one.
    ///
    /// # Errors
    /// [`ControllerError`]: another node leads, or has the id.
    pub async fn admit<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        admission: Admission,
        endpoint: (String, u16),
    ) -> Result<Admitted, ControllerError> {
        self.admit_as(host, admission, endpoint, false).await
    }

    /// The same, but a node that `only_observes` does not become a learner, except as a [placeholder](super::observers).
    pub(crate) async fn admit_as<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        admission: Admission,
        endpoint: (String, u16),
        only_observes: bool,
    ) -> Result<Admitted, ControllerError> {
        let _admitting = self.admitting.lock().await;
        self.leading().await?;
        let (mut members, image) = (self.members()?, self.image());
        let located =
            |it: &QuorumMember| QuorumMember { endpoint: self.endpoint_of(it.node_id), ..it.clone() };
        let all: Vec<_> = members.iter().flatten().map(located).chain(self.observers()).collect();
        let is_registered = |broker: &&Arc<BrokerImage>| broker.directories.contains(&admission.directory);
        let known =
            all.iter().find(|known| known.directory == admission.directory).map(|known| known.node_id);
        let known = known.or_else(|| image.brokers().find(is_registered).map(|broker| broker.id));
        let node_id = known.map_or_else(|| id_for(&admission, &all), Ok)?;
        if known.is_none() {
            if self.is_heard(host, node_id) {
                // Its last life, with the disk that is gone: it asks again.
                return Err(ControllerError::timed_out());
            }
            self.log.keep_entries();
            // While it was alone nobody had to find it.
            if let Some(own) =
                members[0].iter_mut().find(|it| it.node_id == host.node_id() && it.endpoint.is_none())
            {
                own.endpoint = Some(endpoint);
                self.committed(self.change_members(host, MemberChange::Keep, &members[0], &members[1])?)
                    .await?;
            }
            let Admission { directory, endpoint, .. } = admission;
            let was_member = members.iter().flatten().any(|it| it.node_id == node_id);
            let is_seated = (was_member || !only_observes || members.concat().len() == 1)
                && has_place(&host.config(), &members.concat(), node_id);
            if is_seated {
                let endpoint = (!only_observes).then(|| endpoint.clone());
                self.seat(host, QuorumMember { node_id, directory, endpoint }).await?;
            }
            if (!is_seated || only_observes) && image.broker(node_id).is_none() {
                // That keeps its id for it.
                let endpoints = vec![Endpoint { host: endpoint.0, port: endpoint.1, ..Endpoint::default() }];
                let broker = BrokerImage {
                    id: node_id,
                    directories: vec![directory],
                    endpoints,
                    ..BrokerImage::default()
                };
                self.change(host, RegisterBroker { broker, clean_stop: None, is_heard: false }, false, None)
                    .await?;
            }
            tracing::info!(node = %node_id, "node joined the cluster");
        }
        let taken = self.log.snapshot_for_joining(self.taken(), &host.config()).await;
        let (id, snapshot) = taken.map_err(|error| {
            let message = format!("cannot take a metadata snapshot: {error:#}");
            ControllerError::new(ErrorCode::KafkaStorageError, message)
        })?;
        Ok(Admitted { node_id, end: (id.end, id.epoch), snapshot })
    }

    /// Complete when there are other members.
    ///
    /// # Errors
    /// The log has failed.
    pub async fn others(&self) -> Result<(), ControllerError> {
        while self.log.is_alone() {
            if self.log.has_failed() {
                return Err(metadata_log::failed());
            }
            self.applied.notified().await;
        }
        Ok(())
    }

    /// Have another broker decide from now on, if this one does and there is another. Complete when that is so, or takes too long.
    pub async fn hand_over(&self) {
        self.is_leaving.set(true);
        let clock = self.effects.clock();
        let deadline = clock.now() + HAND_OVER_PATIENCE;
        for attempt in 0.. {
            let next = deadline.min(clock.now() + HAND_OVER_ATTEMPT);
            self.log.transfer_lead(attempt);
            while self.leads() && clock.now() < next {
                clock.sleep(HAND_OVER_PAUSE).await;
            }
            if !self.leads() || clock.now() >= deadline {
                break;
            }
        }
    }

    /// Whether this broker is about to stop.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.get()
    }

    /// Where other brokers reach one.
    #[must_use]
    pub fn endpoint_of(&self, node: NodeId) -> Option<(String, u16)> {
        let member =
            self.members().unwrap_or_default().into_iter().flatten().find(|member| member.node_id == node);
        member.and_then(|it| it.endpoint).or_else(|| as_observer(self.image().broker(node)?).endpoint)
    }

    /// Where the members are that other brokers run.
    #[must_use]
    pub fn endpoints_beside(&self, node: NodeId) -> Vec<(String, u16)> {
        let members = self.members().unwrap_or_default().into_iter().flatten();
        members.filter(|member| member.node_id != node).filter_map(|member| member.endpoint).collect()
    }

    /// Make a learner of a broker, in the place of whatever other directory it has had.
    pub(super) async fn seat<H: ControllerHost<E>>(
        &self,
        host: &H,
        member: QuorumMember,
    ) -> Result<(), ControllerError> {
        let members = self.members()?.concat();
        if !has_place(&host.config(), &members, member.node_id) {
            return Err(invalid("The metadata quorum cannot accept more members."));
        }
        if let Some(former) = members.iter().find(|former| former.node_id == member.node_id) {
            tracing::warn!(node = %member.node_id, "node rejoined with a different disk; it copies its data from the other replicas");
            self.change_member(host, MemberChange::Remove, former).await?;
        }
        self.change_member(host, MemberChange::AddLearner, &member).await
    }

    /// Change what one broker is in the quorum; complete when that is applied.
    pub(super) async fn change_member<H: ControllerHost<E>>(
        &self,
        host: &H,
        change: fn(VoterId) -> MemberChange,
        member: &QuorumMember,
    ) -> Result<(), ControllerError> {
        let change =
            change(VoterId::of(member.directory).ok_or_else(|| invalid("its directory.id is reserved"))?);
        let [mut voters, mut learners] = self.members()?;
        voters.retain(|voter| voter.directory != member.directory);
        learners.retain(|learner| learner.directory != member.directory);
        let role = match change {
            MemberChange::Promote(_) => {
                voters.push(member.clone());
                "voter"
            }
            MemberChange::AddLearner(_) | MemberChange::Demote(_) => {
                learners.push(member.clone());
                "learner"
            }
            MemberChange::Remove(_) | MemberChange::Keep => "none",
        };
        voters.sort_by_key(|voter| voter.node_id);
        self.committed(self.change_members(host, change, &voters, &learners)?).await?;
        tracing::info!(node = %member.node_id, role, voters = voters.len(), "node's role in the metadata quorum changed");
        Ok(())
    }

    pub(super) fn change_members<H: ControllerHost<E>>(
        &self,
        host: &H,
        change: MemberChange,
        voters: &[QuorumMember],
        learners: &[QuorumMember],
    ) -> Result<Place, ControllerError> {
        let records = VoterRecords::of(voters, learners).map_err(|error| invalid(&error.to_string()))?;
        self.log.change_members(change, &records, host.effects().clock().unix_ms())
    }

    /// The voters, and the learners.
    pub(super) fn members(&self) -> Result<[Vec<QuorumMember>; 2], ControllerError> {
        self.log.voters().members().map_err(|error| invalid(&format!("{error:#}")))
    }

    /// Complete when what was proposed for this place is applied.
    pub(super) async fn committed(&self, place: Place) -> Result<(), ControllerError> {
        while self.in_flight.borrow().committed_end().place.index < place.index {
            if !self.leads() {
                return Err(self.log.not_controller());
            }
            self.applied.notified().await;
        }
        Ok(())
    }
}

/// The id of a broker with a new directory. Who is where a known one was is that one, with another disk.
fn id_for(admission: &Admission, known: &[QuorumMember]) -> Result<NodeId, ControllerError> {
    let is_there = |known: &QuorumMember| known.endpoint.as_ref() == Some(&admission.endpoint);
    let Some(wanted) = admission.node_id else {
        let next = NodeId(known.iter().map(|known| known.node_id.0).max().unwrap_or(0) + 1);
        return Ok(known.iter().find(|known| is_there(known)).map_or(next, |former| former.node_id));
    };
    if known.iter().any(|known| known.node_id == wanted && !is_there(known)) {
        let message = format!(
            "Node {wanted} is in the cluster already, with a different directory and address. Give this node a node.id of its own, or leave it unset. To replace the disk of node {wanted}, start the replacement at the same address."
        );
        return Err(ControllerError::new(ErrorCode::DuplicateBrokerRegistration, message));
    }
    Ok(wanted)
}

fn invalid(message: &str) -> ControllerError {
    ControllerError::new(ErrorCode::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use model::Uuid;

    use super::*;

    #[test]
    fn ids_are_given_once() {
        let at = |port| ("host".to_owned(), port);
        let known = [1, 7].map(|node: u16| QuorumMember {
            node_id: NodeId(node.into()),
            directory: Uuid([1; 16]),
            endpoint: Some(at(node)),
        });
        let id = |wanted: Option<i32>, port| {
            id_for(
                &Admission { node_id: wanted.map(NodeId), directory: Uuid([2; 16]), endpoint: at(port) },
                &known,
            )
        };
        assert_eq!(id(None, 9), Ok(NodeId(8)));
        assert_eq!(id(Some(3), 9), Ok(NodeId(3)));
        assert_eq!([id(None, 7), id(Some(7), 7)], [Ok(NodeId(7)), Ok(NodeId(7))], "with another disk");
        let refused = id(Some(7), 9).unwrap_err();
        assert_eq!(refused.code, ErrorCode::DuplicateBrokerRegistration);
    }
}
