//! What only the active controller can do, asked by whichever broker: it is done here if this is the one, and else that one is asked.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};

use super::{Controller, ControllerHost};
use crate::metadata::ControllerError;
use crate::metadata::decide::AllocateProducerIdsAt;
use crate::peers::RequestLine;

/// What became of a request.
pub enum Asked {
    /// The active controller has answered, and what it knew then is on its way to the shards of this broker.
    Answered(LeaderReply, Bytes),
    /// This broker is the one to answer it.
    Here,
    /// Nobody could be asked.
    Nowhere,
}

/// How long a request waits for an active controller, and for its answer. Kafka's clients wait longer.
const PATIENCE: Duration = Duration::from_secs(15);

/// The pause after an active controller did not answer, or was none any more.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a heartbeat waits.
const HEARTBEAT_PATIENCE: Duration = Duration::from_secs(2);

impl<E: Effects> Controller<E> {
    /// Ask the active controller, whoever that is; again if it is lost in the midst of that, as Kafka does.
    pub async fn ask(&self, request: LeaderRequest, body: Bytes) -> Asked {
        let clock = self.effects.clock();
        let (line, is_heartbeat) =
            (self.line_for(&request), matches!(request, LeaderRequest::Heartbeat { .. }));
        let patience = if is_heartbeat { HEARTBEAT_PATIENCE } else { PATIENCE };
        let asked = clock.finish_by(clock.now() + patience, pin!(self.ask_leader(request, body))).await;
        if asked.is_none() && is_heartbeat {
            // Behind a link that was cut a new connection is there long before an old one tries again.
            line.end();
            self.leader_line.end();
        }
        asked.unwrap_or(Asked::Nowhere)
    }

    const fn line_for(&self, request: &LeaderRequest) -> &RequestLine<E> {
        if matches!(request, LeaderRequest::Heartbeat { .. }) {
            &self.heartbeat_line
        } else {
            &self.leader_line
        }
    }

    /// The same for what a broker wants itself: it is done here if this is the one. `None` if nobody could be asked.
    pub async fn have_done<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        request: LeaderRequest,
    ) -> Option<LeaderReply> {
        match self.ask(request.clone(), Bytes::new()).await {
            Asked::Answered(reply, _) => Some(reply),
            Asked::Here => {
                // One that is alone leads as soon as its first write is done.
                let _told_below = self.leading().await;
                Some(self.serve(host, request).await)
            }
            Asked::Nowhere => None,
        }
    }

    /// Whether this node is the active controller and no successor can have been elected yet. While it is out of contact with the
    /// quorum this waits, until the contact is back or the node has stepped down.
    ///
    /// An answer that changes nothing, such as "no such topic", is not confirmed by a commit, so it needs this check.
    pub(crate) async fn leads_with_quorum(&self) -> bool {
        let clock = self.effects.clock();
        // A request that its own retry overtook would undo the client's later changes.
        let _turn = self.contact_queue.acquire(1).await;
        while self.leads() && !self.log.quorum().contact().may_grant_leases(clock.now()) {
            clock.sleep(PAUSE).await;
        }
        self.leads()
    }

    /// Check that this node may answer a client as the active controller, without waiting for an election.
    ///
    /// # Errors
    /// It is not the active controller, so its metadata may be stale.
    pub(crate) fn check_active(&self) -> Result<(), ControllerError> {
        if self.leads() || self.log.is_alone() { Ok(()) } else { Err(self.log.not_controller()) }
    }

    async fn ask_leader(&self, request: LeaderRequest, body: Bytes) -> Asked {
        let clock = self.effects.clock();
        loop {
            let is_of_client = matches!(request, LeaderRequest::Client { .. });
            let leads = if is_of_client { self.leads_with_quorum().await } else { self.leads() };
            if leads || self.log.has_failed() || self.log.is_alone() {
                return Asked::Here;
            }
            // A node that was just elected knows itself as the leader before it may decide.
            if let Some(leader) = self.leader().filter(|leader| leader.node_id != self.me.node_id) {
                match self
                    .line_for(&request)
                    .ask((leader.node_id, leader.endpoint), request.clone(), body.clone())
                    .await
                {
                    Ok((LeaderReply::NotController, _)) => {}
                    Ok((reply, response)) => {
                        if let LeaderReply::Response { metadata_end } = reply {
                            while self.published.get() < metadata_end
                                && !self.log.has_failed()
                                && !self.is_metadata_stalled()
                            {
                                self.applied.notified().await;
                            }
                        }
                        return Asked::Answered(reply, response);
                    }
                    Err(error) => tracing::debug!(%error, "the active controller did not respond"),
                }
            }
            clock.sleep(PAUSE).await;
        }
    }

    /// Do what a broker asks for, but for its clients' requests, which have handlers.
    pub async fn serve<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        request: LeaderRequest,
    ) -> LeaderReply {
        // No commit confirms an alteration of nothing, by which a broker asks whether changes are possible.
        let is_probe = matches!(&request, LeaderRequest::Alter { alterations, .. } if alterations.is_empty());
        if !self.leads() || (is_probe && !self.leads_with_quorum().await) {
            return LeaderReply::NotController;
        }
        if let LeaderRequest::Heartbeat { heartbeat } = &request
            && heartbeat.epoch == super::roles::NO_BROKER_EPOCH
        {
            return self.hear_controller(host, heartbeat.node);
        }
        let answered = match request {
            LeaderRequest::Register { registration } => {
                self.register(host, registration).await.map(|epoch| LeaderReply::Registered { epoch })
            }
            LeaderRequest::Heartbeat { heartbeat } => self.answer_heartbeat(host, heartbeat),
            LeaderRequest::Alter { leader, epoch, alterations } => {
                self.alter(host, leader, epoch, alterations).await.map(|()| LeaderReply::Decided)
            }
            LeaderRequest::Report { reports } => {
                self.recover(host, reports).await.map(|()| LeaderReply::Decided)
            }
            LeaderRequest::Readdress { node, directory, host: name, port } => {
                self.readdress(host, node, directory, (name, port)).await.map(|()| LeaderReply::Decided)
            }
            LeaderRequest::ProducerIds => self
                .change(host, AllocateProducerIdsAt { unix_ms: self.effects.clock().unix_ms() }, false, None)
                .await
                .map(|first| LeaderReply::ProducerIds { first }),
            LeaderRequest::Verify { .. }
            | LeaderRequest::Mark { .. }
            | LeaderRequest::Share { .. }
            | LeaderRequest::Backlogs { .. }
            | LeaderRequest::Client { .. }
            | LeaderRequest::Observe { .. } => Ok(LeaderReply::NotController),
        };
        answered.unwrap_or_else(|ControllerError { code, message: reason }| match code {
            net::protocol::ErrorCode::NotController => LeaderReply::NotController,
            code => LeaderReply::Refused { code: code.code(), reason },
        })
    }
}
