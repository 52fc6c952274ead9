//! The simulated network: listeners, connections, and bytes on their way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::task::Waker;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};

use super::agenda::Event;
use super::connection::{Connection, End, Segment};
use super::fault::Latency;
use super::slab::{Key, Slab};
use super::state::{Boot, State};
use super::trace::{Note, digest};

/// A network between all nodes of a world.
pub(super) struct NetModel {
    pub(super) delay: Latency,
    /// The chance that a packet takes as long as the second says.
    pub(super) spikes: (f64, Latency),
    /// Pairs of nodes (from, to) between which nothing arrives.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    /// What packets between two nodes (from, to) take in addition, in nanoseconds.
    pub(super) distances: BTreeMap<(usize, usize), u64>,
    /// Host names, with their addresses and the time that a lookup takes.
    pub(super) hosts: BTreeMap<String, (Vec<IpAddr>, Duration)>,
    listeners: Slab<ListenerModel>,
    /// Who listens on a port of a node, first come first.
    ports: BTreeMap<(u16, usize), Vec<Key>>,
    pub(super) connections: Slab<Connection>,
    port_next: u16,
}

struct ListenerModel {
    boot: Boot,
    port: u16,
    reuse_port: bool,
    backlog: usize,
    waiting: VecDeque<Key>,
    waker: Option<Waker>,
}

impl Default for NetModel {
    fn default() -> Self {
        Self {
            delay: Latency { min: Duration::from_micros(10), max: Duration::from_micros(300) },
            spikes: (0.0, Latency::default()),
            blocked: BTreeSet::new(),
            distances: BTreeMap::new(),
            hosts: BTreeMap::from([(
                "localhost".to_owned(),
                (vec![Ipv4Addr::LOCALHOST.into()], Duration::ZERO),
            )]),
            listeners: Slab::default(),
            ports: BTreeMap::new(),
            connections: Slab::default(),
            port_next: 40_000,
        }
    }
}

/// What a connection attempt met.
pub(super) enum Knock {
    Connected(Key),
    Refused,
    /// No answer; ask again later.
    Silence,
}

impl State {
    pub(super) fn net_listen(
        &mut self,
        boot: Boot,
        address: SocketAddr,
        reuse_port: bool,
        backlog: i32,
    ) -> io::Result<(Key, SocketAddr)> {
        let mut address = address;
        if address.port() == 0 {
            address.set_port(self.net_port());
        }
        let port = address.port();
        let here = self.net.ports.entry((port, boot.node)).or_default();
        if here
            .iter()
            .any(|other| !(reuse_port && self.net.listeners.get(*other).is_some_and(|it| it.reuse_port)))
        {
            return Err(io::Error::new(io::ErrorKind::AddrInUse, format!("{address} is in use")));
        }
        let backlog = usize::try_from(backlog).unwrap_or(0).max(1);
        let listener =
            ListenerModel { boot, port, reuse_port, backlog, waiting: VecDeque::new(), waker: None };
        let key = self.net.listeners.insert(listener);
        here.push(key);
        Ok((key, address))
    }

    pub(super) fn net_unlisten(&mut self, key: Key) {
        let Some(listener) = self.net.listeners.remove(key) else { return };
        let place = (listener.port, listener.boot.node);
        if let Some(here) = self.net.ports.get_mut(&place) {
            here.retain(|other| *other != key);
            if here.is_empty() {
                self.net.ports.remove(&place);
            }
        }
        let is_alive = self.is_alive(listener.boot);
        for connection in listener.waiting {
            if is_alive {
                self.net_abort(connection, 1);
            }
            self.net_let_go(connection, 1);
        }
    }

    /// Try to open a connection from `boot`.
    pub(super) fn net_knock(&mut self, boot: Boot, address: SocketAddr) -> Knock {
        let Some(node) = self.net_target(boot, address) else { return Knock::Refused };
        let is_cut =
            self.net.blocked.contains(&(boot.node, node)) || self.net.blocked.contains(&(node, boot.node));
        if is_cut || !self.nodes[node].has_power {
            return Knock::Silence;
        }
        let Some(listening) = self.net.ports.get(&(address.port(), node)) else { return Knock::Refused };
        let chosen = listening[self.rng.usize(0..listening.len())];
        let local = SocketAddr::new(node_ip(boot.node), self.net_port());
        let listener = self.net.listeners.get_mut(chosen).expect("chosen from the listeners");
        if listener.waiting.len() >= listener.backlog {
            return Knock::Silence;
        }
        let ends = [End::new(boot, local), End::new(listener.boot, address)];
        let connection = self.net.connections.insert(Connection::new(ends));
        listener.waiting.push_back(connection);
        if let Some(waker) = listener.waker.take() {
            waker.wake();
        }
        self.note(Note::Connects { node: boot.node, to: node, connection });
        Knock::Connected(connection)
    }

