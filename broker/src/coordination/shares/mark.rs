//! What a coordinator keeps of a share-partition whose state is in a queue store.

/// Precedes the window in `ShareState::deliveries`, as `EPOCH+FINISHED:`. Release 0.1.0 reads only what follows the last colon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoreMark {
    /// Names the state in the store. A reset or deletion removes the mark, which makes that state obsolete.
    pub(crate) epoch: u64,
    /// How many offsets after the start offset were finished at the last checkpoint.
    pub(crate) finished: u64,
}

impl StoreMark {
    /// The share-partition has neither a window nor state in a store yet.
    pub(crate) const NEW: Self = Self { epoch: 0, finished: 0 };

    pub(crate) fn join(self, window: &str) -> String {
        format!("{:x}+{}:{window}", self.epoch, self.finished)
    }

    /// The inverse of [`Self::join`].
    pub(crate) fn split(deliveries: &str) -> (Option<Self>, &str) {
        let (mark, window) = deliveries.split_once(':').unwrap_or(("", deliveries));
        let mark = mark.split_once('+').and_then(|(epoch, finished)| {
            Some(Self { epoch: u64::from_str_radix(epoch, 16).ok()?, finished: finished.parse().ok()? })
        });
        (mark, window)
    }

    /// As [`Self::split`], for the metadata of the committed offset.
    pub(crate) fn in_metadata(metadata: &str) -> (Option<Self>, &str) {
        Self::split(metadata.splitn(3, ':').nth(2).unwrap_or_default())
    }
}
