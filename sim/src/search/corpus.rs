//! The plans that a search keeps, and the choice of the next one to vary. Nothing here runs a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use serde::{Deserialize, Serialize};

use super::candidate::{Candidate, Occurrence};
use crate::plan::pick;

/// Two marks form a pair if the second follows the first within this time, on any broker.
const PAIR_WINDOW: Duration = Duration::from_millis(100);

/// What a run has reached, and its cost.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Coverage {
    /// The marks of the engine and of the clients, and the kinds of faults.
    pub events: BTreeSet<String>,
    /// When the safety phase began.
    pub clients_started: Duration,
    /// The engine's marks in the trace from then on, in order of time.
    pub traced: Vec<(Duration, String)>,
    pub cpu: Duration,
}

/// The cheapest plan for each mark and each pair of marks. Their number bounds its size.
#[derive(Default)]
pub struct Corpus {
    marks: BTreeMap<String, Entry>,
    /// By the second mark, and then by the first.
    pairs: BTreeMap<(String, String), Entry>,
}

struct Entry {
    /// The runs that have reached the mark or pair, plus the variations that were aimed at it.
    run_count: u64,
    cheapest: Arc<KeptRun>,
    /// When that run first reached it, if the trace tells.
    at: Option<Duration>,
}

struct KeptRun {
    candidate: Candidate,
    clients_started: Duration,
    cpu: Duration,
}

impl Corpus {
    /// Adds a run that has passed.
    pub fn add(&mut self, candidate: Candidate, coverage: &Coverage) {
        let run = Arc::new(KeptRun {
            candidate,
            clients_started: coverage.clients_started,
            cpu: coverage.cpu,
        });
        let mut latest: BTreeMap<&String, Duration> = BTreeMap::new();
        let mut marks = BTreeMap::new();
        let mut pairs = BTreeMap::new();
        for (at, mark) in &coverage.traced {
            latest.retain(|_, earlier| *at <= *earlier + PAIR_WINDOW);
            for earlier in latest.keys() {
                pairs.entry((mark, *earlier)).or_insert(*at);
            }
            marks.entry(mark).or_insert(*at);
            latest.insert(mark, *at);
        }
        for event in &coverage.events {
            count(
                &mut self.marks,
                event.clone(),
                &run,
                marks.get(event).copied(),
            );
        }
        for ((second, first), at) in pairs {
            count(
                &mut self.pairs,
                (second.clone(), first.clone()),
                &run,
                Some(at),
            );
        }
    }

    /// Varies the plan of a rare mark or pair. Returns `None` if no plan is kept.
    pub fn vary(&mut self, rng: &mut SimRng) -> Option<Candidate> {
        let other = Arc::clone(&choose(&mut self.marks, rng)?.1.cheapest);
        // Pairs are far more numerous, and would crowd out the marks in a common draw.
        let (mark, entry) = if self.pairs.is_empty() || chance(rng, 500) {
            choose(&mut self.marks, rng)?
        } else {
            choose(&mut self.pairs, rng).map(|((second, _), entry)| (second, entry))?
        };
        entry.run_count += 1;
        let rare = entry.at.map(|at| Occurrence {
            mark,
            at,
            clients_started: entry.cheapest.clients_started,
        });
        Some(entry.cheapest.candidate.vary(rare, &other.candidate, rng))
    }

    pub fn pair_count(&self) -> usize {
        self.pairs.len()
    }
}

fn count<K: Ord>(
    entries: &mut BTreeMap<K, Entry>,
    key: K,
    run: &Arc<KeptRun>,
    at: Option<Duration>,
) {
    let entry = entries.entry(key).or_insert_with(|| Entry {
        run_count: 0,
        cheapest: Arc::clone(run),
        at,
    });
    entry.run_count += 1;
    if run.cpu < entry.cheapest.cpu {
        entry.cheapest = Arc::clone(run);
        entry.at = at;
    }
}

/// Draws an entry with a weight of 1 / (runs² × CPU time).
fn choose<'a, K>(
    entries: &'a mut BTreeMap<K, Entry>,
    rng: &mut SimRng,
) -> Option<(&'a K, &'a mut Entry)> {
    let weight = |entry: &Entry| {
        let cpu_ms = (entry.cheapest.cpu.as_millis() as u64).max(1);
        (1_u64 << 44).div_ceil(entry.run_count.pow(2) * cpu_ms)
    };
    let total: u64 = entries.values().map(weight).sum();
    let drawn = pick(rng, 0, total.checked_sub(1)?);
    let mut sum = 0;
    entries.iter_mut().find(|(_, entry)| {
        sum += weight(entry);
        sum > drawn
    })
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::stream;

    use super::*;

    /// Each run has its CPU time and its marks, in milliseconds. Its index is its seed.
    fn corpus_of(runs: &[(u64, &[(u64, &str)])]) -> Corpus {
        let mut corpus = Corpus::default();
        for (seed, (cpu_ms, marks)) in (0..).zip(runs) {
            let traced = marks
                .iter()
                .map(|it| (Duration::from_millis(it.0), it.1.to_owned()));
            let coverage = Coverage {
                events: marks.iter().map(|it| it.1.to_owned()).collect(),
                clients_started: Duration::ZERO,
                traced: traced.collect(),
                cpu: Duration::from_millis(*cpu_ms),
            };
            corpus.add(Candidate::of_seed(seed), &coverage);
        }
        corpus
    }

    fn permille_of(mark: &str, mut corpus: Corpus) -> usize {
        let rng = &mut stream(1, "test");
        (0..1_000)
            .filter(|_| choose(&mut corpus.marks, rng).is_some_and(|it| it.0 == mark))
            .count()
    }

    #[test]
    fn a_mark_keeps_its_cheapest_plan_and_the_time_in_that_run() {
        let corpus = corpus_of(&[(50, &[(1, "a")]), (20, &[(2, "a")]), (30, &[(3, "a")])]);
        assert_eq!(corpus.marks["a"].cheapest.candidate.plan.seed, 1);
        assert_eq!(corpus.marks["a"].at, Some(Duration::from_millis(2)));
    }

    #[test]
    fn a_costly_plan_is_kept_for_a_new_pair_of_known_marks() {
        let corpus = corpus_of(&[(10, &[(0, "a"), (500, "b")]), (90, &[(0, "a"), (50, "b")])]);
        let seeds = corpus
            .pairs
            .values()
            .map(|it| it.cheapest.candidate.plan.seed);
        assert_eq!(Vec::from_iter(seeds), [1]);
    }

    #[test]
    fn a_rare_mark_is_favoured() {
        let corpus = corpus_of(&[(10, &[(0, "a")]), (10, &[(0, "a")]), (10, &[(0, "b")])]);
        assert!((750..850).contains(&permille_of("b", corpus)));
    }

    #[test]
    fn a_cheap_plan_is_favoured() {
        let corpus = corpus_of(&[(10, &[(0, "a")]), (40, &[(0, "b")])]);
        assert!((750..850).contains(&permille_of("a", corpus)));
    }

    #[test]
    fn a_mark_loses_weight_even_if_no_variation_reaches_it() {
        let mut corpus = corpus_of(&[(10, &[(0, "a")])]);
        corpus.vary(&mut stream(1, "test"));
        assert_eq!(corpus.marks["a"].run_count, 2);
    }
}
