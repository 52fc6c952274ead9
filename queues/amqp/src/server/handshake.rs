//! The methods of channel 0: login, tuning and opening a virtual host.

use queue_types::{Table, TableView, Value};

use super::{Closing, Connection, Host, Phase, Request, Response, Settings};
use crate::{Code, Exception, LongString, Method, PROTOCOL_HEADER, TableBuf};

/// Clients choose features by the server's version, so it names the RabbitMQ release that is matched.
const COMPATIBLE_VERSION: &str = "4.2.0";
const PROTOCOL_HEADER_0_9: &[u8; 8] = b"AMQP\x01\x01\0\x09";
const FRAME_MIN: u32 = 4096;
/// `connection.start-ok` may carry a token with many group claims.
const FRAME_MAX_BEFORE_TUNING: u32 = 60 << 10;
const TUNE: (u16, u16) = (10, 30);

const CAPABILITIES: [&str; 9] = [
    "authentication_failure_close",
    "basic.nack",
    "connection.blocked",
    "consumer_cancel_notify",
    "consumer_priorities",
    "direct_reply_to",
    "exchange_exchange_bindings",
    "per_consumer_qos",
    "publisher_confirms",
];

/// What a client has said and negotiated in its handshake.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// Its client properties.
    pub properties: Table,
    /// The SASL mechanism of its login.
    pub mechanism: &'static str,
    /// The name that the `user_id` of its messages must have.
    pub user: String,
    /// Its virtual host.
    pub vhost: String,
    /// The heartbeat timeout in seconds, or 0 for none.
    pub heartbeat_s: u16,
    /// The largest frame.
    pub frame_max: u32,
    /// The most channels.
    pub channel_max: u16,
}

impl Peer {
    pub(super) fn can(&self, capability: &str) -> bool {
        let capabilities = self.properties.get("capabilities").and_then(Value::as_table);
        capabilities.and_then(|table| table.get(capability)?.as_bool()) == Some(true)
    }
}

impl Connection {
    /// Answer the protocol header. Returns false while it is incomplete.
    pub(super) fn greet(&mut self, host: &mut dyn Host, input: &mut &[u8]) -> bool {
        let Some(header) = input.split_off(..PROTOCOL_HEADER.len()) else { return false };
        if header != PROTOCOL_HEADER && header != PROTOCOL_HEADER_0_9 {
            let text = format!("expected the AMQP 0-9-1 header, got '{}'", header.escape_ascii());
            host.report(0, &Code::FrameError.because(text));
            self.shared.out.raw(PROTOCOL_HEADER);
            self.end(host);
            return true;
        }
        let capabilities: Table = CAPABILITIES.into_iter().map(|name| (name, Value::Bool(true))).collect();
        let properties = Table::new()
            .with("capabilities", capabilities)
            .with("cluster_name", &*self.shared.settings.cluster_name)
            .with("copyright", "The Millrace authors")
            .with("information", concat!("Licensed under ", env!("CARGO_PKG_LICENSE")))
            .with("millrace_version", env!("CARGO_PKG_VERSION"))
            .with("platform", "Rust")
            .with("product", "Millrace")
            .with("version", COMPATIBLE_VERSION);
        let (properties, mechanisms) = (TableBuf::new(&properties), self.mechanisms().join(" "));
        let start = Method::ConnectionStart {
            major: 0,
            minor: 9,
            properties: properties.view(),
            mechanisms: LongString(mechanisms.as_bytes()),
            locales: LongString(b"en_US"),
        };
        self.shared.out.method(0, &start);
        self.shared.peer.frame_max = FRAME_MAX_BEFORE_TUNING;
        self.phase = Phase::Starting;
        true
    }

