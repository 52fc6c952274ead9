//! A connection to a broker for a command that waits for each answer.

use std::io::{self, Read};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use net::protocol::api_versions::{ApiVersion, ApiVersionsRequest};
use net::protocol::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use net::protocol::describe_quorum::{DescribeQuorumRequest, PartitionData, TopicData};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use net::protocol::{
    ApiKey, Decode, Encode, Request, Response, Segment, decode_response_frame, encode_request,
};
use security::ClientSecurity;

use crate::brokers::only;
use crate::channel::{Channel, Relay, Transport};
use crate::{Error, Result, address, check};

/// How long a broker may take to accept a connection, and to respond to a request that it need not wait for.
pub(crate) const CONNECT_PATIENCE: Duration = Duration::from_secs(5);

/// How long it may take to answer; it may itself wait for a controller.
const ANSWER_PATIENCE: Duration = Duration::from_secs(30);

/// Longer than any answer about a cluster.
const FRAME_BYTES_MAX: u32 = 1 << 30;

/// A connection to one broker.
#[derive(Debug)]
pub struct Client {
    transport: Transport,
    security: Arc<ClientSecurity>,
    address: String,
    correlation_id: i32,
    timeout: Duration,
    versions: Vec<ApiVersion>,
    has_seen_controller: bool,
    /// From then on the SASL session is about to expire, so the next request opens a new connection.
    pub(crate) renew_at: Option<Instant>,
}

impl Client {
    /// Connect to the first broker of a comma-separated list that responds. The port defaults to 9092.
    ///
    /// # Errors
    /// None does; each is named with the reason.
    pub fn connect(bootstrap: &str) -> Result<Self> {
        Self::connect_with(bootstrap, &Arc::default())
    }

