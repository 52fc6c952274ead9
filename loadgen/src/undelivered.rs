//! The produced batches that the null broker keeps in memory until one consumer has fetched them.

use anyhow::{Result, ensure};

/// A producer is disconnected when its consumer is further behind.
const BYTES_MAX: usize = 1 << 30;

#[derive(Debug)]
pub(crate) struct Undelivered {
    partitions: Vec<Vec<u8>>,
    bytes: usize,
}

impl Undelivered {
    pub(crate) fn new(partitions: usize) -> Self {
        Self { partitions: vec![Vec::new(); partitions], bytes: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(crate) fn add(&mut self, partition: usize, base_offset: i64, batch: &[u8]) -> Result<()> {
        ensure!(self.bytes < BYTES_MAX, "no consumer has fetched the last {BYTES_MAX} bytes");
        self.bytes += batch.len();
        self.partitions[partition].extend_from_slice(&base_offset.to_be_bytes());
        self.partitions[partition].extend_from_slice(&batch[size_of::<i64>()..]);
        Ok(())
    }

    /// Pass a partition's batches to `deliver`, and forget them.
    pub(crate) fn take(&mut self, partition: usize, deliver: impl FnOnce(&[u8])) {
        let Some(batches) = self.partitions.get_mut(partition) else { return deliver(&[]) };
        deliver(batches);
        self.bytes -= batches.len();
        batches.clear();
    }
}
