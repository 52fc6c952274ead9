//! Splits the input of `topic produce` into lines, however the file was saved. Pure: bytes in, lines out.

/// The longest line, which is also the largest request that a broker accepts by default.
const LINE_BYTES_MAX: usize = 100 << 20;
/// The bytes at the start of the input that decide its encoding.
const SNIFF_BYTES: usize = 4;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// How the input becomes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    /// LF, CRLF and CR end a line, as in Kafka's console producer. Byte order marks are dropped, UTF-16 becomes UTF-8.
    Text,
    /// LF ends a line, and all other bytes are kept.
    Raw,
    /// All of the input is one record.
    Whole,
}

/// Why the next line cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum LineError {
    #[error("the line is longer than the limit of {} MiB", LINE_BYTES_MAX >> 20)]
    TooLong,
    #[error(
        "the input starts with a UTF-16 byte order mark, but this line is not valid UTF-16; save it as UTF-8, or use --raw"
    )]
    BadUtf16,
    #[error(
        "the input looks like UTF-32, or UTF-16 without a byte order mark; save it as UTF-8, or use --raw"
    )]
    WideText,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Bytes,
    Utf16 { is_big_endian: bool },
}

/// Takes the input in pieces of any size, and yields each line as soon as it is complete.
#[derive(Debug)]
pub(super) struct Lines {
    framing: Framing,
    /// `None` until the start of the input has been seen.
    encoding: Option<Encoding>,
    buffer: Vec<u8>,
    /// Where the current line starts in `buffer`.
    start: usize,
    /// How far `buffer` has been searched for the end of that line.
    searched: usize,
    /// The previous line ended in CR, so an LF that follows belongs to it.
    is_after_cr: bool,
    has_ended: bool,
}

impl Lines {
    pub(super) fn new(framing: Framing) -> Self {
        let encoding = (framing != Framing::Text).then_some(Encoding::Bytes);
        Self {
            framing,
            encoding,
            buffer: Vec::new(),
            start: 0,
            searched: 0,
            is_after_cr: false,
            has_ended: false,
        }
    }

    /// Add input; an empty piece is its end.
    pub(super) fn push(&mut self, piece: &[u8]) {
        self.buffer.drain(..self.start);
        (self.searched, self.start) = (self.searched - self.start, 0);
        self.buffer.extend_from_slice(piece);
        self.has_ended = piece.is_empty();
    }

    /// The next complete line, without its ending.
    pub(super) fn next_line(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        let Some(encoding) = self.encoding()? else { return Ok(None) };
        let width = if encoding == Encoding::Bytes { 1 } else { 2 };
        while let Some(bytes) = self.buffer.get(self.searched..self.searched + width) {
            let (unit, end) = (encoding.unit(bytes), self.searched);
            let is_lf = unit == u16::from(b'\n') && self.framing != Framing::Whole;
            let is_cr = unit == u16::from(b'\r') && self.framing == Framing::Text;
            self.searched += width;
            if std::mem::replace(&mut self.is_after_cr, is_cr) && is_lf {
                self.start = self.searched;
            } else if is_lf || is_cr {
                return self.take(encoding, end).map(Some);
            }
        }
        if self.buffer.len() - self.start > LINE_BYTES_MAX {
            return Err(LineError::TooLong);
        }
        if !self.has_ended || self.start == self.buffer.len() {
            return Ok(None);
        }
        self.searched = self.buffer.len();
        // It is empty if it was only a byte order mark.
        self.take(encoding, self.buffer.len()).map(|line| (!line.is_empty()).then_some(line))
    }

