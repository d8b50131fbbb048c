//! A client's regular expression: a KIP-848 subscription, or the filter of ListTransactions.
//!
//! An expression is matched against many names at once. A lazy DFA builds only the states that those
//! names reach, and then takes one lookup per byte. Unlike that of `regex-automata`, this one counts
//! its work, so that a [`Budget`] can bound the time.

use std::collections::BTreeMap;
use std::rc::Rc;

use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_automata::util::primitives::StateID;
use regex_automata::util::syntax;

/// The longest string of the Kafka protocol.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
/// An NFA may grow with its text. The fixed part is for counted repetitions.
const NFA_BYTES_PER_BYTE: usize = 64;
const NFA_BYTES: usize = 256 << 10;
/// The memory of a lazy DFA. Beyond it, further states are computed whenever they are reached.
const DFA_BYTES_MAX: usize = 1 << 20;

/// A regular expression in the syntax of RE2 that matches whole names.
#[derive(Clone, Debug)]
pub struct Pattern {
    nfa: NFA,
    is_ascii: bool,
}

/// How many more NFA states a request may visit.
#[derive(Debug)]
pub struct Budget(usize);

/// Matching has used up its [`Budget`]. The client must simplify the expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooComplex;

impl Budget {
    /// For names of `len` bytes in total. Whatever the names, it suffices for an expression that is
    /// in at most 64 states at once. The fixed part is for building the DFA of a larger one.
    #[must_use]
    pub fn for_names(len: usize) -> Self {
        Self((8 << 20) + 64 * len)
    }
}

impl Pattern {
    /// Returns `None` if `text` is malformed or too large.
    #[must_use]
    pub fn compile(text: &str) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let config = thompson::Config::new()
            .nfa_size_limit(Some(NFA_BYTES + NFA_BYTES_PER_BYTE * text.len()))
            .which_captures(WhichCaptures::None)
            .utf8(false);
        let nfa = NFA::compiler()
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .configure(config)
            .build(&translate(text))
            .ok()?;
        // `(?u)\b` compiles, but evaluating it panics without Unicode tables. RE2 has no flag `u`.
        if nfa.look_set_any().contains_word_unicode() {
            return None;
        }
        Some(Self {
            nfa,
            is_ascii: text.is_ascii(),
        })
    }

    /// Starts matching a series of names.
    pub fn matcher<'a>(&'a self, budget: &'a mut Budget) -> Matcher<'a> {
        let mut matcher = Matcher {
            pattern: self,
            budget,
            states: Vec::new(),
            numbers: BTreeMap::new(),
            bytes: 0,
            visited_at: vec![usize::MAX; self.nfa.states().len()],
        };
        matcher.number_of(&Subset {
            previous: None,
            states: vec![self.nfa.start_anchored()],
        });
        matcher
    }

    /// Returns the size in memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.nfa.memory_usage()
    }
}

/// The lazy DFA of a [`Pattern`].
pub struct Matcher<'a> {
    pattern: &'a Pattern,
    budget: &'a mut Budget,
    /// Each with its known transitions by byte class. The first is the start state.
    states: Vec<(Rc<Subset>, Vec<Option<u16>>)>,
    numbers: BTreeMap<Rc<Subset>, u16>,
    bytes: usize,
    /// For each NFA state, the budget at the start of the last step that has visited it.
    visited_at: Vec<usize>,
}

/// A state of the DFA.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Subset {
    /// A byte that assertions such as `\b` treat like the last one; `None` at the start.
    previous: Option<u8>,
    /// The NFA states before their epsilon transitions, which can depend on the next byte.
    states: Vec<StateID>,
}

