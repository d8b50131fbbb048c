//! Appends a machine's records, processes acknowledgements in log order, and reloads after a log
//! failure.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_coordinator::machine::{Append, AppendFailure, AppendId, Record, Signal};
use highwater_log::{AppendError, ProducerRejection};
use highwater_partition::{Ack, ProduceError, Status};
use highwater_record::{BatchBuilder, BatchFacts, Flags, NewRecord, Producer, StagedBatch};
use highwater_runtime::WriteClass;
use highwater_types::ProducerIdAndEpoch;

use super::{Phase, Service, Shard, State};

/// An append is one batch, and so atomic, up to about this size. A larger one is split, so that
/// followers can fetch it, unless it is an [`Append::Atomic`]. Of the others only offset commits
/// get that large, and each of their records stands alone.
const BATCH_BYTES: usize = 8 << 20;

/// Up to this size an append counts as metadata, so that groups can rebalance on a full disk.
const SMALL_APPEND_BYTES: usize = 1 << 10;

impl<S: Service> Shard<S> {
    /// Executes `append`. If its outcome is known immediately, adds that to `signals`.
    pub(super) fn append(
        self: &Arc<Self>,
        state: &mut State<S>,
        id: AppendId,
        append: &Append,
        signals: &mut VecDeque<Signal>,
    ) {
        if S::LIMITS_LARGE_APPENDS && !self.admit(state, append) {
            signals.push_front(Signal::AppendFailed(id, AppendFailure::Unavailable));
            return;
        }
        let (partition, now_ms) = (&self.partition, self.runtime.wall_ms());
        let mut append_all = |records, producer, batch_bytes| {
            let mut batches = batches(records, producer, batch_bytes, now_ms);
            state.stored_len += batches
                .iter()
                .map(|batch| batch.bytes().len())
                .sum::<usize>();
            let appended = partition.append_all(&mut batches, now_ms);
            appended.map(|appended| appended.ack)
        };
        let appended = match append {
            Append::Records(records) => append_all(records, None, BATCH_BYTES),
            Append::Atomic(records) => append_all(records, None, usize::MAX),
            Append::Transactional(producer, records) => {
                append_all(records, Some(*producer), BATCH_BYTES)
            }
            Append::Marker(end) => partition.append_marker(end, Some(self.epoch), None, now_ms),
        };
        match appended {
            // An earlier marker may still wait for its fsync.
            Ok(Ack::Done) if !state.acking && state.acks.is_empty() => {
                signals.push_back(Signal::Durable(id));
            }
            Ok(ack) => state.acks.push_back((id, ack)),
            Err(error) => {
                let failure = self.on_append_error(state.generation, &error);
                signals.push_front(Signal::AppendFailed(id, failure));
            }
        }
    }

    /// Returns whether the quota and the disk space allow `append`, and if so adds its size to
    /// `appended_len`. Tombstones and transaction markers are always admitted.
    fn admit(&self, state: &mut State<S>, append: &Append) -> bool {
        let (Append::Records(records)
        | Append::Atomic(records)
        | Append::Transactional(_, records)) = append
        else {
            return true;
        };
        let live = records.iter().filter(|record| record.value.is_some());
        let len: usize = live.map(Record::len_bytes).sum();
        if len > 0 && state.is_over_quota {
            return false;
        }
        let has_space = len <= SMALL_APPEND_BYTES
            || self.broker.upgrade().is_none_or(|broker| {
                let space = broker.disk_space();
                !space.is_short() || space.admits(WriteClass::Cleanup, len as u64)
            });
        if has_space {
            state.appended_len += len;
        } else if self.append_log.allows(self.runtime.mono()) {
            self.log_error(format_args!(
                "rejected {len} bytes of records because the disk is nearly full; free some space"
            ));
        }
        has_space
    }

    fn on_append_error(self: &Arc<Self>, generation: u64, error: &ProduceError) -> AppendFailure {
        match error {
            ProduceError::Log(AppendError::Producer(ProducerRejection::OldEpoch { .. })) => {
                return AppendFailure::ProducerFenced;
            }
            ProduceError::Log(AppendError::Producer(_)) | ProduceError::LateMarker => {
                return AppendFailure::MarkerFenced;
            }
            ProduceError::Unverified => return AppendFailure::Unavailable,
            _ => {}
        }
        if self.append_log.allows(self.runtime.mono()) {
            self.log_error(format_args!(
                "cannot append the coordinator's records: {error}"
            ));
        }
        let was_offline = matches!(error, ProduceError::Offline(_));
        if !was_offline && self.partition.status() != Status::Online {
            // The log may contain some of these records after recovery, so reload it.
            let shard = Arc::clone(self);
            self.runtime.spawn(
                "coordinator-reload",
                async move { shard.reload(generation) },
            );
        }
        AppendFailure::Unavailable
    }

    /// Awaits append acknowledgements in log order: after one append fails, later ones must not
    /// count as durable.
    pub(super) async fn await_acks(self: Arc<Self>) {
        loop {
            let (next, generation) = {
                let mut state = self.state.lock();
                let next = state.acks.pop_front();
                state.acking = next.is_some();
                (next, state.generation)
            };
            let Some((id, ack)) = next else { return };
            if let Ack::Wait(ack) = ack
                && ack.await != Ok(Ok(()))
            {
                self.reload(generation);
                continue;
            }
            let mut state = self.state.lock();
            if state.generation == generation {
                self.run(&mut state, Signal::Durable(id).into());
            }
        }
    }

    /// Drops the machine of `generation`, because it is unknown which of its records are in the
    /// log, and loads a new one once the log has recovered.
    fn reload(self: &Arc<Self>, generation: u64) {
        let mut state = self.state.lock();
        if state.generation == generation {
            self.unload(&mut state, Phase::Loading);
            self.load();
        }
    }
}

/// Builds the batches for `records`, in the transaction of `producer` if there is one.
fn batches(
    records: &[Record],
    producer: Option<ProducerIdAndEpoch>,
    batch_bytes: usize,
    now_ms: i64,
) -> Vec<StagedBatch> {
    // Without a sequence number, the log checks only the epoch (KIP-98).
    let producer = producer.map(|ProducerIdAndEpoch { id, epoch }| Producer {
        id,
        epoch,
        base_sequence: -1,
    });
    let (flags, attributes) = match producer {
        Some(_) => (Flags(Flags::TRANSACTIONAL), BatchFacts::TRANSACTIONAL),
        None => (Flags(0), 0),
    };
    let (mut batches, mut records) = (Vec::new(), records.iter().peekable());
    while records.peek().is_some() {
        let mut builder = BatchBuilder::new(flags, attributes, producer, 0);
        while let Some(record) = records.next_if(|_| builder.len() < batch_bytes) {
            builder.push(&NewRecord {
                timestamp: now_ms,
                key: Some(&record.key),
                value: record.value.as_deref(),
                headers: &[],
            });
        }
        batches.push(builder.finish());
    }
    batches
}
