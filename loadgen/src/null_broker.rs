//! A broker that parses produce requests and acknowledges at once, storing nothing.
//!
//! It answers what loadgen asks, on one thread: what a run against it reaches is the ceiling of the generator and the
//! network stack. Every topic exists with the same number of partitions; fetches are answered with made-up batches.
//!
//! With a directory to write to, it syncs all produce requests and offset commits of a turn before it responds ([`crate::bare_store`]).

use std::collections::HashMap;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, BrokerId, CreateTopicsRequest, CreateTopicsResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
    ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest,
    OffsetCommitResponse, ProducerId, RequestHeader, ResponseHeader,
};
use kafka_protocol::messages::{api_versions_response, create_topics_response, list_offsets_response};
use kafka_protocol::messages::{find_coordinator_response, offset_commit_response};
use kafka_protocol::messages::{metadata_response, metadata_response::MetadataResponseTopic};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use crate::bare_store::{BareStore, StoreSpec};
use crate::batch::{BatchShape, BatchTemplate, HEADER_LEN, Keys};
use crate::batch_reader::Batch;
use crate::clock::{Nanos, SECOND};
use crate::conn::{Conn, Poller, Received};
use crate::fetch_request::{FETCH_KEY, FETCH_VERSION};
use crate::produce_request::{PRODUCE_KEY, PRODUCE_VERSION};
use crate::undelivered::Undelivered;
use crate::wire::{self, Cursor};

/// Settings of a null broker.
#[derive(Debug, Clone)]
pub(crate) struct NullBrokerSpec {
    /// Partitions of every topic.
    pub(crate) partitions: u32,
    /// Verify batch checksums.
    pub(crate) check_crc: bool,
    /// Bytes of records per partition in a Fetch response.
    pub(crate) fetch_bytes: usize,
    /// Fetches get the produced batches instead, and wait for them.
    pub(crate) delivers: bool,
    /// How to write requests before they are acknowledged.
    pub(crate) store: Option<StoreSpec>,
}

/// The broker; [`Self::turn`] drives it.
pub(crate) struct NullBroker {
    /// `None` if the connections are handed to it.
    listener: Option<TcpListener>,
    poller: Poller,
    peers: HashMap<u64, Peer>,
    next_token: u64,
    state: State,
    ready: Vec<u64>,
}

#[derive(Debug)]
struct Peer {
    conn: Conn,
    out: Vec<u8>,
    is_open: bool,
    /// A Fetch request that waits for records.
    fetch: Vec<u8>,
}

/// What requests read and change.
#[derive(Debug)]
struct State {
    spec: NullBrokerSpec,
    address: SocketAddr,
    next_offsets: Vec<i64>,
    next_producer_id: i64,
    canned: BatchTemplate,
    store: Option<BareStore>,
    undelivered: Option<Undelivered>,
}

impl NullBroker {
    /// Listen on `address`.
    pub(crate) fn bind(address: SocketAddr, spec: NullBrokerSpec) -> Result<Self> {
        let listener = TcpListener::bind(address).with_context(|| format!("listening on {address}"))?;
        listener.set_nonblocking(true)?;
        let broker = Self::advertising(listener.local_addr()?, spec)?;
        broker.poller.add(listener.as_fd(), LISTENER_TOKEN)?;
        Ok(Self { listener: Some(listener), ..broker })
    }

    /// A broker for [`Self::serve_connection`].
    pub(crate) fn advertising(address: SocketAddr, spec: NullBrokerSpec) -> Result<Self> {
        let poller = Poller::new()?;
        let shape = BatchShape { records: CANNED_RECORDS, value_len: CANNED_VALUE_LEN, keys: Keys::None };
        let state = State {
            address,
            next_offsets: vec![0; usize::try_from(spec.partitions)?],
            next_producer_id: 0,
            canned: BatchTemplate::new(&shape, &mut fastrand::Rng::with_seed(1)),
            store: spec.store.clone().map(BareStore::open).transpose()?,
            undelivered: spec.delivers.then(|| Undelivered::new(spec.partitions as usize)),
            spec,
        };
        let (peers, ready) = (HashMap::new(), Vec::new());
        Ok(Self { listener: None, poller, peers, next_token: LISTENER_TOKEN + 1, state, ready })
    }

    /// Where it listens.
    pub(crate) fn address(&self) -> SocketAddr {
        self.state.address
    }

