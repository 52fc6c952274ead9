//! Reads what transactions have written, as Kafka's `read_committed` consumers do: by the list of aborted ones that comes with the records.

use std::collections::{BTreeMap, BTreeSet};

use model::{EndMarker, batches};
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use net::protocol::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};

use super::{Client, Target};
use crate::cluster::oracle::transactions::Piece;

/// The topic that transactions write to.
pub(crate) const LEDGER: &str = "ledger";
pub(crate) const LEDGER_PARTITIONS: i32 = 3;
/// The transactional ids.
pub(crate) const TRANSACTIONAL_IDS: [&str; 3] = ["teller", "clerk", "auditor"];
/// The key that every write has beside one of its own.
pub(super) const SHARED_KEY: &[u8] = b"newest";

/// Read from an offset on; yield the high watermark, too.
pub(super) async fn read(client: &mut Client, partition: i32, from: i64) -> Option<(Piece, i64)> {
    let partition_max_bytes = [1, 1_000, 1 << 20][client.rng.usize(0..3)];
    let partitions =
        [FetchPartition { partition, fetch_offset: from, partition_max_bytes, ..Default::default() }];
    let topics = [FetchTopic { topic: LEDGER, partitions: partitions[..].into(), ..Default::default() }];
    let request = FetchRequest { isolation_level: 1, topics: topics[..].into(), ..Default::default() };
    let sent_wrong = client.stage.sent_wrong();
    // Only a leader serves version 10, so the high watermark is current.
    let response = client
        .insist(Target::Leader(LEDGER, partition), 10, &request, |it| {
            it.responses[0].partitions[0].error_code
        })
        .await;
    let response = response.ok().filter(|_| client.stage.sent_wrong() == sent_wrong)?;
    let data = &response.responses[0].partitions[0];
    let (piece, oracle) = (committed_of(data, from), &client.stage.oracle);
    oracle.tell(|| format!("{}: {piece:?} without {:?}", client.name, data.aborted_transactions));
    if let Err(broken) = oracle.history.borrow_mut().read(&piece) {
        oracle.broke(broken.invariant, broken.what);
    }
    Some((piece, data.high_watermark))
}

fn committed_of(data: &PartitionData, from: i64) -> Piece {
    let mut piece =
        Piece { partition: data.partition_index, offsets: from..from, writes: BTreeMap::new(), newest: None };
    let (mut told, mut aborting) = (data.aborted_transactions.iter().flatten().peekable(), BTreeSet::new());
    let bytes = super::reader::bytes_of(data.records.as_ref());
    for batch in batches(&bytes).map_while(Result::ok) {
        piece.offsets.end = batch.next_offset().0;
        aborting.extend(
            std::iter::from_fn(|| told.next_if(|it| it.first_offset < piece.offsets.end))
                .map(|it| it.producer_id),
        );
        if EndMarker::of(&batch).is_some_and(|marker| !marker.commits) {
            aborting.remove(&batch.producer_id().0);
        }
        if batch.is_control() || aborting.contains(&batch.producer_id().0) {
            continue;
        }
        for record in batch.iter().flatten().filter(|record| record.offset.0 >= from) {
            let attempt = usize::from_be_bytes(
                *record.value.and_then(<[u8]>::first_chunk).expect("a value is a number"),
            );
            if record.key == Some(SHARED_KEY) {
                piece.newest = Some(attempt);
            } else {
                piece.writes.insert(record.offset.0, attempt);
            }
        }
    }
    piece
}

/// The offset of a group, once no transaction is about to change it.
pub(super) async fn count(client: &mut Client, group_id: &'static str) -> Result<i64, i16> {
    let topics = [OffsetFetchRequestTopic { name: LEDGER, partition_indexes: [0][..].into() }];
    let request = OffsetFetchRequest {
        group_id,
        topics: Some(topics[..].into()),
        require_stable: true,
        ..Default::default()
    };
    let told = client.insist(Target::Group(group_id), 7, &request, |it| {
        if it.error_code == 0 { it.topics[0].partitions[0].error_code } else { it.error_code }
    });
    Ok(told.await?.topics[0].partitions[0].committed_offset.max(0))
}

/// Read everything, which never ends if a transaction hangs, and have the history judged.
pub(crate) async fn audit(mut client: Client) {
    let (mut logs, mut counts) = (BTreeMap::new(), BTreeMap::new());
    for partition in 0..LEDGER_PARTITIONS {
        let log = logs.entry(partition).or_insert(Piece {
            partition,
            offsets: 0..0,
            writes: BTreeMap::new(),
            newest: None,
        });
        loop {
            if let Some((piece, high_watermark)) = read(&mut client, partition, log.offsets.end).await {
                log.writes.extend(piece.writes);
                (log.offsets.end, log.newest) = (piece.offsets.end, piece.newest.or(log.newest));
                if log.offsets.end == high_watermark {
                    break;
                }
            }
            client.pause(100).await;
        }
    }
    for id in TRANSACTIONAL_IDS {
        counts.insert(id, count(&mut client, id).await.expect("a group's offsets are told in the end"));
    }
    let oracle = &client.stage.oracle;
    if let Err(broken) = oracle.history.borrow().judge(&logs, &counts) {
        oracle.broke(broken.invariant, broken.what);
    }
}
