//! Reads a number of records from one partition through the read path of Fetch, for ShareFetch.

use highwater_partition::{Isolation, Readable};
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::{Fetch, FetchTarget, ReadResult, stored};
use crate::KafkaFrontend;
use crate::context::Context;
use crate::fetch_session::{FetchParams, Key};

/// The Fetch version that has all codecs, and that only the leader serves.
const VERSION: i16 = 10;

/// One read at the leader. Its batches are verified and encoded at once, and never streamed.
pub(crate) struct PartitionReader {
    pub(crate) key: TopicIdPartition,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) isolation: Isolation,
    pub(crate) from: Offset,
    /// The read ends with the batch that reaches this number of records. At least 1.
    pub(crate) records_max: u64,
    /// The first batch may be larger.
    pub(crate) bytes_max: usize,
}

impl PartitionReader {
    /// Waits for the disk, but neither for new records nor for the object store.
    pub(crate) async fn read(self, frontend: &KafkaFrontend, context: &Context<'_>) -> ReadResult {
        let key = Key {
            id: self.key.topic,
            name: None,
            partition: self.key.partition.cast_signed(),
        };
        let params = FetchParams {
            fetch_offset: self.from.wire(),
            max_bytes: i32::try_from(self.bytes_max).unwrap_or(i32::MAX),
            current_epoch: self.epoch.wire(),
            last_fetched_epoch: -1,
        };
        let fetch = Fetch {
            frontend,
            broker: &frontend.broker,
            counters: context.counters,
            holder: &context.memory.holder,
            peer: context.peer,
            listener: context.listener,
            version: VERSION,
            targets: vec![FetchTarget::resolve(
                &frontend.broker.catalog(),
                key,
                params,
            )],
            isolation: self.isolation,
            bytes_min: 0,
            bytes_max: self.bytes_max,
            records_max: Some(self.records_max),
            rack_brokers: Vec::new(),
            is_follower: false,
            permit: std::cell::RefCell::default(),
        };
        fetch.read().await.swap_remove(0)
    }
}

/// Drops the batches after the one that reaches `left` records, counted from the offset `from`.
pub(super) fn truncate(readable: &mut Readable, from: Offset, mut left: u64) {
    match readable {
        Readable::Encoded { batches, .. } => {
            let end = Offset(from.0.saturating_add(left));
            batches.truncate(batches.partition_point(|it| it.base_offset < end));
        }
        Readable::Stored { bytes, seed, .. } => {
            let mut len = 0;
            let is_reached = stored::batches(bytes, *seed)
                .map_while(Result::ok)
                .any(|batch| {
                    let after_from = batch.head.end_offset().0.saturating_sub(from.0);
                    left =
                        left.saturating_sub(after_from.min(batch.head.facts.record_count.into()));
                    len += batch.bytes.len();
                    left == 0
                });
            if is_reached {
                bytes.truncate(len);
            }
        }
    }
}
