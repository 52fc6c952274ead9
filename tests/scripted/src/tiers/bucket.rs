//! A bucket that delays, throttles, damages reads, loses responses, and completes writes after their senders have died.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use broker::node::simulated::use_buckets;
use bucket::{Bucket, Error, Request, Upload};
use bytes::Bytes;
use futures_util::stream::{self, LocalBoxStream};
use runtime::sim::{SimEffects, SimWorld};
use runtime::sync::oneshot;
use runtime::{Clock, Effects};
use tiering::Layout;

use crate::harness::in_world;

type Objects = BTreeMap<String, Bytes>;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum State {
    Healthy,
    Flaky,
    Down,
    Hung,
    DeniesDeletes,
}

#[derive(Clone)]
pub(crate) struct SimBucket {
    node: SimEffects,
    /// It precedes each key. `file:///simulated` has none, and `file:///NAME` has `NAME:`.
    prefix: String,
    pub(crate) objects: Rc<RefCell<Objects>>,
    pub(crate) state: Rc<Cell<State>>,
    /// Reads of objects other than claims.
    pub(crate) reads: Rc<Cell<usize>>,
}

/// The layout is tiny, so that a few records fill several blocks, parts and pages.
pub(crate) fn with_bucket(seed: u64, test: impl AsyncFnOnce(SimWorld, SimBucket) + 'static) {
    struct InUse;
    impl Drop for InUse {
        fn drop(&mut self) {
            use_buckets(None);
        }
    }
    let _in_use = InUse;
    in_world(seed, async move |world| {
        let state = Rc::new(Cell::new(State::Healthy));
        let bucket = SimBucket {
            node: world.node("bucket"),
            prefix: String::new(),
            objects: Rc::default(),
            state,
            reads: Rc::default(),
        };
        let mut layout = Layout::default();
        (layout.block_bytes, layout.part_bytes, layout.page_entries) = (300, 400, 3);
        layout.merged_pieces = 3;
        let shared = bucket.clone();
        use_buckets(Some((Rc::new(move |url| Rc::new(shared.at(url))), layout)));
        Box::pin(test(world, bucket)).await;
    });
}

impl SimBucket {
    pub(crate) fn at(&self, url: &str) -> Self {
        let name = url.trim_start_matches("file:///");
        Self { prefix: if name == "simulated" { String::new() } else { format!("{name}:") }, ..self.clone() }
    }

    fn full(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub(crate) fn keys_with(&self, text: &str) -> Vec<String> {
        self.objects.borrow().keys().filter(|key| key.contains(text)).cloned().collect()
    }

    fn misbehaves(&self) -> bool {
        self.state.get() == State::Flaky && self.node.random().is_multiple_of(25)
    }

    fn request<T: 'static>(&self, effect: impl FnOnce(&mut Objects) -> Option<T> + 'static) -> Request<T> {
        let (bucket, (sender, response)) = (self.clone(), oneshot::channel());
        self.node.spawn(async move {
            let delay =
                |ms: u64| bucket.node.clock().sleep(Duration::from_millis(1 + bucket.node.random() % ms));
            delay(if bucket.misbehaves() { 1_500 } else { 20 }).await;
            while bucket.state.get() == State::Hung {
                delay(500).await;
            }
            if bucket.state.get() == State::Down || bucket.misbehaves() {
                _ = sender.send(Err(Error::new("503 Slow Down")));
            } else if bucket.misbehaves() {
                _ = sender.send(Err(Error::new("timed out")));
                delay(1_500).await;
                effect(&mut bucket.objects.borrow_mut());
            } else {
                let outcome = effect(&mut bucket.objects.borrow_mut());
                delay(20).await;
                _ = sender.send(outcome.ok_or_else(|| Error::new("missing or denied")));
            }
        });
        Box::pin(async { response.await.unwrap() })
    }
}

impl Bucket for SimBucket {
    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
        let (key, content) = (self.full(key), Bytes::from(content.concat()));
        self.request(move |objects| {
            assert!(
                objects.insert(key.clone(), content.clone()).is_none_or(|it| it == content)
                    || key.contains("owner/"),
                "{key} has changed"
            );
            Some(())
        })
    }

    fn create(&self, key: &str, content: Bytes) -> Request<bool> {
        let (key, conflicts_with_itself) = (self.full(key), self.misbehaves());
        self.request(move |objects| {
            let is_new = !objects.contains_key(&key);
            objects.entry(key).or_insert(content);
            Some(is_new && !conflicts_with_itself)
        })
    }

    fn upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        let parts = Parts { bucket: self.clone(), key: key.to_owned(), count: 0, arrived: Rc::default() };
        self.request(|_| Some(Box::new(parts) as _))
    }

    fn get(&self, key: &str, range: Range<u64>) -> Request<Bytes> {
        self.reads.update(|count| count + usize::from(key.starts_with("topics")));
        let index = |number: u64| usize::try_from(number).unwrap();
        let (key, damaged) = (
            self.full(key),
            self.misbehaves().then(|| index(self.node.random() % (range.end - range.start))),
        );
        self.request(move |objects| {
            let mut bytes = objects.get(&key)?[index(range.start)..index(range.end)].to_vec();
            damaged.into_iter().for_each(|at| bytes[at] ^= 1);
            Some(bytes.into())
        })
    }

    fn list(&self, directory: &str) -> LocalBoxStream<'static, Result<Vec<String>, Error>> {
        let (prefix, own) = (self.full(directory) + "/", self.prefix.len());
        Box::pin(stream::once(self.request(move |objects| {
            Some(
                objects
                    .keys()
                    .rev()
                    .filter(|it| it.starts_with(&prefix))
                    .map(|it| it[own..].to_owned())
                    .collect(),
            )
        })))
    }

    fn directories(&self, directory: &str) -> Request<Vec<String>> {
        let prefix = self.full(directory) + "/";
        self.request(move |objects| {
            let names = objects
                .keys()
                .filter_map(|key| Some(key.strip_prefix(&prefix)?.split_once('/')?.0.to_owned()));
            Some(Vec::from_iter(BTreeSet::from_iter(names)))
        })
    }

    fn delete(&self, keys: Vec<String>) -> Request<()> {
        let is_allowed = self.state.get() != State::DeniesDeletes;
        let keys = Vec::from_iter(keys.iter().map(|it| self.full(it)));
        self.request(move |objects| is_allowed.then(|| objects.retain(|key, _| !keys.contains(key))))
    }
}

struct Parts {
    bucket: SimBucket,
    key: String,
    count: usize,
    arrived: Rc<RefCell<BTreeMap<usize, Bytes>>>,
}

impl Upload for Parts {
    fn part(&mut self, content: Vec<Bytes>) -> Request<()> {
        self.count += 1;
        let (number, arrived) = (self.count, Rc::clone(&self.arrived));
        self.bucket.request(move |_| {
            arrived.borrow_mut().insert(number, content.concat().into()).is_none().then_some(())
        })
    }

    fn complete(self: Box<Self>) -> Request<()> {
        let parts = Vec::from_iter(self.arrived.take().into_values());
        assert!(parts.len() == self.count && parts.iter().rev().skip(1).all(|it| it.len() == parts[0].len()));
        self.bucket.put(&self.key, parts)
    }
}