    pub(super) fn net_accept(&mut self, listener: Key, on: &Waker) -> Option<Key> {
        let listener = self.net.listeners.get_mut(listener)?;
        let connection = listener.waiting.pop_front();
        if connection.is_none() {
            listener.waker = Some(on.clone());
        }
        connection
    }

    pub(super) fn net_addr(&mut self, connection: Key, end: usize) -> SocketAddr {
        self.net_ends(connection, end)[0].addr
    }

    /// Take arrived bytes, a random part of them; 0 at the end of the stream, `None` to wait.
    pub(super) fn net_recv(
        &mut self,
        connection: Key,
        end: usize,
        buffer: &mut BytesMut,
        on: &Waker,
    ) -> Option<io::Result<usize>> {
        let room = buffer.capacity() - buffer.len();
        if room == 0 {
            return Some(Err(io::Error::from(io::ErrorKind::InvalidInput)));
        }
        let [mine, _] = self.net_ends(connection, end);
        if mine.arrived.is_empty() {
            if let Some(why) = mine.failed {
                return Some(Err(io::Error::from(why)));
            }
            if mine.eof || mine.closed {
                return Some(Ok(0));
            }
            mine.recv_waker = Some(on.clone());
            return None;
        }
        let most = mine.arrived.len().min(room);
        let bytes = if self.rng.bool() { most } else { self.rng.usize(1..=most) };
        let [mine, theirs] = self.net_ends(connection, end);
        buffer.extend_from_slice(&mine.arrived[..bytes]);
        mine.arrived.advance(bytes);
        if let Some(waker) = theirs.send_waker.take() {
            waker.wake();
        }
        self.note(Note::Receives { connection, end, bytes });
        Some(Ok(bytes))
    }

    /// Hand over as much of `part` as the window takes and return the number of bytes; `None` to wait.
    pub(super) fn net_send(
        &mut self,
        connection: Key,
        end: usize,
        part: &mut Bytes,
        on: &Waker,
    ) -> Option<io::Result<usize>> {
        let [mine, theirs] = self.net_ends(connection, end);
        if let Some(why) = mine.failed {
            return Some(Err(io::Error::from(why)));
        }
        if mine.closed || mine.finished {
            return Some(Err(io::Error::from(io::ErrorKind::BrokenPipe)));
        }
        let room = WINDOW_BYTES.saturating_sub(mine.outgoing_bytes + theirs.arrived.len());
        if room == 0 {
            mine.send_waker = Some(on.clone());
            return None;
        }
        let data = part.split_to(part.len().min(room));
        let bytes = data.len();
        mine.outgoing_bytes += bytes;
        self.note(Note::Sends { connection, end, bytes, content: digest(&data) });
        self.net_transmit(connection, end, Segment::Data(data));
        Some(Ok(bytes))
    }

    /// End one direction: the other end reads what was sent, then the end of the stream.
    pub(super) fn net_finish(&mut self, connection: Key, end: usize) {
        let [mine, _] = self.net_ends(connection, end);
        let boot = mine.boot;
        if mine.closed || mine.failed.is_some() || std::mem::replace(&mut mine.finished, true) {
            return;
        }
        if self.is_alive(boot) {
            self.net_transmit(connection, end, Segment::Fin);
        }
    }

    /// Whether an end takes more, or fails a send at once.
    pub(super) fn net_writable(&mut self, connection: Key, end: usize, on: &Waker) -> bool {
        let [mine, theirs] = self.net_ends(connection, end);
        let full = mine.outgoing_bytes + theirs.arrived.len() >= WINDOW_BYTES;
        if full && mine.failed.is_none() && !mine.closed {
            mine.send_waker = Some(on.clone());
            return false;
        }
        true
    }

    /// Close an end: the other reads what was sent, then the end of the stream.
    pub(super) fn net_close(&mut self, connection: Key, end: usize) {
        let [mine, _] = self.net_ends(connection, end);
        let boot = mine.boot;
        if mine.closed || mine.failed.is_some() {
            return;
        }
        mine.closed = true;
        mine.wake();
        // A node that lost power says no farewell.
        if self.is_alive(boot) {
            self.net_transmit(connection, end, Segment::Fin);
        }
    }

