//! `loadgen mqtt-fleet`: devices with a topic each, and one subscriber of all topics. `--persistent` applies to the subscriber.

use anyhow::{Context, Result, bail};
use bytes::Buf;
use clap::Args;

use super::packet::{self, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL};
use super::{Dialer, Target};
use crate::messaging::Stamp;
use crate::messaging::fleet::{Protocol, Shape};
use crate::messaging::socket::{SEND_BYTES, Socket};

/// Options of `mqtt-fleet`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    shape: Shape,
}

struct Devices<'a> {
    options: &'a Options,
    prefix: &'a str,
    payload: Vec<u8>,
}

/// Run the load and return its report.
pub(crate) fn run(options: &Options) -> Result<String> {
    let Options { target, shape } = options;
    let (subscriber, clean) =
        (Dialer::new(target, SEND_BYTES), Target { persistent: false, ..target.clone() });
    let mut sockets = Dialer::new(&clean, 64).open(0..shape.clients as usize, |_| None)?;
    sockets.extend(subscriber.open(0..1, |_| Some(format!("{}/#", subscriber.name)))?);
    let devices = Devices { options, prefix: &subscriber.name, payload: vec![0; shape.size as usize] };
    let report = shape.run(devices, &mut sockets, &target.broker_pid);
    drop(sockets);
    let removed = subscriber.remove_sessions(1);
    report.and_then(|report| removed.map(|()| report))
}

impl Protocol for Devices<'_> {
    fn publish(&mut self, client: usize, stamp: Stamp, out: &mut Vec<u8>) -> Result<bool> {
        let (qos, topic) = (self.options.target.qos, packet::string(&format!("{}/{client}/t", self.prefix))?);
        let id =
            &packet::id(stamp.number / u64::from(self.options.shape.clients))[..if qos == 0 { 0 } else { 2 }];
        stamp.write(&mut self.payload);
        packet::put(out, PUBLISH | qos << 1, &[&topic, id, &self.payload]);
        Ok(qos > 0)
    }

    fn read(&mut self, _: usize, socket: &mut Socket, delivered: &mut Vec<Stamp>) -> Result<u64> {
        let (qos, mut confirmed) = (self.options.target.qos, 0);
        while let Some((kind, mut body)) = socket.parse(packet::parse)? {
            confirmed += u64::from(matches!(kind, PUBACK | PUBCOMP));
            let (reply, id) = match kind {
                PUBACK | PUBCOMP => continue,
                PUBREC => (PUBREL, body.try_get_u16()?),
                PUBREL => (PUBCOMP, body.try_get_u16()?),
                _ if kind == PUBLISH | qos << 1 => {
                    let topic_bytes = usize::from(body.try_get_u16()?);
                    body = body.get(topic_bytes..).context("received a truncated topic")?;
                    let id = (qos > 0).then(|| body.try_get_u16()).transpose()?;
                    delivered.push(Stamp::read(body)?);
                    let Some(id) = id else { continue };
                    (if qos == 1 { PUBACK } else { PUBREC }, id)
                }
                _ => bail!("unexpected packet {kind:#04x}"),
            };
            packet::put(&mut socket.output, reply, &[&id.to_be_bytes()]);
        }
        Ok(confirmed)
    }
}
