//! A value that is built from store files, and built again when their content or their settings change.

use std::sync::{Mutex, PoisonError};

use ring::digest::{Context, SHA256};

use super::stores::FILES;
use crate::{Error, Properties};

/// Gets the old value and the new one.
type Check<T> = fn(&T, &T) -> Result<(), Error>;

pub(super) struct Reloading<T> {
    pub(super) properties: Properties,
    build: fn(&Properties) -> Result<T, Error>,
    current: Mutex<T>,
    /// The fingerprint of the files at the last attempt, and whether it succeeded.
    last: Mutex<(Vec<u8>, bool)>,
    /// It has a lock of its own, because a shard reads it and must not wait for a reload.
    refusal: Mutex<Option<Error>>,
}

impl<T: Clone> Reloading<T> {
    pub(super) fn new(
        properties: &Properties,
        build: fn(&Properties) -> Result<T, Error>,
    ) -> Result<Self, Error> {
        let last = Mutex::new((fingerprint(properties), true));
        Ok(Self {
            current: Mutex::new(build(properties)?),
            properties: properties.clone(),
            build,
            last,
            refusal: Mutex::default(),
        })
    }

    pub(super) fn get(&self) -> T {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Why the value is not that of the present files.
    pub(super) fn refusal(&self) -> Option<Error> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Build the value that a reload would use.
    pub(super) fn try_with(&self, overrides: &Properties, check: Check<T>) -> Result<T, Error> {
        let new = (self.build)(&self.properties.with(overrides))?;
        check(&self.get(), &new).map(|()| new)
    }

    pub(super) fn reload(&self, overrides: &Properties, check: Check<T>) -> Result<bool, Error> {
        let (now, mut last) = (
            fingerprint(&self.properties.with(overrides)),
            self.last.lock().unwrap_or_else(PoisonError::into_inner),
        );
        // Files that have failed are tried again, because a certificate may have become valid since.
        let is_same = now == last.0;
        if is_same && last.1 {
            return Ok(false);
        }
        let built = self.try_with(overrides, check);
        *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = built.as_ref().err().cloned();
        *last = (now, built.is_ok());
        match built {
            Ok(built) => *self.current.lock().unwrap_or_else(PoisonError::into_inner) = built,
            Err(_) if is_same => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }
}

/// The content is compared, because times are unreliable where files are replaced through symbolic links.
fn fingerprint(properties: &Properties) -> Vec<u8> {
    let mut hash = Context::new(&SHA256);
    properties.iter().for_each(|(key, value)| hash.update(format!("{key}={value}\0").as_bytes()));
    FILES
        .iter()
        .filter_map(|key| properties.file(key).ok().flatten())
        .for_each(|(_, content)| hash.update(&content));
    hash.finish().as_ref().to_vec()
}
