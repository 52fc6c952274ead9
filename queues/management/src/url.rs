//! Names in paths and query strings.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::{Error, Result};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A name as one segment of a path.
#[must_use]
pub fn escape(name: &str) -> String {
    utf8_percent_encode(name, RESERVED).to_string()
}

pub(crate) fn unescape(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| Error::bad_request("the URL is not valid UTF-8"))
}

pub(crate) fn segments(path: &str) -> Result<Vec<String>> {
    path.strip_suffix('/').unwrap_or(path).split('/').map(unescape).collect()
}

pub(crate) fn query(text: &str) -> Result<BTreeMap<String, String>> {
    let pairs = text.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "true")));
    pairs.map(|(name, value)| Ok((unescape(name)?, unescape(&value.replace('+', " "))?))).collect()
}