    /// The same with TLS and SASL as `security` says.
    ///
    /// # Errors
    /// As [`Client::connect`], or the login has failed.
    pub fn connect_with(bootstrap: &str, security: &Arc<ClientSecurity>) -> Result<Self> {
        let is_secured = security.tls.is_some() || security.sasl.is_some();
        let addresses = bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty());
        let mut reasons = Vec::new();
        for address in addresses
            .map(|text| {
                address::parse(text.split_once("://").filter(|_| is_secured).map_or(text, |(_, rest)| rest))
            })
            .collect::<Result<Vec<_>>>()?
        {
            match Self::open(&address, security) {
                Ok(mut client) => match security.sasl.iter().try_for_each(|sasl| client.log_in(sasl)) {
                    Err(Error::Connection { problem, .. }) => {
                        reasons.push(format!("{address}: it {problem}"))
                    }
                    logged_in => return logged_in.map(|()| client),
                },
                Err(reason) => reasons.push(format!("{address}: {reason}")),
            }
        }
        if reasons.is_empty() {
            return Err(Error::Invalid("the list of brokers is empty: write HOST:PORT".to_owned()));
        }
        Err(Error::Unreachable(reasons.join("; ")))
    }

    /// Connect, and make sure that the other side is a broker that responds.
    fn open(address: &str, security: &Arc<ClientSecurity>) -> Result<Self, String> {
        let channel = Channel::new(connect(address)?, address, security.tls.as_ref())?;
        Self::greet(Transport::Direct(channel), address.to_owned(), security)
    }

    /// A client whose requests go through `relay` to the broker `node`.
    ///
    /// # Errors
    /// The broker does not respond.
    pub fn relayed(relay: Arc<dyn Relay>, node: i32) -> Result<Self> {
        Self::greet(Transport::Relayed(relay, node), format!("broker {node}"), &Arc::default())
            .map_err(|reason| Error::Unreachable(format!("broker {node}: {reason}")))
    }

    pub(crate) const fn relay(&self) -> Option<&Arc<dyn Relay>> {
        match &self.transport {
            Transport::Direct(_) => None,
            Transport::Relayed(relay, _) => Some(relay),
        }
    }

    fn is_local(&self) -> bool {
        matches!(&self.transport, Transport::Relayed(relay, node) if relay.is_local(*node))
    }

    fn greet(transport: Transport, address: String, security: &Arc<ClientSecurity>) -> Result<Self, String> {
        let mut client = Self {
            transport,
            security: Arc::clone(security),
            address,
            correlation_id: 0,
            timeout: CONNECT_PATIENCE,
            versions: Vec::new(),
            has_seen_controller: false,
            renew_at: None,
        };
        if client.is_local() {
            client.timeout = ANSWER_PATIENCE;
            return Ok(client);
        }
        let response = client.call(0, &ApiVersionsRequest::default()).map_err(|error| match error {
            Error::Connection { problem, .. } => format!("it {problem}"),
            other => other.to_string(),
        })?;
        (client.versions, client.timeout) = (response.api_keys, ANSWER_PATIENCE);
        Ok(client)
    }

    /// Its TLS and SASL settings, for connections to other brokers.
    #[must_use]
    pub const fn security(&self) -> &Arc<ClientSecurity> {
        &self.security
    }

    /// The broker that is asked.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Set how long the broker may stay silent during each further request. The default is 30 s.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// The settings of a resource, sorted by name.
    ///
    /// # Errors
    /// The broker refuses.
    pub fn describe_configs(
        &mut self,
        resource_type: i8,
        resource_name: &str,
    ) -> Result<Vec<DescribeConfigsResourceResult>> {
        let resources = [DescribeConfigsResource { resource_type, resource_name, configuration_keys: None }];
        let request = DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() };
        let mut result = only(self.call(4, &request)?.results)?;
        check(result.error_code, result.error_message.as_deref())?;
        result.configs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(result.configs)
    }

    /// Change settings of a resource; those without a value go back to their defaults.
    ///
    /// # Errors
    /// The broker refuses.
    pub fn alter_configs(
        &mut self,
        resource_type: i8,
        resource_name: &str,
        changes: &[(&str, Option<&str>)],
    ) -> Result<()> {
        let configs = changes.iter().map(|&(name, value)| AlterableConfig {
            name,
            config_operation: value.is_none().into(),
            value,
        });
        let configs: Vec<_> = configs.collect();
        let resources = [AlterConfigsResource { resource_type, resource_name, configs: configs[..].into() }];
        let response = self.change(
            1,
            &IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false },
        )?;
        response.responses.iter().try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
    }

    /// Send a request and wait for the answer.
    ///
    /// # Errors
    /// The connection ends, or the answer is not one.
    pub fn call<'a, R>(&mut self, version: i16, request: &R) -> Result<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b>,
    {
        let api = R::API_KEY.name();
        if R::API_KEY != ApiKey::ApiVersions && !self.offers(R::API_KEY, version) {
            return Err(Error::Protocol(format!(
                "{} does not support {api} version {version}: it is an older broker or a controller",
                self.address
            )));
        }
        if needs_controller(R::API_KEY) {
            self.require_controller()?;
        }
        self.renew_session()?;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = encode_request(version, self.correlation_id, Some("millrace"), request)
            .map_err(|error| Error::Invalid(format!("cannot encode the {api} request: {error}")))?;
        let answer = self.exchange(&frame).map_err(|error| {
            // A late response must not be taken for the response to the next request.
            if let Transport::Direct(stream) = &self.transport {
                let _already_closed = stream.socket.shutdown(Shutdown::Both);
            }
            self.failure(api, &error)
        })?;
        let problem = match decode_response_frame(version, &answer) {
            Ok((correlation_id, response)) if correlation_id == self.correlation_id => return Ok(response),
            Ok(_) => "it belongs to another request".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Error::Protocol(format!("cannot read the {api} response of {}: {problem}", self.address)))
    }

    fn renew_session(&mut self) -> Result<()> {
        if self.renew_at.is_some_and(|at| Instant::now() >= at) {
            *self = Self { timeout: self.timeout, ..Self::connect_with(&self.address, &self.security)? };
        }
        Ok(())
    }

    pub(crate) fn offers(&self, api: ApiKey, version: i16) -> bool {
        self.is_local()
            || self
                .versions
                .iter()
                .any(|it| it.api_key == api.code() && (it.min_version..=it.max_version).contains(&version))
    }

    /// Fail with the cause where a request would only time out. A broker that refuses to describe its quorum is trusted.
    ///
    /// # Errors
    /// [`Error::NoController`], or the broker does not respond.
    pub fn require_controller(&mut self) -> Result<()> {
        if self.has_seen_controller || !self.offers(ApiKey::DescribeQuorum, 0) {
            return Ok(());
        }
        let partitions = [PartitionData { partition_index: 0 }];
        let topics = [TopicData { topic_name: "__cluster_metadata", partitions: partitions[..].into() }];
        let quorum = self.call(0, &DescribeQuorumRequest { topics: topics[..].into() })?;
        let mut partitions = quorum.topics.iter().flat_map(|topic| &topic.partitions);
        self.has_seen_controller = !partitions.any(|it| it.error_code == 0 && it.leader_id < 0);
        if self.has_seen_controller { Ok(()) } else { Err(Error::NoController) }
    }

    fn exchange(&mut self, frame: &[Segment]) -> io::Result<Vec<u8>> {
        let mut parts = frame.iter().filter_map(|segment| match segment {
            Segment::Bytes(bytes) => Some(&bytes[..]),
            Segment::External { .. } => None,
        });
        let stream = match &mut self.transport {
            Transport::Direct(stream) => stream,
            Transport::Relayed(relay, node) => {
                let mut response = relay
                    .exchange(*node, &parts.collect::<Vec<_>>().concat(), self.timeout)
                    .map_err(|problem| io::Error::new(io::ErrorKind::InvalidData, problem))?;
                response.drain(..size_of::<u32>().min(response.len()));
                return Ok(response);
            }
        };
        stream.socket.set_read_timeout(Some(self.timeout))?;
        stream.socket.set_write_timeout(Some(self.timeout))?;
        parts.try_for_each(|bytes| stream.send(bytes))?;
        let mut size = [0; 4];
        stream.read_exact(&mut size)?;
        let foreign = |problem: &str| Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        let size = match size {
            [b'H', b'T', b'T', b'P'] => {
                return foreign("speaks HTTP: use the broker's Kafka port, by default 9092");
            }
            [0x15 | 0x16, 3, ..] if self.versions.is_empty() => {
                return foreign(
                    "requires TLS: set security.protocol to SSL or SASL_SSL in a file for --profile",
                );
            }
            _ => u32::from_be_bytes(size),
        };
        if size > FRAME_BYTES_MAX {
            return foreign("does not speak the Kafka protocol");
        }
        // The buffer grows with the bytes that arrive, not with the size that is announced.
        let mut answer = Vec::new();
        let received = stream.take(size.into()).read_to_end(&mut answer)?;
        if u32::try_from(received) == Ok(size) {
            Ok(answer)
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }

    fn failure(&self, api: &str, error: &io::Error) -> Error {
        use io::ErrorKind as Kind;
        let problem = match error.kind() {
            Kind::InvalidData => error.to_string(),
            Kind::WouldBlock | Kind::TimedOut => {
                format!(
                    "did not respond to the {api} request within {}",
                    humantime::format_duration(self.timeout)
                )
            }
            // A listener with SASL responds to ApiVersions, and closes the connection on the next request.
            Kind::UnexpectedEof | Kind::ConnectionReset | Kind::BrokenPipe if self.correlation_id <= 2 => {
                format!(
                    "closed the connection during the {api} request; it may not be a Kafka port, be at its connection limit, or \
                 require TLS or SASL"
                )
            }
            Kind::UnexpectedEof | Kind::ConnectionReset | Kind::BrokenPipe => {
                format!(
                    "closed the connection during the {api} request; see the broker's log, as it may be stopping or restoring a backup"
                )
            }
            _ => format!("was lost during the {api} request: {error}"),
        };
        Error::Connection { address: self.address.clone(), problem }
    }
}