impl Matcher<'_> {
    /// Whether the whole `name` matches.
    ///
    /// # Errors
    /// [`TooComplex`].
    pub fn is_match(&mut self, name: &str) -> Result<bool, TooComplex> {
        let Pattern { nfa, is_ascii } = self.pattern;
        let classes = nfa.byte_classes();
        // Without UTF-8 continuation bytes, `.` matches a whole character.
        let bytes = name.bytes().filter(|it| !is_ascii || it & 0xc0 != 0x80);
        let mut input = bytes.map(Some).chain([None]);
        let mut at = 0;
        while let Some(byte) = input.next() {
            let class = byte.map_or(classes.eoi().as_usize(), |it| classes.get(it).into());
            if let Some(next) = self.states[at].1[class] {
                at = next.into();
                continue;
            }
            let subset = self.step(Subset::clone(&self.states[at].0), byte)?;
            let Some(next) = self.number_of(&subset) else {
                let end = input.try_fold(subset, |from, byte| self.step(from, byte))?;
                return Ok(!end.states.is_empty());
            };
            self.states[at].1[class] = Some(next);
            at = next.into();
        }
        Ok(!self.states[at].0.states.is_empty())
    }

    /// Finds or adds the DFA state for `subset`; `None` if the DFA is full.
    fn number_of(&mut self, subset: &Subset) -> Option<u16> {
        if self.bytes > DFA_BYTES_MAX {
            return None;
        }
        let mut subset = subset.clone();
        subset.states.sort_unstable();
        subset.states.dedup();
        if let Some(number) = self.numbers.get(&subset) {
            return Some(*number);
        }
        let number = u16::try_from(self.states.len()).ok()?;
        let transitions = vec![None; self.pattern.nfa.byte_classes().alphabet_len()];
        self.bytes += 128 + 4 * (subset.states.capacity() + transitions.len());
        let subset = Rc::new(subset);
        self.numbers.insert(Rc::clone(&subset), number);
        self.states.push((subset, transitions));
        Some(number)
    }

    /// Runs the NFA for one byte. At the end of a name, which is `None`, only a match state remains.
    fn step(&mut self, from: Subset, byte: Option<u8>) -> Result<Subset, TooComplex> {
        let nfa = &self.pattern.nfa;
        let started_at = self.budget.0;
        let mut stack = from.states;
        let mut states = Vec::with_capacity(stack.len());
        let around = [from.previous.unwrap_or(0), byte.unwrap_or(0)];
        let position = usize::from(from.previous.is_some());
        let around = &around[1 - position..2 - usize::from(byte.is_none())];
        while let Some(id) = stack.pop() {
            self.budget.0 = self.budget.0.checked_sub(1).ok_or(TooComplex)?;
            if std::mem::replace(&mut self.visited_at[id.as_usize()], started_at) == started_at {
                continue;
            }
            match (nfa.state(id), byte) {
                (State::ByteRange { trans }, Some(it)) if trans.matches_byte(it) => {
                    states.push(trans.next)
                }
                (State::Sparse(ranges), Some(it)) => states.extend(ranges.matches_byte(it)),
                (State::Dense(table), Some(it)) => states.extend(table.matches_byte(it)),
                (State::Union { alternates }, _) => stack.extend(alternates),
                (State::BinaryUnion { alt1, alt2 }, _) => stack.extend([alt1, alt2]),
                (State::Look { look, next }, _)
                    if nfa.look_matcher().matches(*look, around, position) =>
                {
                    stack.push(*next)
                }
                (State::Match { .. }, None) => states.push(id),
                _ => {}
            }
        }
        let previous = byte.map(|it| match it {
            b'\n' | b'\r' => it,
            b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => b'a',
            _ => b'-',
        });
        Ok(Subset { previous, states })
    }
}

/// The Unicode classes of letters and numbers, each with its ASCII part. Topic names are ASCII.
const UNICODE_CLASSES: [(&str, &str); 8] = [
    ("L", "alpha"),
    ("{L}", "alpha"),
    ("{Latin}", "alpha"),
    ("{Ll}", "lower"),
    ("{Lu}", "upper"),
    ("N", "digit"),
    ("{N}", "digit"),
    ("{Nd}", "digit"),
];

