//! The terms in which `check_invariants` is written. Only tests and the simulator compile these checks.

use std::fmt::Debug;

/// The first invariant that does not hold.
pub(crate) type Checked = Result<(), String>;

pub(crate) fn require(holds: bool, invariant: &str) -> Checked {
    if holds { Ok(()) } else { Err(format!("expected that {invariant}")) }
}

/// Compare a counter or an index with the value that the contents give.
pub(crate) fn same<T: PartialEq + Debug>(name: &str, kept: T, derived: T) -> Checked {
    if kept == derived { Ok(()) } else { Err(format!("{name}: {kept:?}, but the contents give {derived:?}")) }
}
