//! A backup has the committed records from before it began. Of a compacted topic it has at least the
//! newest of each key, and no value that one of its tombstones has deleted. It has each transaction in all
//! its partitions or in none.

use std::collections::BTreeMap;

use highwater_types::ClusterLevel;

use super::backup::COMPLETE;
use crate::history::Failure;
use crate::run::CheckInput;
use crate::run::backup::Backup;
use crate::workloads::keyed::check::Committed;
use crate::workloads::keyed::history::KeyedHistory;

/// Checks the keyed partitions of `backup`.
pub(crate) fn check(evidence: &CheckInput<'_>, backup: &Backup) -> Result<(), Failure> {
    let history = evidence.history.of::<KeyedHistory>();
    let committed = Committed::of(evidence.plan, evidence.history, evidence.exemptions);
    let partitions = evidence.plan.keyed_partitions();
    for (partition, copy) in partitions.filter_map(|it| Some((it, backup.copy_of(it)?))) {
        let ((records, _), offsets) = (copy.records(), copy.offsets());
        for (offset, found) in &records {
            let is_found = |index: &usize| {
                let sent = &history.records[*index];
                sent.partition == partition
                    && (found.key, found.value)
                        == (Some(sent.key.as_bytes()), sent.value.as_deref())
            };
            let mut uncertain = committed.uncertain.keys();
            if !committed
                .records
                .get(&(partition, *offset))
                .is_some_and(is_found)
                && !uncertain.any(|it| is_found(it) && committed.excuses(*it))
            {
                let property = "backup integrity: it has only records that were committed";
                return Err(backup
                    .failure(property, format!("{partition} at offset {offset}"))
                    .about(partition.at(*offset)));
            }
        }
        let began_at = backup.before.ends.get(&copy.key).map_or(0, |it| it.wire());
        for (offset, index) in committed.between(partition, offsets.start, offsets.end) {
            let record = &history.records[index];
            // The marker of a later transaction may be beyond the end.
            if records.contains_key(&offset) || offset >= began_at && record.transaction.is_some() {
                continue;
            }
            let versions = &committed.keys[&(partition, record.key.as_str())];
            let is_replaced = match versions.iter().rfind(|it| records.contains_key(&it.0)) {
                Some((newest, _)) => *newest > offset,
                None => versions.iter().any(|it| {
                    (offset..offsets.end).contains(&it.0) && history.records[it.1].value.is_none()
                }),
            };
            let is_compacted = evidence.plan.topic(partition).compaction.is_some()
                && (is_replaced || committed.excuses_replaced(index));
            // A marker that a cut has removed is written again, perhaps beyond the end.
            let last = record.transaction.map_or(offset, |_| offsets.end);
            if !is_compacted && !committed.excuses_read(partition, last, backup.before.at) {
                return Err(backup
                    .failure(
                        COMPLETE,
                        format!("offsets {offsets:?} lack {}", history.describe(index)),
                    )
                    .about(partition.at(offset)));
            }
        }
    }
    if evidence.plan.initial_level() >= ClusterLevel::COMMON_CUT {
        check_transactions(evidence, &committed, backup)?;
    }
    Ok(())
}

/// Checks that no transaction has a record that a restore commits, and one that it aborts or lacks.
fn check_transactions(
    evidence: &CheckInput<'_>,
    committed: &Committed<'_>,
    backup: &Backup,
) -> Result<(), Failure> {
    let history = evidence.history.of::<KeyedHistory>();
    // By transaction, the index of such a record.
    let (mut restored, mut lost) = (BTreeMap::new(), BTreeMap::new());
    let partitions = evidence.plan.keyed_partitions();
    for (partition, copy) in partitions.filter_map(|it| Some((it, backup.copy_of(it)?))) {
        let ((records, open), offsets) = (copy.records(), copy.offsets());
        for (offset, index) in committed.between(partition, offsets.start, i64::MAX) {
            let Some(transaction) = history.records[index].transaction else {
                continue;
            };
            if records.contains_key(&offset) {
                restored.insert(transaction, index);
            } else if (offset >= offsets.end || open.contains_key(&offset))
                && !committed.excuses_read(partition, offsets.end, backup.before.at)
            {
                lost.insert(transaction, (partition.at(offset), index));
            }
        }
    }
    for (transaction, (subject, index)) in lost {
        if let Some(other) = restored.get(&transaction) {
            let property =
                "backup atomicity: it has a transaction in all its partitions or in none";
            let (has, lacks) = (history.describe(*other), history.describe(index));
            let what = format!("it has {has}, but not {lacks}");
            return Err(backup.failure(property, what).about(subject));
        }
    }
    Ok(())
}
