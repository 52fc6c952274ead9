//! Translates a regular expression from Java's syntax. Its classes are ASCII, it can quote text, and any punctuation may be escaped.

use std::fmt::Write;

/// The names in `\p{…}` that Java restricts to ASCII.
const POSIX: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
    "XDigit", "Space",
];

pub(super) fn translate(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    while let Some((plain, escaped)) = rest.split_once('\\') {
        out.push_str(plain);
        let mut chars = escaped.chars();
        let Some(first) = chars.next() else { return out + "\\" };
        rest = chars.as_str();
        let posix = || rest.strip_prefix('{')?.split_once('}').filter(|(name, _)| POSIX.contains(name));
        let class = match first.to_ascii_lowercase() {
            'd' => Some(("digit", rest)),
            's' => Some(("space", rest)),
            'w' => Some(("word", rest)),
            'h' => Some(("blank", rest)),
            'p' => posix(),
            _ => None,
        };
        if let Some((name, after)) = class {
            let not = if first.is_ascii_uppercase() { "^" } else { "" };
            out.extend(["[[:", not, &name.to_ascii_lowercase(), ":]]"]);
            rest = after;
        } else if first == 'Q' {
            let quoted;
            (quoted, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            quoted.chars().for_each(|it| push_literal(&mut out, it));
        } else if first.is_ascii_alphanumeric() {
            out.extend(['\\', first]);
        } else {
            push_literal(&mut out, first);
        }
    }
    out + rest
}

fn push_literal(out: &mut String, literal: char) {
    let _infallible = write!(out, "\\x{{{:x}}}", u32::from(literal));
}
