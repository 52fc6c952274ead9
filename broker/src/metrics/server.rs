//! The pages of the admin listener. The crate `admin` serves them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin::{Gate, Page, Server, Site};

use super::gate::AdminGate;
use super::health::Assessment;
use super::process::ProcessStats;
use super::queues;
use super::rabbitmq::{self, Endpoint};
use super::render::render_page;
use super::shard_stats::StatsSource;
use super::stats_board::StatsBoard;
use crate::config::remote::RemoteStorage;
use crate::config::{BrokerConfig, Security};

/// Whether the broker serves clients; shared by the broker, which sets it, and the admin listener, which tells.
#[derive(Debug, Clone, Default)]
pub struct Readiness(Arc<AtomicBool>);

impl Readiness {
    /// The broker begins or ends to serve clients.
    pub fn set(&self, ready: bool) {
        self.0.store(ready, Ordering::Release);
    }

    /// Whether it does.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// The running admin listener. Dropping it stops its threads.
#[derive(Debug)]
pub struct AdminServer(Server);

impl AdminServer {
    /// Listen on `listen` (`host:port`) and serve until dropped.
    pub fn start(listen: &str, stats: Arc<dyn StatsSource>, readiness: Readiness) -> io::Result<AdminServer> {
        Server::start(
            listen,
            Arc::new(Pages { stats, board: None, readiness, security: Arc::default(), remote: None }),
        )
        .map(Self)
    }

    /// The same with the security that `config` asks for, and with the metrics of certificates, logins and ACLs.
    pub(crate) fn with_security(
        listen: &str,
        board: Arc<StatsBoard>,
        readiness: Readiness,
        config: &BrokerConfig,
    ) -> io::Result<AdminServer> {
        let gate = AdminGate::of(config, &board).map(|gate| Arc::new(gate) as Arc<dyn Gate>);
        let pages = Pages {
            board: Some(Arc::clone(&board)),
            stats: board,
            readiness,
            security: Arc::clone(config.security()),
            remote: config.remote().cloned(),
        };
        Server::with_proxied_gate(listen, Arc::new(pages), gate, config.proxies_of("admin")).map(Self)
    }

    /// The address it listens on, with the port that the kernel chose if it was 0.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }
}

struct Pages {
    /// Has the statistics that [`StatsSource`] lacks.
    board: Option<Arc<StatsBoard>>,
    stats: Arc<dyn StatsSource>,
    readiness: Readiness,
    security: Arc<Security>,
    remote: Option<Arc<RemoteStorage>>,
}

impl Pages {
    /// A program that starts the listener with statistics of its own has only the problems that those show.
    fn assessment(&self) -> Arc<Assessment> {
        let published = self.board.as_ref().and_then(|board| board.assessment());
        published.unwrap_or_else(|| Arc::new(Assessment::of_stats(0, &self.stats.snapshot())))
    }

    fn tiers(&self) -> Option<String> {
        let remote = self.remote.as_ref()?;
        let shards = Vec::from_iter(self.stats.extras().iter().map(|it| it.tiers));
        Some(super::tiers::render(&shards, &remote.traffic, remote.client()?.stats()))
    }

    fn rabbitmq(&self, endpoint: Endpoint) -> Option<String> {
        let board = self.board.as_ref()?;
        let node = board.rabbitmq()?;
        board.note_scrape();
        Some(rabbitmq::render(endpoint, &node, &self.stats.snapshot(), &board.queues()))
    }

    fn metrics(&self) -> String {
        let (version, ready) = (env!("CARGO_PKG_VERSION"), self.readiness.is_ready());
        let (shards, extras) = (self.stats.snapshot(), self.stats.extras());
        let balancer = self.board.as_ref().and_then(|board| board.balancer());
        let body = render_page(version, ready, ProcessStats::read(), &shards, &extras, &self.security)
            + &queues::render(&self.board.as_ref().map(|board| board.queues()).unwrap_or_default())
            + &balancer.as_deref().map(super::balancer::render).unwrap_or_default()
            + &self.board.as_ref().map(|board| super::links::render(&board.links())).unwrap_or_default()
            + &self.tiers().unwrap_or_default()
            + &self.rabbitmq(Endpoint::Aggregated).unwrap_or_default()
            + &self.assessment().render(ready);
        self.board.iter().for_each(|board| board.note_scrape());
        body
    }
}

/// The text of /metrics. It locks and reads files, so a shard must not call it.
pub(crate) fn metrics_page(board: Arc<StatsBoard>, readiness: Readiness, security: Arc<Security>) -> String {
    Pages { board: Some(Arc::clone(&board)), stats: board, readiness, security, remote: None }.metrics()
}

impl Site for Pages {
    fn page(&self, path: &str) -> Page {
        let ready = self.readiness.is_ready();
        let text = |(status, body): (u16, String)| Page::text(status, body);
        let metrics =
            |body| Page { status: 200, content_type: "text/plain; version=0.0.4; charset=utf-8", body };
        let by_queue = |endpoint| {
            let is_off = || Page::text(404, "Not found; set millrace.metrics.rabbitmq.enable=true.\n");
            self.rabbitmq(endpoint).map_or_else(is_off, metrics)
        };
        match path {
            "/" => Page::text(200, INDEX),
            "/metrics" => metrics(self.metrics()),
            "/metrics/per-object" => by_queue(Endpoint::PerObject),
            "/metrics/detailed" => by_queue(Endpoint::Detailed),
            "/health/live" => Page::text(200, "live\n"),
            "/health/ready" => text(self.assessment().ready(ready)),
            "/health/accepting" => text(self.assessment().accepting(ready)),
            "/health/problems" => {
                Page { status: 200, content_type: "application/json", body: self.assessment().to_json(ready) }
            }
            _ => Page::text(404, "Not found; / lists what is here.\n"),
        }
    }
}

const INDEX: &str = "Millrace admin\n\n\
    /metrics           statistics in Prometheus' text format\n\
    /health/live       200 while the process runs\n\
    /health/ready      200 while clients are served, with what is degraded, else 503\n\
    /health/accepting  the same for load balancers, but 503 while the broker is draining\n\
    /health/problems   the problems that this node knows of, with causes and cures, as JSON\n";

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::TcpStream;

