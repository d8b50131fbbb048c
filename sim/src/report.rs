//! What the runner prints.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use crate::plan::CLUSTER_SEEDS;
use crate::run::Outcome;

/// Prints one line to standard output; a reader that went away is no error.
pub fn line(text: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{text}");
}

/// Prints the broken property of a seed, if one broke.
pub fn failure(outcome: &Outcome, mutant: Option<&str>) {
    let mutant = mutant.map_or(String::new(), |name| format!(" --mutant {name}"));
    broken(outcome, &format!("replay --seed {}{mutant}", outcome.seed));
}

/// Prints a broken property: the sentence, where, the last events, how to see it again.
pub fn broken(outcome: &Outcome, again: &str) {
    let Some(failure) = &outcome.failure else {
        return;
    };
    let what = if failure.liveness {
        "This should have happened"
    } else {
        "This does not hold"
    };
    line(&format!(
        "seed {}: {what}: {}.",
        outcome.seed, failure.property
    ));
    line(&format!("  where: {}", failure.place));
    line(&format!(
        "  at {:.3} s of virtual time, after:",
        outcome.virtual_time.as_secs_f64()
    ));
    for event in &outcome.last[outcome.last.len().saturating_sub(24)..] {
        line(&format!("  {}", shortened(event)));
    }
    line(&format!("  highwater-sim {again}"));
}

fn shortened(event: &str) -> String {
    match event.char_indices().nth(200) {
        Some((at, _)) => format!("{} ...", &event[..at]),
        None => event.to_owned(),
    }
}

/// Sums over the runs of a batch.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// Runs.
    pub seeds: u64,
    /// Runs of clusters.
    pub clusters: u64,
    /// Runs that broke a property.
    pub failed: u64,
    /// Virtual time of all runs.
    pub virtual_time: Duration,
    /// Faults that struck, by kind.
    pub strikes: BTreeMap<&'static str, u64>,
    /// Rare events, by name.
    pub marks: BTreeMap<&'static str, u64>,
    /// Records acknowledged.
    pub acked: u64,
    /// Records read during the runs.
    pub read: u64,
}

impl Totals {
    /// Adds one run.
    pub fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.clusters += u64::from(outcome.seed >= CLUSTER_SEEDS);
        self.failed += u64::from(outcome.failure.is_some());
        self.virtual_time += outcome.virtual_time;
        self.acked += outcome.acked;
        self.read += outcome.read;
        for (kind, count) in &outcome.strikes {
            *self.strikes.entry(kind).or_default() += count;
        }
        for (event, count) in outcome.events() {
            if !outcome.strikes.contains_key(event) {
                *self.marks.entry(event).or_default() += count;
            }
        }
    }

    /// The events that must happen in a batch of this size and did not.
    pub fn unhit(&self) -> Vec<&'static str> {
        let lone = self.seeds - self.clusters;
        let due = |events: &'static [&'static str], there: u64, seeds: u64| {
            let events = if there < seeds { &[] } else { events };
            let never = |event: &&&str| self.marks.get(**event).is_none_or(|n| *n == 0);
            events.iter().filter(never).copied()
        };
        due(&SOMETIMES, lone, SOMETIMES_SEEDS)
            .chain(due(&RARELY, lone, RARELY_SEEDS))
            .chain(due(&IN_CLUSTERS, self.clusters, IN_CLUSTERS_SEEDS))
            .collect()
    }

    /// The last line of a batch.
    pub fn summary(&self, cpu: Duration) -> String {
        let faults: Vec<String> = self
            .strikes
            .iter()
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        let per_cpu = self.virtual_time.as_secs_f64() / cpu.as_secs_f64().max(0.001);
        format!(
            "{} seeds, {} failed, {:.2} simulated hours, {} records acknowledged, {} read, faults: {}; {} CPU s, {per_cpu:.0} simulated s per CPU s",
            self.seeds,
            self.failed,
            self.virtual_time.as_secs_f64() / 3_600.0,
            self.acked,
            self.read,
            if faults.is_empty() {
                "none".to_owned()
            } else {
                faults.join(", ")
            },
            cpu.as_secs(),
        )
    }
}

/// Rare events that every batch of [`SOMETIMES_SEEDS`] must see, or its faults or clients are too
/// weak: marks of the engine, and counts of the disk.
pub const SOMETIMES: [&str; 19] = [
    "disk.power-loss-took-bytes",
    "disk.read-failed",
    "disk.refused-full",
    "disk.sync-failed",
    "fetch.session",
    "fetch.tail",
    "group.rebalanced",
    "log.rolled",
    "log.tail-cut",
    "log.tail-written-again",
    "offsets.by-time",
    "partition.offline",
    "partition.recovered",
    "produce.duplicate",
    "records.deleted",
    "retention.deleted",
    "workload.consumer-out-of-range",
    "workload.group-commit-fenced",
    "workload.topic-made-again",
];

/// How many seeds see all of [`SOMETIMES`].
pub const SOMETIMES_SEEDS: u64 = 80;

/// Rarer events, which every batch of [`RARELY_SEEDS`] must see.
pub const RARELY: [&str; 3] = [
    "log.awaits-space",
    "quorum.write-failed",
    "partition.was-missing",
];

/// How many seeds see all of [`RARELY`].
pub const RARELY_SEEDS: u64 = 1_000;

/// Events that every batch of [`IN_CLUSTERS_SEEDS`] clusters must see.
pub const IN_CLUSTERS: [&str; 17] = [
    "broker.fenced",
    "broker.fenced-at-once",
    "controller.new",
    "disk.power-loss-took-bytes",
    "group.log-rewritten",
    "group.rebalanced",
    "in-sync.grown",
    "in-sync.refused",
    "in-sync.shrunk",
    "leader.was-eligible",
    "partition.deposed",
    "partition.resigned",
    "partition.taken-over",
    "produce.duplicate",
    "replica.restarted",
    "replica.rolled",
    "replica.truncated",
];

/// How many clusters see all of [`IN_CLUSTERS`].
pub const IN_CLUSTERS_SEEDS: u64 = 300;