    /// The last handle of an end is gone: as [`State::net_close`], but what it leaves unread resets the connection.
    pub(super) fn net_drop(&mut self, connection: Key, end: usize) {
        let [mine, _] = self.net_ends(connection, end);
        let (boot, unread) = (mine.boot, !mine.arrived.is_empty() && mine.failed.is_none());
        if unread && self.is_alive(boot) {
            self.net_ends(connection, end)[0].closed = true;
            self.net_transmit(connection, end, Segment::Reset);
        } else {
            self.net_close(connection, end);
        }
        self.net_let_go(connection, end);
    }

    /// Something that was sent is to arrive at the other end.
    pub(super) fn net_deliver(&mut self, connection: Key, end: usize) {
        self.net_arrive(connection, end);
        self.net_event_over(connection);
    }

    /// What did not arrive was sent again.
    pub(super) fn net_retry(&mut self, connection: Key, end: usize) {
        let [mine, _] = self.net_ends(connection, end);
        mine.is_retrying = false;
        mine.retries = mine.retries.map(|retries| retries + 1);
        if mine.retries.is_some_and(|retries| retries > RETRIES_MAX) {
            mine.fail(io::ErrorKind::TimedOut);
            self.note(Note::Fails { connection, end, why: "gives up" });
        } else {
            self.net_arrive(connection, end);
        }
        self.net_event_over(connection);
    }

    fn net_arrive(&mut self, connection: Key, end: usize) {
        let now = self.now_ns;
        let [mine, theirs] = self.net_ends(connection, end);
        let (from, to, is_mute) = (mine.boot, theirs.boot, mine.is_mute);
        if !mine.is_due(now) {
            return;
        }
        if is_mute || self.net.blocked.contains(&(from.node, to.node)) || !self.nodes[to.node].has_power {
            self.net_retry_later(connection, end);
            return;
        }
        if !self.is_alive(to) {
            // The receiver's process has ended, or is another one.
            self.net_fail(connection, end, "is unknown to the other end");
            return;
        }
        let [mine, theirs] = self.net_ends(connection, end);
        mine.retries = None;
        while let Some(segment) = mine.take_due(now) {
            match segment {
                // Nobody will read this.
                Segment::Data(_) if theirs.closed => mine.fail(io::ErrorKind::ConnectionReset),
                Segment::Data(data) => theirs.arrived.extend_from_slice(&data),
                Segment::Fin => theirs.eof = true,
                Segment::Reset => theirs.fail(io::ErrorKind::ConnectionReset),
            }
        }
        theirs.wake();
    }

    /// A packet was lost: it will be sent again, less and less often.
    fn net_retry_later(&mut self, connection: Key, end: usize) {
        let [mine, theirs] = self.net_ends(connection, end);
        // What nobody sent and nobody waits for may be lost.
        let is_of_use = mine.is_held || theirs.is_held;
        if !is_of_use || std::mem::replace(&mut mine.is_retrying, true) {
            return;
        }
        let retries = *mine.retries.get_or_insert(0);
        let pause = RETRY_NS.saturating_mul(1 << retries.min(20)).min(RETRY_NS_MAX);
        self.net_at(self.now_ns + pause, connection, Event::Retry { connection, end });
    }

    /// Let through what partitions have held up.
    pub(super) fn net_heal(&mut self) {
        self.net.blocked.clear();
        for connection in self.net.connections.keys_where(|_| true) {
            for end in 0..2 {
                let [mine, _] = self.net_ends(connection, end);
                mine.is_mute &= mine.is_forgotten;
                if mine.has_outgoing() {
                    let arrival = self.now_ns + self.net_delay();
                    self.net_at(arrival, connection, Event::Deliver { connection, end });
                }
            }
        }
    }

    /// The connections between two nodes, also if one end has closed or lost its node.
    pub(super) fn net_between(&self, a: usize, b: usize) -> Vec<Key> {
        self.net.connections.keys_where(|connection| {
            let nodes = connection.ends.each_ref().map(|end| end.boot.node);
            nodes == [a, b] || nodes == [b, a]
        })
    }

    pub(super) fn net_reset(&mut self, connection: Key) {
        for end in 0..2 {
            self.net_fail(connection, end, "is reset");
        }
    }

    fn net_fail(&mut self, connection: Key, end: usize, why: &'static str) {
        self.net_ends(connection, end)[0].fail(io::ErrorKind::ConnectionReset);
        self.note(Note::Fails { connection, end, why });
    }

