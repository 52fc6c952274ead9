//! Object storage: S3, GCS, Azure or a shared directory.
//!
//! Shards use the trait [`Bucket`]. [`Client`] implements it with `object_store` on threads of its own, and the simulation has another
//! implementation. The callers bound how many requests and bytes are in flight.
#![forbid(unsafe_code)]

mod client;
mod directory;
mod fallback;
mod http;
mod location;
mod probe;
mod redact;
mod stats;

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::LocalBoxStream;

pub use client::Client;
pub use fallback::WithFallback;
pub use location::{Credentials, Location};
pub use stats::Stats;

/// Why a request failed, or why a location is invalid. The text contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// An error with this text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

/// A request in flight. A write may take effect even if it fails or is dropped.
pub type Request<T> = LocalBoxFuture<'static, Result<T, Error>>;

/// The objects below one prefix. Keys are relative to it, and `/` separates directories.
pub trait Bucket {
    /// Store an object durably.
    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()>;

    /// Store an object unless it exists. A retry within the request can find its own first attempt, and then returns false.
    fn create(&self, key: &str, content: Bytes) -> Request<bool>;

    /// Begin an object that is sent in parts.
    fn upload(&self, key: &str) -> Request<Box<dyn Upload>>;

    /// Read a range that is not empty. The caller verifies the bytes.
    fn get(&self, key: &str, range: Range<u64>) -> Request<Bytes>;

    /// The keys below a directory, in any order and at most 1,000 at a time.
    fn list(&self, directory: &str) -> LocalBoxStream<'static, Result<Vec<String>, Error>>;

    /// The names of the directories in a directory.
    fn directories(&self, directory: &str) -> Request<Vec<String>>;

    /// Delete objects. They need not exist.
    fn delete(&self, keys: Vec<String>) -> Request<()>;
}

/// An object that stays invisible until it is complete. Dropping it discards the parts.
pub trait Upload {
    /// Send the next part. All but the last must have the same size, which S3 requires to be at least 5 MiB.
    fn part(&mut self, content: Vec<Bytes>) -> Request<()>;

    /// Call this when all parts have succeeded.
    fn complete(self: Box<Self>) -> Request<()>;
}
