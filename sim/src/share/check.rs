//! Compares what the share group gets, and what it skips, with the history of the producers.

use std::collections::BTreeMap;

use super::history::Delivery;
use super::plan_of;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, ReadRecord, TopicPartition};
use crate::keyed::history::TransactionState;
use crate::plan::counted;
use crate::workload::{Workload, deposed};

/// Checks an acquired `record`, and adds it to the history.
pub(super) fn delivery(workload: &Workload, delivery: &Delivery, record: ReadRecord) {
    let (place, limit) = (delivery.place, plan_of(workload).delivery_limit);
    if let Err(failure) = workload
        .share
        .with(place, |it| it.on_delivery(delivery, limit))
        && !deposed::excuses(workload, delivery.broker, place, delivery.sent)
    {
        report(workload, place, failure.about(place.at(delivery.offset)));
    }
    if !is_keyed(workload, place) {
        let is_durable = !workload.may_lose(place);
        workload
            .history
            .borrow_mut()
            .record_read(place, is_durable, record);
    } else if let Err(failure) = keyed_record(workload, delivery, &record) {
        workload.fail(failure.about(place.at(delivery.offset)));
    }
}

fn keyed_record(
    workload: &Workload,
    delivery: &Delivery,
    record: &ReadRecord,
) -> Result<(), Failure> {
    let history = &workload.history.borrow().keyed;
    let Some(index) = history.identify(delivery.place, record) else {
        let property = "integrity: a record is read back exactly as it was produced";
        return Err(Failure::safety(
            property,
            format!("{delivery}, but no producer wrote {record}"),
        ));
    };
    if !plan_of(workload).is_read_committed
        || history.may_be_committed(index)
        || is_rolled_back(workload, delivery.place)
    {
        return Ok(());
    }
    let property =
        "share isolation: read_committed acquires no record of an open or aborted transaction";
    Err(Failure::safety(
        property,
        format!("{delivery}; it is {}", history.describe(index)),
    ))
}

/// Checks the stored `start` offset of `place`, and that the records below it were processed.
pub(super) fn start_offset(workload: &Workload, place: TopicPartition, start: i64) {
    let deleted_end = workload.start_max(place);
    let offsets = workload.share.with(place, |it| {
        it.on_described(place, start, exec::now())?;
        let passed = it.first.unwrap_or(start).max(deleted_end)..start;
        Ok((passed.clone(), std::mem::replace(&mut it.checked, passed)))
    });
    let checked = offsets.and_then(|(passed, checked)| {
        let required = if is_keyed(workload, place) {
            Vec::from_iter(
                lasting_offsets(workload, place)
                    .into_iter()
                    .filter(|it| passed.contains(it)),
            )
        } else {
            Vec::from_iter(passed.filter(|it| !checked.contains(it)))
        };
        required
            .into_iter()
            .try_for_each(|offset| processed(workload, place, offset, None))
    });
    checked.unwrap_or_else(|failure| report(workload, place, failure));
}

/// Checks that the group has processed the records that were produced after `place` had recovered
/// from a loss. Their offsets may have belonged to records that were accepted before the loss.
pub(super) fn after_loss(workload: &Workload, place: TopicPartition) -> Result<(), Failure> {
    let first = workload
        .share
        .with(place, |it| it.first)
        .unwrap_or(i64::MAX)
        .max(workload.start_max(place));
    let is_loss_hidden = may_reuse_offsets_in_epoch(workload, place);
    let history = workload.history.borrow();
    for sent in history.sent.get(&place).into_iter().flatten() {
        if let Some(offset) = sent.offset.filter(|it| sent.acks_all && *it >= first)
            && history
                .losses
                .of_record(place, sent.offset, sent.timestamp)
                .is_none()
            && let Err(failure) = processed(workload, place, offset, Some(sent.timestamp))
            && !has_late_reset(workload)
            && !(is_loss_hidden && is_rolled_back(workload, place))
        {
            return Err(failure);
        }
    }
    Ok(())
}

/// Whether a storage fault on the only replica, which is outside the fault model, may have truncated
/// `place` without a new leader epoch: an fsync has failed, or a full disk has rejected the epoch.
fn may_reuse_offsets_in_epoch(workload: &Workload, place: TopicPartition) -> bool {
    let has_failed_sync = |node| workload.cluster.node(node).data_losses().failed_syncs > 0;
    workload.marks.count("startup.epochs-kept") > 0
        || matches!(workload.cluster.replicas(place)[..], [only] if has_failed_sync(only))
}

fn processed(
    workload: &Workload,
    place: TopicPartition,
    offset: i64,
    timestamp: Option<i64>,
) -> Result<(), Failure> {
    let (count, unanswered) = workload.share.with(place, |it| {
        (
            it.unprocessed_count(offset, timestamp),
            it.unanswered_fetches,
        )
    });
    let limit = plan_of(workload).delivery_limit;
    let Some(count) = count.filter(|it| *it < limit) else {
        return Ok(());
    };
    let may_be_at_limit = i64::from(limit - count) <= unanswered
        && workload.marks.count("share-group.delivery-limit") > 0;
    if workload
        .exemptions
        .excuses(Exemption::UnansweredShareFetch, may_be_at_limit)
    {
        return Ok(());
    }
    let property =
        "share completeness: every record is accepted, rejected, deleted or at the delivery limit";
    let what = format!(
        "the start offset of {place} has passed offset {offset}, which no member has accepted or \
         rejected; it was delivered {}, and the limit is {limit}",
        counted(count, "time")
    );
    Err(Failure::safety(property, what).about(place.at(offset)))
}

/// The offsets of a keyed partition that the group must get, and that compaction cannot have removed.
fn lasting_offsets(workload: &Workload, place: TopicPartition) -> Vec<i64> {
    let history = &workload.history.borrow().keyed;
    let records = || history.records.iter().filter(|it| it.place == place);
    let is_compacted = workload.plan.topic(place).compaction.is_some();
    let mut newest = BTreeMap::new();
    for record in records().filter(|_| is_compacted) {
        let offset = newest.entry(&record.key).or_insert(0);
        *offset = record.offset.unwrap_or(i64::MAX).max(*offset);
    }
    let lasting = records().filter(|record| {
        let is_committed = record
            .transaction
            .is_none_or(|it| history.transactions[it].state == TransactionState::Committed);
        match newest.get(&record.key) {
            Some(newest) => {
                is_committed && record.value.is_some() && record.offset == Some(*newest)
            }
            None => is_committed || !plan_of(workload).is_read_committed,
        }
    });
    lasting.filter_map(|it| it.offset).collect()
}

/// Reports `failure`, unless the offsets of `place` may have changed without the clients' knowledge.
fn report(workload: &Workload, place: TopicPartition, failure: Failure) {
    if !is_rolled_back(workload, place) && !has_late_reset(workload) {
        workload.fail(failure.about(place));
    }
}

fn is_rolled_back(workload: &Workload, place: TopicPartition) -> bool {
    workload
        .exemptions
        .excuses(Exemption::LogRolledBack, workload.may_lose(place))
}

fn has_late_reset(workload: &Workload) -> bool {
    workload.exemptions.excuses(
        Exemption::LateGroupRequest,
        workload.share.has_late_reset.get(),
    )
}

fn is_keyed(workload: &Workload, place: TopicPartition) -> bool {
    workload
        .plan
        .keyed
        .iter()
        .flat_map(|it| &it.topics)
        .any(|it| it.0 == place.topic)
}
