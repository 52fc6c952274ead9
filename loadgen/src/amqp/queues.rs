//! `loadgen amqp-queues`: declares queues. Each connection waits for a reply before its next request.

use anyhow::{Result, ensure};
use clap::{Args, value_parser};

use super::Target;
use super::connection::Connection;
use super::frame::Field::{Octet, Text};
use super::frame::{self, EMPTY_TABLE, Frame, RESERVED};
use crate::clock::Clock;
use crate::messaging::sample::Sample;
use crate::messaging::socket::{TIMEOUT, exchange};

pub(super) const DURABLE: u8 = 2;
const EXCLUSIVE: u8 = 4;

/// Options of `amqp-queues`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    target: Target,
    /// How many queues to declare. They are durable, and named loadgen-NUMBER.
    #[arg(long, default_value_t = 1000)]
    count: u64,
    /// Declare exclusive, server-named queues instead. Bind each to amq.direct, then delete it.
    #[arg(long)]
    churn: bool,
    /// How many connections share the work.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    connections: u16,
}

/// Run the load and return its report.
pub(crate) fn run(options: &Options) -> Result<String> {
    let open = |_| Connection::open(&options.target);
    let mut connections = (0..options.connections).map(open).collect::<Result<Vec<_>>>()?;
    let (clock, mut numbers, mut done) = (Clock::new(), 0..options.count, 0);
    let mut declare = |connection: &mut Connection| {
        let Some(number) = numbers.next() else { return Ok(()) };
        let (name, flags) =
            if options.churn { (String::new(), EXCLUSIVE) } else { (format!("loadgen-{number}"), DURABLE) };
        connection.send(frame::QUEUE_DECLARE, &[RESERVED, Text(&name), Octet(flags), EMPTY_TABLE])
    };
    let start = Sample::take(&options.target.broker_pid, clock.now(), done)?;
    connections.iter_mut().try_for_each(&mut declare)?;
    while done < options.count {
        ensure!(exchange(&mut connections, TIMEOUT)?, "no reply within {TIMEOUT:?} after {done} queues");
        for connection in &mut connections {
            while let Some(frame) = connection.next_frame()? {
                let Frame::Method((class, reply), _) = frame else { continue };
                // An empty queue name or routing key stands for the queue that the channel declared last.
                match (class, reply.saturating_sub(1)) {
                    frame::QUEUE_DECLARE if options.churn => connection.send(
                        frame::QUEUE_BIND,
                        &[RESERVED, Text(""), Text("amq.direct"), Text(""), Octet(0), EMPTY_TABLE],
                    )?,
                    frame::QUEUE_BIND => {
                        connection.send(frame::QUEUE_DELETE, &[RESERVED, Text(""), Octet(0)])?
                    }
                    frame::QUEUE_DECLARE | frame::QUEUE_DELETE => {
                        done += 1;
                        declare(connection)?;
                    }
                    _ => {}
                }
            }
        }
    }
    let throughput = Sample::take(&options.target.broker_pid, clock.now(), done)?.since(&start);
    connections.iter_mut().try_for_each(Connection::close)?;
    Ok(serde_json::to_string(&throughput)?)
}
