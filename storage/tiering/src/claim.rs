//! The cluster's claim to its prefix, as the metadata has it. Pure.

use model::Offset;
use serde::{Deserialize, Serialize};

/// Stands for the object `owner/NUMBER`, which contains the token. Invariant: the number rises only after a broker has confirmed that object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Claim {
    /// Counts from 1.
    pub number: u64,
    pub(crate) token: u64,
    pub(crate) previous_token: u64,
    /// Its offset in the metadata log.
    pub(crate) offset: Offset,
    is_pending: bool,
}

impl Claim {
    /// The claim for a broker to confirm: this one if it is pending, or its successor.
    #[must_use]
    pub const fn renewed(self, token: u64, offset: Offset) -> Self {
        if self.is_pending {
            return self;
        }
        Self { number: self.number + 1, token, previous_token: self.token, offset, is_pending: true }
    }

    /// The claim after a broker has confirmed the one with this number.
    #[must_use]
    pub const fn confirmed(self, number: u64) -> Self {
        Self { is_pending: self.is_pending && self.number != number, ..self }
    }
}
