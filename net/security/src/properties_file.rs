//! Java's properties format, in which Kafka's settings for brokers and clients are written.

use crate::Error;

/// One entry and where it stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Property {
    /// The key, escapes resolved.
    pub key: String,
    /// The value, escapes resolved.
    pub value: String,
    /// The line that the entry begins on, from 1.
    pub line: usize,
}

/// Decode the bytes of a properties file: UTF-16 if a byte order mark or the zero byte of an ASCII character says so, UTF-8 if it is
/// valid, and otherwise ISO 8859-1, which is what Java assumes. A byte order mark is removed.
#[must_use]
pub fn decode_properties(bytes: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [1..=0xff, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=0xff, ..] => utf16(bytes, u16::from_be_bytes),
        _ => {
            let bytes = bytes.strip_prefix(BYTE_ORDER_MARK.as_bytes()).unwrap_or(bytes);
            let latin1 = |_| bytes.iter().copied().map(char::from).collect();
            str::from_utf8(bytes).map_or_else(latin1, str::to_owned)
        }
    }
}

const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Parse a whole file. `name` is what errors call it.
///
/// # Errors
/// A line has no key, or an invalid escape.
pub fn parse_properties(name: &str, text: &str) -> Result<Vec<Property>, Error> {
    let mut properties = Vec::new();
    // As in Java, a line ends with LF, CR or both.
    let mut lines = text.lines().flat_map(|line| line.split('\r')).enumerate();
    while let Some((index, first)) = lines.next() {
        // Files that were concatenated have a byte order mark at the start of each part.
        let mut entry = first.trim_start_matches(BYTE_ORDER_MARK).trim_start().to_owned();
        if entry.is_empty() || entry.starts_with(['#', '!']) {
            continue;
        }
        while is_continued(&entry) {
            entry.pop();
            let Some((_, next)) = lines.next() else { break };
            entry.push_str(next.trim_start());
        }
        let line = index + 1;
        let (key, value) = split(&entry);
        let unescaped = unescape(key).and_then(|key| Ok((key, unescape(value)?)));
        let (key, value) = unescaped.map_err(|problem| Error::at(format_args!("{name}:{line}"), problem))?;
        if key.is_empty() {
            return Err(Error::at(format_args!("{name}:{line}"), "there is no key in front of the value"));
        }
        properties.push(Property { key, value: value.trim_end().to_owned(), line });
    }
    Ok(properties)
}

/// An odd number of backslashes at the end: the last of them is not escaped.
fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Split at the first `=`, `:` or white space that is not escaped.
fn split(entry: &str) -> (&str, &str) {
    let mut escaped = false;
    for (at, character) in entry.char_indices() {
        match character {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '=' | ':' => return (&entry[..at], entry[at + 1..].trim_start()),
            _ if character.is_whitespace() => {
                let rest = entry[at..].trim_start();
                return (&entry[..at], rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start());
            }
            _ => {}
        }
    }
    (entry, "")
}

fn unescape(text: &str) -> Result<String, String> {
    let mut plain = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            plain.push(character);
            continue;
        }
        match characters.next() {
            Some('t') => plain.push('\t'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('f') => plain.push('\u{c}'),
            Some('u') => plain.push(unicode(&mut characters)?),
            Some(other) => plain.push(other),
            None => {}
        }
    }
    Ok(plain)
}

fn unicode(characters: &mut std::str::Chars<'_>) -> Result<char, String> {
    let digits: String = characters.by_ref().take(4).collect();
    let invalid = || format!("'\\u{digits}' is not a character");
    let first = code_unit(&digits).ok_or_else(invalid)?;
    if let Some(character) = char::from_u32(first.into()) {
        return Ok(character);
    }
    // Java writes a character above U+FFFF as a surrogate pair.
    let next: String = characters.by_ref().take(6).collect();
    let second = next.strip_prefix("\\u").and_then(code_unit).ok_or_else(invalid)?;
    char::decode_utf16([first, second]).next().and_then(Result::ok).ok_or_else(invalid)
}

fn code_unit(digits: &str) -> Option<u16> {
    let all_hex = digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u16::from_str_radix(digits, 16).ok().filter(|_| all_hex)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_as_java_reads_them() {
        for (text, expected) in [
            ("", &[][..]),
            ("# comment\n  ! other\n\n", &[]),
            ("a=b", &[("a", "b", 1)]),
            ("a = b \r\n\tc:d\n", &[("a", "b", 1), ("c", "d", 2)]),
            ("a b c", &[("a", "b c", 1)]),
            ("a", &[("a", "", 1)]),
            ("a==b", &[("a", "=b", 1)]),
            ("a=b,\\\n   c,\\\n   d\ne=f", &[("a", "b,c,d", 1), ("e", "f", 4)]),
            ("a=b\\\\\nc=d", &[("a", "b\\", 1), ("c", "d", 2)]),
            ("a=b\\", &[("a", "b", 1)]),
            ("a\\ b\\:c=d\\te\\u00e9\\q", &[("a b:c", "d\teéq", 1)]),
            ("l=PLAINTEXT://h:1", &[("l", "PLAINTEXT://h:1", 1)]),
            ("# a \\\nb=c", &[("b", "c", 2)]),
            ("# CR alone\ra=b,\\\r c\r\rd=e\r", &[("a", "b,c", 2), ("d", "e", 5)]),
            ("a=rack-\\ud83d\\ude00!", &[("a", "rack-😀!", 1)]),
            ("a=b\n\u{feff}c=d", &[("a", "b", 1), ("c", "d", 2)]),
        ] {
            let parsed = parse_properties("f", text).unwrap();
            let parsed: Vec<_> = parsed.iter().map(|p| (p.key.as_str(), p.value.as_str(), p.line)).collect();
            assert_eq!(parsed, expected, "{text:?}");
        }
    }

    #[test]
    fn every_common_encoding_gives_the_same_text() {
        let text = "# Größe\r\nbroker.rack=zürich\r\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        let files: [Vec<u8>; 7] = [
            text.into(),
            marked.clone().into(),
            b"# Gr\xf6\xdfe\r\nbroker.rack=z\xfcrich\r\n".into(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ];
        for bytes in files {
            assert_eq!(decode_properties(&bytes), text, "{bytes:?}");
        }
        assert_eq!(decode_properties(b""), "");
    }

    #[test]
    fn errors_name_file_and_line() {
        for (text, expected) in [
            ("a=b\n\nc=\\u12", "f:3: '\\u12' is not a character"),
            ("\\ud800=1", "f:1: '\\ud800' is not a character"),
            ("a=\\ud83d\\u0041", "f:1: '\\ud83d' is not a character"),
            ("a=\\u+123", "f:1: '\\u+123' is not a character"),
            ("=b", "f:1: there is no key in front of the value"),
        ] {
            assert_eq!(parse_properties("f", text).unwrap_err().to_string(), expected, "{text:?}");
        }
    }
}
