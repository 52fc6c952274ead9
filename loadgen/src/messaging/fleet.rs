//! Many slow clients, each on its own connection: they publish in turn, at an even pace.
//!
//! A message that is lost, repeated or out of its publisher's order fails the run.

use anyhow::{Result, ensure};
use clap::{Args, value_parser};
use hdrhistogram::Histogram;

use super::socket::Socket;
use super::{Counts, Flow, Stamp, TICK, Timing};
use crate::clock::{Clock, Nanos};
use crate::conn::Poller;

/// The size and pace of a fleet.
#[derive(Debug, Args)]
pub(crate) struct Shape {
    /// How many clients publish.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(crate) clients: u32,
    /// The time between two messages of one client. Latency counts from the intended time of each publish.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u64).range(1..=30_000))]
    period_ms: u64,
    /// Bytes in each message.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(16..=1 << 16))]
    pub(crate) size: u32,
    #[command(flatten)]
    timing: Timing,
}

/// A protocol's part of a fleet.
pub(crate) trait Protocol {
    /// Queue a client's message. Returns whether the broker will confirm it.
    fn publish(&mut self, client: usize, stamp: Stamp, out: &mut Vec<u8>) -> Result<bool>;
    /// Parse what a connection has received, and queue the replies. Returns the number of publishes that were confirmed.
    fn read(&mut self, connection: usize, socket: &mut Socket, delivered: &mut Vec<Stamp>) -> Result<u64>;
}

struct Fleet<'a, P> {
    shape: &'a Shape,
    protocol: P,
    sockets: &'a mut [Socket],
    poller: Poller,
    ready: Vec<u64>,
    /// The sockets with output.
    unsent: Vec<usize>,
    started: Nanos,
    published: u64,
    confirmed: u64,
    received: u64,
    /// For each client, the number of its next message. Messages are numbered through all clients.
    expected: Vec<u64>,
    latencies: Histogram<u64>,
}

impl Shape {
    /// Run the load and return its report. The publishers' sockets come first.
    pub(crate) fn run(
        &self,
        protocol: impl Protocol,
        sockets: &mut [Socket],
        pids: &[u32],
    ) -> Result<String> {
        let (poller, clock) = (Poller::new()?, Clock::new());
        for (number, socket) in (0..).zip(&*sockets) {
            poller.add(socket, number)?;
        }
        let mut fleet = Fleet {
            shape: self,
            protocol,
            sockets,
            poller,
            ready: Vec::new(),
            unsent: Vec::new(),
            started: clock.now(),
            published: 0,
            confirmed: 0,
            received: 0,
            expected: (1..=self.clients.into()).collect(),
            latencies: Histogram::new(3)?,
        };
        Ok(serde_json::to_string(&self.timing.measure(&mut fleet, clock, pids, 0)?)?)
    }

    fn client_of(&self, number: u64) -> Result<usize> {
        Ok((number.saturating_sub(1) % u64::from(self.clients)).try_into()?)
    }
}

impl<P: Protocol> Fleet<'_, P> {
    fn next_publish(&self, limit: u64) -> Option<Nanos> {
        let (clients, period) = (u64::from(self.shape.clients), self.shape.period_ms * 1_000_000);
        let after = self.published / clients * period + self.published % clients * period / clients;
        (self.published < limit).then_some(self.started + after)
    }

    fn flush(&mut self) -> Result<()> {
        self.unsent.sort_unstable();
        self.unsent.dedup();
        self.unsent.iter().try_for_each(|number| self.sockets[*number].flush())?;
        self.unsent.retain(|number| !self.sockets[*number].output.is_empty());
        Ok(())
    }

    fn read(&mut self, number: usize, clock: Clock) -> Result<()> {
        let mut delivered = Vec::new();
        self.sockets[number].receive()?;
        self.confirmed += self.protocol.read(number, &mut self.sockets[number], &mut delivered)?;
        self.unsent.push(number);
        for Stamp { number, due } in delivered {
            let expected = &mut self.expected[self.shape.client_of(number)?];
            ensure!(number == *expected, "expected message {expected}, and got {number}");
            *expected += u64::from(self.shape.clients);
            self.received += 1;
            self.latencies.record(clock.now().saturating_sub(due))?;
        }
        Ok(())
    }
}

impl<P: Protocol> Flow for Fleet<'_, P> {
    fn advance(&mut self, clock: Clock, limit: u64) -> Result<Counts> {
        let now = clock.now();
        while let Some(due) = self.next_publish(limit).filter(|due| *due <= now) {
            self.published += 1;
            let (client, stamp) =
                (self.shape.client_of(self.published)?, Stamp { number: self.published, due });
            self.confirmed +=
                u64::from(!self.protocol.publish(client, stamp, &mut self.sockets[client].output)?);
            self.unsent.push(client);
        }
        self.flush()?;
        let wait = self.next_publish(limit).map_or(TICK, |due| due.saturating_sub(clock.now()).min(TICK));
        self.poller.sleep(wait, &mut self.ready)?;
        while let Some(token) = self.ready.pop() {
            self.read(token.try_into()?, clock)?;
        }
        self.flush()?;
        Ok(Counts { published: self.published, completed: self.confirmed.min(self.received) })
    }

    fn end_warmup(&mut self) {
        self.latencies.reset();
    }

    fn latency(&self, quantile: f64) -> Nanos {
        self.latencies.value_at_quantile(quantile)
    }
}
