//! Which pairs of features a run has used, for `ci/inventory`.

use crate::simulation::Outcome;

/// Each feature, with the coverage events and faults of which any one shows that it has done work.
const FEATURES: [(&str, &[&str]); 10] = [
    (
        "acls",
        &["workload.request-denied", "workload.mqtt-publish-denied"],
    ),
    ("backups", &["backup.uploaded"]),
    (
        "bridges",
        &["workload.bridge-forwarded", "workload.bridge-inbound-acked"],
    ),
    ("compaction", &["cleaner.swapped"]),
    ("links", &["link.push-topic-created", "link.pull-validated"]),
    ("recovery", &["recover"]),
    (
        "share-groups",
        &[
            "workload.share-accepted",
            "workload.link-share-group-copied",
        ],
    ),
    ("tier", &["tier.uploaded"]),
    (
        "transactions",
        &[
            "workload.transaction-committed",
            "workload.member-committed-in-transaction",
            "workload.link-transaction-ended",
        ],
    ),
    ("upgrades", &["upgrade"]),
];

/// Every pair, such as `backups+tier`, and whether the run has used both features.
pub(super) fn pairs(outcome: &Outcome) -> Vec<(String, bool)> {
    let features = FEATURES.map(|(name, signs)| {
        let mut events = outcome.events();
        let is_used = events.any(|(event, count)| count > 0 && signs.contains(&event));
        (name, is_used)
    });
    let mut pairs = Vec::new();
    for (index, (first, uses_first)) in features.iter().enumerate() {
        for (second, uses_second) in &features[index + 1..] {
            pairs.push((format!("{first}+{second}"), *uses_first && *uses_second));
        }
    }
    pairs
}
