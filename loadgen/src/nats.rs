//! `loadgen nats-fleet`: slow publishers to one file-based JetStream stream, and one push consumer. Every publish is acknowledged.

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::json;

use crate::messaging::Stamp;
use crate::messaging::fleet::{Protocol, Shape};
use crate::messaging::socket::{SEND_BYTES, Socket, TIMEOUT, exchange, raise_file_limit};

/// Enough for the server's greeting.
const PUBLISHER_INPUT_BYTES: usize = 4096;

/// Options of `nats-fleet`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The server's listener. It must have JetStream, and accept anonymous clients.
    #[arg(long, default_value = "127.0.0.1:4222")]
    address: String,
    /// Report the CPU time of these processes.
    #[arg(long, value_delimiter = ',')]
    broker_pid: Vec<u32>,
    #[command(flatten)]
    shape: Shape,
}

#[derive(Debug, PartialEq)]
enum Frame<'a> {
    Message(&'a [u8]),
    Ping,
    Other,
}

struct Stream<'a> {
    /// Also its subject. Connection n receives on NAME.n.
    name: &'a str,
    consumer: usize,
    payload: Vec<u8>,
}

/// Run the load and return its report. The stream is deleted afterwards.
pub(crate) fn run(Options { address, broker_pid, shape }: &Options) -> Result<String> {
    raise_file_limit();
    let (name, consumer) = (format!("loadgen{:08x}", fastrand::u32(..)), shape.clients as usize);
    let connect = |number| {
        let mut socket =
            Socket::connect(address, if number < consumer { PUBLISHER_INPUT_BYTES } else { SEND_BYTES })?;
        socket.output.extend(format!("CONNECT {{\"verbose\":false}}\r\nSUB {name}.{number} 1\r\n").bytes());
        socket.flush().map(|()| socket)
    };
    let call = |api: &str, body: String| {
        let mut socket = connect(consumer + 1)?;
        put(&mut socket.output, &format!("$JS.API.{api}.{name} {name}.{}", consumer + 1), body.as_bytes());
        loop {
            match socket.parse(parse)? {
                Some(Frame::Message(reply)) => return check(reply),
                Some(_) => {}
                None => {
                    ensure!(exchange(std::slice::from_mut(&mut socket), TIMEOUT)?, "JetStream does not reply")
                }
            }
        }
    };
    let mut sockets = (0..=consumer).map(connect).collect::<Result<Vec<_>>>()?;
    call("STREAM.CREATE", json!({"name": name, "storage": "file"}).to_string())?;
    // Like a Kafka consumer that commits no offsets, it has no stored state.
    let config =
        json!({"deliver_subject": format!("{name}.{consumer}"), "ack_policy": "none", "mem_storage": true});
    call("CONSUMER.CREATE", json!({"stream_name": name, "config": config}).to_string())?;
    let report = shape.run(
        Stream { name: &name, consumer, payload: vec![0; shape.size as usize] },
        &mut sockets,
        broker_pid,
    );
    let deleted = call("STREAM.DELETE", String::new());
    report.and_then(|report| deleted.map(|()| report))
}

impl Protocol for Stream<'_> {
    fn publish(&mut self, client: usize, stamp: Stamp, out: &mut Vec<u8>) -> Result<bool> {
        stamp.write(&mut self.payload);
        put(out, &format!("{0} {0}.{client}", self.name), &self.payload);
        Ok(true)
    }

    fn read(&mut self, connection: usize, socket: &mut Socket, delivered: &mut Vec<Stamp>) -> Result<u64> {
        let mut confirmed = 0;
        while let Some(frame) = socket.parse(parse)? {
            match frame {
                Frame::Message(body) if connection == self.consumer => delivered.push(Stamp::read(body)?),
                Frame::Message(reply) => confirmed += check(reply).map(|()| 1)?,
                Frame::Ping => socket.output.extend(b"PONG\r\n"),
                Frame::Other => {}
            }
        }
        Ok(confirmed)
    }
}

/// `subjects` are the message's and that of the reply.
fn put(out: &mut Vec<u8>, subjects: &str, body: &[u8]) {
    out.extend([format!("PUB {subjects} {}\r\n", body.len()).as_bytes(), body, b"\r\n"].concat());
}

fn check(reply: &[u8]) -> Result<()> {
    let reply: serde_json::Value = serde_json::from_slice(reply)?;
    ensure!(reply["error"].is_null(), "JetStream refused a request: {}", reply["error"]);
    Ok(())
}

/// The first frame and its length, if all of it has arrived.
fn parse(bytes: &[u8]) -> Result<Option<(Frame<'_>, usize)>> {
    let Some(start) = bytes.iter().position(|byte| *byte == b'\n').map(|end| end + 1) else {
        return Ok(None);
    };
    let line = std::str::from_utf8(&bytes[..start])?;
    let mut words = line.split_ascii_whitespace();
    Ok(match words.next() {
        Some("MSG") => {
            let end = start + words.next_back().context("a message has no length")?.parse::<u32>()? as usize;
            (bytes.len() >= end + 2).then(|| (Frame::Message(&bytes[start..end]), end + 2))
        }
        Some("PING") => Some((Frame::Ping, start)),
        Some("-ERR") => bail!("the server sent {line:?}"),
        _ => Some((Frame::Other, start)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_message_is_parsed_and_errors_end_the_run() {
        let bytes = b"MSG a 1 b 3\r\nx\ny\r\n";
        assert_eq!(parse(bytes).unwrap(), Some((Frame::Message(b"x\ny"), bytes.len())));
        assert!((0..bytes.len()).all(|end| parse(&bytes[..end]).unwrap().is_none()));
        assert!(parse(b"-ERR 'Slow Consumer'\r\n").is_err() && check(br#"{"error":{"code":503}}"#).is_err());
    }
}
