//! **Invariant**: a topic whose creation was answered is there until somebody asks for its deletion, with all its partitions;
//! one whose deletion was answered never comes back.
//!
//! Source: docs/internals/architecture.md (life of a change of metadata).

use std::collections::{BTreeMap, BTreeSet};

use model::Uuid;

/// What the administrator of a cluster was told.
#[derive(Debug, Default)]
pub(super) struct Topics {
    /// By name.
    there: BTreeMap<String, There>,
    /// Since when.
    gone: BTreeMap<Uuid, u64>,
}

/// A topic that was created.
#[derive(Debug)]
struct There {
    id: Uuid,
    /// At least.
    partitions: usize,
    since: u64,
}

/// What was known when somebody asked for metadata.
#[derive(Debug, Default, Clone)]
pub(crate) struct TopicsAsked {
    there: BTreeMap<String, (Uuid, usize)>,
    gone: BTreeSet<Uuid>,
}

impl Topics {
    pub(super) fn created(&mut self, name: &str, id: Uuid, partitions: usize, now: u64) {
        let known =
            self.there.get(name).is_some_and(|there| there.id == id && there.partitions >= partitions);
        if !known {
            self.there.insert(name.to_owned(), There { id, partitions, since: now });
        }
    }

    /// From now on it may be gone.
    pub(super) fn deleting(&mut self, name: &str) {
        self.there.remove(name);
    }

    pub(super) fn deleted(&mut self, id: Uuid, now: u64) {
        self.gone.entry(id).or_insert(now);
    }

    pub(super) fn is_deleted(&self, id: Uuid) -> bool {
        self.gone.contains_key(&id)
    }

    /// What somebody has to be told who asks a broker that knows of everything until then.
    pub(super) fn asking(&self, known_until: u64) -> TopicsAsked {
        let there = self.there.iter().filter(|(_, there)| there.since <= known_until);
        let gone = self.gone.iter().filter(|(_, since)| **since <= known_until);
        TopicsAsked {
            there: there.map(|(name, there)| (name.clone(), (there.id, there.partitions))).collect(),
            gone: gone.map(|(id, _)| *id).collect(),
        }
    }

    /// Somebody was told that `name` is this topic with so many partitions, or that there is none.
    pub(super) fn told(
        &self,
        asked: &TopicsAsked,
        name: &str,
        found: Option<(Uuid, usize)>,
    ) -> Result<(), String> {
        if let Some((id, _)) = found.filter(|(id, _)| asked.gone.contains(id)) {
            return Err(format!("{name} {id} was deleted, and is there again"));
        }
        // What was there when the question was asked and still is.
        let stays = |id: Uuid| self.there.get(name).is_some_and(|there| there.id == id);
        let Some((id, partitions)) = asked.there.get(name).filter(|(id, _)| stays(*id)) else {
            return Ok(());
        };
        match found {
            Some((found, count)) if found == *id && count >= *partitions => Ok(()),
            _ => Err(format!("{name} {id} has {partitions} partitions, and {found:?} was found")),
        }
    }
}
