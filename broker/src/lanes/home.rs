//! Chooses the shard on which a leader serves a new replication stream.
//!
//! A stream carries the partitions of one shard of the follower. If both brokers have the same number of shards, one shard of the leader
//! owns them all, except for those that were pinned or moved. Served anywhere else, every batch costs several messages between cores.
//! The choice is made once, from the first frames.

use std::collections::BTreeMap;
use std::pin::pin;

use net::FrameDecoder;
use replication::lane::{FollowerFrame, PartitionKey, decode};
use runtime::{Clock, Effects};

use super::LaneEnd;
use super::connection::SILENCE_MAX;
use crate::mutant::{Mutant, planted};
use crate::peers::PeerConnection;
use crate::transport::Transport;

/// No more than about this much of a stream is examined.
const OPENING_BYTES_MAX: usize = 16 << 10;

/// The share of the first partitions, in percent, that a shard must own.
const MAJORITY_PERCENT: usize = 75;

/// What the first bytes of a stream say about where it belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Home {
    /// More bytes are needed.
    Unknown,
    Anywhere,
    Shard(usize),
}

/// Wait for the follower's first frames, and return the shard that owns most of their partitions. The frames stay unread.
///
/// # Errors
/// The connection has ended, or the follower is silent.
pub(crate) async fn home_shard<E: Effects, T: Transport<E>>(
    effects: &E,
    connection: &PeerConnection<E, T>,
    owner: impl Fn(PartitionKey) -> usize,
) -> Result<Option<usize>, LaneEnd> {
    let clock = effects.clock();
    loop {
        match choose(&connection.unread(), &owner) {
            Home::Unknown => {}
            Home::Anywhere => return Ok(None),
            Home::Shard(shard) => return Ok(Some(shard)),
        }
        let received = clock.finish_by(clock.now() + SILENCE_MAX, pin!(connection.receive_more())).await;
        received.ok_or(LaneEnd::Silent)??;
    }
}

/// `opening` is a greeting and the frames after it. Malformed ones are left for the stream to report.
fn choose(opening: &[u8], owner: impl Fn(PartitionKey) -> usize) -> Home {
    let mut decoder = FrameDecoder::new(OPENING_BYTES_MAX / 2, 0);
    // Two frames of the largest size fit, with their size prefixes.
    decoder.receive_copy(&opening[..opening.len().min(OPENING_BYTES_MAX + 2 * size_of::<i32>())]);
    let (mut frames, mut attached) = (0, BTreeMap::<usize, usize>::new());
    loop {
        match decoder.next_frame() {
            Ok(Some(frame)) => {
                frames += 1;
                if let (2.., Ok((FollowerFrame::Attach { key, .. }, _))) = (frames, decode(frame)) {
                    *attached.entry(owner(key)).or_default() += 1;
                }
            }
            Ok(None) if frames < 2 => return Home::Unknown,
            Ok(None) | Err(_) => break,
        }
    }
    let total: usize = attached.values().sum();
    let has_majority = |count| count * 100 >= total * MAJORITY_PERCENT || planted(Mutant::MovesSpreadStream);
    attached
        .into_iter()
        .find(|(_, count)| has_majority(*count))
        .map_or(Home::Anywhere, |it| Home::Shard(it.0))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use model::{BrokerEpoch, LeaderEpoch, Offset, PartitionId, Uuid};
    use replication::lane::{Greeting, Handle, LogExtent, encode};

    use super::*;
    use crate::mutant::plant;

    fn framed(content: &Bytes) -> Vec<u8> {
        [&u32::try_from(content.len()).unwrap().to_be_bytes()[..], content].concat()
    }

    fn greeting() -> Vec<u8> {
        framed(&encode(&Greeting { broker_epoch: BrokerEpoch(1), room: 1, is_throttled: false }))
    }

    fn opening(partitions: &[i32]) -> Vec<u8> {
        let attach = |partition: &i32| {
            let key = PartitionKey { topic: Uuid([1; 16]), partition: PartitionId(*partition) };
            let log = LogExtent { start: Offset::ZERO, end: Offset::ZERO, epochs: Vec::new() };
            framed(&encode(&FollowerFrame::Attach { handle: Handle(0), key, epoch: LeaderEpoch(0), log }))
        };
        greeting().into_iter().chain(partitions.iter().flat_map(attach)).collect()
    }

    fn on_four_shards(opening: &[u8]) -> Home {
        choose(opening, |key| usize::try_from(key.partition.0).unwrap() % 4)
    }

    #[test]
    fn a_stream_goes_to_the_shard_with_three_quarters_of_its_partitions() {
        assert_eq!(on_four_shards(&opening(&[2])), Home::Shard(2));
        assert_eq!(on_four_shards(&opening(&[0, 3, 7, 11])), Home::Shard(3));
        assert_eq!(on_four_shards(&opening(&[0, 3, 7])), Home::Anywhere);
        plant(Some(Mutant::MovesSpreadStream));
        let spread = on_four_shards(&opening(&[0, 3, 7]));
        plant(None);
        assert_ne!(spread, Home::Anywhere);
    }

    #[test]
    fn the_choice_waits_for_one_whole_frame_after_the_greeting() {
        let whole = opening(&[1]);
        for length in 0..whole.len() {
            assert_eq!(on_four_shards(&whole[..length]), Home::Unknown, "{length} bytes");
        }
        assert_eq!(
            on_four_shards(&[greeting(), framed(&encode(&FollowerFrame::Ping))].concat()),
            Home::Anywhere
        );
    }

    #[test]
    fn large_and_malformed_openings_end_the_wait() {
        let largest = framed(&vec![7; OPENING_BYTES_MAX / 2].into());
        assert_eq!(on_four_shards(&largest.repeat(2)), Home::Anywhere);
        for size in [0, u32::try_from(OPENING_BYTES_MAX).unwrap(), u32::MAX] {
            assert_eq!(on_four_shards(&size.to_be_bytes()), Home::Anywhere);
            assert_eq!(on_four_shards(&[&greeting()[..], &size.to_be_bytes()].concat()), Home::Anywhere);
        }
    }
}
