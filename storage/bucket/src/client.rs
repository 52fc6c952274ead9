//! Runs requests on a tokio runtime that no shard enters.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::{self, LocalBoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, PutPayload, Result};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::location::Store;
use crate::stats::Operation;
use crate::{Bucket, Error, Location, Request, Stats, Upload, directory};

/// For file operations and host name lookups.
const BLOCKING_THREADS_PER_WORKER: usize = 8;
const LISTED_AT_ONCE: usize = 1_000;
const CANCELLED: &str = "the request was cancelled";

/// A real bucket. Clones share the threads and the connections.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) handle: Handle,
    location: Arc<Location>,
    stats: Arc<Stats>,
    _threads: Arc<Threads>,
}

#[derive(Debug)]
struct Threads(Option<Runtime>);

impl Drop for Threads {
    /// A stop must not wait for a directory that hangs.
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Cancels its task when it is dropped.
struct Task<T>(JoinHandle<T>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Client {
    /// Start the threads, which inherit the caller's CPU affinity. Each calls `on_start`.
    ///
    /// # Errors
    /// The system refuses a resource.
    pub fn start(location: Arc<Location>, threads: usize, on_start: fn()) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .max_blocking_threads(threads * BLOCKING_THREADS_PER_WORKER)
            .thread_name("bucket")
            .on_thread_start(on_start)
            .enable_all()
            .build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            location,
            stats: Arc::default(),
            _threads: Arc::new(Threads(Some(runtime))),
        })
    }

    /// The requests so far.
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Run `work` on the calling thread, which must not be a shard.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.handle.block_on(work)
    }

    /// Run long work on one of the client's threads.
    pub fn run_aside(&self, work: impl AsyncFnOnce(&Self) + Send + 'static) {
        let client = self.clone();
        self.handle.spawn_blocking(move || client.block_on(work(&client)));
    }

    /// Wait within [`Self::block_on`] or [`Self::run_aside`].
    pub async fn pause(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn store(&self, operation: Operation) -> impl Future<Output = Result<Arc<dyn ObjectStore>>> + use<> {
        let location = Arc::clone(&self.location);
        async move {
            let root = match &location.store {
                Store::Cloud(store) => return Ok(Arc::clone(store)),
                Store::Directory(root) => root.clone(),
            };
            spawn_blocking(move || directory::open(&root, matches!(operation, Operation::Put))).await?
        }
    }

    fn run<T: Send + 'static>(
        &self,
        operation: Operation,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Request<T> {
        let (location, stats) = (Arc::clone(&self.location), Arc::clone(&self.stats));
        let task = Task(self.handle.spawn(async move {
            let outcome = work.await;
            stats.count(operation, outcome.is_err());
            outcome.map_err(|error| location.secrets.redact(&error))
        }));
        Box::pin(async move {
            let mut task = task;
            (&mut task.0).await.map_err(|_| Error::new(CANCELLED))?
        })
    }
}

impl Bucket for Client {
    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
        let (store, path) = (self.store(Operation::Put), Path::from(key));
        self.run(Operation::Put, async move {
            store.await?.put(&path, PutPayload::from_iter(content)).await.map(drop)
        })
    }

    fn create(&self, key: &str, content: Bytes) -> Request<bool> {
        let (store, path) = (self.store(Operation::Put), Path::from(key));
        self.run(Operation::Put, async move {
            match store.await?.put_opts(&path, content.into(), PutMode::Create.into()).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                outcome => outcome.map(|_| true),
            }
        })
    }

    fn upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        let (store, path, client) = (self.store(Operation::Put), Path::from(key), self.clone());
        let begun = self.run(Operation::Put, async move { store.await?.put_multipart(&path).await });
        Box::pin(async move {
            Ok(Box::new(Parts { upload: Some(begun.await?), client, requests: Vec::new() }) as _)
        })
    }

    fn get(&self, key: &str, range: Range<u64>) -> Request<Bytes> {
        let (store, path) = (self.store(Operation::Get), Path::from(key));
        self.run(Operation::Get, async move { store.await?.get_range(&path, range).await })
    }

    fn list(&self, directory: &str) -> LocalBoxStream<'static, Result<Vec<String>, Error>> {
        let (store, path, (sender, mut receiver)) =
            (self.store(Operation::List), Path::from(directory), mpsc::channel(1));
        let on_disk =
            if let Store::Directory(root) = &self.location.store { Some(root.join(directory)) } else { None };
        let listing = self.run(Operation::List, async move {
            if let Some(on_disk) = on_disk {
                spawn_blocking(move || directory::delete_abandoned(&on_disk)).await?;
            }
            let mut pages =
                store.await?.list(Some(&path)).map_ok(|it| it.location.into()).chunks(LISTED_AT_ONCE);
            while let Some(page) = pages.next().await {
                let _cancelled = sender.send(Ok(Result::<Vec<String>>::from_iter(page)?)).await;
            }
            Ok(())
        });
        let failure = stream::once(listing).filter_map(async |outcome| outcome.err().map(Err));
        Box::pin(stream::poll_fn(move |context| receiver.poll_recv(context)).chain(failure))
    }

    fn directories(&self, directory: &str) -> Request<Vec<String>> {
        let (store, path) = (self.store(Operation::List), Path::from(directory));
        self.run(Operation::List, async move {
            let found = store.await?.list_with_delimiter(Some(&path)).await?.common_prefixes;
            Ok(found.iter().filter_map(Path::filename).map(str::to_owned).collect())
        })
    }

    fn delete(&self, keys: Vec<String>) -> Request<()> {
        let store = self.store(Operation::Delete);
        self.run(Operation::Delete, async move {
            let mut outcomes =
                store.await?.delete_stream(stream::iter(keys).map(|key| Ok(Path::parse(key)?)).boxed());
            while let Some(outcome) = outcomes.next().await {
                if !matches!(outcome, Err(object_store::Error::NotFound { .. })) {
                    outcome?;
                }
            }
            Ok(())
        })
    }
}

struct Parts {
    client: Client,
    upload: Option<Box<dyn MultipartUpload>>,
    /// The parts of an abandoned upload would take bandwidth from the next attempt.
    requests: Vec<AbortHandle>,
}

impl Upload for Parts {
    fn part(&mut self, content: Vec<Bytes>) -> Request<()> {
        let upload = self.upload.as_mut().expect("the upload is not complete");
        let (request, handle) =
            abortable(self.client.run(Operation::Put, upload.put_part(PutPayload::from_iter(content))));
        self.requests.push(handle);
        Box::pin(async move { request.await.map_err(|_| Error::new(CANCELLED))? })
    }

    fn complete(mut self: Box<Self>) -> Request<()> {
        self.client.clone().run(Operation::Put, async move {
            self.upload.as_mut().expect("the upload is not complete").complete().await?;
            self.upload = None;
            Ok(())
        })
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.requests.iter().for_each(AbortHandle::abort);
        if let Some(mut upload) = self.upload.take() {
            self.client.handle.spawn(async move { upload.abort().await });
        }
    }
}
