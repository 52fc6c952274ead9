//! Reads partitions by fetch requests, and has the oracle judge what it finds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use model::{BatchError, RecordBatch, Uuid, batches};
use net::protocol::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData,
};
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::{ErrorCode, Records, RecordsPart};

use super::{Client, Topic, is_retriable, name_of};
use crate::cluster::oracle::{Asked, Floor, Watermarks};

/// One partition as its reader knows it.
#[derive(Debug, Default)]
pub(crate) struct Position {
    /// The next record to read.
    pub(crate) offset: i64,
    floor: Floor,
    /// What was told last.
    pub(crate) log_start: i64,
    pub(crate) high: Option<i64>,
    /// The last answer was an error.
    was_refused: bool,
}

impl Position {
    pub(crate) fn at(offset: i64) -> Self {
        Self { offset, ..Self::default() }
    }

    /// Whether everything there is has been read.
    pub(crate) fn is_at_end(&self) -> bool {
        self.high == Some(self.offset)
    }
}

/// How a reader asks.
#[derive(Debug, Clone)]
pub(crate) struct FetchStyle {
    pub(crate) version: i16,
    pub(crate) max_wait_ms: i32,
    pub(crate) min_bytes: i32,
    pub(crate) max_bytes: i32,
    pub(crate) read_committed: bool,
}

/// A fetch session (KIP-227) with one broker.
#[derive(Debug, Default)]
pub(crate) struct Session {
    id: i32,
    epoch: i32,
    /// The offsets and leader epochs that the broker knows of.
    told: BTreeMap<i32, (i64, i32)>,
}

/// Reads one topic.
pub(crate) struct Reader {
    pub(crate) topic_name: &'static str,
    topic_id: Uuid,
    pub(crate) positions: BTreeMap<i32, Position>,
    pub(crate) style: FetchStyle,
    /// By broker; `None` to do without.
    sessions: Option<BTreeMap<SocketAddr, Session>>,
}

/// What a partition's reader has to do next.
enum Next {
    GoOn,
    LookAgain,
    FindStart,
}

impl Reader {
    pub(crate) fn new(topic_name: &'static str, style: FetchStyle, with_sessions: bool) -> Self {
        let sessions = with_sessions.then(BTreeMap::new);
        Self { topic_name, topic_id: Uuid::ZERO, positions: BTreeMap::new(), style, sessions }
    }

    /// Learn which topic it reads; if that is another than before, it starts over.
    pub(crate) async fn meet(&mut self, client: &mut Client) -> Option<Topic> {
        let topic = client.topic(self.topic_name).await?;
        if topic.id != self.topic_id {
            self.topic_id = topic.id;
            self.positions.values_mut().for_each(|position| *position = Position::default());
            self.forget_sessions();
        }
        Some(topic)
    }

    /// Ask one broker for what follows in the partitions that it leads. Yield how many bytes came; `None` if there was no
    /// answer.
    pub(crate) async fn fetch(&mut self, client: &mut Client) -> Option<usize> {
        let topic = self.meet(client).await?;
        // To come to an end it does not wait where there is nothing while there is more elsewhere.
        let hurries = client.stage.is_healed() && !self.positions.values().all(Position::is_at_end);
        let mut leaders: Vec<SocketAddr> = self
            .positions
            .iter()
            .filter(|(_, position)| !hurries || !position.is_at_end())
            .filter_map(|(partition, _)| topic.leaders.get(partition).copied())
            .collect();
        leaders.sort_unstable();
        leaders.dedup();
        if leaders.is_empty() {
            client.forget_topic(self.topic_name);
            return None;
        }
        let leader = leaders[client.rng.usize(0..leaders.len())];
        let wanted: Vec<i32> =
            self.positions.keys().copied().filter(|it| topic.leaders.get(it) == Some(&leader)).collect();
        let asked: BTreeMap<i32, Asked> =
            wanted.iter().map(|it| (*it, client.stage.oracle.asking(topic.key(*it)))).collect();
        let (began, sent_wrong) = (client.now(), client.stage.sent_wrong());
        let lagging: Vec<i32> =
            wanted.iter().copied().filter(|it| client.stage.may_lag(leader, topic.key(*it))).collect();
        let response = self.ask(client, leader, &topic, &wanted).await;
        // Only checksums tell a client what sendfile has read wrong, and not all is covered by them.
        let response = response.filter(|_| client.stage.sent_wrong() == sent_wrong);
        let Some(response) = response else {
            self.forget_sessions();
            return None;
        };
        if response.error_code != 0 {
            let is_session = [
                ErrorCode::FetchSessionIdNotFound,
                ErrorCode::InvalidFetchSessionEpoch,
                ErrorCode::FetchSessionTopicIdError,
            ]
            .iter()
            .any(|code| code.code() == response.error_code);
            if !is_session && !is_retriable(response.error_code) {
                let code = name_of(response.error_code);
                client.stage.oracle.broke("replies", format!("a fetch is answered with {code}"));
            }
            self.forget_sessions();
            return None;
        }
        self.note_session(leader, response.session_id);
        self.check_delay(client, &topic, &wanted, began);
        self.take_up(client, (leader, &lagging), &topic, &asked, &response).await
    }

