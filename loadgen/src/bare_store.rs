//! What the null broker does between receiving requests and responding, when it imitates the I/O of a real broker.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};

use anyhow::{Context, Result};

use crate::group_commit::GroupCommit;
use crate::partition_log::PartitionLog;
use crate::wire;

/// Which I/O to do.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoreSpec {
    pub(crate) directory: PathBuf,
    /// Write each partition to a growing file.
    pub(crate) keeps_logs: bool,
    /// Write on a second thread.
    pub(crate) hops: bool,
    /// Null brokers that get a copy of every produce request.
    pub(crate) followers: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct BareStore {
    spec: StoreSpec,
    /// `None` while the second thread has them, or after it has failed.
    files: Option<Files>,
    writer: Option<(Sender<Files>, Receiver<Result<Files>>)>,
    followers: Vec<BufReader<TcpStream>>,
    /// The requests of this turn for the followers, and how many of them get a response.
    copies: Vec<u8>,
    awaited: usize,
    is_dirty: bool,
}

#[derive(Debug)]
struct Files {
    journal: GroupCommit,
    logs: BTreeMap<u32, PartitionLog>,
}

impl Files {
    fn commit(mut self) -> Result<Self> {
        self.logs.values_mut().try_for_each(|log| log.commit(&mut self.journal))?;
        self.journal.commit()?;
        Ok(self)
    }
}

impl BareStore {
    pub(crate) fn open(spec: StoreSpec) -> Result<Self> {
        let files = Some(Files { journal: GroupCommit::create_in(&spec.directory)?, logs: BTreeMap::new() });
        let connect = |address: &String| {
            let stream = TcpStream::connect(address)
                .with_context(|| format!("connecting to the follower {address}"))?;
            stream.set_nodelay(true)?;
            Ok(BufReader::new(stream))
        };
        let followers = spec.followers.iter().map(connect).collect::<Result<_>>()?;
        let writer = spec.hops.then(|| {
            let ((to_writer, work), (done, from_writer)) = (channel(), channel());
            std::thread::spawn(move || {
                work.into_iter().try_for_each(|files: Files| done.send(files.commit())).is_ok()
            });
            (to_writer, from_writer)
        });
        Ok(Self { spec, files, writer, followers, copies: Vec::new(), awaited: 0, is_dirty: false })
    }

    /// Add something that belongs to no partition.
    pub(crate) fn add(&mut self, bytes: &[u8]) -> Result<()> {
        self.is_dirty = true;
        self.files.as_mut().context(FAILED)?.journal.add(bytes)
    }

    pub(crate) fn add_batch(&mut self, partition: u32, batch: &[u8]) -> Result<()> {
        if !self.spec.keeps_logs {
            return self.add(batch);
        }
        self.is_dirty = true;
        match self.files.as_mut().context(FAILED)?.logs.entry(partition) {
            Entry::Occupied(log) => log.into_mut().add(batch),
            Entry::Vacant(place) => place.insert(PartitionLog::create_in(&self.spec.directory)?).add(batch),
        }
    }

    /// Have the next commit send a produce request to the followers.
    pub(crate) fn replicate(&mut self, frame: &[u8], has_response: bool) {
        if !self.followers.is_empty() {
            self.is_dirty = true;
            self.copies.extend_from_slice(&wire::len_u32(frame.len()).to_be_bytes());
            self.copies.extend_from_slice(frame);
            self.awaited += usize::from(has_response);
        }
    }

    /// Return when all that was added is on stable storage, here and on the followers.
    pub(crate) fn commit(&mut self) -> Result<()> {
        if !std::mem::take(&mut self.is_dirty) {
            return Ok(());
        }
        for follower in &mut self.followers {
            follower.get_mut().write_all(&self.copies).context("sending to a follower")?;
        }
        self.copies.clear();
        let files = self.files.take().context(FAILED)?;
        self.files = Some(match &self.writer {
            Some((to_writer, from_writer)) => {
                to_writer.send(files).ok().context(FAILED)?;
                from_writer.recv()??
            }
            None => files.commit()?,
        });
        let awaited = std::mem::take(&mut self.awaited);
        for follower in &mut self.followers {
            (0..awaited).try_for_each(|_| skip_frame(follower)).context("waiting for a follower")?;
        }
        Ok(())
    }
}

const FAILED: &str = "an earlier write has failed";

fn skip_frame(stream: &mut impl Read) -> std::io::Result<()> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    std::io::copy(&mut stream.take(u32::from_be_bytes(length).into()), &mut std::io::sink()).map(drop)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_commit_needs_the_followers_response() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let directory = std::env::current_exe().unwrap().with_file_name("");
        let followers = vec![listener.local_addr().unwrap().to_string()];
        let mut store = BareStore::open(StoreSpec { directory, followers, ..StoreSpec::default() }).unwrap();
        let (mut follower, _) = listener.accept().unwrap();
        follower.write_all(b"\0\0\0\x02ok").unwrap();
        follower.shutdown(std::net::Shutdown::Write).unwrap();
        store.replicate(b"one", true);
        store.replicate(b"two", false);
        store.commit().unwrap();
        let mut received = [0; 14];
        follower.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"\0\0\0\x03one\0\0\0\x03two");
        store.replicate(b"three", true);
        assert_eq!(store.commit().unwrap_err().to_string(), "waiting for a follower");
    }
}