    /// A node has stopped. After a kill its kernel closes or resets the connections; after a power cut nobody says
    /// anything.
    pub(super) fn net_node_stopped(&mut self, node: usize, power_cut: bool) {
        for listener in self.net.listeners.keys_where(|listener| listener.boot.node == node) {
            self.net_unlisten(listener);
        }
        for connection in
            self.net.connections.keys_where(|it| it.ends.iter().any(|end| end.boot.node == node))
        {
            for end in 0..2 {
                let [mine, _] = self.net_ends(connection, end);
                if mine.boot.node != node {
                    continue;
                }
                let was_closed = std::mem::replace(&mut mine.closed, true);
                if power_cut {
                    mine.forget_outgoing();
                } else if !was_closed {
                    self.net_abort(connection, end);
                }
            }
        }
    }

    fn net_abort(&mut self, connection: Key, end: usize) {
        let farewell = if self.rng.bool() { Segment::Fin } else { Segment::Reset };
        self.net_transmit(connection, end, farewell);
    }

    fn net_transmit(&mut self, connection: Key, end: usize, segment: Segment) {
        let [from, to] = self.net_ends(connection, end).map(|it| it.boot.node);
        let arrival = self.now_ns + self.net_delay() + self.net.distances.get(&(from, to)).unwrap_or(&0);
        let arrival = self.net_ends(connection, end)[0].send(arrival, segment);
        self.net_at(arrival, connection, Event::Deliver { connection, end });
    }

    /// How long the next packet takes.
    pub(super) fn net_delay(&mut self) -> u64 {
        let (chance, spike) = self.net.spikes;
        let delay = if chance > 0.0 && self.rng.f64() < chance { spike } else { self.net.delay };
        delay.draw(&mut self.rng)
    }

    /// Let something happen to a connection, which stays until then.
    fn net_at(&mut self, time_ns: u64, connection: Key, event: Event) {
        self.net_connection(connection).events += 1;
        self.at(time_ns, event);
    }

    fn net_event_over(&mut self, connection: Key) {
        self.net_connection(connection).events -= 1;
        self.net_forget_if_over(connection);
    }

    /// Nobody will use an end any more.
    fn net_let_go(&mut self, connection: Key, end: usize) {
        let [mine, _] = self.net_ends(connection, end);
        (mine.is_held, mine.closed) = (false, true);
        self.net_forget_if_over(connection);
    }

    fn net_forget_if_over(&mut self, connection: Key) {
        let it = self.net_connection(connection);
        if it.events == 0 && it.ends.iter().all(|end| !end.is_held) {
            self.net.connections.remove(connection);
        }
    }

    fn net_connection(&mut self, connection: Key) -> &mut Connection {
        self.net.connections.get_mut(connection).expect("it stays while it has a handle or an event to come")
    }

    /// The end itself and the other one.
    pub(super) fn net_ends(&mut self, connection: Key, end: usize) -> [&mut End; 2] {
        let [first, second] = &mut self.net_connection(connection).ends;
        if end == 0 { [first, second] } else { [second, first] }
    }

    /// The node that an address leads to: its own address, or for the loopback this node, if it listens there, or
    /// else the first that does.
    fn net_target(&self, boot: Boot, address: SocketAddr) -> Option<usize> {
        if let Some(node) = node_at(address.ip()) {
            return (node < self.nodes.len()).then_some(node);
        }
        let port = address.port();
        if self.net.ports.contains_key(&(port, boot.node)) {
            return Some(boot.node);
        }
        let mut listening = self.net.ports.range((port, 0)..=(port, usize::MAX));
        listening.next().map(|((_, node), _)| *node)
    }

    fn net_port(&mut self) -> u16 {
        let port = self.net.port_next;
        self.net.port_next = port.checked_add(1).unwrap_or(40_000);
        port
    }
}

/// A node's address: 10.0.x.y, counted from 10.0.0.1 in the order in which nodes were first named.
pub(super) fn node_ip(node: usize) -> IpAddr {
    let number = u16::try_from(node + 1).unwrap_or(u16::MAX);
    let [high, low] = number.to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

/// The node that an address belongs to.
fn node_at(ip: IpAddr) -> Option<usize> {
    let IpAddr::V4(ip) = ip else { return None };
    let [10, 0, high, low] = ip.octets() else { return None };
    usize::from(u16::from_be_bytes([high, low])).checked_sub(1)
}

/// Bytes that a connection holds in one direction before its sender waits.
const WINDOW_BYTES: usize = 256 << 10;
/// Until a lost packet is sent again for the first time, as Linux does it.
const RETRY_NS: u64 = 200_000_000;
/// The longest pause between two attempts.
const RETRY_NS_MAX: u64 = 120_000_000_000;
/// Attempts before a sender gives the connection up, after a quarter of an hour.
const RETRIES_MAX: u32 = 15;
