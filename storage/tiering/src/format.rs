//! The stored form of manifests, pages and indexes. A change to these types needs a new [`VERSION`].

use std::ops::Range;

use bytes::Bytes;
use model::{LeaderEpoch, Offset, ProducerId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::names::Name;
use crate::{Error, Result};

const VERSION: u8 = 1;

/// What is stored with a version and a checksum.
pub(crate) trait Document: Serialize + DeserializeOwned + Send + 'static {
    /// How its key ends.
    const KIND: &str;

    /// Whether its offsets rise. Readers rely on that to make progress.
    fn is_valid(&self) -> bool;

    /// The checksum covers the key, so that the bytes of another object are refused too.
    fn encode(&self, key: &str) -> Bytes {
        seal(postcard::serialize_with_flavor(self, vec![VERSION]).expect("it is plain data"), key)
    }

    fn decode(bytes: &[u8], key: &str) -> Result<Self> {
        let verified =
            bytes.split_last_chunk().filter(|(content, stored)| checksum(content, key) == **stored);
        let decoded = match verified {
            Some(([VERSION, body @ ..], _)) => postcard::from_bytes(body).ok().filter(Self::is_valid),
            Some(([_, ..], _)) => return Err(Error::LaterFormat(key.to_owned())),
            _ => None,
        };
        decoded.ok_or_else(|| Error::Damaged(key.to_owned()))
    }
}

fn seal(mut content: Vec<u8>, key: &str) -> Bytes {
    content.extend(checksum(&content, key));
    content.into()
}

fn checksum(content: &[u8], key: &str) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(key.as_bytes()), content).to_be_bytes()
}

/// Where a document is. An index follows the batches in their object, and the others are objects of their own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) name: Name,
    pub(crate) position: u64,
    pub(crate) length: u64,
}

/// The objects of a partition. Invariant: those of `pages` and then those of `recent` follow each other without a gap or an overlap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// The first page may still list objects before this offset. They are deleted.
    pub(crate) start: Offset,
    pub(crate) pages: Vec<PageEntry>,
    pub(crate) recent: Page,
    /// Where each leader epoch begins.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
}

/// A full page, which successive manifests share.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct PageEntry {
    pub(crate) place: Place,
    pub(crate) end: Offset,
    pub(crate) max_timestamp: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Page(pub(crate) Vec<Object>);

/// The batches of one segment, or of its rest.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) offsets: Range<Offset>,
    /// Its position is the size of the batches.
    pub(crate) index: Place,
    pub(crate) max_timestamp: i64,
    /// The time from which `retention.ms` counts.
    pub(crate) newest_ms: i64,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) blocks: Vec<Block>,
    /// Every aborted transaction that overlaps the object: its producer, first offset, marker, and the last stable offset after it.
    pub(crate) aborted: Vec<(ProducerId, Offset, Offset, Offset)>,
}

/// Whole batches that one request reads. It has no bytes if its offsets have no records.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) offsets: Range<Offset>,
    pub(crate) position: u64,
    pub(crate) length: u32,
    /// Unlike those of the batches, it covers their offsets and epochs.
    pub(crate) checksum: u32,
    pub(crate) max_timestamp: i64,
}

impl Block {
    /// The offsets let an operator delete the records up to its end.
    pub(crate) fn damaged(&self, key: &str) -> Error {
        Error::Damaged(format!("{key} (offsets {} to {})", self.offsets.start, self.offsets.end.plus(-1)))
    }
}

pub(crate) fn are_contiguous<'a>(mut ranges: impl Iterator<Item = &'a Range<Offset>>) -> bool {
    let mut end = None;
    ranges.all(|range| !range.is_empty() && end.replace(range.end).is_none_or(|end| end == range.start))
}

impl Document for Manifest {
    const KIND: &str = "manifest";

    fn is_valid(&self) -> bool {
        let joint = self.pages.last().zip(self.recent.0.first());
        self.pages.is_sorted_by(|a, b| a.end < b.end)
            && joint.is_none_or(|(page, object)| page.end == object.offsets.start)
            && self.recent.is_valid()
    }
}

