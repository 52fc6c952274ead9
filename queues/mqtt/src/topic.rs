//! The syntax of topic names and filters, and the prefixes `$share` and `$delayed`.

use queue_types::QueueHeaders;

use crate::reason::require;
use crate::{Error, Reason};

/// The most levels of a name or a filter from a client, as in Mosquitto.
pub const LEVELS_MAX: usize = 201;

fn has_wildcard(text: &str) -> bool {
    text.bytes().any(|byte| matches!(byte, b'+' | b'#'))
}

#[inline]
pub(crate) fn check_depth(text: &str, reason: Reason) -> Result<(), Error> {
    if text.len() >= LEVELS_MAX && text.split('/').nth(LEVELS_MAX).is_some() {
        return Err(reason.because(format!("the topic has more than {LEVELS_MAX} levels")));
    }
    Ok(())
}

/// Check the topic of a message.
#[inline]
pub fn check_name(name: &str) -> Result<(), Error> {
    require(!name.is_empty(), Reason::PROTOCOL_ERROR, "the topic name is empty")?;
    require(!has_wildcard(name), Reason::MALFORMED_PACKET, "a topic name must not contain + or #")
}

/// Check the filter of a subscription, which may be shared.
pub fn check_filter(text: &str) -> Result<(), Error> {
    let (group, filter) = split_share(text);
    let is_valid = group.is_none_or(|group| !group.is_empty() && !has_wildcard(group) && !filter.is_empty());
    require(is_valid, Reason::MALFORMED_PACKET, "a shared subscription must be $share/GROUP/FILTER")?;
    require(!filter.is_empty(), Reason::MALFORMED_PACKET, "the topic filter is empty")?;
    let is_valid = |(from_end, level)| level == "+" || level == "#" && from_end == 0 || !has_wildcard(level);
    require(
        filter.rsplit('/').enumerate().all(is_valid),
        Reason::MALFORMED_PACKET,
        "+ and # must be whole levels of a topic filter, and # must be the last",
    )?;
    check_depth(filter, Reason::TOPIC_FILTER_INVALID)
}

/// Split `$share/GROUP/FILTER`. Any other filter has no group.
#[must_use]
pub fn split_share(text: &str) -> (Option<&str>, &str) {
    let Some(rest) = text.strip_prefix("$share/") else { return (None, text) };
    let (group, filter) = rest.split_once('/').unwrap_or((rest, ""));
    (Some(group), filter)
}

/// Split `$delayed/SECONDS/TOPIC` into milliseconds and the topic. Any other name has no delay.
#[inline]
pub fn split_delay(name: &str) -> Result<(u64, &str), Error> {
    const SECONDS_MAX: u64 = QueueHeaders::DELAY_MS_MAX / 1000;
    let Some(rest) = name.strip_prefix("$delayed/") else { return Ok((0, name)) };
    match rest.split_once('/').map(|(seconds, topic)| (seconds.parse(), topic)) {
        Some((Ok(seconds @ ..=SECONDS_MAX), topic)) if !topic.is_empty() => Ok((seconds * 1000, topic)),
        _ => Err(Reason::TOPIC_NAME_INVALID.because(format!(
            "a delayed topic must be $delayed/SECONDS/TOPIC, with 0 to {SECONDS_MAX} seconds"
        ))),
    }
}

/// Whether a valid filter without `$share` matches a name.
#[must_use]
pub fn matches(filter: &str, name: &[u8]) -> bool {
    if name.starts_with(b"$") && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = name.split(|&byte| byte == b'/');
    for wanted in filter.as_bytes().split(|&byte| byte == b'/') {
        if wanted == b"#" {
            return true;
        }
        if levels.next().is_none_or(|level| wanted != b"+" && wanted != level) {
            return false;
        }
    }
    levels.next().is_none()
}
