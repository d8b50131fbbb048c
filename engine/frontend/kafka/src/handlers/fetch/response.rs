//! Builds the Fetch response: watermarks, errors, and records as v2 batches.

use std::collections::VecDeque;

use highwater_partition::Isolation;
use highwater_protocol_kafka::message::messages::fetch_response::{
    AbortedTransaction, FetchableTopicResponse, PartitionData,
};
use highwater_protocol_kafka::message::messages::{BrokerId, FetchResponse, ProducerId, TopicName};
use highwater_protocol_kafka::message::{StrBytes, fetch};
use highwater_runtime::Observation;

use super::stream::FetchStream;
use super::{Fetch, FetchTarget, ReadResult, Records};
use crate::api::Response as _;
use crate::context::Context;
use crate::dispatch::{Reply, log_bug};
use crate::fetch_session::{FetchContext, Key, SentOffsets, SessionError};

impl Fetch<'_> {
    /// Builds the response, and records in the fetch session which offsets were sent (KIP-227).
    pub(super) fn build_response(
        &self,
        begin: FetchContext,
        found: Vec<ReadResult>,
    ) -> Result<(FetchResponse, Vec<Records>), SessionError> {
        let reported = self.update_session(begin, &found)?;
        let session_id = if self.version >= 7 { begin.id() } else { 0 };
        let mut response = FetchResponse::default().with_session_id(session_id);
        let mut records = Vec::new();
        for ((target, found), reported) in self.targets.iter().zip(found).zip(reported) {
            if reported {
                push(
                    &mut response,
                    &target.key,
                    self.partition_data(target, &found),
                );
                records.push(found.records);
            }
        }
        crate::leader_hints::add_fetch_leader_hints(
            self.broker,
            self.listener,
            self.version,
            &mut response,
        );
        Ok((response, records))
    }

    /// Reports the records in `found` to the timeline of a simulated run.
    pub(super) fn observe(&self, context: &Context<'_>, found: &[ReadResult]) {
        let is_committed = self.isolation == Isolation::ReadCommitted;
        for (target, found) in self.targets.iter().zip(found).filter(|it| it.1.len > 0) {
            let Ok(partition) = &target.partition else {
                continue;
            };
            self.broker.runtime().observe(|| Observation::Fetched {
                client_id: context.client_id(),
                partition: partition.key(),
                offset: target.params.fetch_offset,
                batches: &found.records.encoded,
                streamed_end: found.records.remainder.as_ref().map(|it| it.end_offset()),
                aborted: is_committed.then_some(&found.aborted as _),
            });
        }
    }

    /// Encodes `response` with `records`, which belong to its first partitions.
    pub(super) fn reply(
        &self,
        correlation_id: i32,
        response: &FetchResponse,
        records: Vec<Records>,
    ) -> Reply {
        let gap_lens: Vec<_> = records.iter().map(Records::remainder_len).collect();
        let mut remainders = VecDeque::new();
        let encoded = records.into_iter().map(|records| {
            self.counters.count_fetched(&records.encoded);
            remainders.extend(records.remainder);
            records.encoded
        });
        let encoded: Vec<_> = encoded.collect();
        match fetch::encode_with_gaps(correlation_id, self.version, response, &encoded, &gap_lens) {
            Ok(mut sections) if remainders.is_empty() => {
                Reply::Now(sections.swap_remove(0), response.first_error())
            }
            Ok(sections) => {
                let stream = FetchStream::new(self.broker.buffer_pool(), sections, remainders);
                Reply::Streamed(Box::new(stream), response.first_error())
            }
            Err(error) => {
                log_bug(self.broker, &error);
                Reply::Close
            }
        }
    }

    /// Updates the fetch session and returns, for each partition, whether the response includes it.
    /// A full fetch includes all partitions; an incremental fetch only those that changed.
    fn update_session(
        &self,
        begin: FetchContext,
        found: &[ReadResult],
    ) -> Result<Vec<bool>, SessionError> {
        let mut sessions = self.frontend.sessions();
        let Some(session) = sessions.session(begin)? else {
            return Ok(vec![true; found.len()]);
        };
        let is_incremental = matches!(begin, FetchContext::Incremental { .. });
        if is_incremental {
            self.broker.runtime().mark("fetch.session");
        }
        let reported = self.targets.iter().zip(found).map(|(target, found)| {
            let sent = found.offsets.map(|offsets| SentOffsets {
                high_watermark: offsets.high_watermark.wire(),
                last_stable: offsets.last_stable.wire(),
                log_start: found.log_start(),
            });
            let update = found.len > 0
                || found.error.is_some()
                || found.diverging.is_some()
                || found.preferred.is_some()
                || sent.is_none_or(|sent| session.has_changed(&target.key, sent));
            if update || !is_incremental {
                let sent = sent.filter(|_| found.error.is_none());
                session.record_sent(&target.key, sent, found.len > 0);
            }
            update || !is_incremental
        });
        Ok(reported.collect())
    }

    fn partition_data(&self, target: &FetchTarget, found: &ReadResult) -> PartitionData {
        let mut data = without_offsets(&target.key);
        data.aborted_transactions = match self.isolation {
            Isolation::ReadCommitted if found.error.is_none() => {
                Some(found.aborted.iter().map(aborted_transaction).collect())
            }
            Isolation::ReadCommitted | Isolation::ReadUncommitted => None,
        };
        if let Some(offsets) = found.offsets {
            data.high_watermark = offsets.high_watermark.wire();
            data.last_stable_offset = offsets.last_stable.wire();
            data.log_start_offset = found.log_start();
        }
        if let Some(error) = found.error {
            data.error_code = error.code();
        }
        if let Some(replica) = found.preferred {
            data.preferred_read_replica = BrokerId(replica.0.cast_signed());
        }
        if let Some(diverging) = found.diverging {
            data.diverging_epoch.epoch = diverging.epoch.wire();
            data.diverging_epoch.end_offset = diverging.end_offset.wire();
        }
        data
    }
}

pub(super) fn without_offsets(key: &Key) -> PartitionData {
    PartitionData::default()
        .with_partition_index(key.partition)
        .with_high_watermark(-1)
        .with_last_stable_offset(-1)
        .with_log_start_offset(-1)
}

/// Describes an aborted transaction, whose batches the consumer skips (KIP-98).
fn aborted_transaction(aborted: &highwater_log::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction::default()
        .with_producer_id(ProducerId(aborted.producer.0))
        .with_first_offset(aborted.first_offset.wire())
}

/// Adds a partition to the response, reusing the last topic entry if it is for the same topic.
pub(super) fn push(response: &mut FetchResponse, key: &Key, data: PartitionData) {
    let same = |topic: &FetchableTopicResponse| {
        *topic.topic.0 == *key.wire_name() && topic.topic_id == key.id.uuid()
    };
    match response.responses.last_mut() {
        Some(topic) if same(topic) => topic.partitions.push(data),
        Some(_) | None => response.responses.push(
            FetchableTopicResponse::default()
                .with_topic(TopicName(StrBytes::from_string(key.wire_name().to_owned())))
                .with_topic_id(key.id.uuid())
                .with_partitions(vec![data]),
        ),
    }
}
