//! "Did you mean" suggestions for mistyped names.

/// Returns the candidate with the smallest edit distance to `word`; the first one wins a tie.
///
/// Returns `None` if every distance exceeds half the word's length: a wrong hint is worse than
/// none.
#[must_use]
pub fn nearest(word: &str, candidates: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    // A client can send a key of any length, so compare only a prefix.
    let word: Vec<u8> = word.bytes().take(WORD_LEN_MAX).collect();
    let limit = (word.len() / 2).max(1);
    candidates
        .map(|candidate| (distance(&word, candidate.as_bytes()), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// Whether `word` differs from `name` by at most two edits, so that it is probably a misspelling.
#[must_use]
pub fn is_misspelling(word: &str, name: &str) -> bool {
    word.len().abs_diff(name.len()) <= 2 && distance(word.as_bytes(), name.as_bytes()) <= 2
}

/// No accepted key is longer.
const WORD_LEN_MAX: usize = 64;

/// Levenshtein distance: the number of single-byte insertions, deletions and substitutions.
fn distance(a: &[u8], b: &[u8]) -> usize {
    strsim::generic_levenshtein(&a.to_vec(), &b.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_counts_single_edits() {
        for (a, b, expected) in [
            ("", "", 0),
            ("a", "", 1),
            ("kitten", "sitting", 3),
            ("ab", "ba", 2),
        ] {
            assert_eq!(distance(a.as_bytes(), b.as_bytes()), expected, "{a} {b}");
        }
    }

    #[test]
    fn a_dissimilar_word_gets_no_hint() {
        let keys = ["retention.ms", "segment.bytes"];
        assert_eq!(
            nearest("retention.m", keys.into_iter()),
            Some("retention.ms")
        );
        assert_eq!(nearest("zzzzzzzz", keys.into_iter()), None);
        assert_eq!(nearest("", keys.into_iter()), None);
    }
}
