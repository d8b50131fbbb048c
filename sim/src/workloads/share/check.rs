//! Judges the responses with the model, and compares what the group gets and skips with what was produced.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use kafka_protocol::ResponseError;

use super::model::{Ack, AckType, Call, Conflict, LOCKS, Ownership, Rewind};
use super::{ShareGroup, fail, model_of, plan_of, succeeded};
use crate::client::deposed;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{EPOCH_MS, Failure, ReadRecord, TopicPartition};
use crate::plan::counted;
use crate::run::Run;
use crate::workloads::keyed::history::{KeyedHistory, TransactionState};

const COMPLETENESS: &str =
    "share completeness: every record is accepted, rejected, deleted or at the delivery limit";
const DEAD_LETTERS: &str = "share dead letters: every record is accepted or dead-lettered";
const NON_OWNER: &str = "share ownership: an acknowledgement without the record's lock fails";
const OWNER: &str = "share ownership: the member that holds a lock can acknowledge the record";

/// INVALID_REQUEST is for an offset that a new load has not delivered yet.
const LOCK_ERRORS: [ResponseError; 2] = [
    ResponseError::InvalidRecordState,
    ResponseError::InvalidRequest,
];

/// The part of a member's response that is about one partition.
pub(super) struct Response<'a> {
    pub run: &'a Run,
    pub partition: TopicPartition,
    pub member: usize,
    pub broker: u8,
    pub call: Call,
}

impl Response<'_> {
    /// Checks a `record` that was acquired with the delivery count `count`.
    pub fn acquired(&self, record: ReadRecord, count: i16) {
        let &Self {
            run,
            partition,
            member,
            broker,
            ref call,
        } = self;
        let offset = record.offset;
        let what = || {
            format!(
                "share{member} acquired offset {offset} of {partition} from broker {broker} with delivery count {count}"
            )
        };
        let conflicts = model_of(run, partition).acquire(call, offset, count);
        for conflict in conflicts {
            if !(conflict.is_stored && deposed::excuses(run, broker, partition, call.time.start)) {
                report(run, partition, offset, &what(), &conflict);
            }
        }
        if !is_keyed(run, partition) {
            run.record_read(partition, self.call.time.start, record);
        } else if let Some((property, why)) = wrong_keyed_record(run, partition, &record) {
            fail(
                run,
                Failure::safety(property, format!("{}, but {why}", what()))
                    .about(partition.at(offset)),
            );
        }
    }

    /// Checks the error `code` of `acks`, which `what` describes.
    pub fn acknowledged(&self, acks: &[Ack], what: &str, code: i16) {
        let &Self {
            run,
            partition,
            member,
            ref call,
            ..
        } = self;
        let violation = |property, offset: i64, why: &str| {
            let what = format!("{what} by share{member} got error {code}, but {why}");
            fail(
                run,
                Failure::safety(property, what).about(partition.at(offset)),
            );
        };
        if let Some(Ack { offset, .. }) = acks.iter().find(|it| it.ownership == Ownership::Revoked)
        {
            violation(
                LOCKS,
                *offset,
                &format!(
                    "offset {offset} was acquired again while this open session held its lock"
                ),
            );
        }
        let unowned = acks
            .iter()
            .rfind(|it| it.ownership == Ownership::Impossible);
        let has_succeeded = succeeded(run, partition.at(acks[0].offset), what, code, &LOCK_ERRORS);
        if plan_of(run).rejects_renewals && acks.iter().any(|it| it.kind == AckType::Renew) {
            if has_succeeded {
                violation(
                    "limits: a group can forbid renewals",
                    acks[0].offset,
                    "it has share.renew.acknowledge.enable=false",
                );
            }
        } else if has_succeeded {
            for ack in acks {
                model_of(run, partition).succeed(call, *ack);
            }
            if let Some(Ack { offset, .. }) = unowned
                && let Err(skip) = newly_passed(run, partition, offset + 1, call.time.start)
            {
                violation(
                    NON_OWNER,
                    *offset,
                    &format!("it had no lock on offset {offset}; or else {}", skip.detail),
                );
            }
        } else if LOCK_ERRORS.iter().any(|it| it.code() == code) {
            for ack in acks {
                model_of(run, partition).reject(call, *ack);
            }
            // The deletion of a record ends its lock, and a share partition without locks becomes idle.
            let may_be_unloaded = || {
                let deleted_end = run.start_max(partition);
                run.marks.count("share-group.idle") > 0
                    && acks.iter().all(|ack| ack.offset < deleted_end)
            };
            let may_be_discarded =
                acks.iter().any(|it| !it.has_same_load(call)) || may_be_unloaded();
            if unowned.is_some() {
                run.marks.add("workload.share-non-owner-rejected");
            } else if acks.iter().all(|it| it.is_in_time(call))
                && !run
                    .exemptions
                    .excuses(Exemption::ShareLocksDiscarded, may_be_discarded)
            {
                violation(OWNER, acks[0].offset, "it held all these locks");
            }
        }
    }
}

