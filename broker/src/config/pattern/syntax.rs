//! Parses RE2/J's syntax into the tree that `regex-automata` compiles.
//!
//! `regex-syntax` has a parser of its own, but for another dialect: it lacks `\Q…\E` and octal escapes, treats `[`, `&&`
//! and `--` inside a class as operators, and accepts flags and stacked repetitions that RE2/J refuses.

use std::collections::BTreeSet;
use std::mem;

use regex_syntax::hir::{Class, ClassUnicode, Hir, Look, Repetition};

use super::classes::{Alphabet, ClassBuilder, CodeRange, perl_class, posix_class};
use super::{DEPTH_MAX, PatternError, SIZE_MAX};

/// The largest count in `x{n,m}`, as in RE2/J.
const COUNT_MAX: u32 = 1_000;

/// Parse a pattern that will only be matched against texts in `alphabet`. Takes linear time.
pub(super) fn parse(pattern: &str, alphabet: Alphabet) -> Result<Hir, PatternError> {
    let mut parser = Parser {
        rest: pattern,
        classes: ClassBuilder::new(alphabet),
        flags: Flags::default(),
        current: Group::default(),
        enclosing: Vec::new(),
        names: BTreeSet::new(),
        follows_repetition: false,
        posix_ends: pattern.rfind(":]").map_or(usize::MAX, |at| pattern.len() - at),
    };
    while let Some(next) = parser.next() {
        parser.token(next)?;
    }
    if !parser.enclosing.is_empty() {
        return Err(PatternError::Syntax("missing closing )"));
    }
    Ok(parser.current.finish()?.hir)
}

struct Parser<'a> {
    rest: &'a str,
    classes: ClassBuilder<'a>,
    flags: Flags,
    current: Group,
    /// The groups around `current`, each with the flags that apply again when it continues.
    enclosing: Vec<(Group, Flags)>,
    names: BTreeSet<&'a str>,
    follows_repetition: bool,
    /// No `:]` is left once `rest` is shorter than this.
    posix_ends: usize,
}

/// The flags that affect whether a text matches. `U` (ungreedy) does not.
#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
}

/// The whole pattern or a parenthesized part, while it is read.
#[derive(Default)]
struct Group {
    alternatives: Vec<Node>,
    sequence: Vec<Node>,
}

/// A parsed expression within [`SIZE_MAX`] and [`DEPTH_MAX`].
struct Node {
    hir: Hir,
    size: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn token(&mut self, first: char) -> Result<(), PatternError> {
        let counts = match first {
            '*' => Some((0, None)),
            '+' => Some((1, None)),
            '?' => Some((0, Some(1))),
            '{' => self.counts()?,
            _ => None,
        };
        // RE2/J refuses a repetition after a literal `{` as well.
        let follows_repetition = mem::replace(&mut self.follows_repetition, counts.is_some() || first == '{');
        match (first, counts) {
            (_, Some(_)) if follows_repetition => Err(PatternError::Syntax("nested repetition operator")),
            (_, Some((min, max))) => self.repeat(min, max),
            ('(', _) => self.open_group(),
            (')', _) => self.close_group(),
            ('|', _) => self.current.end_alternative(),
            ('^', _) => self.push_look(if self.flags.multi_line { Look::StartLF } else { Look::Start }),
            ('$', _) => self.push_look(if self.flags.multi_line { Look::EndLF } else { Look::End }),
            ('.', _) => {
                let excluded: &[CodeRange] = if self.flags.dot_matches_newline { &[] } else { &[(10, 10)] };
                let class = self.classes.of_ranges(excluded, false, true)?;
                self.push_class(class)
            }
            ('[', _) => self.bracket(),
            ('\\', _) => self.escape(),
            (literal, _) => self.push_literal(literal.into()),
        }
    }

    /// The rest of `{n}`, `{n,}` or `{n,m}`. A brace that starts anything else is a literal.
    fn counts(&mut self) -> Result<Option<(u32, Option<u32>)>, PatternError> {
        let Some((min, max, rest)) = split_counts(self.rest) else { return Ok(None) };
        self.rest = rest;
        if min > COUNT_MAX || max.is_some_and(|max| !(min..=COUNT_MAX).contains(&max)) {
            return Err(PatternError::Syntax("repeat counts must ascend and be at most 1000"));
        }
        Ok(Some((min, max)))
    }

    fn repeat(&mut self, min: u32, max: Option<u32>) -> Result<(), PatternError> {
        self.eat("?");
        let missing = PatternError::Syntax("missing argument to repetition operator");
        let Node { hir, size, depth } = self.current.sequence.pop().ok_or(missing)?;
        let (copies, choices) = max.map_or((min, 1), |max| (max, max - min));
        let size = size * copies.max(1) as usize + choices as usize;
        let hir = Hir::repetition(Repetition { min, max, greedy: true, sub: Box::new(hir) });
        self.push(hir, size, depth + 1)
    }