/// Rewrites what RE2 accepts and the parser does not: `\Q...\E`, which Java's `Pattern.quote`
/// produces, Unicode classes, and a literal `-` after a class, as in `[\w-.]`.
fn translate(text: &str) -> String {
    let (mut escaped, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('\\') {
        escaped.push_str(before);
        if let Some(after) = after.strip_prefix('Q') {
            let literal;
            (literal, rest) = after.split_once(r"\E").unwrap_or((after, ""));
            for byte in literal.bytes() {
                escaped.push_str(&format!(r"\x{byte:02x}"));
            }
        } else if let Some(after_p) = after.strip_prefix(['p', 'P'])
            && let Some((name, class)) = UNICODE_CLASSES.iter().find(|it| after_p.starts_with(it.0))
        {
            let negation = if after.starts_with('P') { "^" } else { "" };
            escaped.push_str(&format!("[[:{negation}{class}:]]"));
            rest = &after_p[name.len()..];
        } else {
            let mut chars = after.chars();
            escaped.push('\\');
            escaped.extend(chars.next());
            rest = chars.as_str();
        }
        if rest.starts_with('-') && after.starts_with(|it| "dDpPsSwW".contains(it)) {
            escaped.push('\\');
        }
    }
    escaped + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Pattern {
        fn is_match(&self, name: &str) -> bool {
            self.matcher(&mut Budget::for_names(0))
                .is_match(name)
                .unwrap()
        }
    }

    /// Names of 64 characters, which are `0` or `1` at random.
    fn random_names(count: u64) -> impl Iterator<Item = String> {
        (1..=count).map(|it| format!("{:064b}", it.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    #[test]
    fn only_whole_names_match() {
        let cases = [
            ("a|ab", "ab", "abc"),
            (
                ".*-[0-9a-f-]{36}",
                "a-0f8fad5b-d9cb-469f-a165-70867728950e",
                "a-0f8fad5b",
            ),
            (r".*\beu\b.*", "a-eu", "a_eu"),
            ("a.b", "aéb", "aééb"),
            ("é.*", "éa", "èa"),
            ("a.*?", "abc", "ba"),
            (r"(^orders\..*)|(^b$)", "orders.eu", "orders-eu"),
            (r"(?i)[\w.-]+\d", "A_b.1", "a"),
            (r"\Qa.b\E.", "a.bc", "axbc"),
            (r"x\Q.*", "x.*", "xy"),
            (r"a\\?Q", "aQ", "a"),
            (r"[\w-.]+\d-x", "a-b.1-x", "a/1-x"),
            (r"\p{Lu}[\pL-_]+\PN", "Ab-_c", "Ab-_1"),
        ];
        for (text, matched, other) in cases {
            let pattern = Pattern::compile(text).expect(text);
            assert!(pattern.is_match(matched), "{text}");
            assert!(!pattern.is_match(other), "{text}");
        }
    }

    #[test]
    fn long_lists_of_names_are_accepted() {
        let name = |n: u64| format!("{:016x}.Eu-w_{n}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let names: Vec<String> = (1..=1_200).map(name).collect();
        let pattern = Pattern::compile(&names.join("|")).unwrap();
        assert!(names.iter().all(|name| pattern.is_match(name)));
        let words =
            ".*(orders|payments|invoices|refunds|customers|shipments).*-(eu|us)-v[0-9]{1,3}";
        assert!(Pattern::compile(words).unwrap().is_match("a.refunds-eu-v2"));
    }

    #[test]
    fn names_match_correctly_after_the_dfa_is_full() {
        let pattern = Pattern::compile(".*1.{30}").unwrap();
        let mut budget = Budget(64 * 64 * 500);
        let mut matcher = pattern.matcher(&mut budget);
        for name in random_names(500) {
            assert_eq!(matcher.is_match(&name), Ok(&name[33..34] == "1"), "{name}");
        }
        assert!((DFA_BYTES_MAX..DFA_BYTES_MAX + 1_000).contains(&matcher.bytes));
    }

    #[test]
    fn only_an_expression_with_many_large_states_exceeds_the_budget() {
        for (text, is_served) in [("(?:.?){1000}x", true), ("(?:.?){1000}x|.*1.{30}", false)] {
            let pattern = Pattern::compile(text).unwrap();
            let mut budget = Budget::for_names(64 * 1_000);
            let mut matcher = pattern.matcher(&mut budget);
            assert_eq!(
                random_names(1_000).all(|it| matcher.is_match(&it).is_ok()),
                is_served
            );
        }
    }

    #[test]
    fn unicode_word_boundaries_are_rejected() {
        for text in [r"(?u)\b", r"a(?u:\B)", r"(?u)\<", r"(?u)\b{end-half}"] {
            assert!(Pattern::compile(text).is_none(), "{text}");
        }
    }

    #[test]
    fn expressions_that_are_expensive_to_compile_are_rejected() {
        let nested = "(".repeat(1_000) + &")".repeat(1_000);
        for text in ["((a{999}){999}){999}", &nested] {
            assert!(Pattern::compile(text).is_none(), "{text}");
        }
    }
}