    /// A fetch that waits for any record is answered when there is one.
    fn check_delay(&self, client: &Client, topic: &Topic, wanted: &[i32], began: u64) {
        if self.style.min_bytes > 1 || !client.stage.was_calm(began) {
            return;
        }
        for partition in wanted {
            let since =
                client.stage.oracle.known_since(topic.key(*partition), self.positions[partition].offset);
            let waited = since.map_or(0, |since| client.now().saturating_sub(since.max(began)));
            let may_be_moving = self.positions[partition].was_refused
                && client.stage.moved.borrow().contains(self.topic_name);
            if waited > if may_be_moving { MOVE_NS_MAX } else { ANSWER_NS_MAX } {
                let what = format!("{} has waited {waited} ns for what is in {partition}", client.name);
                client.stage.oracle.broke("progress", what);
            }
        }
    }

    /// Judge what came of each partition. The broker may not know yet that it has lost those in `lagging`.
    async fn take_up(
        &mut self,
        client: &mut Client,
        (leader, lagging): (SocketAddr, &[i32]),
        topic: &Topic,
        asked: &BTreeMap<i32, Asked>,
        response: &FetchResponse,
    ) -> Option<usize> {
        let mut bytes = 0;
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let partition = data.partition_index;
            let Some(asked) = asked.get(&partition) else {
                client.stage.oracle.broke("replies", format!("partition {partition} was not asked for"));
                continue;
            };
            self.positions.get_mut(&partition).expect("it was asked for").floor.note_broker(leader);
            match self.note(client, topic, *asked, data, &mut bytes) {
                Next::GoOn => {}
                Next::LookAgain => client.forget_topic(self.topic_name),
                Next::FindStart if lagging.contains(&partition) => client.forget_topic(self.topic_name),
                Next::FindStart => {
                    let start = log_start(client, leader, self.topic_name, partition).await?;
                    let position = self.positions.get_mut(&partition).expect("it was asked for");
                    client.refresh(self.topic_name).await?;
                    if client.topic(self.topic_name).await?.id != topic.id {
                        return None;
                    }
                    client.stage.oracle.tell(|| format!("{} goes on at {start} of {partition}", client.name));
                    if start <= position.offset && !client.stage.oracle.has_lost(topic.key(partition)) {
                        let what = format!(
                            "{} {partition}: {} is out of range, and the log starts at {start}",
                            self.topic_name, position.offset
                        );
                        client.stage.oracle.broke("acknowledged", what);
                    }
                    position.offset = start;
                }
            }
        }
        Some(bytes)
    }

    fn note(
        &mut self,
        client: &Client,
        topic: &Topic,
        asked: Asked,
        data: &PartitionData,
        bytes: &mut usize,
    ) -> Next {
        let (oracle, key) = (&client.stage.oracle, topic.key(data.partition_index));
        let position = self.positions.get_mut(&data.partition_index).expect("it was asked for");
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Next::FindStart;
        }
        position.was_refused = data.error_code != 0;
        if position.was_refused {
            oracle.tell(|| {
                format!("{} is told {} of {}", client.name, name_of(data.error_code), data.partition_index)
            });
            let is_damaged = data.error_code == ErrorCode::CorruptMessage.code();
            if !is_retriable(data.error_code) || (is_damaged && client.stage.has_good_disks) {
                oracle.broke("replies", format!("{key:?} is answered with {}", name_of(data.error_code)));
            }
            return Next::LookAgain;
        }
        let told = Watermarks {
            log_start: data.log_start_offset,
            last_stable: data.last_stable_offset,
            high: data.high_watermark,
        };
        // A new leader may not know yet how far the one before it had come.
        let is_known = told.high != -1;
        if is_known && !client.stage.loses_ends {
            oracle.told(key, asked, &mut position.floor, told);
        }
        position.log_start = told.log_start;
        position.high = is_known.then_some(told.high);
        let records = bytes_of(data.records.as_ref());
        let mut whole = Vec::new();
        for batch in batches(&records) {
            match batch {
                Ok(batch) => whole.push(batch),
                // A range of a file may end within a batch; the first is whole.
                Err(BatchError::Truncated { .. }) if !whole.is_empty() => {}
                Err(error) => {
                    let at: usize = whole.iter().map(RecordBatch::size).sum();
                    let what = format!(
                        "{key:?} from {}: at byte {at} of {}: {error}",
                        position.offset,
                        records.len()
                    );
                    oracle.broke("acknowledged", what);
                }
            }
        }
        let next = oracle.read(key, asked, position.offset, position.high, &whole);
        if next > position.offset {
            oracle.tell(|| {
                format!("{} reads {} to {next} of {}", client.name, position.offset, data.partition_index)
            });
        }
        position.offset = next;
        *bytes += records.len();
        Next::GoOn
    }

    async fn ask(
        &mut self,
        client: &mut Client,
        leader: SocketAddr,
        topic: &Topic,
        wanted: &[i32],
    ) -> Option<FetchResponse> {
        let session = self.sessions.as_mut().map(|sessions| sessions.entry(leader).or_default());
        let mut partitions: Vec<FetchPartition> = Vec::new();
        for partition in wanted {
            let offset = self.positions[partition].offset;
            // Without an epoch, a former leader would serve these versions, and its watermarks may lag.
            let known = client.epochs.get(&topic.key(*partition));
            let epoch = known.copied().filter(|_| self.style.version >= VERSION_FOLLOWERS).unwrap_or(-1);
            let is_told = session
                .as_ref()
                .is_some_and(|it| it.epoch > 0 && it.told.get(partition) == Some(&(offset, epoch)));
            if !is_told {
                partitions.push(FetchPartition {
                    partition: *partition,
                    current_leader_epoch: epoch,
                    fetch_offset: offset,
                    last_fetched_epoch: -1,
                    log_start_offset: -1,
                    partition_max_bytes: self.style.max_bytes,
                    ..FetchPartition::default()
                });
            }
        }
        let (session_id, session_epoch) =
            session.as_ref().map_or((0, -1), |session| (session.id, session.epoch));
        let mut forgotten: Vec<i32> = Vec::new();
        if let Some(session) = session {
            session.told.extend(
                partitions.iter().map(|it| (it.partition, (it.fetch_offset, it.current_leader_epoch))),
            );
            forgotten = session.told.keys().copied().filter(|it| !wanted.contains(it)).collect();
            session.told.retain(|partition, _| wanted.contains(partition));
        }
        let by_id = self.style.version >= VERSION_TOPIC_IDS;
        let (name, topic_id) = if by_id { ("", topic.id) } else { (self.topic_name, Uuid::ZERO) };
        let topics = [FetchTopic { topic: name, topic_id, partitions: partitions[..].into() }];
        let topics = if partitions.is_empty() { &[][..] } else { &topics[..] };
        let no_more = [ForgottenTopic { topic: name, topic_id, partitions: forgotten[..].into() }];
        let no_more = if forgotten.is_empty() { &[][..] } else { &no_more[..] };
        let request = FetchRequest {
            max_wait_ms: self.style.max_wait_ms,
            min_bytes: self.style.min_bytes,
            max_bytes: self.style.max_bytes,
            isolation_level: self.style.read_committed.into(),
            session_id,
            session_epoch,
            topics: topics.into(),
            forgotten_topics_data: no_more.into(),
            ..FetchRequest::default()
        };
        client.send(leader, self.style.version, &request, true).await?;
        let patience = Duration::from_millis(self.style.max_wait_ms.unsigned_abs().into());
        client.receive(leader, self.style.version, patience).await
    }

    fn note_session(&mut self, leader: SocketAddr, id: i32) {
        if let Some(session) = self.sessions.as_mut().and_then(|sessions| sessions.get_mut(&leader)) {
            session.id = id;
            session.epoch = if id == 0 { 0 } else { session.epoch + 1 };
        }
    }

    fn forget_sessions(&mut self) {
        if let Some(sessions) = &mut self.sessions {
            sessions.clear();
        }
    }
}

