//! Proves that patterns are accepted, refused and matched as by RE2/J 1.8, and that large ones take bounded work.

use super::classes::{CATEGORIES, SCRIPTS};
use super::{DEPTH_MAX, Matcher, PatternError, check_pattern, whole_pattern};

/// The result, and how many slices it took.
fn run(matcher: &mut Matcher, text: &str, slice: usize) -> (bool, usize) {
    (1..)
        .find_map(|slices| Some((matcher.advance(text, &mut { slice }).unwrap()?, slices)))
        .expect("the range is endless")
}

fn matches(pattern: &str, text: &str) -> bool {
    run(&mut Matcher::new(pattern), text, Matcher::SLICE).0
}

/// A pattern, a text that it matches, and one that it does not.
const ACCEPTED: &[(&str, &str, &str)] = &[
    ("", "", "a"),
    ("a|ab", "ab", "abc"),
    ("(^a.*)|(^b$)", "b", "ba"),
    ("[a-zA-Z0-9._-]{1,249}", "My.topic_1-x", "a/b"),
    (r"\Qa.b[\E.*", "a.b[c", "axb[c"),
    (r"\Qab\E+", "abb", "abab"),
    (r"x\Q(", "x(", "x"),
    (r"[\w-.]+", "a-b.c", "a,b"),
    (r"[a-c-e]", "-", "d"),
    (r"\p{L}+", "Grüße", "a1"),
    (r"\pL\PL\p{^L}\P{^L}", "a12b", "a1bb"),
    (r"\p{Greek}[\p{Lu}\d]", "αÄ", "aA"),
    (r"[^\P{Nd}]", "٣", "x"),
    (r"\w\d\s", "_1\t", "é1 "),
    (r"\s", "\x0c", "\x0b"),
    ("[[:alpha:][:^print:]]+", "a\x01", "1"),
    ("[[:a]+", "[:a", "b"),
    ("[]a]+", "]a", "b"),
    ("[^]a]", "\n", "]"),
    ("[a&&b]+", "a&b", "c"),
    ("[a[b]]", "[]", "b"),
    ("[+--]", ",", "."),
    ("a{,2}b{x}c{01}", "a{,2}b{x}c{01}", "ab{x}c"),
    ("a{2}b{1,}?c{0}", "aabb", "aabc"),
    (r"\101\0\x41\x{1F600}\-\<\é", "A\0A😀-<é", "A"),
    (r"\a\f\n\r\t\v", "\x07\x0c\n\r\t\x0b", "afnrtv"),
    (r"[\x{D800}-\x{E000}]|\x{D800}", "\u{e000}", "a"),
    ("(?i)a(?-i)b", "Ab", "AB"),
    ("(a(?i)b|c)d", "Cd", "CD"),
    ("(?i:[^k])", "x", "K"),
    (r"(?i)\x{212A}", "k", "x"),
    (r"(?i)\p{Lu}é", "aÉ", "1é"),
    ("(?U)(?P<one>a+)(?<two>b)(?)", "aab", "b"),
    (".", "é", "\n"),
    ("(?s).", "\n", "ab"),
    ("(?m)a$\n^b", "a\nb", "ab"),
    ("a$\n?", "a", "a\n"),
    (r"\Aa\b.\B.\z", "a--", "a-b"),
    ("^*a(|b)*(?i)*", "abb", "b"),
];

const REFUSED: &[&str] = &[
    "(",
    ")",
    "a)|(b",
    "[",
    "[]",
    "[^]",
    "[a-",
    "[b-a]",
    r"[a-\d]",
    r"[\b]",
    r"[\Qa\E]",
    "[[:foo:]]",
    "*",
    "(*)",
    "a|+",
    "a**",
    "a++",
    "a{2}{3}",
    "a*??",
    "{*",
    "{1}",
    "a{1001}",
    "a{2,1}",
    "a{99999999999}",
    "\\",
    r"\1",
    r"\8",
    r"\C",
    r"\E",
    r"\Z",
    r"\h",
    r"\e",
    r"\u0041",
    r"\x4",
    r"\x+4",
    r"\x{}",
    r"\x{110000}",
    r"\p",
    r"\p{L",
    r"\p{Alpha}",
    r"\p{latin}",
    r"\p{Letter}",
    "(?=a)",
    "(?!a)",
    "(?<=a)",
    "(?<!a)b>",
    "(?>a)",
    "(?#a)",
    "(?x)a",
    "(?u)a",
    "(?-)",
    "(?i-:a)",
    "(?-i-s)",
    "(?i",
    "(?P<>a)",
    "(?P<a-b>a)",
    "(?P<n>a)(?P<n>b)",
    "(?P=n)",
];

