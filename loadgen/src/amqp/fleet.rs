//! `loadgen amqp-fleet`: durable queues with one publisher and one consumer each. Every message is confirmed and acknowledged.

use anyhow::{Result, bail};
use bytes::Buf;
use clap::Args;

use super::Target;
use super::connection::Connection;
use super::flow::{Delivery, Seen, Template};
use super::frame::Field::{Long, LongLong, Octet, Short, Text};
use super::frame::{self, EMPTY_TABLE, Frame, RESERVED};
use super::queues::DURABLE;
use crate::messaging::Stamp;
use crate::messaging::fleet::{Protocol, Shape};
use crate::messaging::socket::{Socket, raise_file_limit};

const PREFETCH: u16 = 10;

/// Options of `amqp-fleet`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    shape: Shape,
}

struct Queue {
    template: Template,
    confirmed: Seen,
    delivery: Delivery,
}

/// Run the load and return its report. The queues are deleted after a successful run.
pub(crate) fn run(Options { target, shape }: &Options) -> Result<String> {
    raise_file_limit();
    let run = fastrand::u32(..);
    let names: Vec<_> = (0..shape.clients).map(|number| format!("loadgen-{run:08x}-{number}")).collect();
    let (mut queues, mut sockets, mut consumers) = (Vec::new(), Vec::new(), Vec::new());
    for name in &names {
        let (mut publisher, mut consumer) = (Connection::open(target)?, Connection::open(target)?);
        publisher.call(frame::CONFIRM_SELECT, &[Octet(0)])?;
        consumer.call(frame::QUEUE_DECLARE, &[RESERVED, Text(name), Octet(DURABLE), EMPTY_TABLE])?;
        consumer.call(frame::QOS, &[Long(0), Short(PREFETCH), Octet(0)])?;
        consumer.call(frame::CONSUME, &[RESERVED, Text(name), Text(""), Octet(0), EMPTY_TABLE])?;
        let template = Template::new("", name, shape.size, true, false)?;
        queues.push(Queue { template, confirmed: Seen::default(), delivery: Delivery::default() });
        sockets.push(publisher.socket);
        consumers.push(consumer.socket);
    }
    sockets.append(&mut consumers);
    let report = shape.run(queues, &mut sockets, &target.broker_pid)?;
    let mut connections: Vec<_> = sockets.into_iter().map(|socket| Connection { socket }).collect();
    for name in &names {
        connections[0].call(frame::QUEUE_DELETE, &[RESERVED, Text(name), Octet(0)])?;
    }
    connections.iter_mut().try_for_each(Connection::close)?;
    Ok(report)
}

impl Protocol for Vec<Queue> {
    fn publish(&mut self, client: usize, stamp: Stamp, out: &mut Vec<u8>) -> Result<bool> {
        let template = &mut self[client].template;
        template.count = stamp.number - 1;
        template.put(out, stamp.due, 0);
        Ok(true)
    }

    fn read(&mut self, connection: usize, socket: &mut Socket, delivered: &mut Vec<Stamp>) -> Result<u64> {
        let index = connection % self.len();
        let Queue { confirmed, delivery, .. } = &mut self[index];
        let before = confirmed.count();
        while let Some(frame) = socket.parse(frame::parse)? {
            match frame {
                Frame::Method(frame::ACK, mut fields) => {
                    confirmed.add(fields.try_get_u64()?, fields.try_get_u8()? != 0);
                }
                Frame::Method(frame::NACK, _) => bail!("the broker nacked a message"),
                frame => {
                    let Some(stamp) = delivery.add(frame)? else { continue };
                    delivered.push(stamp);
                    frame::put_method(&mut socket.output, frame::ACK, &[LongLong(delivery.tag), Octet(0)])?;
                }
            }
        }
        Ok(confirmed.count() - before)
    }
}
