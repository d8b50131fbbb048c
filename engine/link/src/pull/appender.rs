//! Converts the fetched batches of all partitions and appends them, one partition after another.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::access::{AppendRejection, append_mirrored};
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_kafka::batch::Scratch;
use highwater_protocol_kafka::batch::mirror::{Converter, MirrorError};
use highwater_record::{BatchKind, StagedBatch};
use highwater_runtime::interval;
use highwater_runtime::task::{Notify, timeout};

use super::Pull;
use super::partition::{PulledPartition, Queued};

/// The frames that one job on the compute pool produces, which takes some milliseconds.
const JOB_BYTES_MAX: usize = 4 << 20;
/// The partitions in one job.
const JOB_PARTITIONS_MAX: usize = 256;
/// A partition waits for its followers while it has this many uncommitted bytes.
const UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;
/// Or this many uncommitted offsets: placeholders are small, but 2^31 offsets take a segment.
const UNCOMMITTED_OFFSETS_MAX: u64 = 1 << 33;
/// A partition that cannot append for this long drops its batches, whose memory others need.
const BLOCKED_TIME_MAX: Duration = Duration::from_secs(1);

/// The partitions that have something to append, or wait to be able to.
///
/// Invariant: a partition with `is_listed` is in exactly one list, or in the current job.
#[derive(Default)]
pub(super) struct Appender {
    ready: RefCell<VecDeque<Rc<PulledPartition>>>,
    blocked: RefCell<Vec<Rc<PulledPartition>>>,
    /// When the blocked partitions are tried again.
    retry_at: Cell<Duration>,
    added: Notify,
}

impl Appender {
    /// Gives `partition` a turn.
    pub(super) fn add(&self, partition: &Rc<PulledPartition>) {
        if !std::mem::replace(&mut partition.state.borrow_mut().is_listed, true) {
            self.ready.borrow_mut().push_back(Rc::clone(partition));
            self.added.notify_all();
        }
    }

    /// Tries the blocked partitions again.
    pub(super) fn retry_now(&self) {
        self.retry_at.set(Duration::ZERO);
        self.added.notify_all();
    }
}

/// One step of a [`Converter`].
struct Step {
    converter: Converter,
    batches: Vec<StagedBatch>,
    /// `None` if the job was full before this step.
    result: Option<Result<(), MirrorError>>,
}

/// Appends until the future is dropped.
pub(super) async fn run(pull: &Pull) {
    let (appender, runtime, mut scratch) = (&pull.appender, pull.runtime(), Scratch::new());
    loop {
        let added = appender.added.notified();
        if runtime.mono() >= appender.retry_at.get() {
            appender.retry_at.set(runtime.mono() + interval::POLL);
            appender.ready.borrow_mut().extend(appender.blocked.take());
        }
        let (mut owners, mut converters) = (Vec::new(), Vec::new());
        for (partition, queued) in std::iter::from_fn(|| next_turn(pull)).take(JOB_PARTITIONS_MAX) {
            converters.push((queued.converter, inflated_bytes_max(pull, &partition)));
            owners.push((partition, queued.wire_len, queued.memory));
        }
        if owners.is_empty() {
            if appender.blocked.borrow().is_empty() {
                added.await;
            } else {
                timeout(runtime, interval::POLL, added).await;
            }
            continue;
        }
        let bytes_max = JOB_BYTES_MAX.min(pull.context.window_bytes() / 3);
        let steps;
        (steps, scratch) = runtime
            .compute(move || convert(converters, bytes_max, scratch))
            .await;
        let len = steps
            .iter()
            .flat_map(|step| &step.batches)
            .map(StagedBatch::len)
            .sum();
        pull.context.memory.add(len);
        let mut skipped = Vec::new();
        for ((partition, wire_len, memory), mut step) in owners.into_iter().zip(steps) {
            let is_appended = append(pull, &partition, &mut step);
            let (converter, mut state) = (step.converter, partition.state.borrow_mut());
            if !is_appended {
                state.discard();
            } else if converter.remaining().is_empty() {
                pull.context.status.count_copied(0, wire_len as u64);
            } else {
                state.queue.push_front(Queued {
                    converter,
                    wire_len,
                    memory,
                });
            }
            drop(state);
            match step.result {
                Some(_) => appender.ready.borrow_mut().push_back(partition),
                None => skipped.push(partition),
            }
        }
        for partition in skipped.into_iter().rev() {
            appender.ready.borrow_mut().push_front(partition);
        }
        pull.context.memory.sub(len);
        pull.fetchable.notify_all();
    }
}

