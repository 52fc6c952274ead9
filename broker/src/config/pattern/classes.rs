//! The character classes of RE2/J's syntax, built with a bounded amount of work.

use std::collections::BTreeMap;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::{PatternError, SIZE_MAX};

/// The first and the last code point of a range. Either may be a surrogate.
pub(super) type CodeRange = (u32, u32);

/// The characters that a text may contain. Classes are cut down to them, so `\p{L}` costs no more than `[A-Za-z]` when it
/// is matched against topic names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Alphabet {
    Ascii,
    Unicode,
}

/// Builds the classes of one pattern.
pub(super) struct ClassBuilder<'a> {
    alphabet: ClassUnicode,
    /// The alphabet, and the characters that are equal to one of it when case is ignored.
    relevant: ClassUnicode,
    properties: BTreeMap<&'a str, ClassUnicode>,
    /// In ranges built, or the equivalent in case folding.
    work_left: usize,
}

impl<'a> ClassBuilder<'a> {
    /// A class counts as one element of a pattern for this many ranges.
    pub(super) const RANGES_PER_ELEMENT: usize = 8;

    pub(super) fn new(alphabet: Alphabet) -> Self {
        let (alphabet, relevant) = match alphabet {
            // The long s and the Kelvin sign fold to `s` and `k`.
            Alphabet::Ascii => (class(&[(0, 0x7f)]), class(&[(0, 0x7f), (0x17f, 0x17f), (0x212a, 0x212a)])),
            Alphabet::Unicode => (class(&[ANY]), class(&[ANY])),
        };
        Self {
            alphabet,
            relevant,
            properties: BTreeMap::new(),
            work_left: SIZE_MAX * Self::RANGES_PER_ELEMENT,
        }
    }

    pub(super) fn of_ranges(
        &mut self,
        ranges: &[CodeRange],
        ignore_case: bool,
        is_negated: bool,
    ) -> Result<ClassUnicode, PatternError> {
        let mut class = class(ranges);
        class.intersect(&self.relevant);
        if ignore_case {
            self.fold(&mut class)?;
        }
        self.finish(class, is_negated)
    }

    /// The class `\p{name}`.
    pub(super) fn of_property(
        &mut self,
        name: &'a str,
        ignore_case: bool,
        is_negated: bool,
    ) -> Result<ClassUnicode, PatternError> {
        if !self.properties.contains_key(name) {
            let mut class = property(name).ok_or(PatternError::Syntax("unknown Unicode class in \\p"))?;
            class.intersect(&self.relevant);
            self.properties.insert(name, class);
        }
        let mut class = self.properties[name].clone();
        if ignore_case {
            self.fold(&mut class)?;
        }
        self.finish(class, is_negated)
    }

    /// Negate a class if asked to, and cut it down to the alphabet.
    pub(super) fn finish(
        &mut self,
        mut class: ClassUnicode,
        is_negated: bool,
    ) -> Result<ClassUnicode, PatternError> {
        self.charge(class.ranges().len())?;
        if is_negated {
            class.negate();
        }
        class.intersect(&self.alphabet);
        Ok(class)
    }

    /// Add the other cases of each character. This visits every code point of the class.
    fn fold(&mut self, class: &mut ClassUnicode) -> Result<(), PatternError> {
        self.charge(class.iter().map(ClassUnicodeRange::len).sum::<usize>() / CODE_POINTS_PER_RANGE)?;
        class.case_fold_simple();
        Ok(())
    }

    fn charge(&mut self, work: usize) -> Result<(), PatternError> {
        self.work_left = self.work_left.checked_sub(work).ok_or(PatternError::TooLarge)?;
        Ok(())
    }
}

/// The class `\d`, `\s` or `\w`. All are ASCII only.
pub(super) fn perl_class(letter: char) -> Option<&'static [CodeRange]> {
    match letter {
        'd' => posix_class("digit"),
        's' => Some(&[(0x09, 0x0a), (0x0c, 0x0d), (0x20, 0x20)]),
        'w' => posix_class("word"),
        _ => None,
    }
}

