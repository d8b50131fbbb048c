//! Log truncation detection in Fetch (KIP-595): a consumer sends the leader epoch of its last
//! record, and the leader reports whether its own log diverges from that.

use highwater_types::{BrokerId, Offset, TopicIdPartition};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::EpochEndOffset;

use super::{Consumer, Cursor};
use crate::history::{Failure, TopicPartition};

impl Consumer {
    /// Sets the `last_fetched_epoch` of each partition in `request`.
    pub(super) fn with_last_fetched_epochs(&self, mut request: FetchRequest) -> FetchRequest {
        for topic in &mut request.topics {
            for part in &mut topic.partitions {
                let partition = TopicPartition::named(&topic.topic, part.partition as u32);
                let epoch = partition.and_then(|partition| self.sent_epoch(partition));
                part.last_fetched_epoch = epoch.unwrap_or(-1);
            }
        }
        request
    }

    /// The `last_fetched_epoch` that this consumer sends for `partition`.
    fn sent_epoch(&self, partition: TopicPartition) -> Option<i32> {
        let plan = &self.run.plan;
        let sends = plan.last_fetched_epoch && plan.fetch_version >= 12;
        self.cursors[&partition]
            .last_fetched_epoch
            .filter(|_| sends)
    }

    /// Checks the `diverging_epoch` of a response without an error. If it is set, moves the
    /// position back to where the logs agree and returns true.
    pub(super) fn handle_divergence(
        &mut self,
        broker: u8,
        partition: TopicPartition,
        diverging: &EpochEndOffset,
    ) -> bool {
        let (last, next) = (self.sent_epoch(partition), self.cursors[&partition].next);
        let (epoch, end) = (diverging.epoch, diverging.end_offset);
        if end < 0 {
            if let Some(last) = last {
                self.check_agreement(broker, partition, last);
            }
            return false;
        }
        let what = format!(
            "{partition}: broker {broker} reported that epoch {epoch} ends at offset {end}; {} is at \
             offset {next} after epoch {}",
            self.name,
            last.unwrap_or(-1)
        );
        self.run.log(&self.name, what.clone());
        self.run.marks.add("workload.consumer-diverged");
        // A consumer reads only committed records, which every later leader has unless they were
        // lost.
        let differs = last.is_some_and(|last| epoch < last || epoch == last && end < next);
        let positioned_at = self.cursors[&partition].positioned_at;
        if !(differs && self.run.excuses_cut(partition, next - 1, positioned_at)) {
            let property = "truncation detection: Fetch reports divergence only after data loss";
            self.run
                .fail(Failure::safety(property, what).about(partition));
        }
        let cursor = Cursor {
            next: next.min(end),
            positioned_at,
            ..Cursor::default()
        };
        self.cursors.insert(partition, cursor);
        if let Some(session) = self.sessions.as_mut().and_then(|all| all.get_mut(&broker)) {
            // The session caches the old epoch, and the position may be the same.
            session.reset();
        }
        true
    }

    /// Checks that a leader that reported no divergence has the consumer's last record in the epoch
    /// `last`.
    fn check_agreement(&self, broker: u8, partition: TopicPartition, last: i32) {
        let offset = self.cursors[&partition].next - 1;
        if let Some(stored) = self.epoch_on_leader(broker, partition, offset)
            && stored != last
        {
            self.run.fail(Failure::safety(
                "truncation detection: Fetch reports a position that diverges from the leader's log",
                format!(
                    "{partition}: {} read offset {offset} in epoch {last}; broker {broker} has it in \
                     epoch {stored}, but reported no divergence",
                    self.name
                ),
            ).about(partition.at(offset)));
        }
    }

    /// The leader epoch of the record at `offset` on `broker`, provided that the broker still leads
    /// in the epoch of the request. Its log has then only grown since it responded.
    fn epoch_on_leader(
        &self,
        broker: u8,
        topic_partition: TopicPartition,
        offset: i64,
    ) -> Option<i32> {
        let serving = self.run.cluster.node(broker).broker()?;
        let metadata = serving.metadata().state();
        let topic = metadata.topic(&topic_partition.topic_name())?;
        let state = topic.partitions.get(topic_partition.partition as usize)?;
        let catalog = serving.catalog();
        let partition = catalog.with_key(TopicIdPartition::new(
            topic.id,
            topic_partition.partition as u32,
        ))?;
        let epochs = [state.leader_epoch.wire(), partition.epoch().wire()];
        let leads = state.leader == Some(BrokerId(broker.into()))
            && epochs == [self.cursors[&topic_partition].epoch; 2];
        let offset =
            Offset::from_wire(offset).filter(|offset| *offset >= partition.offsets().start);
        let offset = offset.filter(|_| leads)?;
        Some(
            partition
                .with_log(|log| log.epochs().epoch_at(offset))?
                .wire(),
        )
    }
}
