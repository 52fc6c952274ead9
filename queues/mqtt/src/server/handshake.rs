//! CONNECT and CONNACK.

use queue_types::mqtt::IN_FLIGHT_MAX;
use queue_types::{Message, MqttEnvelope, publisher_id};

use super::publishing::{MessageProperties, prepare};
use super::{
    Connection, Host, Login, Pending, Phase, RECEIVE_MAX, Receipts, Request, Response, Session,
    TOPIC_ALIAS_MAX,
};
use crate::packet::kind::CONNACK;
use crate::reason::require;
use crate::{Connect, Error, Packet, Properties, Property, Reason, Version, Will};

/// What the client has asked for in its CONNECT.
#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) publisher: u64,
    pub(super) keep_alive_s: u16,
    /// The most unacknowledged deliveries.
    pub(super) window: u16,
    pub(super) has_session_expiry: bool,
    pub(super) wants_reason_strings: bool,
    pub(super) is_bridge: bool,
}

impl Connection {
    pub(super) fn receive_connect(
        &mut self,
        host: &mut dyn Host,
        connect: &Connect<'_>,
    ) -> Result<(), Error> {
        let Connect { version, clean_start, .. } = *connect;
        let asked_expiry_s = self.negotiate(connect)?;
        let expiry_s = asked_expiry_s.min(self.settings.session_expiry_max_s);
        let mut properties = Property::list(&[
            Property::TopicAliasMaximum(TOPIC_ALIAS_MAX),
            Property::MaximumPacketSize(self.settings.packet_bytes_max),
            Property::ReceiveMaximum(RECEIVE_MAX),
        ]);
        if expiry_s != asked_expiry_s {
            Property::SessionExpiry(expiry_s).encode(&mut properties);
        }
        let client_id: std::sync::Arc<str> = if connect.client_id.is_empty() {
            let may_be_empty = version == Version::V5 || version == Version::V311 && clean_start;
            require(may_be_empty, Reason::CLIENT_ID_INVALID, "the client id is empty")?;
            let assigned = host.assign_client_id();
            Property::AssignedClientId(&assigned).encode(&mut properties);
            assigned.into()
        } else {
            connect.client_id.into()
        };
        self.peer.publisher = publisher_id(&client_id);
        let login = Login {
            version,
            client_id,
            user: connect.user.map(str::to_owned),
            password: connect.password.map(<[u8]>::to_vec),
            clean_start,
            expiry_s,
            will: connect.will.map(|will| self.will_message(&will)).transpose()?,
            prefetch: self.peer.window,
        };
        self.pending = Some(Pending::Connect(properties));
        host.request(Request::Connect(Box::new(login)));
        Ok(())
    }

    /// Apply the client's limits. Returns the Session Expiry Interval that it asks for.
    fn negotiate(&mut self, connect: &Connect<'_>) -> Result<u32, Error> {
        let Connect { keep_alive_s, is_bridge, .. } = *connect;
        let is_v5 = connect.version == Version::V5;
        self.peer = Peer {
            keep_alive_s,
            is_bridge,
            window: IN_FLIGHT_MAX,
            wants_reason_strings: is_v5,
            ..Peer::default()
        };
        let mut expiry_s = if is_v5 || connect.clean_start { 0 } else { u32::MAX };
        let (mut has_method, mut has_data) = (false, false);
        for property in connect.properties.iter() {
            match property {
                Property::SessionExpiry(seconds) => expiry_s = seconds,
                Property::ReceiveMaximum(max) => self.peer.window = max.min(IN_FLIGHT_MAX),
                Property::MaximumPacketSize(max) => self.out.packet_bytes_max = Some(max),
                Property::RequestProblemInformation(wants) => self.peer.wants_reason_strings = wants,
                Property::AuthenticationMethod(_) => has_method = true,
                Property::AuthenticationData(_) => has_data = true,
                _ => {}
            }
        }
        let text = "enhanced authentication is not supported: send a user name and password";
        require(!has_method, Reason::BAD_AUTHENTICATION_METHOD, text)?;
        require(!has_data, Reason::PROTOCOL_ERROR, "Authentication Data needs an Authentication Method")?;
        self.peer.has_session_expiry = expiry_s > 0;
        Ok(expiry_s)
    }

    fn will_message(&self, will: &Will<'_>) -> Result<(Message, u32), Error> {
        let properties = MessageProperties::of(will.properties)?;
        let mut envelope = properties.envelope(will.qos, will.retain, self.peer.publisher);
        let (_, delay_ms) = prepare(&mut envelope, will.topic, self.unix_ms)?;
        let text = "a will can be delayed only by the Will Delay Interval";
        require(delay_ms == 0, Reason::IMPLEMENTATION_SPECIFIC, text)?;
        // Its expiry starts when the store publishes it.
        let envelope = MqttEnvelope { since_unix_ms: 0, ..envelope };
        Ok((Message::from_mqtt(&envelope, will.payload), properties.will_delay_s))
    }

    pub(super) fn complete_connect(&mut self, response: Response, properties: &[u8]) -> Result<(), Error> {
        let Response::Connected { session, stores } = response else {
            return Err(Reason::SERVER_UNAVAILABLE.because("the session could not be opened"));
        };
        self.session = Session {
            claim: session.claim,
            consumer: session.consumer,
            stores,
            is_claimed: true,
            is_resumed: session.is_present,
            is_persistent: session.is_persistent,
        };
        if self.has_ended() {
            return Ok(());
        }
        *self.receipts = Receipts::resume(&session.received);
        self.resume_flights(&session);
        let connack = Packet::ConnAck {
            session_present: session.is_present && self.version() != Version::V31,
            reason: Reason::SUCCESS,
            properties: Properties(properties),
        };
        require(
            self.out.reply(&connack),
            Reason::PACKET_TOO_LARGE,
            "CONNACK exceeds the Maximum Packet Size",
        )?;
        self.phase = Phase::Running;
        self.note_client_alive();
        Ok(())
    }

    pub(super) fn refuse_connect(&mut self, error: &Error) {
        let reason = match (self.version(), error.reason) {
            (_, Reason::KEEP_ALIVE_TIMEOUT) => return,
            (Version::V5, Reason::SHUTTING_DOWN) => Reason::SERVER_UNAVAILABLE,
            (Version::V5, reason) => reason.for_packet(CONNACK),
            (_, Reason::UNSUPPORTED_VERSION) => Reason(1),
            (_, Reason::CLIENT_ID_INVALID) => Reason(2),
            (_, Reason::BAD_CREDENTIALS) => Reason(4),
            (_, Reason::NOT_AUTHORIZED) => Reason(5),
            // Older versions have no return code for an invalid packet.
            (
                _,
                Reason::MALFORMED_PACKET
                | Reason::PROTOCOL_ERROR
                | Reason::PACKET_TOO_LARGE
                | Reason::TOPIC_NAME_INVALID,
            ) => return,
            _ => Reason(3),
        };
        self.out.explain(Some(&error.text), |out, properties| {
            out.reply(&Packet::ConnAck { session_present: false, reason, properties })
        });
    }
}
