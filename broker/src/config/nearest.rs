//! Finds the known key that a mistyped one most likely meant.

use strsim::osa_distance;

/// The known name with the smallest edit distance, if it is near enough to be a plausible slip.
pub(crate) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // A key out of a hostile request may be long, and the distance costs the product of both lengths.
    if name.len() > NAME_LENGTH_MAX {
        return None;
    }
    let (distance, best) = known.map(|candidate| (osa_distance(name, candidate), candidate)).min()?;
    (distance <= name.len().max(best.len()) / 3).then_some(best)
}

/// Whether one name becomes the other by at most two edits.
pub(super) fn is_typo(name: &str, known: &str) -> bool {
    name.len() <= NAME_LENGTH_MAX
        && name.chars().count().abs_diff(known.len()) <= 2
        && osa_distance(name, known) <= 2
}

/// Longer names get no suggestion; Kafka's longest key has 62 characters.
const NAME_LENGTH_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plausible_slips_are_suggested() {
        let known = ["num.partitions", "log.dirs", "retention.ms"];
        for (name, expected) in [
            ("num.partition", Some("num.partitions")),
            ("num_partitions", Some("num.partitions")),
            ("retentoin.ms", Some("retention.ms")),
            ("log.dir", Some("log.dirs")),
            ("zebra", None),
            ("", None),
        ] {
            assert_eq!(nearest(name, known.into_iter()), expected, "{name}");
        }
        assert_eq!(nearest(&"n".repeat(10_000), known.into_iter()), None);
    }
}
