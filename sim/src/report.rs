//! The simulator's output: failure reports, batch totals and coverage requirements.

mod entry;
mod features;
mod run_report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::{API_EVENTS, sent};
use crate::plan::{CLUSTER_SEEDS, LINK_SEEDS, SITE_SEEDS, counted};
use crate::run::Judged;
use crate::simulation::Outcome;
use crate::workloads;

pub use entry::Entry;
pub use run_report::{Origin, RunReport};

/// The number of runs with two clusters from which on a batch must reach their coverage events.
const WITH_LINKS_SEEDS: u64 = 200;

/// The same for the runs with three clusters.
const WITH_SITES_SEEDS: u64 = 60;

/// Totals over the runs of a batch.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// Number of runs.
    pub seeds: u64,
    /// Number of cluster runs.
    pub clusters: u64,
    /// Number of runs with two clusters, which are not counted in `clusters`.
    pub links: u64,
    /// Runs with three clusters.
    pub sites: u64,
    /// Number of runs that violated a property.
    pub failed: u64,
    /// Virtual time of all runs.
    pub virtual_time: Duration,
    /// The faults that changed something, by kind.
    pub fault_counts: BTreeMap<&'static str, u64>,
    /// The number of injected faults that changed nothing.
    pub faults_without_effect: u64,
    /// For each exemption, the number of uses and the number of runs with a use.
    pub exemptions: BTreeMap<&'static str, (u64, u64)>,
    /// How many acknowledged records the final checks have judged.
    pub judged: Judged,
    /// Coverage events, by name.
    pub marks: BTreeMap<&'static str, u64>,
    /// The number of runs in which each of those events occurred.
    pub seeds_with_mark: BTreeMap<&'static str, u64>,
    /// The operations and the values of fields that the clients sent, for `ci/inventory`.
    pub sent: BTreeSet<&'static str>,
    /// For each pair of features, the number of runs that used both.
    pub feature_pairs: BTreeMap<String, u64>,
    /// Records acknowledged.
    pub acked: u64,
    /// Records read during the runs.
    pub read: u64,
}