    use super::*;

    fn ask(server: &AdminServer, request: &[u8]) -> String {
        let mut stream = TcpStream::connect(server.local_addr()).unwrap();
        stream.write_all(request).unwrap();
        let mut answer = Vec::new();
        // The rest of a refused request may be met by a reset after the answer.
        let _ = stream.read_to_end(&mut answer);
        String::from_utf8(answer).unwrap()
    }

    #[test]
    fn every_path_has_its_answer() {
        let readiness = Readiness::default();
        let board = Arc::new(StatsBoard::new(1));
        let commit_interval = std::time::Duration::from_micros(700);
        board.publish_extras(0, crate::metrics::ShardExtras { commit_interval, ..Default::default() });
        let server = AdminServer::start("127.0.0.1:0", board, readiness.clone()).unwrap();
        for (ready, request, status, part) in [
            (false, "GET / HTTP/1.1\r\n\r\n", "200 OK", "/health/ready"),
            (false, "GET /health/live HTTP/1.1\r\n\r\n", "200 OK", "live"),
            (false, "GET /health/ready HTTP/1.1\r\n\r\n", "503 Service Unavailable", "starting"),
            (true, "GET /health/ready HTTP/1.1\r\n\r\n", "200 OK", "ready"),
            (true, "GET /health/accepting HTTP/1.1\r\n\r\n", "200 OK", "accepting"),
            (false, "GET /health/problems HTTP/1.1\r\n\r\n", "200 OK", "\"healthy\": false"),
            (true, "GET /metrics HTTP/1.1\r\n\r\n", "200 OK", "millrace_ready 1"),
            (
                true,
                "GET /metrics HTTP/1.1\r\n\r\n",
                "200 OK",
                "commit_interval_seconds{shard=\"0\"} 0.0007\n",
            ),
            (true, "GET /nothing HTTP/1.1\r\n\r\n", "404 Not Found", "Not found"),
            (true, "POST /metrics HTTP/1.1\r\n\r\n", "405 Method Not Allowed", "Only GET"),
            (true, "nonsense\r\n\r\n", "400 Bad Request", ""),
        ] {
            readiness.set(ready);
            let answer = ask(&server, request.as_bytes());
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{request}: {answer}");
            let (head, body) = answer.split_once("\r\n\r\n").unwrap();
            assert!(body.contains(part), "{request}: {answer}");
            assert!(head.contains(&format!("Content-Length: {}", body.len())), "{request}: {answer}");
        }
    }

    #[test]
    fn head_has_no_body() {
        let board = Arc::new(StatsBoard::new(1));
        let server = AdminServer::start("127.0.0.1:0", board, Readiness::default()).unwrap();
        let answer = ask(&server, b"HEAD /metrics HTTP/1.1\r\n\r\n");
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.ends_with("\r\n\r\n"), "{answer}");
    }

    #[test]
    fn a_head_without_end_is_refused() {
        let board = Arc::new(StatsBoard::new(1));
        let server = AdminServer::start("127.0.0.1:0", board, Readiness::default()).unwrap();
        let answer = ask(&server, &vec![b'a'; 8 * 1024]);
        assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
    }

    #[test]
    fn a_taken_address_is_an_error() {
        let board = Arc::new(StatsBoard::new(1));
        let server = AdminServer::start("127.0.0.1:0", board.clone(), Readiness::default()).unwrap();
        let taken = server.local_addr().to_string();
        let second = AdminServer::start(&taken, board, Readiness::default());
        assert_eq!(second.unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}
