//! `loadgen mqtt-relay`: the I/O of a broker for `mqtt-fleet`, and nothing else. It keeps no sessions and matches no topics.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use bytes::Buf;
use clap::Args;

use super::packet::{self, CONNACK, CONNECT, PUBACK, PUBLISH, SUBACK, SUBSCRIBE};
use crate::clock::SECOND;
use crate::conn::Poller;
use crate::group_commit::GroupCommit;
use crate::messaging::socket::{Socket, raise_file_limit};

const LISTENER: u64 = 0;
const PACKET_BYTES_MAX: usize = 4096;
const PUBLISH_QOS_1: u8 = PUBLISH | 2;

/// Options of `mqtt-relay`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1:1883")]
    listen: String,
    /// Messages with QoS 1 are written durably to a temporary file in this directory before they are acknowledged and delivered.
    #[arg(long, value_name = "DIR")]
    sync_in: PathBuf,
}

struct Relay {
    log: GroupCommit,
    subscriber: u64,
    deliveries: Vec<u8>,
}

/// Serve until the process is stopped.
pub(crate) fn run(options: &Options) -> Result<std::process::ExitCode> {
    raise_file_limit();
    let mut relay = Relay {
        log: GroupCommit::create_in(&options.sync_in)?,
        subscriber: LISTENER,
        deliveries: Vec::new(),
    };
    let listener =
        TcpListener::bind(&options.listen).with_context(|| format!("listening on {}", options.listen))?;
    let (mut poller, mut sockets, mut last_token, mut ready) =
        (Poller::new()?, BTreeMap::new(), LISTENER, Vec::new());
    poller.add(&listener, LISTENER)?;
    loop {
        poller.wait(SECOND, &mut ready)?;
        for token in &ready {
            if *token == LISTENER {
                let socket = Socket::open(PACKET_BYTES_MAX, || Ok(listener.accept()?.0))?;
                last_token += 1;
                poller.add(&socket, last_token)?;
                sockets.insert(last_token, socket);
            } else if sockets.get_mut(token).is_some_and(|socket| relay.read(*token, socket).is_err()) {
                sockets.remove(token);
            }
        }
        relay.log.commit()?;
        if let Some(subscriber) = sockets.get_mut(&relay.subscriber) {
            subscriber.output.extend_from_slice(&relay.deliveries);
        }
        relay.deliveries.clear();
        for token in [relay.subscriber].into_iter().chain(ready.drain(..)) {
            if sockets.get_mut(&token).is_some_and(|socket| socket.flush().is_err()) {
                sockets.remove(&token);
            }
        }
    }
}

impl Relay {
    fn read(&mut self, token: u64, socket: &mut Socket) -> Result<()> {
        socket.receive()?;
        while let Some((kind, mut body)) = socket.parse(packet::parse)? {
            match kind {
                CONNECT => packet::put(&mut socket.output, CONNACK, &[&[0, 0]]),
                SUBSCRIBE => {
                    let &[high, low, .., qos] = body else { bail!("a truncated SUBSCRIBE") };
                    self.subscriber = token;
                    packet::put(&mut socket.output, SUBACK, &[&[high, low, qos]]);
                }
                PUBLISH => packet::put(&mut self.deliveries, kind, &[body]),
                PUBLISH_QOS_1 => {
                    packet::put(&mut self.deliveries, kind, &[body]);
                    self.log.add(body)?;
                    let topic_bytes = usize::from(body.try_get_u16()?);
                    let id = body.get(topic_bytes..).unwrap_or_default().try_get_u16()?;
                    packet::put(&mut socket.output, PUBACK, &[&id.to_be_bytes()]);
                }
                PUBACK => {}
                _ => bail!("unexpected packet {kind:#04x}"),
            }
        }
        Ok(())
    }
}