impl Totals {
    /// Adds one run.
    pub fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.clusters += u64::from((CLUSTER_SEEDS..LINK_SEEDS).contains(&outcome.seed));
        self.links += u64::from((LINK_SEEDS..SITE_SEEDS).contains(&outcome.seed));
        self.sites += u64::from(outcome.seed >= SITE_SEEDS);
        self.failed += u64::from(outcome.failure.is_some());
        self.virtual_time += outcome.virtual_time;
        self.acked += outcome.acked;
        self.read += outcome.read;
        self.faults_without_effect += outcome.faults_without_effect;
        self.judged.add(outcome.judged);
        for (name, count) in &outcome.exemptions {
            let (uses, runs) = self.exemptions.entry(name).or_default();
            (*uses, *runs) = (*uses + count, *runs + 1);
        }
        for (kind, count) in &outcome.fault_counts {
            *self.fault_counts.entry(kind).or_default() += count;
        }
        for (pair, is_used) in features::pairs(outcome) {
            *self.feature_pairs.entry(pair).or_default() += u64::from(is_used);
        }
        for (event, count) in outcome.events() {
            if let Some(value) = event.strip_prefix(sent::PREFIX) {
                self.sent.insert(value);
            } else if !outcome.fault_counts.contains_key(event) {
                *self.marks.entry(event).or_default() += count;
                *self.seeds_with_mark.entry(event).or_default() += u64::from(count > 0);
            }
        }
    }

    /// The coverage events that a batch of this size must hit but did not.
    pub fn unhit(&self) -> Vec<&'static str> {
        let single_node = self.seeds - self.clusters - self.links - self.sites;
        let due = |events: &'static [&'static str], there: u64, seeds: u64| {
            let events = if there < seeds { &[] } else { events };
            let count = |event: &str| self.marks.get(event).or(self.fault_counts.get(event));
            let never = move |event: &&&str| count(event).is_none_or(|n| *n == 0);
            events.iter().filter(never).copied()
        };
        due(SOMETIMES, single_node, SOMETIMES_SEEDS)
            .chain(due(RARELY, single_node, RARELY_SEEDS))
            .chain(due(IN_CLUSTERS, self.clusters, IN_CLUSTERS_SEEDS))
            .chain(due(&OF_CLIENTS, single_node, SOMETIMES_SEEDS))
            .chain(due(&OF_CLIENTS, self.clusters, IN_CLUSTERS_SEEDS))
            .chain(workloads::coverage().flat_map(|it| due(it, single_node, RARELY_SEEDS)))
            .chain(workloads::coverage().flat_map(|it| due(it, self.clusters, IN_CLUSTERS_SEEDS)))
            .chain(due(
                workloads::coverage_of_links(),
                self.links,
                WITH_LINKS_SEEDS,
            ))
            .chain(due(
                workloads::coverage_of_sites(),
                self.sites,
                WITH_SITES_SEEDS,
            ))
            .chain(due(&API_EVENTS, self.clusters, IN_CLUSTERS_SEEDS))
            .collect()
    }

    /// The totals as a JSON object.
    pub fn json(&self, cpu: Duration) -> Value {
        let exemptions = self.exemptions.iter().map(|(name, (uses, seeds))| {
            ((*name).to_owned(), json!({ "uses": uses, "seeds": seeds }))
        });
        json!({
            "seeds": self.seeds,
            "failed": self.failed,
            "simulated_s": self.virtual_time.as_secs_f64(),
            "cpu_s": cpu.as_secs_f64(),
            "records_acknowledged": self.acked,
            "records_read": self.read,
            "records_judged": self.judged.judged,
            "records_exempt": self.judged.exempt,
            "records_deleted": self.judged.deleted,
            "judged_percent": self.judged.percent(),
            "mqtt_messages": self.judged.mqtt_messages.json(),
            "mqtt_deliveries": self.judged.mqtt_deliveries.json(),
            "exemptions": exemptions.collect::<serde_json::Map<_, _>>(),
            "faults": self.fault_counts,
            "faults_without_effect": self.faults_without_effect,
            "coverage": self.marks,
            "coverage_seeds": self.seeds_with_mark,
            "sent": self.sent,
            "feature_pairs": self.feature_pairs,
            "missing_coverage": self.unhit(),
        })
    }

    /// Whether the batch is large enough to tell, and the final checks have judged too few records.
    pub fn judges_too_few(&self) -> bool {
        self.seeds >= JUDGED_SEEDS && self.judged.percent() < JUDGED_PERCENT_MIN
    }

    /// Describes how strict the checks were: the share of judged records, and the exemptions.
    pub fn strictness(&self) -> String {
        let Judged {
            deleted,
            judged,
            exempt,
            mqtt_messages,
            mqtt_deliveries,
        } = self.judged;
        let mut text = format!(
            "judged: {:.1} % of the acks=all records that were not deleted \
             ({judged} judged, {exempt} exempt, {deleted} deleted)",
            self.judged.percent()
        );
        if judged + exempt == 0 {
            text = "judged: no records".to_owned();
        }
        if self.judges_too_few() {
            text += &format!("; a batch of this size requires {JUDGED_PERCENT_MIN} %");
        }
        for (name, ratio) in [("messages", mqtt_messages), ("deliveries", mqtt_deliveries)] {
            let (percent, total) = (ratio.percent(), ratio.total);
            if total > 0 {
                text += &format!("\njudged: {percent:.1} % of {total} MQTT {name}");
            }
        }
        text += "\nexemptions used:";
        if self.exemptions.is_empty() {
            text += " none";
        }
        for (name, (uses, seeds)) in &self.exemptions {
            text += &format!("\n  {name:<28} {uses:>7} in {}", counted(seeds, "seed"));
        }
        text
    }

    /// Formats the summary, the last line of a batch's output.
    pub fn summary(&self, cpu: Duration) -> String {
        let faults: Vec<String> = self
            .fault_counts
            .iter()
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        let per_cpu = self.virtual_time.as_secs_f64() / cpu.as_secs_f64().max(0.001);
        format!(
            "{} seeds, {} failed, {:.2} simulated hours, {} records acknowledged, {} read, \
             faults: {}; {} more had no effect; {} CPU s, \
             {per_cpu:.0} simulated s per CPU s",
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
            self.faults_without_effect,
            cpu.as_secs(),
        )
    }
}

/// The share of the acknowledged records, in percent, that the final checks must judge in every
/// batch of [`JUDGED_SEEDS`] seeds.
pub const JUDGED_PERCENT_MIN: f64 = 90.0;

/// The batch size from which [`JUDGED_PERCENT_MIN`] is required.
pub const JUDGED_SEEDS: u64 = 300;

