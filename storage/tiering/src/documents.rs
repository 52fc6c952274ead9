//! Reads and writes manifests, pages and indexes, and keeps the recently used ones.

use std::any::Any;
use std::collections::BTreeMap;
use std::rc::Rc;

use bucket::Bucket;
use bytes::Bytes;
use model::Offset;
use runtime::Effects;

use crate::format::{Document, Manifest, Object, Page, Place};
use crate::{Directory, Error, Pointer, Remote, Result};

/// No document that a broker writes comes near this.
const DOCUMENT_BYTES_MAX: u64 = 16 << 20;

/// The stored bytes of a document.
pub(crate) async fn fetch(bucket: &dyn Bucket, key: &str, place: Place) -> Result<Bytes> {
    if !(1..=DOCUMENT_BYTES_MAX).contains(&place.length) {
        return Err(Error::Damaged(key.to_owned()));
    }
    Ok(bucket.get(key, place.position..place.position.saturating_add(place.length)).await?)
}

/// A decoded document is counted with this multiple of its stored size, plus a constant.
const DECODED_FACTOR: usize = 4;
const ENTRY_BYTES: usize = 512;

/// Two generations. When the young one is full, the old one is dropped.
pub(crate) struct Documents {
    young: BTreeMap<String, Rc<dyn Any>>,
    old: BTreeMap<String, Rc<dyn Any>>,
    young_bytes: usize,
    bytes_max: usize,
}

impl Documents {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self { young: BTreeMap::new(), old: BTreeMap::new(), young_bytes: 0, bytes_max }
    }

    fn find<D: Document>(&self, key: &str) -> Option<Rc<D>> {
        Rc::clone(self.young.get(key).or_else(|| self.old.get(key))?).downcast().ok()
    }

    fn keep(&mut self, key: String, place: Place, document: Rc<dyn Any>) {
        if self.young.insert(key, document).is_none() {
            self.young_bytes += ENTRY_BYTES + DECODED_FACTOR * usize::try_from(place.length).unwrap_or(0);
        }
        if self.young_bytes > self.bytes_max / 2 {
            (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
        }
    }
}

impl<E: Effects> Remote<E> {
    pub(crate) async fn load<D: Document>(&self, directory: Directory, place: Place) -> Result<Rc<D>> {
        let key = directory.key(place.name, D::KIND);
        let cached = self.documents.borrow().find(&key);
        let document = match cached {
            Some(document) => document,
            None => {
                let bytes = fetch(&*self.bucket, &key, place).await?;
                let key = key.clone();
                Rc::new(self.compute(move || D::decode(&bytes, &key)).await??)
            }
        };
        self.documents.borrow_mut().keep(key, place, Rc::<D>::clone(&document));
        Ok(document)
    }

    /// Write a document as an object for the manifest with this number.
    pub(crate) async fn store<D: Document>(
        &self,
        directory: Directory,
        number: u64,
        document: D,
    ) -> Result<Place> {
        assert!(document.is_valid(), "a {} of {directory} has a gap or an overlap", D::KIND);
        let name = self.new_name(number);
        let key = directory.key(name, D::KIND);
        let bytes = document.encode(&key);
        let place = Place { name, position: 0, length: bytes.len() as u64 };
        self.bucket.put(&key, vec![bytes]).await?;
        self.documents.borrow_mut().keep(key, place, Rc::new(document));
        Ok(place)
    }

    pub(crate) async fn manifest(&self, directory: Directory, pointer: &Pointer) -> Result<Rc<Manifest>> {
        match pointer.manifest {
            Some(place) => self.load(directory, place).await,
            None => Ok(Rc::default()),
        }
    }