impl Document for Page {
    const KIND: &str = "page";

    fn is_valid(&self) -> bool {
        are_contiguous(self.0.iter().map(|it| &it.offsets))
    }
}

impl Document for Index {
    const KIND: &str = "log";

    fn is_valid(&self) -> bool {
        are_contiguous(self.blocks.iter().map(|it| &it.offsets))
    }
}

impl Manifest {
    pub(crate) fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        epoch_at(&self.epochs, offset)
    }
}

pub(crate) fn epoch_at(epochs: &[(LeaderEpoch, Offset)], offset: Offset) -> LeaderEpoch {
    epochs.iter().rfind(|(_, start)| *start <= offset).map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
}

impl Page {
    /// The objects that end after `offset`.
    pub(crate) fn after(&self, offset: Offset) -> &[Object] {
        &self.0[self.0.partition_point(|it| it.offsets.end <= offset)..]
    }

    pub(crate) fn max_timestamp(&self) -> i64 {
        self.0.iter().map(|it| it.max_timestamp).fold(-1, i64::max)
    }
}

impl Index {
    /// The blocks that end after `offset`.
    pub(crate) fn after(&self, offset: Offset) -> &[Block] {
        &self.blocks[self.blocks.partition_point(|it| it.offsets.end <= offset)..]
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn manifest() -> Manifest {
        let place = Place { name: Name { number: 1, token: 2 }, position: 3, length: 4 };
        Manifest {
            start: Offset(5),
            pages: vec![PageEntry { place, end: Offset(6), max_timestamp: 7 }],
            recent: Page(vec![Object {
                offsets: Offset(6)..Offset(8),
                index: place,
                max_timestamp: 9,
                newest_ms: 10,
            }]),
            epochs: vec![(LeaderEpoch(11), Offset(5))],
        }
    }

    fn index() -> Index {
        let block =
            Block { offsets: Offset(1)..Offset(2), position: 3, length: 4, checksum: 5, max_timestamp: -1 };
        Index { blocks: vec![block], aborted: vec![(ProducerId(6), Offset(1), Offset(7), Offset(8))] }
    }

    #[test]
    fn version_1_stays_readable() {
        let stored = seal(vec![1, 10, 1, 1, 2, 3, 4, 12, 14, 1, 12, 16, 1, 2, 3, 4, 18, 20, 1, 22, 10], "k");
        assert_eq!(Manifest::decode(&stored, "k").unwrap(), manifest());
        assert_eq!(
            Index::decode(&seal(vec![1, 1, 2, 4, 3, 4, 5, 1, 1, 12, 2, 14, 16], "k"), "k").unwrap(),
            index()
        );
        assert!(matches!(Manifest::decode(&stored, "other"), Err(Error::Damaged(_))));
        assert!(matches!(Index::decode(&seal(vec![2], "k"), "k"), Err(Error::LaterFormat(_))));
    }

    pub(crate) fn fuzz<D: Document>(document: &D, use_it: impl Fn(D)) {
        let (good, mut rng) = (document.encode("k"), fastrand::Rng::with_seed(1));
        for _ in 0..20_000 {
            let mut bytes = good.to_vec();
            for _ in 0..rng.usize(1..4) {
                let at = rng.usize(..bytes.len());
                let byte = if rng.bool() { 0xff } else { rng.u8(..) };
                bytes.splice(at..=at, vec![byte; [0, 1, 1, 8][rng.usize(..4)]]);
            }
            assert!(bytes == good || D::decode(&bytes, "k").is_err(), "{bytes:?}");
            D::decode(&seal(bytes, "k"), "k").into_iter().for_each(&use_it);
        }
    }

    #[test]
    fn damage_is_noticed_and_any_bytes_are_safe_to_decode() {
        let check = |page: Page| assert!(page.after(Offset(7)).iter().all(|it| it.offsets.end > Offset(7)));
        fuzz(&manifest(), |it| check(it.recent));
        fuzz(&manifest().recent, check);
        fuzz(&index(), |index| assert!(index.after(Offset(1)).iter().all(|it| it.offsets.end > Offset(1))));
    }
}
