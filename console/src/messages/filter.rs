//! The search: a substring of keys, values or headers, in linear time.

use payload::Decoder;
use payload::records::Content;
use serde::Deserialize;

use crate::{Error, Result};

const TEXT_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Scope {
    #[default]
    All,
    Key,
    Value,
    Headers,
}

pub(super) struct Filter {
    text: String,
    scope: Scope,
    match_case: bool,
    /// Records that did not match, but could not be read or decoded completely.
    pub(super) incomplete: u64,
}

impl Filter {
    pub(super) fn new(text: &str, scope: Scope, match_case: bool) -> Result<Option<Self>> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Error::bad_request(format!("the search text is longer than {TEXT_BYTES_MAX} bytes")));
        }
        let text = if match_case { text.to_owned() } else { fold(text) };
        Ok((!text.is_empty()).then_some(Self { text, scope, match_case, incomplete: 0 }))
    }

    pub(super) fn matches(
        &mut self,
        content: Option<Content<'_>>,
        decoder: &mut Option<Decoder<'_>>,
    ) -> bool {
        let Some(content) = content else {
            self.incomplete += 1;
            return false;
        };
        let covers = |scope| self.scope == scope || self.scope == Scope::All;
        let in_header = |(name, value): (&[u8], Option<&[u8]>)| {
            self.is_in(&[name, b"=", value.unwrap_or_default()].concat())
        };
        let parts =
            [content.key.filter(|_| covers(Scope::Key)), content.value.filter(|_| covers(Scope::Value))];
        if parts.iter().flatten().any(|it| self.is_in(it))
            || covers(Scope::Headers) && content.headers().any(in_header)
        {
            return true;
        }
        let mut has_failed = false;
        for decoded in parts.iter().flatten().filter_map(|it| decoder.as_mut()?.decode(it)) {
            match decoded.json {
                Ok(json) if self.is_in(json.as_bytes()) => return true,
                json => has_failed |= json.is_err(),
            }
        }
        self.incomplete += u64::from(has_failed);
        false
    }

    /// Also finds text between binary bytes.
    fn is_in(&self, bytes: &[u8]) -> bool {
        let contains = |text: &str| {
            if self.match_case { text.contains(&self.text) } else { fold(text).contains(&self.text) }
        };
        let is_in = |text: &str| contains(text) || unescape(text).is_some_and(|it| contains(&it));
        // Folding at most doubles the length.
        let mut pieces =
            bytes.utf8_chunks().map(|it| it.valid()).filter(|it| 2 * it.len() >= self.text.len());
        str::from_utf8(bytes).map_or_else(|_| pieces.any(is_in), is_in)
    }
}

/// Lower case, with one form of sigma, whose lower case depends on its place in a word.
fn fold(text: &str) -> String {
    let lower = text.to_lowercase();
    if lower.contains('ς') { lower.replace('ς', "σ") } else { lower }
}

/// Text with its `\uXXXX` escapes replaced, if it has any. Many JSON encoders write all characters outside ASCII that way.
fn unescape(text: &str) -> Option<String> {
    let (first, escaped) = text.split_once("\\u")?;
    let mut units = Vec::from_iter(first.encode_utf16());
    for piece in escaped.split("\\u") {
        match piece.get(..4).and_then(|digits| u16::from_str_radix(digits, 16).ok()) {
            Some(unit) => units.extend([unit].into_iter().chain(piece[4..].encode_utf16())),
            None => units.extend("\\u".encode_utf16().chain(piece.encode_utf16())),
        }
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    #[test]
    fn json_escapes_are_replaced() {
        let text = super::unescape(r"Z\u00fcrich \ud83e\udd80 \ud83e C:\users \u123é\u");
        assert_eq!(text.unwrap(), "Zürich 🦀 \u{fffd} C:\\users \\u123é\\u");
    }
}
