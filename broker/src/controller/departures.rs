//! Brokers that are not coming back: out of the metadata and out of the quorum; and those that come back with another address.

use std::rc::Rc;

use model::{DirectoryId, NodeId};
use net::protocol::ErrorCode;
use replication::quorum::MemberChange;
use runtime::Effects;

use super::{Controller, ControllerHost};
use crate::metadata::decide::UnregisterBroker;
use crate::metadata::{ControllerError, QuorumMember};

impl<E: Effects> Controller<E> {
    /// Take a broker out of the cluster that does not run and has no replicas left.
    ///
    /// # Errors
    /// [`ControllerError`], which says what to do first; another node leads.
    pub async fn unregister<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        node: NodeId,
    ) -> Result<(), ControllerError> {
        let seats: Vec<_> =
            self.members()?.into_iter().flatten().filter(|member| member.node_id == node).collect();
        // It may have been let in, and never got any further.
        let is_only_seated = !seats.is_empty() && self.image().broker(node).is_none();
        let unregister = async |is_trial| {
            if is_only_seated {
                Ok(())
            } else {
                self.change(host, UnregisterBroker(node), is_trial, None).await
            }
        };
        unregister(true).await?;
        self.check_gone(host, node)?;
        // Its registration goes last: who asks again behind a failure finds it.
        for member in &seats {
            self.replace_last_learner(host).await?;
            self.change_member(host, MemberChange::Remove, member).await?;
        }
        unregister(false).await
    }

    /// Put on record that a member is reached somewhere else, or has its former disk again.
    ///
    /// # Errors
    /// [`ControllerError`]: it is no member any more, or another node leads.
    pub(super) async fn readdress<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        node: NodeId,
        directory: DirectoryId,
        endpoint: (String, u16),
    ) -> Result<(), ControllerError> {
        let _admitting = self.admitting.lock().await;
        let mut members = self.members()?;
        let found = members.iter_mut().flatten().find(|member| member.directory == directory);
        let Some(member) = found else {
            let is_there = |it: &QuorumMember| it.node_id == node && it.endpoint.as_ref() == Some(&endpoint);
            // An observer asks for the place of a member that has left.
            let has_place =
                members.iter().flatten().all(|it| it.node_id != node) && self.image().broker(node).is_some();
            if has_place || members.iter().flatten().any(is_there) {
                return self
                    .seat(host, QuorumMember { node_id: node, directory, endpoint: Some(endpoint) })
                    .await;
            }
            let message =
                "This broker was removed from the cluster. To join again, start it with empty directories.";
            return Err(ControllerError::new(ErrorCode::VoterNotFound, message));
        };
        if member.endpoint.as_ref() == Some(&endpoint) {
            return Ok(());
        }
        if member.endpoint.is_some() && self.is_heard(host, node) {
            let message = format!(
                "Broker {node} still sends heartbeats from its previous address. If this broker runs on a copy of its disk, start it with empty directories."
            );
            return Err(ControllerError::new(ErrorCode::DuplicateBrokerRegistration, message));
        }
        tracing::info!(node = %member.node_id, host = endpoint.0, port = endpoint.1, "a broker has a new address");
        member.endpoint = Some(endpoint);
        let [voters, learners] = &members;
        let place = self.change_members(host, MemberChange::Keep, voters, learners)?;
        self.committed(place).await
    }

    /// Check that a broker does not run: it would copy the metadata no more, and lead all the same, or register again.
    fn check_gone<H: ControllerHost<E>>(&self, host: &H, node: NodeId) -> Result<(), ControllerError> {
        if !self.is_heard(host, node) {
            return Ok(());
        }
        let message = format!("Broker {node} is running: stop it first.");
        Err(ControllerError::new(ErrorCode::InvalidRequest, message))
    }
}
