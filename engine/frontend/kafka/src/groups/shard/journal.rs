//! Appends the coordinator's records, processes acknowledgements in log order, and reloads after a
//! log failure.

use std::sync::Arc;

use highwater_coordinator::{Event, Record};
use highwater_partition::{Ack, ProduceError};
use highwater_record::{BatchBuilder, Flags, NewRecord};
use highwater_runtime::Runtime;
use highwater_runtime::task::oneshot;
use highwater_types::Offset;

use super::{GroupShard, Phase};

/// The records of one append are split into batches of about this size.
const BATCH_BYTES: usize = 1 << 20;

impl<R: Runtime> GroupShard<R> {
    /// Appends `records` atomically. Returns their first offset and the acknowledgement to await.
    pub(super) fn append(&self, records: &[Record]) -> Result<(Offset, Ack), ProduceError> {
        let now_ms = self.runtime.wall_ms();
        let mut batches = Vec::new();
        let mut rest = records;
        while !rest.is_empty() {
            let mut builder = BatchBuilder::new(Flags(0), 0, None, 0);
            let mut count = 0;
            while count < rest.len() && (count == 0 || builder.len() < BATCH_BYTES) {
                let record = &rest[count];
                builder.push(&NewRecord {
                    timestamp: now_ms,
                    key: Some(&record.key),
                    value: record.value.as_deref(),
                    headers: &[],
                });
                count += 1;
            }
            rest = &rest[count..];
            batches.push(builder.finish());
        }
        self.partition.append_all(&mut batches, now_ms)
    }

    /// Awaits append acknowledgements in log order: after one append fails, later ones must not
    /// count as durable.
    pub(super) async fn await_acks(self: Arc<Self>) {
        loop {
            let next = {
                let mut state = self.lock();
                let next = state.acks.pop_front();
                state.acking = next.is_some();
                next
            };
            let Some((id, ack)) = next else { return };
            match ack.await {
                Ok(Ok(())) => self.event(Event::Durable(id)),
                Ok(Err(_)) | Err(oneshot::Canceled) => self.log_failed(),
            }
        }
    }

    /// Handles a log failure: drops all groups, and reloads them once the log has recovered.
    pub(super) fn log_failed(self: &Arc<Self>) {
        {
            let mut state = self.lock();
            if !matches!(state.phase, Phase::Ready(_)) {
                return;
            }
            self.run(&mut state, Event::Unload);
            state.phase = Phase::Loading;
            state.waiting.clear();
            state.acks.clear();
            state.bases.clear();
        }
        self.load(None);
    }
}