/// Gives the model the cuts of `partition` up to now. Call it before a response is judged.
pub(super) fn apply_cuts(run: &Run, partition: TopicPartition) {
    let cuts = run.cuts(partition).into_iter().map(|cut| Rewind {
        cause: Exemption::LogRolledBack,
        from_offset: cut.from_offset,
        skips_below: Some(0),
        done_by: cut
            .recovered
            .filter(|_| !may_reuse_offsets_in_epoch(run, partition))
            .map(|it| it.0),
    });
    let lost_at = run.state::<ShareGroup>().state_lost_at.get();
    let lost_state = lost_at.map(|at| Rewind {
        cause: Exemption::StaleSurvivors,
        from_offset: 0,
        skips_below: Some(0),
        done_by: Some(at),
    });
    model_of(run, partition).cuts = cuts.chain(lost_state).collect();
}

/// Checks the `start` offset of `partition` in the response to a request that was `sent` then.
pub(super) fn start_offset(run: &Run, partition: TopicPartition, start: i64, sent: Duration) {
    apply_cuts(run, partition);
    let conflict = model_of(run, partition).describe(start, sent..exec::now());
    if let Some(conflict) = conflict {
        report(
            run,
            partition,
            start,
            &format!("{partition} has the start offset {start}"),
            &conflict,
        );
    }
    newly_passed(run, partition, start, sent).unwrap_or_else(|failure| fail(run, failure));
}

/// Checks that the group has processed the records at `offsets`, which its start offset has passed.
/// With `dead_letters`, the offsets in the dead-letter topic, each must be accepted or among those.
pub(super) fn passed(
    run: &Run,
    partition: TopicPartition,
    offsets: Range<i64>,
    dead_letters: Option<&BTreeSet<i64>>,
) -> Result<(), Failure> {
    let deleted_end = run.start_max(partition);
    let mut model = model_of(run, partition);
    let (limit, is_keyed) = (model.delivery_limit, is_keyed(run, partition));
    let mut lasting = None;
    let mut is_lasting = |offset| {
        lasting
            .get_or_insert_with(|| lasting_offsets(run, partition))
            .contains(&offset)
    };
    for offset in model
        .first
        .unwrap_or(i64::MAX)
        .max(deleted_end)
        .max(offsets.start)..offsets.end
    {
        // After a cut, only the deliveries of the record that now has the offset count.
        let cut = model
            .cuts
            .iter()
            .rfind(|it| offset >= it.from_offset && it.cause == Exemption::LogRolledBack)
            .copied();
        let since = cut.and_then(|it| it.done_by).filter(|_| is_lasting(offset));
        let may_be_lost =
            || cut.is_some() && since.is_none() || run.skip_tier_gap(partition, offset) > offset;
        if dead_letters.is_some_and(|it| !it.contains(&offset))
            && !model.may_be_accepted(offset, since.unwrap_or_default())
            && (!is_keyed || is_lasting(offset))
        {
            let cause = may_be_lost().then_some(Exemption::LogRolledBack);
            if !is_excused(
                run,
                cause.or_else(|| model.explain_skip(offset, exec::now())),
            ) {
                let what = format!(
                    "the start offset of {partition} has passed offset {offset}, which no owner has \
                     accepted, and which is not in the dead-letter topic"
                );
                return Err(Failure::safety(DEAD_LETTERS, what).about(partition.at(offset)));
            }
        }
        let count = model.unprocessed_count(offset, since.unwrap_or_default());
        let Some(count) = count.filter(|it| *it < limit && (!is_keyed || is_lasting(offset)))
        else {
            continue;
        };
        let may_be_at_limit = i64::from(limit - count) <= model.unanswered_fetches
            && run.marks.count("share-group.delivery-limit") > 0;
        let cause = may_be_lost()
            .then_some(Exemption::LogRolledBack)
            .or(may_be_at_limit.then_some(Exemption::UnansweredShareFetch))
            .or_else(|| model.explain_skip(offset, exec::now()));
        if !is_excused(run, cause) {
            let what = format!(
                "the start offset of {partition} has passed offset {offset}, which no owner has accepted or \
                 rejected; it was delivered {}, and the limit is {limit}",
                counted(count, "time")
            );
            return Err(Failure::safety(COMPLETENESS, what).about(partition.at(offset)));
        }
    }
    Ok(())
}

