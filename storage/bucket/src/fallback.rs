//! A prefix whose objects are still being copied from another.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::stream::LocalBoxStream;

use crate::{Bucket, Error, Request, Upload};

type Fallback = Box<dyn Fn(&str) -> Option<Rc<dyn Bucket>>>;

/// Reads an object from a second bucket if the first fails to return it. All other requests go to the first alone.
pub struct WithFallback {
    own: Rc<dyn Bucket>,
    fallback: Fallback,
}

impl WithFallback {
    /// `fallback` returns the second bucket, if that may have the object with this key.
    pub fn new(own: Rc<dyn Bucket>, fallback: impl Fn(&str) -> Option<Rc<dyn Bucket>> + 'static) -> Self {
        Self { own, fallback: Box::new(fallback) }
    }
}

impl Bucket for WithFallback {
    fn get(&self, key: &str, range: Range<u64>) -> Request<Bytes> {
        let first = self.own.get(key, range.clone());
        let Some(fallback) = (self.fallback)(key) else { return first };
        let key = key.to_owned();
        Box::pin(async move {
            match first.await {
                Err(error) => {
                    fallback.get(&key, range).await.map_err(|other| Error(format!("{error}; {other}")))
                }
                found => found,
            }
        })
    }

    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
        self.own.put(key, content)
    }

    fn create(&self, key: &str, content: Bytes) -> Request<bool> {
        self.own.create(key, content)
    }

    fn upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        self.own.upload(key)
    }

    fn list(&self, directory: &str) -> LocalBoxStream<'static, Result<Vec<String>, Error>> {
        self.own.list(directory)
    }

    fn directories(&self, directory: &str) -> Request<Vec<String>> {
        self.own.directories(directory)
    }

    fn delete(&self, keys: Vec<String>) -> Request<()> {
        self.own.delete(keys)
    }
}