/// Coverage events (engine marks and disk counters) that every batch of [`SOMETIMES_SEEDS`]
/// single-node seeds must hit. A miss means that the faults or the workload are too weak.
pub const SOMETIMES: &[&str] = &[
    "cleaner.segments-merged",
    "cleaner.swapped",
    "cleaner.tombstone-removed",
    "disk.lossy-power-loss",
    "disk.read-failed",
    "disk.rejected-full",
    "disk.sync-failed",
    "fetch.encoded-blocks",
    "fetch.session",
    "fetch.tail",
    "group.rebalanced",
    "log.index-prefetched",
    "log.rolled",
    "log.tail-truncated",
    "log.tail-rewritten",
    "journal.replayed",
    "journal.reclaimed",
    "journal.restored",
    "journal.write-failed",
    "mqtt.broker-lost",
    "mqtt.qos2-duplicate",
    "mqtt.resent",
    "workload.mqtt-vanished",
    "mqtt.retained-awaited",
    "mqtt.session-resumed",
    "mqtt.takeover",
    "mqtt.will",
    "offsets.by-time",
    "packed.read",
    "packed.swapped",
    "partition.offline",
    "partition.recovered",
    "produce.duplicate",
    "records.deleted",
    "retention.deleted",
    "workload.consumer-out-of-range",
    "workload.group-commit-fenced",
    "workload.late-end-txn",
    "workload.late-produce-rejected",
    "workload.latency-judged",
    "workload.mqtt-kafka-record-received",
    "workload.topic-recreated",
    "workload.transaction-aborted",
    "workload.transaction-committed",
];

/// Coverage events of the clients' optional behaviour, which are required along with both
/// [`SOMETIMES`] and [`IN_CLUSTERS`].
pub const OF_CLIENTS: [&str; 9] = [
    "workload.acks-0-closed",
    "workload.acks-0-stored",
    "workload.epoch-bumped",
    "workload.idle-member-kept",
    "workload.min-bytes-awaited",
    "workload.null-value",
    "workload.old-epoch-rejected",
    "workload.static-member-fenced",
    "workload.static-member-restarted",
];

/// The batch size from which all of [`SOMETIMES`] are required.
pub const SOMETIMES_SEEDS: u64 = 80;

/// Rarer coverage events, which every batch of [`RARELY_SEEDS`] single-node seeds must hit.
pub const RARELY: &[&str] = &[
    "mqtt.message-expired",
    "cleaner.map-full",
    "workload.broker-altered",
    "workload.expired-consumer-member",
    "workload.expired-offset",
    "workload.mapping-altered",
    "workload.partition-added",
    "fetch.skipped-removed",
    "key-index.merged",
    "key-index.read",
    "log.awaits-space",
    "mqtt.connect-awaits-will",
    "mqtt.pubrel-resent",
    "mqtt.replay",
    "workload.bridge-forwarded",
    "mqtt.qos2-stored-before",
    "mqtt.qos2-unconfirmed",
    "mqtt.reference-deleted",
    "mqtt.share-member-checked",
    "quorum.write-failed",
    "partition.reopened",
    "workload.mqtt-session-expired",
    "workload.mqtt-shared-received",
    "workload.mqtt-transactional-received",
    "workload.producer-fenced",
    "workload.transaction-abandoned",
];

/// The batch size from which all of [`RARELY`] are required.
pub const RARELY_SEEDS: u64 = 1_000;

/// Coverage events that every batch of [`IN_CLUSTERS_SEEDS`] cluster seeds must hit.
pub const IN_CLUSTERS: &[&str] = &[
    "broker.fenced",
    "broker.fenced-immediately",
    "cleaner.tombstone-removed",
    "controller.new",
    "coordinator.call-retried",
    "disk.lossy-power-loss",
    "group.rebalanced",
    "isr.expanded",
    "isr.rejected",
    "isr.shrunk",
    "leader.elected-from-elr",
    "mqtt.broker-lost",
    "mqtt.catch-up",
    "mqtt.claim-missed",
    "mqtt.resent",
    "mqtt.retained-resumed",
    "mqtt.session-fenced",
    "packed.read",
    "partition.deposed",
    "partition.resigned",
    "partition.follower-elected",
    "produce.duplicate",
    "replica.compressed",
    "replica.compressed-shared",
    "replica.copies-compacted",
    "replica.restarted",
    "replica.rolled",
    "replica.truncated",
    "workload.bad-disk-allowed",
    "workload.contested-election",
    "workload.corrupt-disk-replaced",
    "workload.deposed-controller-asked",
    "workload.deposed-coordinator-rejected",
    "workload.deposed-leader-rejected",
    "workload.end-txn-rejected",
    "workload.latency-judged",
    "workload.mqtt-qos2-resent",
    "workload.mqtt-shared-received",
    "workload.slow-follower-judged",
    "workload.transaction-committed",
    "workload.unclean-election",
    "workload.voter-crashed",
    "writer.retry",
];

/// The batch size from which all of [`IN_CLUSTERS`] are required.
pub const IN_CLUSTERS_SEEDS: u64 = 300;
