//! Matches whole texts against a pattern, in slices of bounded work.

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};
use regex_syntax::hir::{Hir, Look};

use super::PatternError;
use super::classes::Alphabet;
use super::syntax::parse;

/// Memory for the NFA that matches texts beyond ASCII. The size of the pattern bounds the other one.
const UNICODE_NFA_BYTES_MAX: usize = 16 << 20;

/// A pattern that has to match a whole text, like RE2/J's `matches`.
///
/// It runs a lazy DFA one byte at a time, so it takes time linear in the text and can pause anywhere. All of its work is
/// done in [`Matcher::advance`], which belongs on a compute thread.
pub(crate) struct Matcher {
    pattern: String,
    /// Compiled on first use: for ASCII texts, and for all others.
    automata: [Option<Automaton>; 2],
    paused: Option<Progress>,
}

struct Automaton {
    dfa: DFA,
    cache: Cache,
}

#[derive(Clone, Copy)]
struct Progress {
    position: usize,
    state: LazyStateID,
}

impl Matcher {
    /// The budget for one job on a compute thread, which produce requests share. A unit is one byte of text, or one NFA
    /// state that may be visited to build a DFA state.
    pub(crate) const SLICE: usize = 1 << 21;

    pub(crate) fn new(pattern: &str) -> Self {
        Self { pattern: pattern.to_owned(), automata: [None, None], paused: None }
    }

    /// Match `text` and deduct the work from `budget`. Returns `None` if the budget ran out first: the next call must pass
    /// the same text, and continues there.
    pub(crate) fn advance(&mut self, text: &str, budget: &mut usize) -> Result<Option<bool>, PatternError> {
        let alphabet = if text.is_ascii() { Alphabet::Ascii } else { Alphabet::Unicode };
        let automaton = match &mut self.automata[alphabet as usize] {
            Some(automaton) => automaton,
            empty => empty.insert(Automaton::compile(&self.pattern, alphabet)?),
        };
        let Automaton { dfa, cache } = automaton;
        let Progress { mut position, mut state } = match self.paused.take() {
            Some(progress) => progress,
            None => {
                let anchored = start::Config::new().anchored(Anchored::Yes);
                Progress { position: 0, state: dfa.start_state(cache, &anchored).map_err(too_large)? }
            }
        };
        let miss_cost = dfa.get_nfa().states().len();
        while !state.is_dead() {
            if *budget == 0 {
                self.paused = Some(Progress { position, state });
                return Ok(None);
            }
            let Some(&byte) = text.as_bytes().get(position) else {
                *budget = budget.saturating_sub(miss_cost);
                return Ok(Some(dfa.next_eoi_state(cache, state).map_err(too_large)?.is_match()));
            };
            // The pattern ends with the end of the text, so no state before that is tagged as a match.
            let cached = dfa.next_state_untagged(cache, state, byte);
            let (next, cost) = if cached.is_unknown() {
                (dfa.next_state(cache, state, byte).map_err(too_large)?, miss_cost)
            } else {
                (cached, 1)
            };
            (position, state, *budget) = (position + 1, next, budget.saturating_sub(cost));
        }
        Ok(Some(false))
    }
}

impl Automaton {
    fn compile(pattern: &str, alphabet: Alphabet) -> Result<Self, PatternError> {
        let whole = Hir::concat(vec![parse(pattern, alphabet)?, Hir::look(Look::End)]);
        let nfa_config = thompson::Config::new()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit((alphabet == Alphabet::Unicode).then_some(UNICODE_NFA_BYTES_MAX));
        let nfa =
            thompson::Compiler::new().configure(nfa_config).build_from_hir(&whole).map_err(too_large)?;
        // The cache takes 2 MiB, or what a few states of a large NFA need. It is cleared when it is full.
        let dfa_config = DFA::config().match_kind(MatchKind::All).skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(dfa_config).build_from_nfa(nfa).map_err(too_large)?;
        Ok(Self { cache: dfa.create_cache(), dfa })
    }
}

/// With the settings above, `regex-automata` fails only on its size limits.
fn too_large<E>(_: E) -> PatternError {
    PatternError::TooLarge
}
