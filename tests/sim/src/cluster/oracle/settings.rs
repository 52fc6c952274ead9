//! **Invariant**: a topic's setting whose change was answered has that value until the next change.
//!
//! Source: docs/internals/architecture.md (life of a change of metadata).

use std::cell::RefCell;
use std::collections::BTreeMap;

/// The settings that the administrator has changed, by topic and key.
#[derive(Debug, Default)]
pub(crate) struct Settings(RefCell<BTreeMap<(&'static str, &'static str), &'static str>>);

impl Settings {
    /// A change was answered.
    pub(crate) fn changed(&self, topic: &'static str, key: &'static str, value: &'static str) {
        self.0.borrow_mut().insert((topic, key), value);
    }

    /// Topic, key and value of each.
    pub(crate) fn all(&self) -> Vec<(&'static str, &'static str, &'static str)> {
        self.0.borrow().iter().map(|((topic, key), value)| (*topic, *key, *value)).collect()
    }
}