    fn encoding(&mut self) -> Result<Option<Encoding>, LineError> {
        // A short line that was typed must not wait for the next one.
        let is_typed_line =
            self.buffer.ends_with(b"\n") && !self.buffer.contains(&0) && self.buffer[0] < 0xfe;
        if self.encoding.is_none() && (self.buffer.len() >= SNIFF_BYTES || self.has_ended || is_typed_line) {
            self.encoding = Some(match self.buffer[..] {
                [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(LineError::WideText),
                [0xff, 0xfe, ..] => Encoding::Utf16 { is_big_endian: false },
                [0xfe, 0xff, ..] => Encoding::Utf16 { is_big_endian: true },
                [b' '..=b'~', 0, b' '..=b'~' | b'\r', 0, ..]
                | [0, b' '..=b'~', 0, b' '..=b'~' | b'\r', ..] => {
                    return Err(LineError::WideText);
                }
                _ => Encoding::Bytes,
            });
        }
        Ok(self.encoding)
    }

    /// Decode the current line up to `end`, and start the next one where the search stopped.
    fn take(&mut self, encoding: Encoding, end: usize) -> Result<Vec<u8>, LineError> {
        let bytes = &self.buffer[std::mem::replace(&mut self.start, self.searched)..end];
        let mut line = match encoding {
            Encoding::Bytes => bytes.to_vec(),
            Encoding::Utf16 { .. } if !bytes.len().is_multiple_of(2) => return Err(LineError::BadUtf16),
            Encoding::Utf16 { .. } => {
                let units: Vec<u16> = bytes.chunks(2).map(|pair| encoding.unit(pair)).collect();
                String::from_utf16(&units).map_err(|_| LineError::BadUtf16)?.into_bytes()
            }
        };
        // On any line, because `cat` joins files that each start with a mark.
        while self.framing == Framing::Text && line.starts_with(UTF8_BOM) {
            line.drain(..UTF8_BOM.len());
        }
        Ok(line)
    }
}

impl Encoding {
    fn unit(self, bytes: &[u8]) -> u16 {
        match self {
            Self::Bytes => bytes[0].into(),
            Self::Utf16 { is_big_endian: true } => u16::from_be_bytes([bytes[0], bytes[1]]),
            Self::Utf16 { is_big_endian: false } => u16::from_le_bytes([bytes[0], bytes[1]]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of an input, which must be the same for every size of its pieces.
    fn split(framing: Framing, input: &[u8]) -> Result<Vec<Vec<u8>>, LineError> {
        let in_pieces = |size| {
            let (mut lines, mut found) = (Lines::new(framing), Vec::new());
            for piece in input.chunks(size).chain([&[][..]]) {
                lines.push(piece);
                while let Some(line) = lines.next_line()? {
                    found.push(line);
                }
            }
            Ok(found)
        };
        let whole = in_pieces(input.len() + 1);
        (1..input.len()).for_each(|size| assert_eq!(in_pieces(size), whole, "pieces of {size} bytes"));
        whole
    }

    #[test]
    fn text_gives_the_same_lines_however_it_was_saved() {
        // In UTF-16, U+010A and U+0D0A contain the bytes of LF and CR.
        let lines = ["anna:zürich", "", "\u{10a}\u{d0a}😀"];
        let expected = Ok(lines.map(|line| line.as_bytes().to_vec()).to_vec());
        for ending in ["\n", "\r\n", "\r"] {
            for last in ["", ending] {
                let text = lines.join(ending) + last;
                let marked = format!("\u{feff}{text}");
                let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for input in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                    assert_eq!(split(Framing::Text, input), expected, "{input:?}");
                }
            }
        }
    }

    #[test]
    fn bytes_are_kept_where_that_is_asked_for() {
        let input = b"\xff\xfea\r\n\xef\xbb\xbf\xe9\n";
        assert_eq!(split(Framing::Raw, input).unwrap(), [&b"\xff\xfea\r"[..], b"\xef\xbb\xbf\xe9"]);
        assert_eq!(split(Framing::Whole, input).unwrap(), [input]);
        assert_eq!(split(Framing::Text, b"caf\xe9\n").unwrap(), [b"caf\xe9"]);
        for empty in [&b""[..], UTF8_BOM, b"\xff\xfe"] {
            assert_eq!(split(Framing::Text, empty), Ok(Vec::new()));
        }
    }

    #[test]
    fn a_typed_line_is_yielded_at_once() {
        let mut lines = Lines::new(Framing::Text);
        lines.push(b"a\n");
        assert_eq!(lines.next_line(), Ok(Some(b"a".to_vec())));
    }

    #[test]
    fn undecodable_text_is_refused() {
        for (input, expected) in [
            (&b"\xff\xfea\0\n\0b"[..], LineError::BadUtf16),
            (b"\xff\xfe\x3d\xd8\n\0", LineError::BadUtf16),
            (b"\xff\xfe\0\0a\0\0\0", LineError::WideText),
            (b"a\0b\0\n\0", LineError::WideText),
            (b"\0a\0b\0\n", LineError::WideText),
        ] {
            assert_eq!(split(Framing::Text, input), Err(expected), "{input:?}");
        }
    }
}