    /// Serve until an error of the machine.
    pub(crate) fn serve(&mut self) -> Result<()> {
        loop {
            self.turn(SECOND)?;
        }
    }

    /// Serve one connection until it closes.
    pub(crate) fn serve_connection(&mut self, stream: TcpStream) -> Result<()> {
        self.add(stream)?;
        while !self.peers.is_empty() {
            self.turn(SECOND)?;
        }
        Ok(())
    }

    /// Wait at most `timeout` for requests and answer them.
    pub(crate) fn turn(&mut self, timeout: Nanos) -> Result<()> {
        let mut ready = std::mem::take(&mut self.ready);
        ready.clear();
        self.poller.wait(timeout, &mut ready)?;
        for &token in &ready {
            if token == LISTENER_TOKEN {
                self.accept()?;
            }
            self.with_peer(token, |peer, state, _| peer.take_requests(state).map(|()| true));
        }
        if let Some(store) = &mut self.state.store {
            store.commit()?;
        }
        // A fetch waits for records, or until a turn has timed out.
        if self.state.undelivered.as_ref().is_some_and(|it| !it.is_empty() || ready.is_empty())
            && let Some((&token, _)) = self.peers.iter().find(|(_, peer)| !peer.fetch.is_empty())
        {
            self.with_peer(token, |peer, state, _| {
                state.fetch(&std::mem::take(&mut peer.fetch), &mut peer.out).map(|()| true)
            });
            ready.insert(0, token);
        }
        for &token in &ready {
            self.with_peer(token, |peer, _, poller| peer.respond(poller, token));
        }
        self.ready = ready;
        Ok(())
    }

    /// Do a step for a peer, and close its connection unless the step returns true.
    fn with_peer(&mut self, token: u64, step: impl FnOnce(&mut Peer, &mut State, &Poller) -> Result<bool>) {
        let Some(peer) = self.peers.get_mut(&token) else { return };
        let stays = step(peer, &mut self.state, &self.poller)
            .inspect_err(|error| eprintln!("null-broker: closing a connection: {error:#}"));
        if !stays.unwrap_or(false) {
            self.peers.remove(&token);
        }
    }

    fn accept(&mut self) -> Result<()> {
        while let Some(Ok((stream, _))) = self.listener.as_ref().map(TcpListener::accept) {
            self.add(stream)?;
        }
        Ok(())
    }

    fn add(&mut self, stream: TcpStream) -> Result<()> {
        let conn = Conn::new(stream)?;
        self.poller.add(&conn, self.next_token)?;
        self.peers.insert(self.next_token, Peer { conn, out: Vec::new(), is_open: true, fetch: Vec::new() });
        self.next_token += 1;
        Ok(())
    }
}

impl Peer {
    /// Send the responses; false when the peer has closed.
    fn respond(&mut self, poller: &Poller, token: u64) -> Result<bool> {
        let drained = self.conn.send(&self.out)?;
        if drained {
            self.out.clear();
        }
        if self.conn.output_watched == drained {
            self.conn.output_watched = !drained;
            poller.watch_output(&self.conn, token, !drained)?;
        }
        Ok(self.is_open)
    }

    fn take_requests(&mut self, state: &mut State) -> Result<()> {
        // A peer that does not read its answers is not read from either.
        if !self.out.is_empty() {
            return Ok(());
        }
        for _ in 0..READS_PER_TURN {
            let received = self.conn.receive()?;
            self.is_open = received != Received::Closed;
            while let Some(place) = self.conn.next_frame()? {
                let frame = self.conn.frame(place);
                ensure!(self.fetch.is_empty(), "a request follows a fetch that is still waiting");
                if state.undelivered.is_some() && frame.starts_with(&FETCH_KEY.to_be_bytes()) {
                    self.fetch = frame.to_vec();
                } else {
                    state.answer(frame, &mut self.out)?;
                }
            }
            if received != Received::More {
                break;
            }
        }
        Ok(())
    }
}

