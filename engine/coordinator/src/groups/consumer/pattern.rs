//! The regular expression of a subscription, compiled to a DFA.
//!
//! Matching runs inside a heartbeat, against every topic. A DFA takes one step per byte whatever the
//! expression, whereas an NFA can take milliseconds per name.

use regex_automata::Anchored;
use regex_automata::MatchKind;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::{start, syntax};

/// The limits of an expression: as text, as an NFA, during the subset construction, and as a DFA.
/// The third bounds the time that compiling takes. All admit an alternation of 4 KiB of names.
const TEXT_BYTES_MAX: usize = 4 << 10;
const NFA_BYTES_MAX: usize = 256 << 10;
const SUBSETS_BYTES_MAX: usize = 256 << 10;
const DFA_BYTES_MAX: usize = 2 << 20;

/// A regular expression in the syntax of RE2 that matches whole names.
#[derive(Debug)]
pub(super) struct Pattern(Box<dense::DFA<Vec<u32>>>);

impl Pattern {
    /// Returns `None` if `text` is malformed or too complex.
    pub(super) fn compile(text: &str) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let nfa = thompson::Config::new().nfa_size_limit(Some(NFA_BYTES_MAX));
        let dfa = dense::Config::new()
            .start_kind(StartKind::Anchored)
            // Otherwise `a|ab` would end at the first alternative.
            .match_kind(MatchKind::All)
            .accelerate(false)
            .determinize_size_limit(Some(SUBSETS_BYTES_MAX))
            .dfa_size_limit(Some(DFA_BYTES_MAX));
        let dfa = dense::Builder::new()
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .thompson(nfa.utf8(false))
            .configure(dfa)
            .build(&translate(text));
        Some(Self(Box::new(dfa.ok()?)))
    }

    pub(super) fn is_match(&self, name: &str) -> bool {
        let dfa = &*self.0;
        let start = dfa.start_state(&start::Config::new().anchored(Anchored::Yes));
        let start = start.expect("the DFA has an anchored start state");
        let end = (name.bytes()).fold(start, |state, byte| dfa.next_state(state, byte));
        dfa.is_match_state(dfa.next_eoi_state(end))
    }

    /// Returns the size in memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.memory_usage()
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

    #[test]
    fn only_whole_names_match() {
        let cases = [
            ("a|ab", "ab", "abc"),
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
        let names: Vec<String> = (1..=155).map(name).collect();
        let pattern = Pattern::compile(&names.join("|")).unwrap();
        assert!(names.iter().all(|name| pattern.is_match(name)));
        let words =
            ".*(orders|payments|invoices|refunds|customers|shipments).*-(eu|us)-v[0-9]{1,3}";
        assert!(Pattern::compile(words).unwrap().is_match("a.refunds-eu-v2"));
    }

    #[test]
    fn expressions_that_are_expensive_to_compile_are_rejected() {
        let nested = "(".repeat(1_000) + &")".repeat(1_000);
        for text in ["(?:.?){1000}x", ".*a.{30}", "((a{999}){999}){999}", &nested] {
            assert!(Pattern::compile(text).is_none(), "{text}");
        }
    }
}
