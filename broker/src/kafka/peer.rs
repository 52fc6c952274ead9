//! Connections that turn out to come from another broker: what they are for, and who takes what they bring.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::lock::Mutex;
use net::protocol::ErrorCode;
use replication::link::{JoinReply, JoinRequest, LinkError, Purpose, decode, encode};
use runtime::sync::Semaphore;
use runtime::{Clock, Effects};

use crate::controller::{Admission, Admitted};
use crate::kafka::cluster::reached_at;
use crate::kafka::forwarding::answer;
use crate::lanes::lead;
use crate::listeners::session::Session;
use crate::peers::{PeerConnection, PeerError};
use crate::queues::pipes;
use crate::shard::services::ShardServices;
use crate::transport::Transport;

/// Serve a broker that has connected, until its connection ends.
///
/// # Errors
/// Why it ends.
pub(super) async fn serve<E: Effects, T: Transport<E>>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    connection: PeerConnection<E, T>,
    purpose: Purpose,
) -> Result<(), PeerError> {
    // What a broker passes on is larger than the client's request, and its own limit may be higher.
    if matches!(purpose, Purpose::Quorum | Purpose::Requests) {
        connection.allow_large_frames();
    }
    match purpose {
        Purpose::Quorum => loop {
            let (from, frame) = (connection.peer().clone(), connection.recv().await?);
            shard
                .call_controller(move |_, controller| async move { controller.receive(&from, frame).await })
                .await?;
        },
        Purpose::Join => let_in(shard, session, &connection).await,
        Purpose::Requests => {
            let (node, ended) =
                (connection.peer().node_id, answer_requests(shard, session, Rc::new(connection)).await);
            shard
                .call_controller(move |shard, controller| async move { controller.probe(&shard, node).await })
                .await;
            ended
        }
        Purpose::Lane => {
            let (follower, ended) = (connection.peer().node_id, lead(shard, &connection).await);
            tracing::debug!(%follower, reason = %ended, "the replication stream to a follower ended");
            Ok(())
        }
    }
}

/// Requests of one broker that are being answered; more wait in the socket.
const REQUESTS_MAX: usize = 1_024;
/// How long a joining broker may take to send its request. Until then it is exempt from the connection limits.
const JOIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// By how many seconds the clock of a new broker may differ: less than a wrong time zone makes.
const CLOCKS_APART_S_MAX: u64 = 25 * 60;

async fn answer_requests<E: Effects, T: Transport<E>>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    connection: Rc<PeerConnection<E, T>>,
) -> Result<(), PeerError> {
    let (sending, places) = (Rc::new(Mutex::new(())), Semaphore::new(REQUESTS_MAX));
    let mut frame = connection.recv().await?;
    if frame == pipes::PREFACE {
        return Box::pin(pipes::serve_peer(shard, &connection)).await;
    }
    loop {
        let (request, body) = decode(frame).map_err(LinkError::from)?;
        let place = places.acquire(1).await;
        let (shard, session) = (Rc::clone(shard), session.for_one_request());
        let (responder, sending) = (Rc::clone(&connection), Rc::clone(&sending));
        shard.effects.clone().spawn(async move {
            let (frame, kept) = answer(&shard, &session, request, body).await;
            let _sending = sending.lock().await;
            if responder.send(frame).await.is_err() {
                responder.end();
            }
            drop((kept, place));
        });
        frame = connection.recv().await?;
    }
}

async fn let_in<E: Effects, T: Transport<E>>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    connection: &PeerConnection<E, T>,
) -> Result<(), PeerError> {
    let clock = shard.effects.clock();
    let frame = clock.finish_by(clock.now() + JOIN_REQUEST_TIMEOUT, pin!(connection.recv())).await;
    let frame = frame
        .ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, "no join request followed the hello"))??;
    let (request, marker): (JoinRequest, _) = decode(frame).map_err(LinkError::from)?;
    let only_observes = marker == crate::controller::roles::ONLY_OBSERVES.as_bytes();
    let JoinRequest { node_id, host, port, unix_ms } = request;
    let apart_s = unix_ms.abs_diff(shard.effects.clock().unix_ms()) / 1_000;
    if apart_s > CLOCKS_APART_S_MAX {
        let reason = format!(
            "The clocks of the two brokers are {apart_s} s apart. Retention and timestamps depend on them. Synchronize them (NTP) and restart the new broker."
        );
        return Ok(connection.send(vec![encode(&JoinReply::Refused { reason })]).await?);
    }
    let admission = Admission { node_id, directory: connection.peer().directory, endpoint: (host, port) };
    let here = reached_at(shard, session);
    let admitted = shard.call_controller(move |shard, controller| async move {
        let admitted = controller.admit_as(&shard, admission, here, only_observes).await;
        admitted.map_err(|error| (error, controller.leader().and_then(|leader| leader.endpoint)))
    });
    let parts = match admitted.await {
        Ok(Admitted { node_id, end: (end, epoch), snapshot }) => {
            vec![encode(&JoinReply::Admitted { node_id, end, epoch }), snapshot.into()]
        }
        Err((error, leader)) if error.code == ErrorCode::NotController => {
            vec![encode(&leader.map_or(JoinReply::Later, |(host, port)| JoinReply::Elsewhere { host, port }))]
        }
        Err((error, _)) if error.code == ErrorCode::RequestTimedOut => vec![encode(&JoinReply::Later)],
        Err((error, _)) => vec![encode(&JoinReply::Refused { reason: error.message })],
    };
    Ok(connection.send(parts).await?)
}