impl State {
    fn answer(&mut self, frame: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let mut cursor = Cursor::new(frame);
        let (key, version) = (cursor.i16()?, cursor.i16()?);
        if let (Some(store), OffsetCommitRequest::KEY) = (&mut self.store, key) {
            store.add(frame)?;
        }
        match (key, version) {
            (PRODUCE_KEY, PRODUCE_VERSION) => self.produce(frame, out),
            (FETCH_KEY, FETCH_VERSION) => self.fetch(frame, out),
            (ApiVersionsRequest::KEY, _) => api_versions(frame, version, out),
            (MetadataRequest::KEY, 0..=9) => self.metadata(frame, version, out),
            (CreateTopicsRequest::KEY, 2..=7) => self.create_topics(frame, version, out),
            (ListOffsetsRequest::KEY, 1..=7) => self.list_offsets(frame, version, out),
            (InitProducerIdRequest::KEY, 0..=4) => self.init_producer_id(frame, version, out),
            (FindCoordinatorRequest::KEY, 4) => self.find_coordinator(frame, version, out),
            (OffsetCommitRequest::KEY, 2..=9) => offset_commit(frame, version, out),
            _ => bail!("API key {key} version {version} is not served"),
        }
    }

    fn produce(&mut self, frame: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let (correlation, mut cursor) = hot_header(frame)?;
        cursor.compact_bytes()?; // Transactional id.
        let acks = cursor.i16()?;
        cursor.i32()?; // Timeout.
        let start = begin_response(out, correlation);
        let topics = cursor.compact_len()?;
        wire::put_uvarint(out, wire::len_u32(topics) + 1);
        for _ in 0..topics {
            let name = cursor.compact_bytes()?;
            wire::put_uvarint(out, wire::len_u32(name.len()) + 1);
            out.extend_from_slice(name);
            let partitions = cursor.compact_len()?;
            wire::put_uvarint(out, wire::len_u32(partitions) + 1);
            for _ in 0..partitions {
                let index = cursor.u32()?;
                let (error, base_offset) = self.append(index, cursor.compact_bytes()?)?;
                cursor.skip_tags()?;
                out.extend_from_slice(&index.to_be_bytes());
                out.extend_from_slice(&error.to_be_bytes());
                out.extend_from_slice(&base_offset.to_be_bytes());
                out.extend_from_slice(&(-1i64).to_be_bytes());
                out.extend_from_slice(&0i64.to_be_bytes());
                out.extend_from_slice(&[1, 0, 0]); // No record errors, no message, no tags.
            }
            cursor.skip_tags()?;
            out.push(0);
        }
        cursor.skip_tags()?;
        out.extend_from_slice(&[0; 5]); // Throttle time and tags.
        if let Some(store) = &mut self.store {
            store.replicate(frame, acks != 0);
        }
        if acks == 0 {
            out.truncate(start);
        } else {
            wire::finish_request(out, start);
        }
        Ok(())
    }

    /// Give offsets to a partition's batch: error code and base offset.
    fn append(&mut self, index: u32, records: &[u8]) -> Result<(i16, i64)> {
        let Some(next) = self.next_offsets.get_mut(usize::try_from(index)?) else { return Ok((3, -1)) };
        let (batch, rest) = Batch::split(records)?.context("produce without a whole batch")?;
        ensure!(rest.is_empty(), "more than one batch for a partition");
        if self.spec.check_crc && !batch.crc_is_valid() {
            return Ok((2, -1));
        }
        if let Some(store) = &mut self.store {
            store.add_batch(index, records)?;
        }
        let base_offset = *next;
        if let Some(undelivered) = &mut self.undelivered {
            undelivered.add(index as usize, base_offset, records)?;
        }
        *next += i64::from(batch.record_count);
        Ok((0, base_offset))
    }

    fn fetch(&mut self, frame: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let (correlation, mut cursor) = hot_header(frame)?;
        cursor.take(4 * 4 + 1 + 4 + 4)?; // Replica, limits, isolation, session.
        let start = begin_response(out, correlation);
        out.extend_from_slice(&[0; 10]); // Throttle time, error, session.
        let topics = cursor.compact_len()?;
        wire::put_uvarint(out, wire::len_u32(topics) + 1);
        for _ in 0..topics {
            let name = cursor.compact_bytes()?;
            wire::put_uvarint(out, wire::len_u32(name.len()) + 1);
            out.extend_from_slice(name);
            let partitions = cursor.compact_len()?;
            wire::put_uvarint(out, wire::len_u32(partitions) + 1);
            for _ in 0..partitions {
                let index = cursor.u32()?;
                cursor.i32()?;
                let offset = cursor.i64()?;
                cursor.take(4 + 8)?;
                let partition_bytes_max = usize::try_from(cursor.i32()?)?;
                cursor.skip_tags()?;
                self.put_records(out, index, offset, partition_bytes_max);
            }
            cursor.skip_tags()?;
            out.push(0);
        }
        out.push(0);
        wire::finish_request(out, start);
        Ok(())
    }

