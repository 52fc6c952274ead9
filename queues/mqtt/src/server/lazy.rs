//! State that takes one word while a connection is idle.

use std::ops::{Deref, DerefMut};

/// A type whose default value also exists as a constant.
pub(super) trait Empty: Default + 'static {
    const EMPTY: &'static Self;
}

/// Reads as empty until the first mutable access allocates it.
#[derive(Debug, Default)]
pub(super) struct Lazy<T>(Option<Box<T>>);

impl<T> Lazy<T> {
    pub(super) fn free_if(&mut self, is_unused: impl FnOnce(&T) -> bool) {
        self.0.take_if(|value| is_unused(value));
    }

    #[cfg(test)]
    pub(super) const fn is_free(&self) -> bool {
        self.0.is_none()
    }
}

impl<T: Empty> Deref for Lazy<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::EMPTY)
    }
}

impl<T: Empty> DerefMut for Lazy<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}
