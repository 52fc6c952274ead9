//! A value that is built from store files, and built again when their content changes.

use std::sync::{Mutex, PoisonError};

use ring::digest::{Context, SHA256};

use super::stores::FILES;
use crate::{Error, Properties};

pub(super) struct Reloading<T> {
    properties: Properties,
    build: fn(&Properties) -> Result<T, Error>,
    current: Mutex<T>,
    /// The fingerprint of the files at the last attempt, and whether it succeeded.
    last: Mutex<(Vec<u8>, bool)>,
}

impl<T: Clone> Reloading<T> {
    pub(super) fn new(
        properties: &Properties,
        build: fn(&Properties) -> Result<T, Error>,
    ) -> Result<Self, Error> {
        let last = Mutex::new((fingerprint(properties), true));
        Ok(Self { current: Mutex::new(build(properties)?), properties: properties.clone(), build, last })
    }

    pub(super) fn get(&self) -> T {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn reload(&self) -> Result<bool, Error> {
        let (now, mut last) =
            (fingerprint(&self.properties), self.last.lock().unwrap_or_else(PoisonError::into_inner));
        // Files that have failed are tried again, because a certificate may have become valid since.
        let is_same = now == last.0;
        if is_same && last.1 {
            return Ok(false);
        }
        let built = (self.build)(&self.properties);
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
    FILES
        .iter()
        .filter_map(|key| properties.file(key).ok().flatten())
        .for_each(|(_, content)| hash.update(&content));
    hash.finish().as_ref().to_vec()
}
