//! Chooses among new seeds before running any, as in pairwise testing: drawing a plan is almost free.

use std::collections::{BTreeMap, BTreeSet};

use crate::keys::Value;
use crate::plan::Plan;
use crate::scenario::Document;

/// The virtual time of a run's startup and final checks, in ms of a safety phase of equal cost.
const FIXED_MS: u64 = 8_000;

/// The cost of the brokers' own tasks, as a number of clients.
const FIXED_CLIENTS: u64 = 10;

/// How many chosen plans had each pair of options. An option is a key of the scenario file with a
/// value that is not a number, such as a kind of client or of fault.
#[derive(Default)]
pub struct PairCounts {
    ids: BTreeMap<String, usize>,
    /// By the higher id, and then by the lower.
    counts: Vec<Vec<u64>>,
}

impl PairCounts {
    /// Returns the seed whose plan has the most rare pairs for its estimated cost, and counts its pairs.
    ///
    /// # Panics
    /// If there is no seed.
    pub fn choose(&mut self, seeds: impl Iterator<Item = u64>) -> u64 {
        let scored = seeds.map(|seed| {
            let plan = Plan::draw(seed);
            let document = Document::of(&plan);
            let options = self.options(&document);
            let rarity =
                |(high, low): (usize, usize)| (1 << 36) / (1 + self.counts[high][low]).pow(2);
            let cost = (plan.safety.as_millis() as u64 + FIXED_MS)
                * (document.clients().len() as u64 + FIXED_CLIENTS);
            (
                pairs(&options).map(rarity).sum::<u64>() / cost,
                seed,
                options,
            )
        });
        let (_, seed, options) = scored.max().expect("there is a seed");
        pairs(&options).for_each(|(high, low)| self.counts[high][low] += 1);
        seed
    }

    fn options(&mut self, document: &Document) -> BTreeSet<usize> {
        let mut options = BTreeSet::new();
        for (key, value) in document.entries() {
            if let Value::Toml(text) = value
                && !text.contains(|c: char| c.is_ascii_digit() || c == ',')
            {
                let id = self
                    .ids
                    .entry(format!("{} {text}", key.name))
                    .or_insert_with(|| {
                        self.counts.push(vec![0; self.counts.len()]);
                        self.counts.len() - 1
                    });
                options.insert(*id);
            }
        }
        options
    }
}

fn pairs(options: &BTreeSet<usize>) -> impl Iterator<Item = (usize, usize)> {
    options
        .iter()
        .flat_map(|&high| options.range(..high).map(move |&low| (high, low)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::CLUSTER_SEEDS;

    #[test]
    fn a_plan_that_has_run_gives_way_to_another() {
        let mut counts = PairCounts::default();
        let mut choose = || counts.choose(CLUSTER_SEEDS..CLUSTER_SEEDS + 16);
        assert_ne!(choose(), choose());
    }
}
