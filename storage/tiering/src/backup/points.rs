//! Stores, lists and reads recovery points.

use bucket::Bucket;
use bytes::Bytes;
use futures_util::TryStreamExt;
use model::Offset;
use runtime::Effects;
use serde::{Deserialize, Serialize};

use super::BACKUP;
use super::catalog::Catalog;
use super::summary::{POINTS, Summary};
use crate::format::Document;
use crate::writer::Writer;
use crate::{Error, Remote, Result};

/// A larger point is neither written nor read.
const POINT_BYTES_MAX: u64 = 1 << 30;

/// A listing with more points is refused. That is one for each second of 48 days.
const POINTS_MAX: usize = 1 << 22;

/// All that a restore needs, beside the objects that it names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Point {
    /// A snapshot of the cluster's metadata.
    pub metadata: Vec<u8>,
    /// Where the metadata log ended.
    pub metadata_end: Offset,
    /// The logs.
    pub catalog: Catalog,
    /// The id of the cluster, or of the first one that it was restored from.
    pub cluster: String,
}

impl Point {
    /// A point with the present state of a catalog.
    pub fn new(metadata: Vec<u8>, metadata_end: Offset, catalog: &mut Catalog, cluster: String) -> Self {
        catalog.prune();
        Self { metadata, metadata_end, catalog: catalog.clone(), cluster }
    }
}

impl Document for Point {
    const KIND: &str = "point";

    fn is_valid(&self) -> bool {
        self.catalog.is_valid()
    }
}

/// The points in a bucket, the oldest first.
///
/// # Errors
/// The listing has failed.
pub async fn list_points(bucket: &dyn Bucket) -> Result<Vec<Summary>> {
    let (mut points, mut listing) = (Vec::new(), bucket.list(POINTS));
    while let Some(keys) = listing.try_next().await? {
        points.extend(keys.iter().filter_map(|key| Summary::of_key(key)));
        if points.len() > POINTS_MAX {
            return Err(
                bucket::Error::new(format!("there are more than {POINTS_MAX} recovery points")).into()
            );
        }
    }
    points.sort_unstable();
    Ok(points)
}

async fn fetch(bucket: &dyn Bucket, summary: Summary) -> Result<(Bytes, String)> {
    let key = summary.name().key(BACKUP, Point::KIND);
    if !(1..=POINT_BYTES_MAX).contains(&summary.length) {
        return Err(Error::Damaged(key));
    }
    Ok((bucket.get(&key, 0..summary.length).await?, key))
}

/// Read a point, outside a shard.
///
/// # Errors
/// It is missing or damaged.
pub async fn read_point(bucket: &dyn Bucket, summary: Summary) -> Result<Point> {
    fetch(bucket, summary).await.and_then(|(bytes, key)| Point::decode(&bytes, &key))
}

impl<E: Effects> Remote<E> {
    /// As [`list_points`].
    ///
    /// # Errors
    /// The listing has failed.
    pub async fn points(&self) -> Result<Vec<Summary>> {
        self.unless_stalled(list_points(&*self.bucket)).await
    }

    /// Read a point.
    ///
    /// # Errors
    /// It is missing or damaged.
    pub async fn point(&self, summary: Summary) -> Result<Point> {
        let (bytes, key) = self.unless_stalled(fetch(&*self.bucket, summary)).await?;
        self.compute(move || Point::decode(&bytes, &key)).await?
    }

    /// Upload a point in which so many logs are `missing`. It counts once it is committed, and is listed after [`Self::list_point`].
    ///
    /// # Errors
    /// A request has failed.
    pub async fn store_point(
        &self,
        number: u64,
        unix_ms: i64,
        missing: u64,
        point: Point,
    ) -> Result<Summary> {
        let name = self.new_name(number);
        let key = name.key(BACKUP, Point::KIND);
        let mut writer = Writer::new(self, key.clone());
        let encode = move || {
            assert!(point.is_valid(), "a log of {key} has a gap or an overlap");
            (point.encode(&key), point.catalog.logs.len() as u64, point.catalog.bytes())
        };
        let (encoded, logs, [bytes, tiered_bytes]) = self.compute(encode).await?;
        let length = encoded.len() as u64;
        if length > POINT_BYTES_MAX {
            return Err(
                bucket::Error::new("the list of pieces exceeds 1 GiB; tier the largest topics").into()
            );
        }
        self.unless_stalled(writer.write(encoded)).await?;
        self.unless_stalled(writer.finish()).await?;
        Ok(Summary {
            number,
            token: name.token,
            unix_ms: unix_ms.max(0),
            length,
            logs,
            missing,
            bytes,
            tiered_bytes,
        })
    }

    /// Make a committed point appear in listings. Repeating this changes nothing.
    ///
    /// # Errors
    /// The request has failed.
    pub async fn list_point(&self, summary: Summary) -> Result<()> {
        let creating = async { Ok(self.bucket.create(&summary.key(), Bytes::from_static(b"\n")).await?) };
        self.unless_stalled(creating).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::tests::{catalog, pieces};
    use super::*;
    use crate::format::tests::fuzz;
    use crate::{Layout, Pointer};

    fn point() -> Point {
        let mut catalog = catalog(pieces(&[0, 10, 20], 3));
        catalog.logs.values_mut().for_each(|it| it.tier = Some((Offset(4), Pointer::empty(Offset(0)))));
        Point { metadata: vec![9], metadata_end: Offset(5), catalog, cluster: "c".to_owned() }
    }

    #[test]
    fn version_1_stays_readable() {
        let log = [&[1; 16][..], &[4, 0, 2, 0, 20, 0, 0, 0, 3, 20, 40, 10, 0, 0, 3, 0, 0, 0, 0]].concat();
        let stored = [&[1, 1, 9, 10, 1][..], &log, &[1, 8, 0, 0, 0, 0, 1, 1, 1, 0], &[0, 1, b'c']].concat();
        assert_eq!(point().encode("k")[..stored.len()], stored);
        assert_eq!(Point::decode(&point().encode("k"), "k").unwrap(), point());
    }

    #[test]
    fn damage_is_noticed_and_any_bytes_are_safe_to_decode() {
        fuzz(&point(), |mut it| {
            assert!(it.catalog.logs.values().all(|log| log.start <= log.end()));
            assert!(it.catalog.bytes()[0] >= it.catalog.prune().len() as u64);
            assert!(it.catalog.plan(&[], Layout::default(), 0).is_empty());
        });
    }
}
