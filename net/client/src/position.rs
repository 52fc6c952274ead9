//! A place in a partition, as it is typed.

use std::time::SystemTime;

/// The special time of ListOffsets that stands for the end of a partition.
pub const LATEST: i64 = -1;
/// The special time of ListOffsets that stands for the start of a partition.
pub const EARLIEST: i64 = -2;

/// A place in a partition, as it is typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// Milliseconds since 1970, [`EARLIEST`] or [`LATEST`].
    Time(i64),
    /// An offset.
    Offset(i64),
}

impl std::str::FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let ago = || SystemTime::now().checked_sub(crate::parse_duration(text)?).map(unix_ms);
        match (&*text.to_ascii_lowercase(), text.parse()) {
            ("earliest" | "beginning", _) => Ok(Self::Time(EARLIEST)),
            ("latest" | "end", _) => Ok(Self::Time(LATEST)),
            (_, Ok(offset @ 0..)) => Ok(Self::Offset(offset)),
            _ => parse_time(&text.to_ascii_uppercase()).or_else(ago).map(Self::Time).ok_or(
                "write earliest, latest, an offset, an age such as 2h or 7d, a date such as 2026-01-31, or a time such \
                 as 2026-01-31T12:00 (UTC) or 2026-01-31T12:00:00+01:00",
            ),
        }
    }
}

/// Milliseconds since 1970; 0 for an earlier time.
#[must_use]
pub fn unix_ms(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| since.as_millis().try_into().unwrap_or(i64::MAX))
}

/// An ISO 8601 date, optionally with a time of day and a zone. `humantime` needs seconds and knows only UTC.
fn parse_time(text: &str) -> Option<i64> {
    let (date, rest) = text.split_at_checked("2026-01-31".len())?;
    let rest = if rest.is_empty() { "00:00" } else { rest.strip_prefix(['T', ' '])? };
    let (time, zone) = rest.split_at(rest.find(['Z', '+', '-', ' ']).unwrap_or(rest.len()));
    let seconds = if time.len() == "12:00".len() { ":00" } else { "" };
    let local = humantime::parse_rfc3339(&format!("{date}T{}{seconds}Z", time.replace(',', "."))).ok()?;
    Some((unix_ms(local) - zone_minutes(zone.trim())? * 60_000).max(0))
}

/// How far a zone such as `+05:30`, `-0800` or `+01` is ahead of UTC.
fn zone_minutes(zone: &str) -> Option<i64> {
    let (sign, digits) = match zone {
        "" | "Z" | "UTC" => return Some(0),
        _ if zone.starts_with('-') => (-1, &zone[1..]),
        _ => (1, zone.strip_prefix('+')?),
    };
    let number = |text: &str| text.parse::<u8>().ok().filter(|_| text.len() == 2).map(i64::from);
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes = if minutes.is_empty() { 0 } else { number(minutes.strip_prefix(':').unwrap_or(minutes))? };
    number(hours).filter(|hours| *hours < 24 && minutes < 60).map(|hours| sign * (hours * 60 + minutes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_times_and_ages_are_read() {
        // date -u -d 2026-01-31T12:00:00Z +%s
        const NOON: i64 = 1_769_860_800_000;
        for (text, expected) in [
            ("Earliest", EARLIEST),
            ("end", LATEST),
            ("2026-01-31", NOON - 12 * 3_600_000),
            ("2026-01-31 12:00", NOON),
            ("2026-01-31t12:00:00z", NOON),
            ("2026-01-31T12:00:00.250", NOON + 250),
            ("2026-01-31 12:00:00,250 UTC", NOON + 250),
            ("2026-01-31T17:30:00+05:30", NOON),
            ("2026-01-31 04:00:00 -0800", NOON),
            ("2026-01-31T13:00+01", NOON),
            ("1970-01-01T00:00+01:00", 0),
        ] {
            assert_eq!(text.parse(), Ok(Position::Time(expected)), "{text}");
        }
        assert_eq!("17".parse(), Ok(Position::Offset(17)));
        let week_ago = || unix_ms(SystemTime::now()) - 7 * 86_400_000;
        let (before, parsed) = (week_ago(), "7d".parse());
        assert!(matches!(parsed, Ok(Position::Time(time)) if (before..=week_ago()).contains(&time)));
    }

    #[test]
    fn ambiguous_and_impossible_times_are_refused() {
        for text in [
            "",
            "-1",
            "18446744073709551615s 1000ms",
            "01/02/2026",
            "2026-02-30",
            "2026-01-31 12:00 CET",
            "2026-01-31T12:00+25:00",
            "2026-01-3ü",
        ] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
