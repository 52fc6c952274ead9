//! The patterns of a topic exchange.
//!
//! Matching keeps the set of nodes that the words so far can reach. Each word visits a node at most once, so no pattern causes
//! backtracking.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::Binding;
use crate::hashing::{Map, new_map};
use crate::routes::{Route, Routes};

#[derive(Debug, Clone, Default)]
pub(crate) struct TopicTrie {
    literals: Option<Map<Arc<[u8]>, Self>>,
    /// The child for `*`.
    one_word: Option<Arc<Self>>,
    /// The child for `#`. It has no such child itself, because `#.#` is stored as `#`.
    any_words: Option<Arc<Self>>,
    routes: Routes,
}

/// Nodes, each with whether it stands for `#`.
type States<'a> = SmallVec<[(&'a TopicTrie, bool); 16]>;

/// The empty key has no words.
fn words(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    key.split(|byte| *byte == b'.').skip(usize::from(key.is_empty()))
}

fn path(binding: &Binding) -> Vec<&[u8]> {
    let mut path: Vec<_> = words(binding.key.as_bytes()).collect();
    path.dedup_by(|next, previous| *next == b"#" && *previous == b"#");
    path
}

impl TopicTrie {
    /// Add a route, and return the number of new nodes.
    pub(crate) fn insert(&mut self, route: &Route) -> usize {
        let (mut node, mut added) = (self, 0);
        for word in path(&route.binding) {
            node = node.child_mut(word);
            added += usize::from(node.is_empty());
        }
        node.routes.insert(route.clone());
        added
    }

    /// Remove a route that is in the trie, and return the number of removed nodes.
    pub(crate) fn remove(&mut self, binding: &Binding) -> usize {
        self.remove_at(&path(binding), binding)
    }

    fn remove_at(&mut self, path: &[&[u8]], binding: &Binding) -> usize {
        let Some((&word, rest)) = path.split_first() else {
            self.routes.remove(binding);
            return 0;
        };
        let child = self.child_mut(word);
        let removed = child.remove_at(rest, binding);
        if !child.is_empty() {
            return removed;
        }
        match word {
            b"*" => self.one_word = None,
            b"#" => self.any_words = None,
            _ => drop(self.literals.take_if(|literals| literals.remove_mut(word) && literals.is_empty())),
        }
        removed + 1
    }

    fn child_mut(&mut self, word: &[u8]) -> &mut Self {
        match word {
            b"*" => Arc::make_mut(self.one_word.get_or_insert_default()),
            b"#" => Arc::make_mut(self.any_words.get_or_insert_default()),
            _ => {
                let literals = self.literals.get_or_insert_with(new_map);
                if !literals.contains_key(word) {
                    literals.insert_mut(word.into(), Self::default());
                }
                literals.get_mut(word).expect("inserted above")
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.routes.is_empty()
            && self.literals.is_none()
            && self.one_word.is_none()
            && self.any_words.is_none()
    }

    /// Visit the routes of each pattern that matches `key`, in no particular order. Gives up when `spend` refuses a number of steps.
    pub(crate) fn visit<'a>(
        &'a self,
        key: &[u8],
        spend: impl Fn(usize) -> bool,
        mut visit: impl FnMut(&'a Routes),
    ) {
        let (mut states, mut next) = (&mut States::new(), &mut States::new());
        self.enter(states);
        for word in words(key) {
            if states.is_empty() || !spend(states.len()) {
                return;
            }
            for (node, repeats) in states.drain(..) {
                if repeats {
                    next.push((node, true));
                }
                if let Some(child) = node.literals.as_ref().and_then(|literals| literals.get(word)) {
                    child.enter(next);
                }
                if let Some(child) = &node.one_word {
                    child.enter(next);
                }
            }
            next.sort_unstable_by_key(|state| std::ptr::from_ref(state.0));
            next.dedup_by_key(|state| std::ptr::from_ref(state.0));
            std::mem::swap(&mut states, &mut next);
        }
        states.iter().for_each(|(node, _)| visit(&node.routes));
    }

    #[inline]
    fn enter<'a>(&'a self, states: &mut States<'a>) {
        states.push((self, false));
        if let Some(child) = &self.any_words {
            states.push((child, true));
        }
    }
}
