//! The SASL login before a broker's hello. It uses Kafka's two requests, so a listener treats brokers and clients alike.

use std::io;

use bytes::Bytes;
use net::protocol::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use net::protocol::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use net::protocol::{Decode, Encode, EncodeError, Request, RequestHeader, Response, Segment};
use net::protocol::{decode_message, decode_response_frame, encode_request, encode_response};
use runtime::Effects;
use security::sasl::{SaslClient, SaslServer, ScramUsers};

use super::{PeerConnection, PeerError};
use crate::transport::Transport;

const VERSION: i16 = 1;

impl<E: Effects, T: Transport<E>> PeerConnection<E, T> {
    /// Log in to the node that was dialed.
    pub(super) async fn log_in(&self, client: &SaslClient) -> Result<(), PeerError> {
        let mechanism = client.mechanism().name();
        let handshake: SaslHandshakeResponse = self.exchange(&SaslHandshakeRequest { mechanism }).await?;
        if handshake.error_code != 0 {
            return Err(refused(format!("it does not offer {mechanism} on this listener")));
        }
        let (mut login, first) = client.begin();
        let mut next = Some(first);
        while let Some(message) = next {
            let reply: SaslAuthenticateResponse =
                self.exchange(&SaslAuthenticateRequest { auth_bytes: &message }).await?;
            if reply.error_code != 0 {
                return Err(refused(reply.error_message.unwrap_or_default()));
            }
            let stepped;
            (stepped, login) = self.effects.compute(move || (login.step(&reply.auth_bytes), login)).await?;
            next = stepped.map_err(refused)?;
        }
        Ok(())
    }

    async fn exchange<'a, R>(&self, request: &R) -> Result<R::Response, PeerError>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b>,
    {
        self.send_encoded(encode_request(VERSION, 0, Some("millrace-broker"), request)).await?;
        Ok(decode_response_frame(VERSION, &self.recv().await?).map_err(refused)?.1)
    }

    /// Have another node log in to this one, which has no metadata yet and so knows only the users of its settings. Returns whether its
    /// credentials are right.
    pub(super) async fn accept_login(&self, server: &SaslServer) -> Result<bool, PeerError> {
        let frame = self.recv().await?;
        let (id, request) = read::<SaslHandshakeRequest<'_>>(&frame)?;
        let mut login =
            server.begin(request.mechanism).ok_or_else(|| refused("its mechanism is not enabled"))?;
        self.send_encoded(
            encode_response(VERSION, id, &SaslHandshakeResponse::default()).map(|it| it.segments),
        )
        .await?;
        loop {
            let frame = self.recv().await?;
            let (id, request) = read::<SaslAuthenticateRequest<'_>>(&frame)?;
            let Ok(step) = login.step(server, &ScramUsers::default(), request.auth_bytes) else {
                return Ok(false);
            };
            let response = SaslAuthenticateResponse { auth_bytes: step.reply.into(), ..Default::default() };
            self.send_encoded(encode_response(VERSION, id, &response).map(|it| it.segments)).await?;
            if step.principal.is_some() {
                return Ok(true);
            }
        }
    }

    async fn send_encoded(&self, frame: Result<Vec<Segment>, EncodeError>) -> Result<(), PeerError> {
        let parts = frame.map_err(refused)?.into_iter().filter_map(|segment| match segment {
            Segment::Bytes(bytes) => Some(bytes),
            Segment::External { .. } => None,
        });
        // Sending adds the size again.
        let frame = Bytes::from(parts.collect::<Vec<_>>().concat()).slice(size_of::<i32>()..);
        Ok(self.send(vec![frame]).await?)
    }
}

/// The correlation id and the body of a request that must be an `R`.
fn read<'a, R: Request<'a>>(frame: &'a [u8]) -> Result<(i32, R), PeerError> {
    let (header, body) = RequestHeader::decode(frame).map_err(refused)?;
    if (header.api_key, header.api_version) != (R::API_KEY, VERSION) {
        return Err(refused("it is not a broker"));
    }
    Ok((header.correlation_id, decode_message(VERSION, body).map_err(refused)?))
}

fn refused(cause: impl std::fmt::Display) -> PeerError {
    io::Error::new(
        io::ErrorKind::PermissionDenied,
        format!("the SASL login between the nodes failed: {cause}"),
    )
    .into()
}
