//! A null broker with a thread for each connection, so that the writes of several partitions overlap as they do in a real broker.

use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, Sender, channel};

use anyhow::{Context, Error, Result};

use crate::null_broker::{NullBroker, NullBrokerSpec};

/// Threads that run until the process ends. Connections beyond their number wait for one to become free.
pub(crate) struct ThreadedNullBroker {
    pub(crate) address: SocketAddr,
    /// Each thread reports that it is ready, and then its failure.
    reports: Receiver<Result<()>>,
}

impl ThreadedNullBroker {
    /// Return once every thread has its files and followers.
    pub(crate) fn start(address: SocketAddr, spec: &NullBrokerSpec, threads: u16) -> Result<Self> {
        let listener = TcpListener::bind(address).with_context(|| format!("listening on {address}"))?;
        let (report, reports) = channel();
        for _ in 0..threads {
            let (listener, spec, report) = (listener.try_clone()?, spec.clone(), report.clone());
            std::thread::spawn(move || report.send(serve(&listener, spec, &report).map(drop)).is_ok());
            reports.recv()??;
        }
        Ok(Self { address: listener.local_addr()?, reports })
    }

    /// Wait until a thread fails.
    pub(crate) fn first_error(self) -> Error {
        self.reports.iter().find_map(Result::err).unwrap_or_else(|| Error::msg("all threads have ended"))
    }
}

fn serve(listener: &TcpListener, spec: NullBrokerSpec, report: &Sender<Result<()>>) -> Result<Infallible> {
    let mut broker = NullBroker::advertising(listener.local_addr()?, spec)?;
    report.send(Ok(()))?;
    loop {
        broker.serve_connection(listener.accept()?.0)?;
    }
}
