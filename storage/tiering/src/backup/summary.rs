//! What a listing shows of a recovery point, and which points are chosen and kept. Pure.
//!
//! A summary is all in its key, `points/NUMBER-TOKEN.TIME-LENGTH-LOGS-MISSING-BYTES-TIERED`, so that a listing needs no further request.

use serde::{Deserialize, Serialize};

use crate::names::Name;

pub(super) const POINTS: &str = "points";

/// A recovery point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// It rises with each attempt.
    pub number: u64,
    pub(super) token: u64,
    /// The instant, by the controller's clock.
    pub unix_ms: i64,
    /// The size of the point's object.
    pub(super) length: u64,
    /// Its partitions.
    pub logs: u64,
    /// Those of them that end before the instant. With any, the point is partial.
    pub missing: u64,
    /// The size of its records in packs.
    pub bytes: u64,
    /// The size of its tiered records.
    pub tiered_bytes: u64,
}

/// Which point an operator wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Choice {
    /// The newest complete one.
    Newest,
    /// The newest complete one at or before this time.
    At(i64),
    /// This one, even if it is partial.
    Number(u64),
}

impl Choice {
    /// The point among `points`, which are in order.
    pub fn among(self, points: &[Summary]) -> Option<Summary> {
        let fits = |it: &&Summary| match self {
            Self::Newest => it.missing == 0,
            Self::At(unix_ms) => it.missing == 0 && it.unix_ms <= unix_ms,
            Self::Number(number) => it.number == number,
        };
        points.iter().rfind(fits).copied()
    }
}

impl Summary {
    pub(super) const fn name(&self) -> Name {
        Name { number: self.number, token: self.token }
    }

    pub(super) fn key(&self) -> String {
        let Self { unix_ms, length, logs, missing, bytes, tiered_bytes, .. } = self;
        self.name()
            .key(POINTS, &format!("{}-{length}-{logs}-{missing}-{bytes}-{tiered_bytes}", unix_ms.max(&0)))
    }

    /// A later release may add fields.
    pub(super) fn of_key(key: &str) -> Option<Self> {
        let (Name { number, token }, mut fields) = (Name::of_key(key)?, key.rsplit_once('.')?.1.split('-'));
        let mut next = || fields.next()?.parse::<u64>().ok();
        let unix_ms = next()?.try_into().ok()?;
        Some(Self {
            number,
            token,
            unix_ms,
            length: next()?,
            logs: next()?,
            missing: next()?,
            bytes: next()?,
            tiered_bytes: next()?,
        })
    }
}

/// The points that stay: those since `since_ms` but at least the newest, and the newest complete one if it is older than them.
pub(super) fn kept(points: &[Summary], since_ms: i64) -> (Option<Summary>, &[Summary]) {
    let first = points.iter().position(|it| it.unix_ms >= since_ms).unwrap_or(points.len().saturating_sub(1));
    (Choice::Newest.among(points).filter(|it| *it < points[first]), &points[first..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(number: u64, missing: u64) -> Summary {
        let unix_ms = 100 * number.cast_signed();
        Summary { number, token: 2, unix_ms, length: 3, logs: 4, missing, bytes: 5, tiered_bytes: 6 }
    }

    #[test]
    fn a_key_stays_readable() {
        let key = "points/0000000001-0000000000000002.100-3-4-0-5-6";
        assert_eq!(point(1, 0).key(), key);
        assert_eq!([key, &format!("{key}-later")].map(Summary::of_key), [Some(point(1, 0)); 2]);
        assert_eq!((0..key.len()).find_map(|end| Summary::of_key(&key[..end])), None);
    }

    #[test]
    fn a_partial_point_is_chosen_only_by_its_number_and_displaces_no_complete_one() {
        let points = [point(1, 0), point(2, 0), point(3, 1), point(4, 1)];
        let choices = [Choice::Newest, Choice::At(199), Choice::At(99), Choice::At(400), Choice::Number(3)];
        assert_eq!(
            choices.map(|it| it.among(&points).map(|it| it.number)),
            [Some(2), Some(1), None, Some(2), Some(3)]
        );
        assert_eq!(kept(&points, 200), (None, &points[1..]));
        assert_eq!(kept(&points, 999), (Some(points[1]), &points[3..]));
        assert_eq!(kept(&[], 0), (None, &[][..]));
    }
}
