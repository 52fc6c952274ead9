//! A broker for tests, on a loopback port, that responds as a closure says.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use net::protocol::api_versions::{ApiVersion, ApiVersionsResponse};
use net::protocol::{ApiKey, Response, Segment, encode_response};

pub(crate) struct Request {
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    correlation_id: i32,
    /// The mock's own address.
    pub(crate) local: SocketAddr,
    /// The body, if the version is a flexible one.
    pub(crate) body: Vec<u8>,
}

/// Serve until the test process ends, and return the address. `None` from `respond` closes the connection.
pub(crate) fn start(respond: impl FnMut(&Request) -> Option<Vec<u8>> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, respond) = (listener.local_addr().unwrap().to_string(), Arc::new(Mutex::new(respond)));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let respond = Arc::clone(&respond);
            std::thread::spawn(move || -> Option<()> {
                loop {
                    let request = read_request(&mut stream)?;
                    let response = match request.api {
                        ApiKey::ApiVersions => frame(&request, &versions()),
                        _ => respond.lock().unwrap()(&request)?,
                    };
                    stream.write_all(&response).ok()?;
                }
            });
        }
    });
    address
}

pub(crate) fn read_request(stream: &mut TcpStream) -> Option<Request> {
    let mut size = [0; 4];
    stream.read_exact(&mut size).ok()?;
    let mut bytes = vec![0; usize::try_from(i32::from_be_bytes(size)).unwrap()];
    stream.read_exact(&mut bytes).ok()?;
    Some(Request {
        api: ApiKey::try_from(i16::from_be_bytes([bytes[0], bytes[1]])).unwrap(),
        version: i16::from_be_bytes([bytes[2], bytes[3]]),
        correlation_id: i32::from_be_bytes(bytes[4..8].try_into().unwrap()),
        local: stream.local_addr().unwrap(),
        // After the client id and an empty set of tagged fields.
        body: bytes.get(10 + "millrace".len() + 1..).unwrap_or_default().to_vec(),
    })
}

pub(crate) fn frame(request: &Request, response: &impl Response) -> Vec<u8> {
    let segments = encode_response(request.version, request.correlation_id, response).unwrap().segments;
    let bytes = segments.into_iter().map(|segment| match segment {
        Segment::Bytes(bytes) => bytes,
        _ => panic!("no files"),
    });
    bytes.flatten().collect()
}

/// Every version of every API but ElectLeaders.
fn versions() -> ApiVersionsResponse {
    let keys = (0..100).filter(|key| *key != ApiKey::ElectLeaders.code());
    let api_keys = keys.map(|api_key| ApiVersion { api_key, min_version: 0, max_version: 99 }).collect();
    ApiVersionsResponse { api_keys, ..Default::default() }
}

/// Metadata in which this mock is broker 1, and topic `t` has these partitions.
pub(crate) fn metadata(
    request: &Request,
    partitions: Vec<net::protocol::metadata::MetadataResponsePartition>,
) -> Vec<u8> {
    use net::protocol::metadata::{MetadataResponse, MetadataResponseBroker, MetadataResponseTopic};
    let (host, port) = (request.local.ip().to_string(), request.local.port().into());
    let response = MetadataResponse {
        brokers: vec![MetadataResponseBroker { node_id: 1, host, port, rack: None }],
        topics: vec![MetadataResponseTopic { name: Some("t".to_owned()), partitions, ..Default::default() }],
        ..Default::default()
    };
    frame(request, &response)
}
