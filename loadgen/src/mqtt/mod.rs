//! Load for any MQTT 3.1.1 broker that accepts anonymous clients.

pub(crate) mod fleet;
pub(crate) mod idle;
pub(crate) mod messages;
mod packet;
pub(crate) mod relay;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;

use anyhow::{Result, ensure};
use clap::Args;

use crate::messaging::socket::{Socket, TIMEOUT, exchange, raise_file_limit};

/// How many clients connect at once. More would overflow a small listen backlog.
const CONNECTING_MAX: usize = 64;
/// Clients of a broker on loopback connect from this many addresses, because one has too few ports.
const LOOPBACK_SOURCES: usize = 64;

/// The broker under load, and how clients subscribe.
#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// The broker's MQTT listeners, which clients use in turn. Each takes about 28,000 clients, or 64 times as many if it is 127.x.x.x.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:1883")]
    address: Vec<String>,
    /// The quality of service.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=2))]
    qos: u8,
    /// Use persistent sessions.
    #[arg(long)]
    persistent: bool,
    /// Report the CPU time of these processes.
    #[arg(long, value_delimiter = ',')]
    broker_pid: Vec<u32>,
}

/// Connects the clients of one run. `name` keeps its client ids and topics apart from those of other runs.
struct Dialer<'a> {
    target: &'a Target,
    name: String,
    input_bytes: usize,
}

impl<'a> Dialer<'a> {
    fn new(target: &'a Target, input_bytes: usize) -> Self {
        raise_file_limit();
        Self { target, name: format!("loadgen{:08x}", fastrand::u32(..)), input_bytes }
    }

    /// Connect the clients with these numbers, and subscribe each to its filter, if it has one.
    fn open(&self, numbers: Range<usize>, filter: impl Fn(usize) -> Option<String>) -> Result<Vec<Socket>> {
        let mut sockets = Vec::new();
        for first in numbers.clone().step_by(CONNECTING_MAX) {
            let mut connecting = Vec::new();
            for number in first..numbers.end.min(first + CONNECTING_MAX) {
                let (mut socket, filter) = (self.dial(number, self.target.persistent)?, filter(number));
                if let Some(filter) = &filter {
                    packet::put_subscribe(&mut socket.output, filter, self.target.qos)?;
                }
                socket.flush()?;
                connecting.push((socket, filter.is_some()));
            }
            for (mut socket, subscribes) in connecting {
                expect(&mut socket, packet::CONNACK, &[0, 0])?;
                if subscribes {
                    expect(&mut socket, packet::SUBACK, &[0, 1, self.target.qos])?;
                }
                sockets.push(socket);
            }
        }
        Ok(sockets)
    }

    /// Remove the persistent sessions of the first `count` clients.
    fn remove_sessions(&self, count: usize) -> Result<()> {
        if self.target.persistent {
            (0..count).try_for_each(|it| expect(&mut self.dial(it, false)?, packet::CONNACK, &[0, 0]))?;
        }
        Ok(())
    }

    fn dial(&self, number: usize, is_persistent: bool) -> Result<Socket> {
        let addresses = &self.target.address;
        let (address, round) = (&addresses[number % addresses.len()], number / addresses.len());
        let mut socket = match address.parse::<SocketAddrV4>() {
            Ok(local) if local.ip().is_loopback() => {
                let source = Ipv4Addr::new(127, 0, 0, u8::try_from(1 + round % LOOPBACK_SOURCES)?);
                Socket::connect_from(source, local, self.input_bytes)?
            }
            _ => Socket::connect(address, self.input_bytes)?,
        };
        packet::put_connect(&mut socket.output, &format!("{}{number}", self.name), is_persistent)?;
        Ok(socket)
    }
}

/// Wait for the next packet, which must be this one.
fn expect(socket: &mut Socket, kind: u8, body: &[u8]) -> Result<()> {
    loop {
        if let Some(packet) = socket.parse(packet::parse)? {
            ensure!(packet == (kind, body), "expected the packet {:02x?}, got {packet:02x?}", (kind, body));
            return Ok(());
        }
        ensure!(exchange(std::slice::from_mut(socket), TIMEOUT)?, "no reply within {TIMEOUT:?}");
    }
}