#[test]
fn patterns_match_what_they_match_in_re2j_wherever_matching_pauses() {
    for (pattern, matching, other) in ACCEPTED {
        assert_eq!(check_pattern(pattern), Ok(()), "{pattern}");
        for slice in [1, Matcher::SLICE] {
            let mut matcher = Matcher::new(pattern);
            let results = [matching, other, matching].map(|text| run(&mut matcher, text, slice).0);
            assert_eq!(results, [true, false, true], "{pattern}");
        }
    }
    for name in CATEGORIES.split_whitespace().chain(SCRIPTS.split_whitespace()) {
        assert!(matches(&format!(r"\p{{{name}}}|\P{{{name}}}"), "a"), "{name}");
    }
}

#[test]
fn what_re2j_refuses_is_refused() {
    for pattern in REFUSED {
        assert!(matches!(check_pattern(pattern), Err(PatternError::Syntax(_))), "{pattern}");
    }
}

#[test]
fn a_list_of_names_may_be_as_long_as_the_protocol_allows() {
    for (count, length) in [(504, 64), (131, 249), (3_276, 9)] {
        let name = |number: usize| format!("{number:x<length$}");
        let pattern = (0..count).map(name).collect::<Vec<_>>().join("|");
        assert!((32_700..=32_767).contains(&pattern.len()));
        let mut matcher = Matcher::new(&pattern);
        let results = [0, count - 1, count].map(|number| run(&mut matcher, &name(number), Matcher::SLICE).0);
        assert_eq!(results, [true, true, false]);
    }
    assert_eq!(check_pattern(&r"\pL".repeat(10_000)), Ok(()));
    assert!(matches(r"\p{L}{1,249}", "größe"));
}

#[test]
fn size_and_depth_are_limited() {
    for large in ["(a{1000}){1000}", "((((){1000}){1000}){1000}){1000}", &"a{1000}".repeat(132)] {
        assert_eq!(check_pattern(large), Err(PatternError::TooLarge), "{large}");
    }
    let nested = |levels: usize| format!("{}a{}", "(a".repeat(levels), ")".repeat(levels));
    assert!(matches(&nested(DEPTH_MAX), &"a".repeat(DEPTH_MAX + 1)));
    assert!(matches(&format!("a{}", "+(?i)".repeat(DEPTH_MAX)), "aa"));
    for deep in [nested(DEPTH_MAX + 1), nested(10_000), format!("a{}", "*(?i)".repeat(6_000))] {
        assert_eq!(check_pattern(&deep), Err(PatternError::TooDeep));
    }
    // Small for topic names, and too large for other texts.
    let mut matcher = Matcher::new(r"(\p{L}{1000}){2}");
    assert_eq!(matcher.advance("a", &mut { Matcher::SLICE }), Ok(Some(false)));
    assert_eq!(matcher.advance("é", &mut { Matcher::SLICE }), Err(PatternError::TooLarge));
}

#[test]
fn a_pattern_with_exponentially_many_states_takes_linear_work_in_slices() {
    let mut rng = fastrand::Rng::with_seed(1);
    let text: String = (0..2_000).map(|_| if rng.bool() { 'a' } else { 'b' }).collect();
    let (is_match, slices) = run(&mut Matcher::new("[ab]*a[ab]{99}"), &text, 10_000);
    assert_eq!(is_match, text.as_bytes()[1_900] == b'a');
    assert!((10..100).contains(&slices), "{slices}");
}

#[test]
fn small_patterns_of_regex_lite_fit_and_large_ones_do_not() {
    let pattern = whole_pattern(r"(?i)\w{8}-\w+-A.").unwrap();
    assert!(pattern.is_match("12345678-x-aé") && !pattern.is_match("12345678-x-abc"));
    for refused in [&r"\w".repeat(8000), "(a{1000}){1000}", "a)|(b"] {
        assert!(whole_pattern(refused).is_none());
    }
}

#[test]
fn a_random_pattern_is_either_refused_or_can_be_matched() {
    let pieces: Vec<&str> =
        r"a é - . ^ $ | * + ? ( ) [ ] { } \ : > (? (?i) (?P< [^ [: :] \Q \E \p \pL \x \1 \b {2} {0,}"
            .split(' ')
            .collect();
    let (mut rng, mut accepted) = (fastrand::Rng::with_seed(1), 0);
    for _ in 0..3_000 {
        let pattern: String = (0..rng.usize(1..8)).map(|_| pieces[rng.usize(..pieces.len())]).collect();
        let result = Matcher::new(&pattern).advance("aa-", &mut { Matcher::SLICE });
        assert_eq!(
            result.map(|is_match| is_match.is_some()),
            check_pattern(&pattern).map(|()| true),
            "{pattern}"
        );
        accepted += usize::from(result.is_ok());
    }
    assert!((500..2_500).contains(&accepted), "{accepted}");
}
