//! Serves the console in front of a running broker without security, so that work on it needs no rebuild of the broker.
//!
//! `cargo run -p millrace-console --example front -- LISTEN KAFKA_HOST:PORT MANAGEMENT_HOST:PORT`

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use admin::http::request::Parts;
use admin::http::{HeaderValue, Request, Response, StatusCode};
use admin::{Admission, Api, Caller};
use bytes::Bytes;
use console::{
    Attempt, Backend, Console, Error, Event, KAFKA_SUBJECT, Listener, Node, Result, Rules, Service, Settings,
    User,
};
use security::Principal;

struct Remote(BTreeMap<i32, String>, Rules);

fn unsupported() -> Error {
    Error::unavailable("this needs the console inside a broker")
}

fn exchange(address: &str, request: &[u8], timeout: Duration) -> io::Result<Bytes> {
    let (mut stream, mut size) = (TcpStream::connect(address)?, [0; 4]);
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(request)?;
    stream.read_exact(&mut size)?;
    let mut response = size.to_vec();
    stream.take(u32::from_be_bytes(size).into()).read_to_end(&mut response)?;
    Ok(response.into())
}

impl Backend for Remote {
    fn log_in(&self, _: &'static str, _: &Caller, _: Attempt) -> Result<(Principal, Option<Duration>)> {
        Err(unsupported())
    }

    fn rules(&self) -> Result<Rules> {
        Ok(self.1.clone())
    }

    fn audit(&self, _: &User, _: Event) {}

    fn nodes(&self) -> Result<Vec<Node>> {
        Ok(self.0.keys().map(|&id| Node { id, is_fenced: false }).collect())
    }

    fn ask(
        &self,
        _: Option<&User>,
        nodes: &[i32],
        subject: &str,
        question: &[u8],
        timeout: Duration,
    ) -> Result<Vec<Result<Bytes>>> {
        let ask = |node| {
            let address = self.0.get(node).filter(|_| subject == KAFKA_SUBJECT).ok_or_else(unsupported)?;
            exchange(address, question, timeout).map_err(Error::unavailable)
        };
        Ok(nodes.iter().map(ask).collect())
    }

    fn queues(&self, _: &User) -> Result<Box<dyn management::Session>> {
        Err(unsupported())
    }
}

#[derive(Clone, Copy)]
struct Proxy(SocketAddr);

impl Api for Proxy {
    fn tls(&self) -> Option<Arc<admin::rustls::ServerConfig>> {
        None
    }

    fn handshake_failed(&self, _: SocketAddr, _: &io::Error) {}

    fn admit(&self, mut head: Parts, _: &Caller) -> Admission {
        let proxy = *self;
        // guest:guest
        head.headers.insert("authorization", HeaderValue::from_static("Basic Z3Vlc3Q6Z3Vlc3Q="));
        Admission::Handle(Box::new(move |body| {
            let request = Request::from_parts(head, body.to_vec());
            match admin::send(
                (&proxy.0.ip().to_string(), proxy.0.port()),
                None,
                request,
                Duration::from_mins(1),
            ) {
                Ok(response) => response.map(Vec::from),
                Err(error) => proxy.refuse(StatusCode::BAD_GATEWAY, &error.to_string()),
            }
        }))
    }

    fn refuse(&self, status: StatusCode, reason: &str) -> Response<Vec<u8>> {
        let mut response = Response::new(reason.into());
        *response.status_mut() = status;
        response
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    console::run_if_decoder();
    let [_, listen, kafka, management] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: front LISTEN KAFKA_HOST:PORT MANAGEMENT_HOST:PORT".into());
    };
    let brokers = client::brokers::Brokers::connect_for(kafka, &[])?.metadata.brokers;
    let node = brokers.first().ok_or("the cluster has no brokers")?.node_id;
    let addresses = brokers.iter().map(|it| (it.node_id, format!("{}:{}", it.host, it.port))).collect();
    let schema_registry = std::env::var("SCHEMA_REGISTRY")
        .ok()
        .map(|url| console::RegistrySettings { url, ..Default::default() });
    let settings = Settings { node, bootstrap: kafka.clone(), schema_registry, ..Settings::default() };
    let console = Console::start(Box::new(Remote(addresses, Rules::default())), settings)?;
    let listener = Listener { name: "management", has_tls: false, requires_login: false };
    let service = Service::new(console, listener, Box::new(Proxy(management.parse()?)));
    let _server = admin::Server::with_api(TcpListener::bind(listen)?, Arc::new(service), 256)?;
    loop {
        std::thread::park();
    }
}