    fn open_group(&mut self) -> Result<(), PatternError> {
        let outer_flags = self.flags;
        if self.eat("?P<") || self.eat("?<") {
            self.group_name()?;
        } else if self.eat("?") && self.set_flags()? == ')' {
            return Ok(());
        }
        self.enclosing.push((mem::take(&mut self.current), outer_flags));
        Ok(())
    }

    fn group_name(&mut self) -> Result<(), PatternError> {
        let is_valid = |name: &&str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let name = self
            .until(">")
            .filter(is_valid)
            .ok_or(PatternError::Syntax("invalid group name (lookbehind is not supported)"))?;
        if self.names.insert(name) { Ok(()) } else { Err(PatternError::Syntax("duplicate group name")) }
    }

    /// Read the rest of `(?flags)` or `(?flags:` and return its last character.
    fn set_flags(&mut self) -> Result<char, PatternError> {
        let (mut enables, mut needs_flag) = (true, false);
        loop {
            let next = self.next();
            match next {
                Some('i') => self.flags.ignore_case = enables,
                Some('m') => self.flags.multi_line = enables,
                Some('s') => self.flags.dot_matches_newline = enables,
                Some('U') => {}
                Some('-') if enables => enables = false,
                Some(last @ (':' | ')')) if !needs_flag => return Ok(last),
                _ => return Err(PatternError::Syntax("invalid flags after (? (lookahead is not supported)")),
            }
            needs_flag = next == Some('-');
        }
    }

    fn close_group(&mut self) -> Result<(), PatternError> {
        let (outer, flags) = self.enclosing.pop().ok_or(PatternError::Syntax("unexpected )"))?;
        let node = mem::replace(&mut self.current, outer).finish()?;
        self.flags = flags;
        self.current.sequence.push(node);
        Ok(())
    }

    /// What follows a backslash outside brackets.
    fn escape(&mut self) -> Result<(), PatternError> {
        let looks =
            [("A", Look::Start), ("z", Look::End), ("b", Look::WordAscii), ("B", Look::WordAsciiNegate)];
        if let Some((_, look)) = looks.into_iter().find(|(name, _)| self.eat(name)) {
            return self.push_look(look);
        }
        if self.eat("Q") {
            let quoted = self.until(r"\E").unwrap_or_else(|| mem::take(&mut self.rest));
            return quoted.chars().try_for_each(|literal| self.push_literal(literal.into()));
        }
        if let Some(class) = self.escaped_class()? {
            return self.push_class(class);
        }
        let code = self.escaped_character()?;
        self.push_literal(code)
    }

    /// After a backslash: `\d`, `\pL`, `\p{Greek}` and the like.
    fn escaped_class(&mut self) -> Result<Option<ClassUnicode>, PatternError> {
        let Some(letter) = self.rest.chars().next() else { return Ok(None) };
        let (ignore_case, is_negated) = (self.flags.ignore_case, letter.is_ascii_uppercase());
        if let Some(ranges) = perl_class(letter.to_ascii_lowercase()) {
            self.next();
            return self.classes.of_ranges(ranges, ignore_case, is_negated).map(Some);
        }
        if !self.eat("p") && !self.eat("P") {
            return Ok(None);
        }
        let name = if self.eat("{") { self.until("}") } else { self.take(1) }.unwrap_or_default();
        let (name, is_negated) =
            name.strip_prefix('^').map_or((name, is_negated), |name| (name, !is_negated));
        self.classes.of_property(name, ignore_case, is_negated).map(Some)
    }

    /// After a backslash: the code point of one character.
    fn escaped_character(&mut self) -> Result<u32, PatternError> {
        let is_octal = |byte: &u8| (b'0'..=b'7').contains(byte);
        let octal_digits = self.rest.bytes().take(3).take_while(is_octal).count();
        // A single digit other than 0 would be a backreference.
        let code = if octal_digits > 1 || self.rest.starts_with('0') {
            self.take(octal_digits).and_then(|digits| u32::from_str_radix(digits, 8).ok())
        } else {
            match self.next().ok_or(PatternError::Syntax("trailing backslash"))? {
                'x' => if self.eat("{") { self.until("}") } else { self.take(2) }
                    .filter(|digits| !digits.starts_with('+'))
                    .and_then(|digits| u32::from_str_radix(digits, 16).ok())
                    .filter(|code| *code <= char::MAX.into()),
                'a' => Some(7),
                't' => Some(9),
                'n' => Some(10),
                'v' => Some(11),
                'f' => Some(12),
                'r' => Some(13),
                other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
            }
        };
        code.ok_or(PatternError::Syntax("invalid escape sequence"))
    }