/// The class `[:name:]`.
pub(super) fn posix_class(name: &str) -> Option<&'static [CodeRange]> {
    const DIGITS: CodeRange = (0x30, 0x39);
    const UPPER: CodeRange = (0x41, 0x5a);
    const LOWER: CodeRange = (0x61, 0x7a);
    Some(match name {
        "alnum" => &[DIGITS, UPPER, LOWER],
        "alpha" => &[UPPER, LOWER],
        "ascii" => &[(0x00, 0x7f)],
        "blank" => &[(0x09, 0x09), (0x20, 0x20)],
        "cntrl" => &[(0x00, 0x1f), (0x7f, 0x7f)],
        "digit" => &[DIGITS],
        "graph" => &[(0x21, 0x7e)],
        "lower" => &[LOWER],
        "print" => &[(0x20, 0x7e)],
        "punct" => &[(0x21, 0x2f), (0x3a, 0x40), (0x5b, 0x60), (0x7b, 0x7e)],
        "space" => &[(0x09, 0x0d), (0x20, 0x20)],
        "upper" => &[UPPER],
        "word" => &[DIGITS, UPPER, (0x5f, 0x5f), LOWER],
        "xdigit" => &[DIGITS, (0x41, 0x46), (0x61, 0x66)],
        _ => return None,
    })
}

/// Look up a general category or a script in the tables of `regex-syntax`, under the exact names that RE2/J knows.
fn property(name: &str) -> Option<ClassUnicode> {
    let is_among = |names: &str| names.split_ascii_whitespace().any(|known| known == name);
    let expression = match name {
        "Any" => return Some(class(&[ANY])),
        // No text contains a surrogate.
        "Cs" => return Some(ClassUnicode::empty()),
        "C" => r"[\p{Cc}\p{Cf}\p{Co}]".to_owned(),
        "Unknown" => r"[\p{Cn}\p{Co}]".to_owned(),
        _ if is_among(CATEGORIES) => format!(r"\p{{gc={name}}}"),
        _ if is_among(SCRIPTS) => format!(r"\p{{sc={name}}}"),
        _ => return None,
    };
    match regex_syntax::parse(&expression).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        // A class of one character.
        HirKind::Literal(literal) => {
            let characters = str::from_utf8(&literal.0).ok()?.chars();
            Some(ClassUnicode::new(characters.map(|only| ClassUnicodeRange::new(only, only))))
        }
        _ => None,
    }
}

/// The characters in `ranges`, without surrogates.
fn class(ranges: &[CodeRange]) -> ClassUnicode {
    ClassUnicode::new(ranges.iter().filter_map(|&(first, last)| {
        let first = char::from_u32(first).unwrap_or('\u{e000}');
        let last = char::from_u32(last).unwrap_or('\u{d7ff}');
        (first <= last).then(|| ClassUnicodeRange::new(first, last))
    }))
}

const ANY: CodeRange = (0, char::MAX as u32);
/// Folding the case of this many code points is charged like one range.
const CODE_POINTS_PER_RANGE: usize = 8;

pub(super) const CATEGORIES: &str =
    "C Cc Cf Co Cs L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs";

/// The scripts of Unicode 6.0.
pub(super) const SCRIPTS: &str = "
    Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid Canadian_Aboriginal Carian
    Cham Cherokee Common Coptic Cuneiform Cypriot Cyrillic Deseret Devanagari Egyptian_Hieroglyphs Ethiopic Georgian
    Glagolitic Gothic Greek Gujarati Gurmukhi Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited
    Inscriptional_Pahlavi Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Latin Lepcha
    Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar New_Tai_Lue Nko Ogham Ol_Chiki
    Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra
    Shavian Sinhala Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai Tibetan
    Tifinagh Ugaritic Unknown Vai Yi";
