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
