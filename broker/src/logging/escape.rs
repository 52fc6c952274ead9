//! Keeps text from users and clients from acting on a terminal or forging a line.
//!
//! Names and values are stored and passed on as they are. They are escaped once, by the code that writes them to the log,
//! a table or a message. Backslashes are left alone, so escaping twice changes nothing; JSON output has the exact text.

use std::borrow::Cow;
use std::fmt::{self, Write};

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Displays a value on one line, with control characters written as `\n`, `\x1b` or `\u{202e}`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Escaped<T>(pub(crate) T);

impl<T: fmt::Display> fmt::Display for Escaped<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escaping(formatter), "{}", self.0)
    }
}

/// Escape each line of a text, and keep the line feeds between them.
pub(crate) fn escape_lines(text: &str) -> Cow<'_, str> {
    if !text.contains(|character| character != '\n' && is_control(character)) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.split('\n').map(|line| Escaped(line).to_string()).collect::<Vec<_>>().join("\n"))
}

/// Escape the control characters that JSON allows in strings. The result parses to the same value.
pub(crate) fn escape_json(json: &str) -> Cow<'_, str> {
    let is_left_raw = |character: char| character >= '\x7f' && is_control(character);
    if !json.contains(is_left_raw) {
        return Cow::Borrowed(json);
    }
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if is_left_raw(character) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Formats the message and fields of a line of the text log, escaped.
pub(super) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaping(writer)), fields)
    }
}

struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut written = 0;
        for (at, control) in text.char_indices().filter(|(_, character)| is_control(*character)) {
            self.0.write_str(&text[written..at])?;
            match control {
                '\n' | '\r' | '\t' => write!(self.0, "{}", control.escape_default())?,
                '\0'..='\x7f' => write!(self.0, "\\x{:02x}", u32::from(control))?,
                _ => write!(self.0, "{}", control.escape_unicode())?,
            }
            written = at + control.len_utf8();
        }
        self.0.write_str(&text[written..])
    }
}

/// C0, DEL and C1, the Unicode line and paragraph separators, and the characters that reorder bidirectional text.
fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible_and_other_text_is_unchanged() {
        for (text, expected) in [
            ("a\x1b[31mb\nERROR", r"a\x1b[31mb\nERROR"),
            ("\r\t\0\x07\x7f", r"\r\t\x00\x07\x7f"),
            ("\u{85}\u{9b}2J", r"\u{85}\u{9b}2J"),
            ("a\u{202e}b\u{2066}\u{2028}\u{200f}", r"a\u{202e}b\u{2066}\u{2028}\u{200f}"),
            ("zürich שלום 👩\u{200d}💻 \"a\" C:\\x", "zürich שלום 👩\u{200d}💻 \"a\" C:\\x"),
        ] {
            assert_eq!(Escaped(text).to_string(), expected);
            assert_eq!(Escaped(Escaped(text)).to_string(), expected, "escaped twice");
        }
        assert_eq!(escape_lines("a\r\n\x1bb\n"), "a\\r\n\\x1bb\n");
    }

    #[test]
    fn json_keeps_its_value() {
        let value = serde_json::json!({"k\u{9b}": "\\\u{202e}\x7f\x1b\nü"});
        let text = format!("{value:#}");
        let escaped = escape_json(&text);
        assert_eq!(escaped, "{\n  \"k\\u009b\": \"\\\\\\u202e\\u007f\\u001b\\nü\"\n}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
