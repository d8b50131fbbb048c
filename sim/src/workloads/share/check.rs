//! Compares what the share group gets, and what it skips, with the history of the producers.

use std::collections::BTreeMap;

use super::history::Delivery;
use super::{ShareGroup, plan_of};
use crate::client::deposed;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, ReadRecord, TopicPartition};
use crate::plan::counted;
use crate::run::Run;
use crate::workloads::keyed::history::{KeyedHistory, TransactionState};

/// Checks an acquired `record`, and adds it to the history.
pub(super) fn delivery(run: &Run, delivery: &Delivery, record: ReadRecord) {
    let (place, limit) = (delivery.place, plan_of(run).delivery_limit);
    if let Err(failure) = run
        .state::<ShareGroup>()
        .with(place, |it| it.on_delivery(delivery, limit))
        && !deposed::excuses(run, delivery.broker, place, delivery.sent)
    {
        report(run, place, failure.about(place.at(delivery.offset)));
    }
    if !is_keyed(run, place) {
        run.record_read(place, delivery.sent, record);
    } else if let Err(failure) = keyed_record(run, delivery, &record) {
        run.fail(failure.about(place.at(delivery.offset)));
    }
}

fn keyed_record(run: &Run, delivery: &Delivery, record: &ReadRecord) -> Result<(), Failure> {
    let history = run.history.borrow();
    let history = history.of::<KeyedHistory>();
    let Some(index) = history.identify(delivery.place, record) else {
        let property = "integrity: a record is read back exactly as it was produced";
        return Err(Failure::safety(
            property,
            format!("{delivery}, but no producer wrote {record}"),
        ));
    };
    if !plan_of(run).is_read_committed
        || history.may_be_committed(index)
        || is_rolled_back(run, delivery.place)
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
pub(super) fn start_offset(run: &Run, place: TopicPartition, start: i64) {
    let deleted_end = run.start_max(place);
    let offsets = run.state::<ShareGroup>().with(place, |it| {
        it.on_described(place, start, exec::now())?;
        let passed = it.first.unwrap_or(start).max(deleted_end)..start;
        Ok((passed.clone(), std::mem::replace(&mut it.checked, passed)))
    });
    let checked = offsets.and_then(|(passed, checked)| {
        let required = if is_keyed(run, place) {
            Vec::from_iter(
                lasting_offsets(run, place)
                    .into_iter()
                    .filter(|it| passed.contains(it)),
            )
        } else {
            Vec::from_iter(passed.filter(|it| !checked.contains(it)))
        };
        required
            .into_iter()
            .try_for_each(|offset| processed(run, place, offset, None))
    });
    checked.unwrap_or_else(|failure| report(run, place, failure));
}

/// Checks that the group has processed the records that were produced after `place` had recovered
/// from a loss. Their offsets may have belonged to records that were accepted before the loss.
pub(super) fn after_loss(run: &Run, place: TopicPartition) -> Result<(), Failure> {
    let first = run
        .state::<ShareGroup>()
        .with(place, |it| it.first)
        .unwrap_or(i64::MAX)
        .max(run.start_max(place));
    let is_loss_hidden = may_reuse_offsets_in_epoch(run, place);
    let history = run.history.borrow();
    for sent in history.sent.get(&place).into_iter().flatten() {
        if let Some(offset) = sent.offset.filter(|it| sent.acks_all && *it >= first)
            && history
                .losses
                .of_record(place, sent.offset, sent.timestamp)
                .is_none()
            && let Err(failure) = processed(run, place, offset, Some(sent.timestamp))
            && !has_late_reset(run)
            && !(is_loss_hidden && is_rolled_back(run, place))
        {
            return Err(failure);
        }
    }
    Ok(())
}

/// Whether a storage fault on the only replica, which is outside the fault model, may have truncated
/// `place` without a new leader epoch: an fsync has failed, or a full disk has rejected the epoch.
fn may_reuse_offsets_in_epoch(run: &Run, place: TopicPartition) -> bool {
    let has_failed_sync = |node| run.cluster.node(node).data_losses().failed_syncs > 0;
    run.marks.count("startup.epochs-kept") > 0
        || matches!(run.cluster.replicas(place)[..], [only] if has_failed_sync(only))
}

fn processed(
    run: &Run,
    place: TopicPartition,
    offset: i64,
    timestamp: Option<i64>,
) -> Result<(), Failure> {
    let (count, unanswered) = run.state::<ShareGroup>().with(place, |it| {
        (
            it.unprocessed_count(offset, timestamp),
            it.unanswered_fetches,
        )
    });
    let limit = plan_of(run).delivery_limit;
    let Some(count) = count.filter(|it| *it < limit) else {
        return Ok(());
    };
    let may_be_at_limit =
        i64::from(limit - count) <= unanswered && run.marks.count("share-group.delivery-limit") > 0;
    if run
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
fn lasting_offsets(run: &Run, place: TopicPartition) -> Vec<i64> {
    let history = run.history.borrow();
    let history = history.of::<KeyedHistory>();
    let records = || history.records.iter().filter(|it| it.place == place);
    let is_compacted = run.plan.topic(place).compaction.is_some();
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
            None => is_committed || !plan_of(run).is_read_committed,
        }
    });
    lasting.filter_map(|it| it.offset).collect()
}

/// Reports `failure`, unless the offsets of `place` may have changed without the clients' knowledge.
fn report(run: &Run, place: TopicPartition, failure: Failure) {
    if !is_rolled_back(run, place) && !has_late_reset(run) {
        run.fail(failure.about(place));
    }
}

fn is_rolled_back(run: &Run, place: TopicPartition) -> bool {
    run.exemptions
        .excuses(Exemption::LogRolledBack, run.may_lose(place))
}

fn has_late_reset(run: &Run) -> bool {
    run.exemptions.excuses(
        Exemption::LateGroupRequest,
        run.state::<ShareGroup>().has_late_reset.get(),
    )
}

fn is_keyed(run: &Run, place: TopicPartition) -> bool {
    run.plan.keyed_topics.iter().any(|it| it.0 == place.topic)
}
