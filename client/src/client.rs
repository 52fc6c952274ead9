//! A connection to a broker for a command that waits for each answer.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use net::protocol::{
    Decode, Encode, ErrorCode, Request, Response, Segment, decode_response_frame, encode_request,
};

/// How long a broker may take to accept a connection.
const CONNECT_PATIENCE: Duration = Duration::from_secs(5);

/// How long it may take to answer; it may itself wait for a controller.
const ANSWER_PATIENCE: Duration = Duration::from_secs(30);

/// Longer than any answer about a cluster.
const FRAME_BYTES_MAX: usize = 1 << 30;

/// A connection to one broker.
pub struct Client {
    stream: TcpStream,
    address: String,
    correlation_id: i32,
}

impl Client {
    /// Connect to the first broker of a list that accepts.
    ///
    /// # Errors
    /// None does; each is named with the reason.
    pub fn connect(bootstrap: &str) -> anyhow::Result<Self> {
        let mut reasons = Vec::new();
        for address in bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty()) {
            match connect(address) {
                Ok(stream) => return Ok(Self { stream, address: address.to_owned(), correlation_id: 0 }),
                Err(error) => reasons.push(format!("{address}: {error:#}")),
            }
        }
        ensure!(!reasons.is_empty(), "--bootstrap: write HOST:PORT");
        bail!("no broker can be reached: {}", reasons.join("; "))
    }

    /// The broker that is asked.
    pub fn address(&self) -> &str {
        &self.address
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
    ) -> anyhow::Result<()> {
        let configs = changes.iter().map(|&(name, value)| AlterableConfig {
            name,
            config_operation: value.is_none().into(),
            value,
        });
        let configs: Vec<_> = configs.collect();
        let resources = [AlterConfigsResource { resource_type, resource_name, configs: configs[..].into() }];
        let response = self.call(
            1,
            &IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false },
        )?;
        response.responses.iter().try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
    }

    /// Send a request and wait for the answer.
    ///
    /// # Errors
    /// The connection ends, or the answer is not one.
    pub fn call<'a, R>(&mut self, version: i16, request: &R) -> anyhow::Result<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b>,
    {
        self.correlation_id += 1;
        let frame = encode_request(version, self.correlation_id, Some("millrace"), request)?;
        for segment in &frame {
            if let Segment::Bytes(bytes) = segment {
                self.stream.write_all(bytes)?;
            }
        }
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).context("the broker has closed the connection")?;
        let size = usize::try_from(i32::from_be_bytes(size)).ok().filter(|size| *size <= FRAME_BYTES_MAX);
        let mut answer = vec![0; size.context("this is not Kafka's protocol")?];
        self.stream.read_exact(&mut answer)?;
        let (correlation_id, response) = decode_response_frame(version, &answer)?;
        ensure!(correlation_id == self.correlation_id, "the answer is to another request");
        Ok(response)
    }
}

fn connect(address: &str) -> anyhow::Result<TcpStream> {
    let mut last = None;
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, CONNECT_PATIENCE) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(ANSWER_PATIENCE))?;
                stream.set_write_timeout(Some(ANSWER_PATIENCE))?;
                return Ok(stream);
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last.context("the name has no address")?.into())
}

/// Kafka's name of an error.
pub fn name_of(code: i16) -> String {
    ErrorCode::try_from(code).map_or_else(|_| code.to_string(), |code| code.name().to_owned())
}

/// Make an error of what a broker refuses, with its words if it has any.
pub fn check(code: i16, message: Option<&str>) -> anyhow::Result<()> {
    let words = message.filter(|words| !words.is_empty()).map(|words| format!(": {words}"));
    ensure!(code == 0, Refused(code, words.unwrap_or_default()));
    Ok(())
}

/// A broker's error code, and its words.
#[derive(Debug, thiserror::Error)]
#[error("the broker refuses with {name}{words}", name = name_of(*.0), words = .1)]
pub struct Refused(i16, String);

impl Refused {
    pub fn passes(&self) -> bool {
        ErrorCode::try_from(self.0).is_ok_and(ErrorCode::is_retriable)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use net::protocol::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
    use net::protocol::encode_response;

    use super::*;

    #[test]
    fn the_first_broker_that_is_there_is_asked() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let gone = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let address = listener.local_addr().unwrap();
        let broker = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut size = [0; 4];
            stream.read_exact(&mut size).unwrap();
            let mut request = vec![0; usize::try_from(i32::from_be_bytes(size)).unwrap()];
            stream.read_exact(&mut request).unwrap();
            let response = DescribeClusterResponse { cluster_id: "c".into(), ..Default::default() };
            for segment in encode_response(2, 1, &response).unwrap().segments {
                let Segment::Bytes(bytes) = segment else { panic!("no records") };
                stream.write_all(&bytes).unwrap();
            }
        });
        let mut client = Client::connect(&format!("{gone}, {address}")).unwrap();
        assert_eq!(client.call(2, &DescribeClusterRequest::default()).unwrap().cluster_id, "c");
        broker.join().unwrap();
        let error = client.call(2, &DescribeClusterRequest::default()).unwrap_err();
        assert!(!error.to_string().is_empty());
        let error = Client::connect(&gone.to_string()).err().unwrap().to_string();
        assert!(error.contains("no broker can be reached") && error.contains(&gone.to_string()), "{error}");
    }
}