    /// One partition's answer: its undelivered batches, or as many copies of the canned batch as fit.
    fn put_records(&mut self, out: &mut Vec<u8>, index: u32, mut offset: i64, bytes_max: usize) {
        let batch = self.canned.bytes();
        let copies = (bytes_max.min(self.spec.fetch_bytes) / batch.len()).max(1);
        out.extend_from_slice(&index.to_be_bytes());
        out.extend_from_slice(&0i16.to_be_bytes());
        out.extend_from_slice(&ENDLESS.to_be_bytes());
        out.extend_from_slice(&ENDLESS.to_be_bytes());
        out.extend_from_slice(&0i64.to_be_bytes());
        out.push(0); // No aborted transactions.
        out.extend_from_slice(&(-1i32).to_be_bytes());
        if let Some(undelivered) = &mut self.undelivered {
            undelivered.take(index as usize, |batches| {
                wire::put_uvarint(out, wire::len_u32(batches.len()) + 1);
                out.extend_from_slice(batches);
            });
            return out.push(0);
        }
        wire::put_uvarint(out, wire::len_u32(copies * batch.len()) + 1);
        for _ in 0..copies {
            out.extend_from_slice(&offset.to_be_bytes());
            out.extend_from_slice(&batch[8..]);
            offset += i64::try_from(self.canned.records()).unwrap_or(0);
        }
        out.push(0);
    }

    fn metadata(&self, frame: &[u8], version: i16, out: &mut Vec<u8>) -> Result<()> {
        let (correlation, request) = decode::<MetadataRequest>(frame, version)?;
        let partitions = (0..i32::try_from(self.spec.partitions)?).map(|index| {
            metadata_response::MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(BrokerId(0))
                .with_replica_nodes(vec![BrokerId(0)])
                .with_isr_nodes(vec![BrokerId(0)])
        });
        let partitions: Vec<_> = partitions.collect();
        let topics = request.topics.unwrap_or_default().into_iter().map(|topic| {
            MetadataResponseTopic::default().with_name(topic.name).with_partitions(partitions.clone())
        });
        let broker = metadata_response::MetadataResponseBroker::default()
            .with_node_id(BrokerId(0))
            .with_host(StrBytes::from_string(self.address.ip().to_string()))
            .with_port(i32::from(self.address.port()));
        let response = MetadataResponse::default().with_brokers(vec![broker]).with_topics(topics.collect());
        encode::<MetadataRequest>(&response, correlation, version, out)
    }

    fn create_topics(&self, frame: &[u8], version: i16, out: &mut Vec<u8>) -> Result<()> {
        let (correlation, request) = decode::<CreateTopicsRequest>(frame, version)?;
        let partitions = i32::try_from(self.spec.partitions)?;
        let topics = request.topics.into_iter().map(|topic| {
            create_topics_response::CreatableTopicResult::default()
                .with_name(topic.name)
                .with_num_partitions(partitions)
        });
        let response = CreateTopicsResponse::default().with_topics(topics.collect());
        encode::<CreateTopicsRequest>(&response, correlation, version, out)
    }

    fn list_offsets(&self, frame: &[u8], version: i16, out: &mut Vec<u8>) -> Result<()> {
        let (correlation, request) = decode::<ListOffsetsRequest>(frame, version)?;
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|asked| {
                let next =
                    usize::try_from(asked.partition_index).ok().and_then(|at| self.next_offsets.get(at));
                let end = next.filter(|_| self.spec.delivers).map_or(ENDLESS, |next| *next);
                list_offsets_response::ListOffsetsPartitionResponse::default()
                    .with_partition_index(asked.partition_index)
                    .with_offset(if asked.timestamp == -1 { end } else { 0 })
            });
            list_offsets_response::ListOffsetsTopicResponse::default()
                .with_name(topic.name)
                .with_partitions(partitions.collect())
        });
        let response = ListOffsetsResponse::default().with_topics(topics.collect());
        encode::<ListOffsetsRequest>(&response, correlation, version, out)
    }

    fn find_coordinator(&self, frame: &[u8], version: i16, out: &mut Vec<u8>) -> Result<()> {
        let (correlation, request) = decode::<FindCoordinatorRequest>(frame, version)?;
        let coordinators = request.coordinator_keys.into_iter().map(|key| {
            find_coordinator_response::Coordinator::default()
                .with_key(key)
                .with_host(StrBytes::from_string(self.address.ip().to_string()))
                .with_port(i32::from(self.address.port()))
        });
        let response = FindCoordinatorResponse::default().with_coordinators(coordinators.collect());
        encode::<FindCoordinatorRequest>(&response, correlation, version, out)
    }

    fn init_producer_id(&mut self, frame: &[u8], version: i16, out: &mut Vec<u8>) -> Result<()> {
        let (correlation, _) = decode::<InitProducerIdRequest>(frame, version)?;
        let id = ProducerId(self.next_producer_id);
        self.next_producer_id += 1;
        let response = InitProducerIdResponse::default().with_producer_id(id).with_producer_epoch(0);
        encode::<InitProducerIdRequest>(&response, correlation, version, out)
    }
}

