//! What one client was allowed or denied lately, so that the cost of its requests does not depend on the number of ACLs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use security::acl::{Acls, Operation};

use super::Resource;

/// What a connection spends on this at most. Further resources are decided each time.
const BYTES_MAX: usize = 16 << 10;
/// An entry without its name.
const ENTRY_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Decisions {
    /// The ACLs that they were made with. Holding the allocation keeps later ones from having the same address.
    acls: Weak<Acls>,
    /// By type, the operations that were decided and those that were allowed, as bits.
    by_name: BTreeMap<u8, BTreeMap<Box<str>, [u16; 2]>>,
    bytes: usize,
}

impl Decisions {
    pub(super) fn get(
        &mut self,
        acls: &Arc<Acls>,
        operation: Operation,
        (resource_type, name): Resource<'_>,
        decide: impl FnOnce() -> bool,
    ) -> bool {
        if self.acls.as_ptr() != Arc::as_ptr(acls) {
            *self = Self { acls: Arc::downgrade(acls), ..Self::default() };
        }
        let (names, bit) = (self.by_name.entry(resource_type as u8).or_default(), 1 << operation as u8);
        if let Some([decided, allowed]) = names.get_mut(name) {
            if *decided & bit == 0 {
                *decided |= bit;
                *allowed |= if decide() { bit } else { 0 };
            }
            return *allowed & bit != 0;
        }
        let is_allowed = decide();
        if self.bytes + ENTRY_BYTES + name.len() <= BYTES_MAX {
            self.bytes += ENTRY_BYTES + name.len();
            names.insert(name.into(), [bit, if is_allowed { bit } else { 0 }]);
        }
        is_allowed
    }
}
