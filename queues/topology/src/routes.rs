//! Bindings with their destinations resolved.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

use queue_types::Target;
use rpds::RedBlackTreeSetSync;

use crate::hashing::stable_hash;
use crate::{Binding, OwnedRoute};

/// One binding, shared by all indexes. It compares like its binding.
#[derive(Debug, Clone)]
pub(crate) struct Route(Arc<Resolved>);

#[derive(Debug)]
pub(crate) struct Resolved {
    pub(crate) binding: Binding,
    /// `None` if the destination is an exchange.
    pub(crate) target: Option<Target>,
    /// The hash of the destination's name, and the key as a number, for consistent hashing.
    pub(crate) seed: u64,
    pub(crate) weight: u32,
    pub(crate) owned: Option<Arc<OwnedRoute>>,
}

impl Route {
    pub(crate) fn new(binding: Binding, target: Option<Target>) -> Self {
        let seed = stable_hash(binding.destination.name().as_bytes());
        let weight = binding.key.parse().unwrap_or(u32::MAX);
        Self(Arc::new(Resolved { binding, target, seed, weight, owned: None }))
    }

    pub(crate) fn owned_by(&self, route: Arc<OwnedRoute>) -> Self {
        let (binding, target) = (self.binding.clone(), self.target.clone());
        Self(Arc::new(Resolved { binding, target, owned: Some(route), ..*self.0 }))
    }
}

impl Deref for Route {
    type Target = Resolved;

    fn deref(&self) -> &Resolved {
        &self.0
    }
}

impl Borrow<Binding> for Route {
    fn borrow(&self) -> &Binding {
        &self.binding
    }
}

impl Ord for Route {
    fn cmp(&self, other: &Self) -> Ordering {
        self.binding.cmp(&other.binding)
    }
}

impl PartialOrd for Route {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Route {
    fn eq(&self, other: &Self) -> bool {
        self.binding == other.binding
    }
}

impl Eq for Route {}

/// Up to this many routes are kept in an array.
const FEW: usize = 32;

/// A set of routes. A small one is an array, which is quick to walk. A large one is a tree, which is cheap to copy and change.
#[derive(Debug, Clone)]
pub(crate) enum Routes {
    Few(Arc<[Route]>),
    Many(RedBlackTreeSetSync<Route>),
}

impl Default for Routes {
    fn default() -> Self {
        Self::Few(Arc::default())
    }
}

impl Routes {
    /// Add a route that is not in the set.
    pub(crate) fn insert(&mut self, route: Route) {
        match self {
            Self::Few(few) if few.len() < FEW => *few = few.iter().cloned().chain([route]).collect(),
            Self::Few(few) => *self = Self::Many(few.iter().cloned().chain([route]).collect()),
            Self::Many(many) => many.insert_mut(route),
        }
    }

    pub(crate) fn remove(&mut self, binding: &Binding) {
        match self {
            Self::Few(few) => *few = few.iter().filter(|route| route.binding != *binding).cloned().collect(),
            Self::Many(many) => {
                many.remove_mut(binding);
                if many.size() <= FEW / 2 {
                    *self = Self::Few(many.iter().cloned().collect());
                }
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Few(few) if few.is_empty())
    }

    #[inline]
    pub(crate) fn for_each<'a>(&'a self, visit: impl FnMut(&'a Route)) {
        match self {
            Self::Few(few) => few.iter().for_each(visit),
            Self::Many(many) => many.iter().for_each(visit),
        }
    }

    pub(crate) fn iter(&self) -> Box<dyn Iterator<Item = &Route> + '_> {
        match self {
            Self::Few(few) => Box::new(few.iter()),
            Self::Many(many) => Box::new(many.iter()),
        }
    }
}