    const fn mechanisms(&self) -> &'static [&'static str] {
        if self.shared.settings.has_certificate {
            &["PLAIN", "AMQPLAIN", "EXTERNAL"]
        } else {
            &["PLAIN", "AMQPLAIN"]
        }
    }

    /// Returns false if the method has to wait.
    pub(super) fn connection_method(
        &mut self,
        host: &mut dyn Host,
        payload: &[u8],
    ) -> Result<bool, Exception> {
        let method = Method::decode(payload)?;
        let request = match (self.phase, method) {
            (Phase::Starting, Method::ConnectionStartOk { properties, mechanism, response, .. }) => {
                self.shared.peer.properties = properties.to_table();
                self.login(mechanism, response.0).map_err(|error| error.during(method.id()))?
            }
            (Phase::Tuning, Method::ConnectionTuneOk { channel_max, frame_max, heartbeat }) => {
                check_tuning("frame_max", frame_max, FRAME_MIN, self.shared.settings.frame_max)?;
                check_tuning("channel_max", channel_max.into(), 1, self.shared.settings.channel_max.into())?;
                let peer = &mut self.shared.peer;
                (peer.channel_max, peer.frame_max, peer.heartbeat_s) = (channel_max, frame_max, heartbeat);
                self.shared.out.frame_max = frame_max;
                self.phase = Phase::Opening;
                return Ok(true);
            }
            (Phase::Opening, Method::ConnectionOpen { vhost }) => {
                self.shared.peer.vhost = vhost.into();
                Request::OpenVhost(vhost.into())
            }
            (Phase::Running, Method::ConnectionUpdateSecret { secret, .. }) => {
                Request::UpdateSecret(secret.0.into())
            }
            (_, Method::ConnectionClose { .. }) => {
                self.begin_client_close(host);
                return Ok(self.phase == Phase::Closing(Closing::ByClient));
            }
            (phase, _) => {
                let text = format!("unexpected method in connection state {phase:?}").to_lowercase();
                return Err(Code::ChannelError.because(text).during(method.id()));
            }
        };
        self.pending = Some(method.id());
        self.shared.request(host, 0, request);
        Ok(true)
    }

    fn login(&mut self, name: &str, response: &[u8]) -> Result<Request, Exception> {
        let Some(&mechanism) = self.mechanisms().iter().find(|offered| **offered == name) else {
            return Err(Code::CommandInvalid.because(format!("unknown authentication mechanism '{name}'")));
        };
        self.shared.peer.mechanism = mechanism;
        let credentials = match mechanism {
            "PLAIN" => plain(response),
            "AMQPLAIN" => amqplain(response),
            _ => return Ok(Request::Login { mechanism, credentials: None }),
        };
        let (user, password) = credentials
            .ok_or_else(|| Code::SyntaxError.because(format!("malformed {mechanism} response")))?;
        Ok(Request::Login { mechanism, credentials: Some((user.into(), password.into())) })
    }

    pub(super) fn complete_handshake_step(
        &mut self,
        result: Result<Response, Exception>,
    ) -> Result<(), Exception> {
        let method = self.pending.take().unwrap_or_default();
        let reply = match (self.phase, result) {
            (Phase::Starting, Ok(Response::LoggedIn { user })) => {
                self.shared.peer.user = user;
                self.phase = Phase::Tuning;
                let Settings { channel_max, frame_max, heartbeat_s, .. } = self.shared.settings;
                Method::ConnectionTune { channel_max, frame_max, heartbeat: heartbeat_s }
            }
            (Phase::Starting, Err(exception)) => return Err(exception),
            (_, Err(exception)) => return Err(exception.during(method)),
            (Phase::Opening, Ok(_)) => {
                self.phase = Phase::Running;
                self.note_client_alive();
                Method::ConnectionOpenOk
            }
            (_, Ok(_)) => Method::ConnectionUpdateSecretOk,
        };
        self.shared.out.method(0, &reply);
        Ok(())
    }
}

/// The user name and password. An authorization id must be that user.
fn plain(response: &[u8]) -> Option<(&str, &[u8])> {
    let mut fields = response.splitn(3, |byte| *byte == 0);
    let (acting_as, user, password) = (fields.next()?, fields.next()?, fields.next()?);
    (acting_as.is_empty() || acting_as == user).then_some((std::str::from_utf8(user).ok()?, password))
}

fn amqplain(response: &[u8]) -> Option<(&str, &[u8])> {
    let table = TableView::parse(response).ok()?;
    Some((table.get("LOGIN")?.as_str()?, table.get("PASSWORD")?.as_bytes()?))
}

fn check_tuning(field: &str, value: u32, min: u32, max: u32) -> Result<(), Exception> {
    let (relation, limit) = match value {
        0 if field == "channel_max" => ("(no limit) is higher than the maximum", max),
        _ if value == 0 || value > max => ("is higher than the maximum", max),
        _ if value < min => ("is lower than the minimum", min),
        _ => return Ok(()),
    };
    Err(Code::NotAllowed
        .because(format!("negotiated {field} = {value} {relation} allowed value ({limit})"))
        .during(TUNE))
}