/// Skip the header of a flexible request: correlation id and the body.
fn hot_header(frame: &[u8]) -> Result<(i32, Cursor<'_>)> {
    let mut cursor = Cursor::new(frame);
    cursor.take(4)?;
    let correlation = cursor.i32()?;
    let client_id = cursor.i16()?;
    cursor.take(usize::try_from(client_id).unwrap_or(0))?;
    cursor.skip_tags()?;
    Ok((correlation, cursor))
}

/// Size (filled in later), correlation id, no tags.
fn begin_response(out: &mut Vec<u8>, correlation: i32) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&correlation.to_be_bytes());
    out.push(0);
    start
}

fn api_versions(frame: &[u8], version: i16, out: &mut Vec<u8>) -> Result<()> {
    let mut cursor = Cursor::new(frame);
    cursor.take(4)?;
    let correlation = cursor.i32()?;
    let keys = SERVED.iter().map(|&(key, min, max)| {
        api_versions_response::ApiVersion::default()
            .with_api_key(key)
            .with_min_version(min)
            .with_max_version(max)
    });
    let mut response = ApiVersionsResponse::default().with_api_keys(keys.collect());
    let known = (0..=3).contains(&version);
    if !known {
        response.error_code = 35;
    }
    encode::<ApiVersionsRequest>(&response, correlation, if known { version } else { 0 }, out)
}

fn offset_commit(frame: &[u8], version: i16, out: &mut Vec<u8>) -> Result<()> {
    let (correlation, request) = decode::<OffsetCommitRequest>(frame, version)?;
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            offset_commit_response::OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
        });
        offset_commit_response::OffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    let response = OffsetCommitResponse::default().with_topics(topics.collect());
    encode::<OffsetCommitRequest>(&response, correlation, version, out)
}

fn decode<R: Request>(frame: &[u8], version: i16) -> Result<(i32, R)> {
    let mut bytes = Bytes::copy_from_slice(frame);
    let header = RequestHeader::decode(&mut bytes, R::header_version(version))?;
    let request = R::decode(&mut bytes, version)?;
    ensure!(!bytes.has_remaining(), "bytes after the end of a request");
    Ok((header.correlation_id, request))
}

fn encode<R: Request>(
    response: &R::Response,
    correlation: i32,
    version: i16,
    out: &mut Vec<u8>,
) -> Result<()> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    let header = ResponseHeader::default().with_correlation_id(correlation);
    header.encode(out, R::Response::header_version(version))?;
    response.encode(out, version)?;
    wire::finish_request(out, start);
    Ok(())
}

const LISTENER_TOKEN: u64 = 0;
/// For each peer, so that one cannot hold up the others.
const READS_PER_TURN: usize = 8;
const CANNED_RECORDS: usize = 64;
const CANNED_VALUE_LEN: usize = 1_000;
const _: () = assert!(CANNED_RECORDS * CANNED_VALUE_LEN > HEADER_LEN);
/// An end that no run reaches.
const ENDLESS: i64 = 1 << 50;
/// Key, lowest and highest version of what is answered.
const SERVED: [(i16, i16, i16); 9] = [
    (PRODUCE_KEY, PRODUCE_VERSION, PRODUCE_VERSION),
    (FETCH_KEY, FETCH_VERSION, FETCH_VERSION),
    (ListOffsetsRequest::KEY, 1, 7),
    (MetadataRequest::KEY, 0, 9),
    (ApiVersionsRequest::KEY, 0, 3),
    (CreateTopicsRequest::KEY, 2, 7),
    (InitProducerIdRequest::KEY, 0, 4),
    (FindCoordinatorRequest::KEY, 4, 4),
    (OffsetCommitRequest::KEY, 2, 9),
];