/// Whether only the active controller can answer requests of this API.
const fn needs_controller(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::AlterPartitionReassignments
            | ApiKey::AlterUserScramCredentials
            | ApiKey::CreateAcls
            | ApiKey::DeleteAcls
            | ApiKey::CreatePartitions
            | ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::ElectLeaders
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::ListPartitionReassignments
            | ApiKey::UnregisterBroker
    )
}

fn connect(address: &str) -> Result<TcpStream, String> {
    let mut reason = "the host name has no address".to_owned();
    for resolved in
        address.to_socket_addrs().map_err(|error| format!("cannot resolve the host name ({error})"))?
    {
        let connected = TcpStream::connect_timeout(&resolved, CONNECT_PATIENCE);
        reason = match connected.and_then(|stream| stream.set_nodelay(true).map(|()| stream)) {
            Ok(stream) => return Ok(stream),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                "connection refused (no broker is listening there)".to_owned()
            }
            Err(error) => error.to_string(),
        };
    }
    Err(reason)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use net::protocol::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
    use net::protocol::elect_leaders::ElectLeadersRequest;

    use super::*;
    use crate::mock_broker::{self, frame};

    #[test]
    fn the_first_broker_that_is_there_is_asked() {
        let gone = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut cluster = Some(DescribeClusterResponse { cluster_id: "c".into(), ..Default::default() });
        let address =
            mock_broker::start(move |request| cluster.take().map(|response| frame(request, &response)));
        let mut client = Client::connect(&format!("{gone}, {address}")).unwrap();
        assert_eq!(client.call(2, &DescribeClusterRequest::default()).unwrap().cluster_id, "c");
        let error = client.call(2, &ElectLeadersRequest::default()).unwrap_err().to_string();
        assert!(error.contains("does not support ElectLeaders version 2"), "{error}");
        let error = client.call(2, &DescribeClusterRequest::default()).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("{address} closed the connection during the DescribeCluster")),
            "{error}"
        );
        let error = Client::connect(&gone.to_string()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot connect to {gone}: connection refused")), "{error}");
    }

    #[test]
    fn a_silent_broker_times_out() {
        let mut client = Client::connect(&mock_broker::start(|_| Some(Vec::new()))).unwrap();
        client.set_timeout(Duration::from_millis(10));
        let error = client.call(2, &DescribeClusterRequest::default()).unwrap_err().to_string();
        assert!(error.ends_with("did not respond to the DescribeCluster request within 10ms"), "{error}");
    }

    #[test]
    fn a_port_of_another_protocol_is_named() {
        for (reply, expected) in [
            (&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], "speaks HTTP"),
            (b"\x15\x03\x03\x00\x02\x02\x50", "requires TLS"),
            (b"SSH-2.0-OpenSSH\r\n", "does not speak the Kafka protocol"),
            (b"\x3f\0\0\0cut off", "closed the connection"),
            (b"", "closed the connection"),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let server = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                mock_broker::read_request(&mut stream).unwrap();
                stream.write_all(reply).unwrap();
            });
            let error = Client::connect(&address).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            server.join().unwrap();
        }
    }
}
