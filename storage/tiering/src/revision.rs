//! Writes a partition's next manifest.

use model::{LeaderEpoch, Offset};
use runtime::Effects;

use crate::format::{Document, Index, Manifest, Object, Page, PageEntry};
use crate::policy::{Expiry, Piece};
use crate::{Directory, Pointer, Remote, Result};

/// The objects that one manifest drops at most.
const EXPIRED_MAX: usize = 1_000;

impl<E: Effects> Remote<E> {
    /// Add `uploaded`, and drop what has expired. `epochs` are those of the local log. Returns the pointer to commit, and the keys that
    /// are garbage afterwards.
    pub(crate) async fn revise(
        &self,
        directory: Directory,
        before: &Pointer,
        (uploaded, epochs): (&[Object], &[(LeaderEpoch, Offset)]),
        mut expiry: Expiry,
    ) -> Result<(Pointer, Vec<String>)> {
        let (mut manifest, mut pointer) =
            (Manifest::clone(&*self.manifest(directory, before).await?), *before);
        let mut garbage = Vec::from_iter(before.manifest.map(|it| directory.key(it.name, Manifest::KIND)));
        for object in uploaded {
            assert_eq!(
                object.offsets.start, pointer.end,
                "the objects of {directory} have a gap or an overlap"
            );
            (pointer.end, pointer.bytes) = (object.offsets.end, pointer.bytes + object.index.position);
            manifest.recent.0.push(object.clone());
        }
        pointer.oldest = loop {
            let Some(object) = self.find_object(directory, &manifest, manifest.start, i64::MIN).await? else {
                break None;
            };
            let piece =
                Piece { end: object.offsets.end, bytes: object.index.position, newest_ms: object.newest_ms };
            if garbage.len() >= EXPIRED_MAX || !expiry.deletes(piece) {
                break Some(piece);
            }
            (manifest.start, pointer.bytes) = (piece.end, pointer.bytes.saturating_sub(piece.bytes));
            garbage.push(directory.key(object.index.name, Index::KIND));
        };
        let expired_pages = manifest.pages.extract_if(.., |it| it.end <= manifest.start);
        garbage.extend(expired_pages.map(|it| directory.key(it.place.name, Page::KIND)));
        manifest.recent.0.retain(|it| it.offsets.end > manifest.start);
        while let Some(last) = manifest.recent.0.get(self.layout.page_entries - 1) {
            let (end, page) =
                (last.offsets.end, Page(manifest.recent.0.drain(..self.layout.page_entries).collect()));
            let max_timestamp = page.max_timestamp();
            manifest.pages.push(PageEntry {
                place: self.store(directory, before.number() + 1, page).await?,
                end,
                max_timestamp,
            });
        }
        pointer.start = expiry.start;
        merge_epochs(&mut manifest.epochs, epochs, before.end, &pointer);
        pointer.start_epoch =
            if pointer.start < pointer.end { manifest.epoch_at(pointer.start) } else { LeaderEpoch::NONE };
        pointer.last_epoch = manifest.epoch_at(pointer.end.plus(-1));
        pointer.max_timestamp =
            manifest.pages.iter().map(|it| it.max_timestamp).fold(manifest.recent.max_timestamp(), i64::max);
        pointer.manifest = Some(self.store(directory, before.number() + 1, manifest).await?);
        Ok((pointer, garbage))
    }
}

/// Add the local epochs that have records between `from` and the pointer's end, and drop those that end before its start.
fn merge_epochs(
    stored: &mut Vec<(LeaderEpoch, Offset)>,
    local: &[(LeaderEpoch, Offset)],
    from: Offset,
    pointer: &Pointer,
) {
    for (at, &(epoch, start)) in local.iter().enumerate() {
        let offsets = start.max(from)..local.get(at + 1).map_or(pointer.end, |next| next.1.min(pointer.end));
        if !offsets.is_empty() && stored.last().is_none_or(|last| last.0 < epoch) {
            stored.push((epoch, offsets.start));
        }
    }
    stored.drain(..stored.partition_point(|it| it.1 <= pointer.start).saturating_sub(1));
}
