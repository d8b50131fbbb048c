//! Compares the last copied records of many partitions with the source's, in one Fetch request.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use highwater_kafka_client::{ClientError, Connection};
use highwater_protocol_kafka::batch::Scratch;
use highwater_runtime::interval;
use highwater_runtime::task::yield_now;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;

use super::cursor::{Query, SourceOffsets};
use super::fetch_session::{FetchSession, Requested};
use super::fetcher::{Fetcher, aborted_transactions, source_offsets};
use super::last_record::{Comparison, LastRecord};
use super::partition::PulledPartition;
use super::problems;

/// How many partitions wait for their disk at once.
const CONCURRENT_MAX: usize = 16;
/// The session epoch of a Fetch request that creates no session (KIP-227).
const SESSIONLESS: i32 = -1;
/// How long the source may take to load a batch.
const WAIT: Duration = interval::RETRY;

impl Fetcher<'_> {
    /// Performs [`Query::LastRecord`] for `partitions`.
    pub(super) async fn read_last_records(&self, partitions: Vec<Rc<PulledPartition>>) {
        let read = async |partition: Rc<PulledPartition>| {
            let end = partition.state.borrow().cursor.end();
            let last = LastRecord::read(&self.pull.context.broker, &partition.replica, end).await;
            partition
                .state
                .borrow_mut()
                .cursor
                .on_last_record(end, last);
            yield_now().await;
        };
        let reads = stream::iter(partitions).for_each_concurrent(CONCURRENT_MAX, read);
        reads.await;
    }

    /// Sends [`Query::Record`] for `partitions`. Returns whether any of them was decided.
    pub(super) async fn compare_records(
        &mut self,
        connection: &Connection,
        partitions: &[Requested<LastRecord>],
    ) -> Result<bool, ClientError> {
        let version = Self::fetch_version(connection, partitions)?;
        let offsets = partitions.iter().map(|partition| Requested {
            key: partition.key,
            topic: partition.topic.clone(),
            leader: partition.leader,
            value: partition.value.offset,
        });
        let mut request = FetchSession::default().request(offsets.collect(), version);
        let entries = request
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions);
        // A larger batch arrives once its partition is the first in a request (KIP-74).
        for (entry, partition) in entries.zip(partitions) {
            let len = 2 * partition.value.batch_len + 1_024;
            entry.partition_max_bytes = len.try_into().unwrap_or(i32::MAX);
        }
        let request = request.with_session_epoch(SESSIONLESS);
        let (response, _memory) = self.send_fetch(connection, request, version, WAIT).await?;

        let (mut owners, mut inputs, mut is_decided) = (Vec::new(), Vec::new(), false);
        for topic in response.responses {
            let id = self.local_id(&topic, version);
            for data in topic.partitions {
                let is_asked = |query| matches!(query, Query::Record(_));
                let waiting = id.and_then(|id| self.waiting(id, data.partition_index, is_asked));
                let index = waiting.as_ref().and_then(|partition| {
                    let found = partitions.binary_search_by_key(&partition.key(), |sent| sent.key);
                    found.ok()
                });
                let Some((partition, index)) = waiting.zip(index) else {
                    continue;
                };
                let last = partitions[index].value;
                match self.comparable(&partition, last, &data) {
                    Some(source) => {
                        owners.push((partition, last));
                        inputs.push((last, data, source.last_stable));
                    }
                    None => is_decided |= data.error_code == ResponseError::OffsetOutOfRange.code(),
                }
            }
        }
        let compare = move || {
            let mut scratch = Scratch::new();
            Vec::from_iter(inputs.into_iter().map(|(last, data, last_stable)| {
                let aborted = aborted_transactions(&data);
                last.compare(
                    &data.records.unwrap_or_default(),
                    aborted,
                    last_stable,
                    &mut scratch,
                )
            }))
        };
        let results = self.pull.runtime().compute(compare).await;
        let has_batches = results.iter().any(Option::is_some);
        for ((partition, last), result) in owners.into_iter().zip(results) {
            // Without a result, the batches of other partitions may have filled the response.
            if result.is_some() || !has_batches {
                self.on_compared(&partition, last, result);
            }
        }
        Ok(is_decided || has_batches)
    }

    /// The source's offsets, if `data` can have the batch of `last`. Handles all other responses.
    fn comparable(
        &self,
        partition: &PulledPartition,
        last: LastRecord,
        data: &PartitionData,
    ) -> Option<SourceOffsets> {
        let state = &mut *partition.state.borrow_mut();
        match (
            ResponseError::try_from_code(data.error_code),
            source_offsets(data),
        ) {
            (None, Some(source)) if source.last_stable > last.offset => return Some(source),
            (None, Some(source)) => {
                if !state.cursor.on_record_unstable(source) {
                    self.fail(state, problems::not_committed());
                }
            }
            // The next fetch shows whether the position is out of range too.
            (Some(ResponseError::OffsetOutOfRange | ResponseError::CorruptMessage), _) => {
                state.cursor.on_compared(Comparison::Absent);
            }
            (error, _) => {
                self.fail(
                    state,
                    error.map_or_else(problems::invalid_offsets, problems::rejected),
                );
            }
        }
        None
    }

    fn on_compared(
        &self,
        partition: &PulledPartition,
        last: LastRecord,
        result: Option<Comparison>,
    ) {
        let (mut state, runtime) = (partition.state.borrow_mut(), self.pull.runtime());
        if state.cursor.pending_at(self.broker) != Some(Query::Record(last)) {
            return;
        }
        match result {
            Some(result) => {
                runtime.mark("link.pull-record-compared");
                state.cursor.on_compared(result);
            }
            None => {
                state.cursor.on_record_omitted(runtime.mono());
                state.pause(runtime.mono());
            }
        }
        drop(state);
        self.after_response(partition);
    }
}