/// Takes the oldest queued offsets of the next partition that can append.
fn next_turn(pull: &Pull) -> Option<(Rc<PulledPartition>, Queued)> {
    let now = pull.runtime().mono();
    loop {
        let partition = pull.appender.ready.borrow_mut().pop_front()?;
        let mut state = partition.state.borrow_mut();
        let mut obstacle = None;
        if state.is_retired || state.cursor.stopped().is_some() {
            state.discard();
            pull.fetchable.notify_all();
        } else if !state.queue.is_empty() || state.blocked.is_some() {
            let (broker, end) = (&pull.context.broker, state.cursor.end());
            let checked = append_mirrored(broker, &partition.replica, None, partition.epoch, end);
            let next_end = state
                .queue
                .front()
                .map_or(end, |next| next.converter.remaining().end);
            let must_wait = !state.cursor.may_append(next_end) || awaits_followers(&partition);
            obstacle = match checked {
                Ok(_) => must_wait.then_some(None),
                Err(rejection) => Some(Some(problem_of(&rejection))),
            };
        }
        let Some(problem) = obstacle else {
            if state.blocked.take().is_some() {
                pull.fetchable.notify_all();
            }
            let queued = state.queue.pop_front();
            state.is_listed = queued.is_some();
            drop(state);
            match queued {
                Some(queued) => return Some((partition, queued)),
                None => continue,
            }
        };
        let since = state.blocked.as_ref().map_or(now, |(since, _)| *since);
        state.blocked = Some((since, problem));
        if now >= since + BLOCKED_TIME_MAX && !state.queue.is_empty() {
            pull.runtime().mark("link.pull-discarded");
            state.discard();
            pull.fetchable.notify_all();
        }
        drop(state);
        pull.appender.blocked.borrow_mut().push(partition);
    }
}

/// The limit that Produce has too, which follows from `memory.limit`. A deleted topic gets no records.
fn inflated_bytes_max(pull: &Pull, partition: &PulledPartition) -> usize {
    let catalog = pull.context.broker.catalog();
    let topic = catalog.with_id(partition.key().topic);
    topic.map_or(0, |topic| topic.settings.inflated_batch_bytes_max as usize)
}

/// Other topics are spared the mark of a backlog, which costs a checksum for each record.
fn is_read_by_mqtt(pull: &Pull, partition: &PulledPartition) -> bool {
    let state = pull.context.broker.metadata().state();
    state.topic_history(partition.key().topic).is_some()
}

fn awaits_followers(partition: &PulledPartition) -> bool {
    let offsets = partition.replica.offsets();
    offsets.end.since(offsets.high_watermark) >= UNCOMMITTED_OFFSETS_MAX
        || partition.replica.uncommitted_len() >= UNCOMMITTED_BYTES_MAX
}

fn problem_of(rejection: &AppendRejection) -> LinkProblem {
    LinkProblem::passing(format!("cannot append here: {rejection}"))
}

/// Runs one step of each converter with its limit on decompression, until the results have `bytes_max` bytes.
fn convert(
    converters: Vec<(Converter, usize)>,
    bytes_max: usize,
    mut scratch: Scratch,
) -> (Vec<Step>, Scratch) {
    let mut left = bytes_max.max(1);
    let steps = converters
        .into_iter()
        .map(|(mut converter, inflated_bytes_max)| {
            let mut batches = Vec::new();
            let result = (left > 0)
                .then(|| converter.step(left, inflated_bytes_max, &mut scratch, &mut batches));
            left = left.saturating_sub(batches.iter().map(StagedBatch::len).sum());
            Step {
                converter,
                batches,
                result,
            }
        });
    let steps = steps.collect();
    scratch.shrink();
    (steps, scratch)
}

/// Appends the batches of `step`. Returns false if the partition's queue cannot continue after them.
fn append(pull: &Pull, partition: &PulledPartition, step: &mut Step) -> bool {
    let (state, runtime) = (&mut *partition.state.borrow_mut(), pull.runtime());
    if state.is_retired || state.cursor.stopped().is_some() {
        return false;
    }
    for mut batch in step.batches.drain(..) {
        let (broker, base) = (&pull.context.broker, state.cursor.end());
        if base < state.cursor.backlog_end()
            && batch.facts().kind == BatchKind::Records
            && is_read_by_mqtt(pull, partition)
        {
            batch.mark_backlog();
        }
        match append_mirrored(
            broker,
            &partition.replica,
            Some(&mut batch),
            partition.epoch,
            base,
        ) {
            Ok(end) => state.cursor.on_appended(end),
            Err(rejection) => {
                runtime.mark("link.pull-append-rejected");
                state.fail(problem_of(&rejection), runtime.mono());
                return false;
            }
        }
        let facts = batch.facts();
        if facts.kind == BatchKind::Records {
            pull.context
                .status
                .count_copied(facts.record_count.into(), 0);
        }
    }
    let (end, next) = (state.cursor.end(), step.converter.remaining().start);
    assert_eq!(
        end,
        next,
        "the offsets of {} differ from the source's",
        partition.replica.name()
    );
    if let Some(Err(error)) = &step.result {
        runtime.mark("link.pull-bad-batch");
        state.reject_batch(end, error, runtime.mono());
        return false;
    }
    true
}