    /// The first object that ends after `offset` and has a timestamp of at least `timestamp`.
    pub(crate) async fn find_object(
        &self,
        directory: Directory,
        manifest: &Manifest,
        offset: Offset,
        timestamp: i64,
    ) -> Result<Option<Object>> {
        let find = |page: &Page| page.after(offset).iter().find(|it| it.max_timestamp >= timestamp).cloned();
        for entry in manifest.pages.iter().filter(|it| it.end > offset && it.max_timestamp >= timestamp) {
            if let Some(object) = find(&*self.load(directory, entry.place).await?) {
                return Ok(Some(object));
            }
        }
        Ok(find(&manifest.recent))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::ops::Range;

    use bucket::{Request, Upload};
    use futures_util::stream::LocalBoxStream;
    use model::{PartitionId, TopicId};
    use runtime::sim::SimWorld;

    use super::*;
    use crate::policy::Expiry;
    use crate::{Generation, Layout, Limits, MEMORY_BYTES_MIN};

    /// It only stores and reads.
    #[derive(Default)]
    struct Memory {
        objects: RefCell<BTreeMap<String, Bytes>>,
        reads: Cell<usize>,
    }

    fn refused<T: 'static>() -> Request<T> {
        Box::pin(async { Err(bucket::Error::new("refused")) })
    }

    impl Bucket for Memory {
        fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
            self.objects.borrow_mut().insert(key.to_owned(), content.concat().into());
            Box::pin(async { Ok(()) })
        }

        fn get(&self, key: &str, _: Range<u64>) -> Request<Bytes> {
            self.reads.update(|count| count + 1);
            Box::pin(std::future::ready(Ok(self.objects.borrow()[key].clone())))
        }

        fn create(&self, _: &str, _: Bytes) -> Request<bool> {
            refused()
        }

        fn upload(&self, _: &str) -> Request<Box<dyn Upload>> {
            refused()
        }

        fn list(&self, _: &str) -> LocalBoxStream<'static, std::result::Result<Vec<String>, bucket::Error>> {
            Box::pin(futures_util::stream::empty())
        }

        fn directories(&self, _: &str) -> Request<Vec<String>> {
            refused()
        }

        fn delete(&self, _: Vec<String>) -> Request<()> {
            refused()
        }
    }

    /// A start reads only the pointer, whose size is fixed.
    #[test]
    fn a_million_segments_take_two_requests_to_search_and_little_memory() {
        let (world, bucket) = (SimWorld::new(1), Rc::new(Memory::default()));
        let directory = Generation::new(TopicId::ZERO, Offset::ZERO).directory(PartitionId(0));
        let open = || {
            let bucket = (Rc::clone(&bucket) as _, Layout::default());
            Remote::new(
                world.node("a"),
                bucket,
                Default::default(),
                2 * MEMORY_BYTES_MIN,
                Box::new(|_, _| {}),
            )
        };
        world.block_on(async {
            let (writer, reader, mut pointer) = (open(), open(), Pointer::empty(Offset::ZERO));
            let object = |number: i64| Object {
                offsets: Offset(number << 20)..Offset((number + 1) << 20),
                index: Place { name: writer.new_name(1), position: 1 << 30, length: 30_000 },
                max_timestamp: (1 << 40) + number,
                newest_ms: (1 << 40) + number,
            };
            for first in (0..1_000_000).step_by(20_000) {
                let objects = Vec::from_iter((first..first + 20_000).map(object));
                let (limits, start) = (Limits::new(-1, -1), Offset::ZERO);
                let expiry = Expiry { limits, now_ms: 0, needed: start, start, bytes: 0 };
                (pointer, _) = writer.revise(directory, &pointer, (&objects, &[]), expiry).await.unwrap();
            }
            bucket.reads.set(0);
            let (manifest, wanted) =
                (reader.manifest(directory, &pointer).await.unwrap(), Offset(777_777 << 20));
            let found = reader.find_object(directory, &manifest, wanted, i64::MIN).await.unwrap();
            assert_eq!((found.unwrap().offsets.start, bucket.reads.get()), (wanted, 2));
            assert!(pointer.manifest.unwrap().length < 64 << 10);
            // It reads every page.
            reader.sweep(directory, &pointer).await.unwrap();
            let documents = reader.documents.borrow();
            let pages = documents
                .young
                .values()
                .chain(documents.old.values())
                .filter_map(|it| it.downcast_ref::<Page>());
            let bytes: usize = pages.map(|it| it.0.capacity() * size_of::<Object>()).sum();
            assert!(bucket.reads.get() > 1_000 && (1..8 << 20).contains(&bytes), "{bytes} bytes");
        });
    }
}