/// Like [`passed`], for the unchecked offsets below `start`, which a request that was `sent` then has shown.
fn newly_passed(
    run: &Run,
    partition: TopicPartition,
    start: i64,
    sent: Duration,
) -> Result<(), Failure> {
    let mut model = model_of(run, partition);
    let end = model
        .rewinds_after(sent)
        .fold(start, |end, it| end.min(it.from_offset));
    let offsets = model.checked_end..end;
    model.checked_end = end.max(offsets.start);
    drop(model);
    passed(run, partition, offsets, None)
}

/// Reports that `what` conflicts with the model, unless a cut or a late reset explains it.
fn report(run: &Run, partition: TopicPartition, offset: i64, what: &str, conflict: &Conflict) {
    let cause = model_of(run, partition).explain(conflict, offset, exec::now());
    if !is_excused(run, cause) {
        let what = format!(
            "{what}, but {} in a request sent at {:.3} s",
            conflict.fact,
            conflict.since.as_secs_f64()
        );
        let failure = Failure::safety(conflict.property, what).since(conflict.since);
        fail(run, failure.about(partition.at(offset)));
    }
}

fn is_excused(run: &Run, cause: Option<Exemption>) -> bool {
    if cause == Some(Exemption::LateGroupRequest) {
        run.marks.add("workload.share-late-reset");
    }
    cause.is_some_and(|it| run.exemptions.excuses(it, true))
}

/// The property that the delivery of `record` violates, and why.
fn wrong_keyed_record(
    run: &Run,
    partition: TopicPartition,
    record: &ReadRecord,
) -> Option<(&'static str, String)> {
    let history = run.history.borrow();
    let keyed = history.of::<KeyedHistory>();
    let Some(index) = keyed.identify(partition, record) else {
        let property = "integrity: a record is read back exactly as it was produced";
        return Some((property, format!("no producer wrote {record}")));
    };
    // A cut at a later offset may have removed the abort marker.
    let loss = history
        .losses
        .of_record(partition, None, timestamp(keyed.records[index].created));
    let is_allowed = !plan_of(run).is_read_committed
        || keyed.may_be_committed(index)
        || run
            .exemptions
            .excuses(Exemption::LogRolledBack, loss.is_some());
    let property =
        "share isolation: read_committed acquires no record of an open or aborted transaction";
    (!is_allowed).then(|| (property, format!("it is {}", keyed.describe(index))))
}

/// Whether a storage fault on the only replica, which is outside the fault model, may have truncated
/// `partition` without a new leader epoch: an fsync has failed, or a full disk has rejected the epoch.
fn may_reuse_offsets_in_epoch(run: &Run, partition: TopicPartition) -> bool {
    let has_failed_sync = |node| run.cluster.node(node).data_losses().failed_syncs > 0;
    run.marks.count("startup.epochs-kept") > 0
        || matches!(run.cluster.replicas(partition)[..], [only] if has_failed_sync(only))
}

/// The offsets of the acknowledged records that the group must get: neither a cut nor compaction can
/// have removed them.
fn lasting_offsets(run: &Run, partition: TopicPartition) -> BTreeSet<i64> {
    let history = run.history.borrow();
    let survives = |offset, timestamp| {
        history
            .losses
            .of_record(partition, offset, timestamp)
            .is_none()
    };
    if !is_keyed(run, partition) {
        let sent = history.sent.get(&partition).into_iter().flatten();
        let lasting = sent.filter(|it| it.acks_all && survives(it.offset, it.timestamp));
        return lasting.filter_map(|it| it.offset).collect();
    }
    let history = history.of::<KeyedHistory>();
    let records = || {
        history
            .records
            .iter()
            .filter(|it| it.partition == partition)
    };
    let is_compacted = run.plan.topic(partition).compaction.is_some();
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
    // A transactional record also needs its marker, whose offset is unknown.
    lasting
        .filter(|it| {
            survives(
                it.offset.filter(|_| it.transaction.is_none()),
                timestamp(it.created),
            )
        })
        .filter_map(|it| it.offset)
        .collect()
}

fn timestamp(time: Duration) -> i64 {
    EPOCH_MS + time.as_millis() as i64
}

fn is_keyed(run: &Run, partition: TopicPartition) -> bool {
    run.plan
        .keyed_topics
        .iter()
        .any(|it| it.0 == partition.topic)
}