/// Where a partition's log starts.
pub(super) async fn log_start(
    client: &mut Client,
    leader: SocketAddr,
    topic: &str,
    partition: i32,
) -> Option<i64> {
    offset_at(client, leader, topic, partition, EARLIEST).await
}

/// A partition's high watermark.
pub(crate) async fn log_end(
    client: &mut Client,
    leader: SocketAddr,
    topic: &str,
    partition: i32,
) -> Option<i64> {
    offset_at(client, leader, topic, partition, LATEST).await
}

async fn offset_at(
    client: &mut Client,
    leader: SocketAddr,
    topic: &str,
    partition: i32,
    timestamp: i64,
) -> Option<i64> {
    let partitions =
        [ListOffsetsPartition { partition_index: partition, current_leader_epoch: -1, timestamp }];
    let topics = [ListOffsetsTopic { name: topic, partitions: partitions[..].into() }];
    let request =
        ListOffsetsRequest { replica_id: -1, topics: topics[..].into(), ..ListOffsetsRequest::default() };
    let response = client.call(leader, 7, &request).await?;
    let found = response.topics.first()?.partitions.first()?;
    (found.error_code == 0).then_some(found.offset)
}

/// Read all partitions of a topic from their start to their end, and have the oracle see that nothing is missing.
pub(crate) async fn read_everything(client: &mut Client, topic_name: &'static str) {
    let style =
        FetchStyle { version: 17, max_wait_ms: 0, min_bytes: 0, max_bytes: 16 << 20, read_committed: false };
    let mut reader = Reader::new(topic_name, style, false);
    loop {
        let Some(topic) = client.topic(topic_name).await else {
            client.pause(100).await;
            continue;
        };
        for partition in topic.leaders.keys() {
            reader.positions.entry(*partition).or_default();
        }
        let fetched = reader.fetch(client).await;
        let has_all =
            topic.leaders.len() == topic.partitions && reader.positions.values().all(Position::is_at_end);
        if fetched.is_some() && has_all {
            for (partition, position) in &reader.positions {
                client.stage.oracle.ends(topic.key(*partition), position.offset);
            }
            return;
        }
        if fetched.is_none_or(|bytes| bytes == 0) {
            client.pause(100).await;
        }
    }
}

/// The timestamps that stand for the start and the end of the log.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// How late a fetch may be answered behind the first record that it wants.
const ANSWER_NS_MAX: u64 = 1_000_000_000;
/// The same after an error while the topic moves between log directories: the last step of a move takes dozens of writes. Less than
/// the longest wait of a fetch.
const MOVE_NS_MAX: u64 = 4_000_000_000;
/// The first version that names topics by their ids.
const VERSION_FOLLOWERS: i16 = 11;
const VERSION_TOPIC_IDS: i16 = 13;

/// The batches of an answer, in one piece.
pub(crate) fn bytes_of(records: Option<&Records>) -> Vec<u8> {
    let parts = records.into_iter().flat_map(|records| records.parts()).map(|part| match part {
        RecordsPart::Memory(bytes) => &bytes[..],
        _ => unreachable!("decoded from a frame"),
    });
    parts.collect::<Vec<_>>().concat()
}
