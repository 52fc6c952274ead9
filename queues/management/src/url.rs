//! Names in paths and query strings.

use admin::url::NotUtf8;
pub(crate) use admin::url::{query, segments, unescape};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::Error;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A name as one segment of a path.
#[must_use]
pub fn escape(name: &str) -> String {
    utf8_percent_encode(name, RESERVED).to_string()
}

impl From<NotUtf8> for Error {
    fn from(error: NotUtf8) -> Self {
        Self::bad_request(error.to_string())
    }
}