    /// The rest of `[…]`.
    fn bracket(&mut self) -> Result<(), PatternError> {
        let is_negated = self.eat("^");
        let mut ranges = Vec::new();
        // The first item may be `]`.
        loop {
            ranges.extend_from_slice(self.bracket_item()?.ranges());
            if self.eat("]") {
                break;
            }
        }
        let class = self.classes.finish(ClassUnicode::new(ranges), is_negated)?;
        self.push_class(class)
    }

    fn bracket_item(&mut self) -> Result<ClassUnicode, PatternError> {
        let (ignore_case, start) = (self.flags.ignore_case, self.rest);
        if self.rest.starts_with("[:") && self.rest.len() > self.posix_ends {
            let name = self.until(":]").and_then(|text| text.strip_prefix("[:")).unwrap_or_default();
            let ranges = posix_class(name.strip_prefix('^').unwrap_or(name))
                .ok_or(PatternError::Syntax("unknown class name in [:name:]"))?;
            return self.classes.of_ranges(ranges, ignore_case, name.starts_with('^'));
        }
        if self.eat("\\")
            && let Some(class) = self.escaped_class()?
        {
            return Ok(class);
        }
        self.rest = start;
        let first = self.bracket_character()?;
        let last =
            if !self.rest.starts_with("-]") && self.eat("-") { self.bracket_character()? } else { first };
        if last < first {
            return Err(PatternError::Syntax("invalid character class range"));
        }
        self.classes.of_ranges(&[(first, last)], ignore_case, false)
    }

    fn bracket_character(&mut self) -> Result<u32, PatternError> {
        match self.next().ok_or(PatternError::Syntax("missing closing ]"))? {
            '\\' => self.escaped_character(),
            literal => Ok(literal.into()),
        }
    }

    fn push_literal(&mut self, code: u32) -> Result<(), PatternError> {
        let class = self.classes.of_ranges(&[(code, code)], self.flags.ignore_case, false)?;
        self.push_class(class)
    }

    fn push_class(&mut self, class: ClassUnicode) -> Result<(), PatternError> {
        let size = class.ranges().len().div_ceil(ClassBuilder::RANGES_PER_ELEMENT).max(1);
        self.push(Hir::class(Class::Unicode(class)), size, 0)
    }

    fn push_look(&mut self, look: Look) -> Result<(), PatternError> {
        self.push(Hir::look(look), 1, 0)
    }

    fn push(&mut self, hir: Hir, size: usize, depth: usize) -> Result<(), PatternError> {
        self.current.sequence.push(Node::new(hir, size, depth)?);
        Ok(())
    }

    fn next(&mut self) -> Option<char> {
        self.take(1)?.chars().next()
    }

    /// Consume `count` characters, if there are that many.
    fn take(&mut self, count: usize) -> Option<&'a str> {
        let (at, last) = self.rest.char_indices().nth(count - 1)?;
        let (taken, rest) = self.rest.split_at(at + last.len_utf8());
        self.rest = rest;
        Some(taken)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Consume everything through the next `end`, and return what precedes that.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (before, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(before)
    }
}

impl Group {
    fn end_alternative(&mut self) -> Result<(), PatternError> {
        self.alternatives.push(Node::join(mem::take(&mut self.sequence), Hir::concat)?);
        Ok(())
    }

    fn finish(mut self) -> Result<Node, PatternError> {
        self.end_alternative()?;
        Node::join(self.alternatives, Hir::alternation)
    }
}

impl Node {
    fn new(hir: Hir, size: usize, depth: usize) -> Result<Self, PatternError> {
        if size > SIZE_MAX {
            Err(PatternError::TooLarge)
        } else if depth > DEPTH_MAX {
            Err(PatternError::TooDeep)
        } else {
            Ok(Self { hir, size, depth })
        }
    }

    fn join(mut parts: Vec<Self>, join: fn(Vec<Hir>) -> Hir) -> Result<Self, PatternError> {
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }
        let size = parts.iter().fold(1, |sum: usize, part| sum.saturating_add(part.size));
        let depth = parts.iter().map(|part| part.depth + 1).max().unwrap_or(0);
        Self::new(join(parts.into_iter().map(|part| part.hir).collect()), size, depth)
    }
}

/// Split `n}`, `n,}` or `n,m}` off the start of `text`.
fn split_counts(text: &str) -> Option<(u32, Option<u32>, &str)> {
    let (min, rest) = split_number(text)?;
    let (max, rest) = match rest.strip_prefix(',') {
        None => (Some(min), rest),
        Some(rest) if rest.starts_with('}') => (None, rest),
        Some(rest) => split_number(rest).map(|(max, rest)| (Some(max), rest))?,
    };
    Some((min, max, rest.strip_prefix('}')?))
}

/// Split a decimal number without leading zeros off the start of `text`.
fn split_number(text: &str) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let is_number = digits == "0" || !(digits.is_empty() || digits.starts_with('0'));
    is_number.then(|| (digits.parse().unwrap_or(u32::MAX), rest))
}
