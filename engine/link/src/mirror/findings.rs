//! Collects sentences for the operator, each once, with the places to which it applies.

use std::collections::BTreeMap;

use super::source::shown;

/// The places that are named for one sentence.
const PLACES_SHOWN_MAX: usize = 5;
const LINES_MAX: usize = 50;

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// By sentence: the first places, and the number of all.
    places: BTreeMap<String, (Vec<String>, usize)>,
}

impl Findings {
    /// Adds that `sentence` applies to a topic, a partition or a group.
    pub(super) fn add(&mut self, place: &str, sentence: impl Into<String>) {
        let (first, count) = self.places.entry(sentence.into()).or_default();
        if first.len() < PLACES_SHOWN_MAX {
            first.push(shown(place));
        }
        *count += 1;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(super) fn into_lines(self) -> Vec<String> {
        let omitted = self.places.len().saturating_sub(LINES_MAX);
        let lines = self.places.into_iter().take(LINES_MAX);
        let lines = lines.map(|(sentence, (first, count))| match count - first.len() {
            0 => format!("{}: {sentence}", first.join(", ")),
            more => format!("{} and {more} more: {sentence}", first.join(", ")),
        });
        let rest = (omitted > 0).then(|| format!("{omitted} more lines are not shown"));
        lines.chain(rest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentence_is_shown_once_with_its_first_places() {
        let mut findings = Findings::default();
        (0..7).for_each(|index| findings.add(&format!("t-{index}"), "a"));
        findings.add("g", "b");
        assert_eq!(
            findings.into_lines(),
            ["t-0, t-1, t-2, t-3, t-4 and 2 more: a", "g: b"]
        );
    }
}
