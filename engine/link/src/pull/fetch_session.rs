//! Builds the Fetch requests for one source broker, which name only the partitions that have changed.
//!
//! Source: KIP-227.

use std::sync::Arc;

use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::cursor::SourceLeader;

/// The first version with topic ids instead of names (KIP-516).
pub(super) const TOPIC_ID_VERSION: i16 = 13;

/// The limit for one partition in a response. It is constant, because a change must be sent.
const PARTITION_BYTES_MAX: i32 = 4 << 20;

/// One partition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Requested<T> {
    pub(super) key: TopicIdPartition,
    pub(super) topic: Arc<str>,
    pub(super) leader: SourceLeader,
    /// What is requested for it.
    pub(super) value: T,
}

impl<T> Requested<T> {
    pub(super) fn topic_name(&self) -> TopicName {
        TopicName(StrBytes::from_string(self.topic.to_string()))
    }

    pub(super) fn index(&self) -> i32 {
        self.key.partition.cast_signed()
    }

    pub(super) fn current_leader_epoch(&self) -> i32 {
        self.leader.epoch.map_or(-1, LeaderEpoch::wire)
    }

    pub(super) fn has_same_topic(&self, other: &Self) -> bool {
        self.key.topic == other.key.topic
    }
}

/// The client's side of a fetch session. It also works with a broker that grants none.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    /// 0 without a session.
    id: i32,
    /// That of the next request; 0 makes it a full one.
    epoch: i32,
    version: i16,
    /// The partitions of the last request with their fetch offsets, sorted by key.
    partitions: Vec<Requested<Offset>>,
    /// A full request starts after the partition that last had records. Within a session, the broker
    /// rotates the partitions.
    last_served: Option<TopicIdPartition>,
}

impl FetchSession {
    /// Makes the next request a full one, whose response has every partition.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
    }

    /// A request in `version` for `partitions`, which are sorted by key.
    pub(super) fn request(
        &mut self,
        partitions: Vec<Requested<Offset>>,
        version: i16,
    ) -> FetchRequest {
        if std::mem::replace(&mut self.version, version) != version {
            self.reset();
        }
        let (mut changed, mut forgotten) = (Vec::new(), Vec::new());
        if self.epoch == 0 {
            let first =
                partitions.partition_point(|partition| Some(partition.key) <= self.last_served);
            changed.extend(partitions[first..].iter().chain(&partitions[..first]));
        } else {
            let mut previous = self.partitions.iter().peekable();
            for new in &partitions {
                forgotten.extend(std::iter::from_fn(|| {
                    previous.next_if(|old| old.key < new.key)
                }));
                if previous.next_if(|old| old.key == new.key) != Some(new) {
                    changed.push(new);
                }
            }
            forgotten.extend(previous);
        }
        let request = FetchRequest::default()
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(fetch_topics(&changed, version))
            .with_forgotten_topics_data(forgotten_topics(&forgotten, version));
        self.partitions = partitions;
        request
    }

    /// Handles the top-level fields of a response. Returns whether a partition that it omits is
    /// unchanged.
    pub(super) fn on_response(&mut self, error_code: i16, id: i32) -> bool {
        let is_incremental = self.epoch > 0;
        if error_code != 0 || id == 0 || is_incremental && id != self.id {
            (self.id, self.epoch) = (0, 0);
            return false;
        }
        (self.id, self.epoch) = (id, self.epoch.checked_add(1).unwrap_or(1));
        is_incremental
    }

    /// Records that the response has records for `key`. Call it in the order of the response.
    pub(super) fn on_served(&mut self, key: TopicIdPartition) {
        self.last_served = Some(key);
    }
}

fn fetch_topics(partitions: &[&Requested<Offset>], version: i16) -> Vec<FetchTopic> {
    let topics = partitions.chunk_by(|one, next| one.has_same_topic(next));
    let topics = topics.map(|partitions| {
        let topic = match version {
            TOPIC_ID_VERSION.. => {
                FetchTopic::default().with_topic_id(partitions[0].leader.topic_id)
            }
            _ => FetchTopic::default().with_topic(partitions[0].topic_name()),
        };
        let partitions = partitions.iter().map(|partition| {
            FetchPartition::default()
                .with_partition(partition.index())
                .with_current_leader_epoch(partition.current_leader_epoch())
                .with_fetch_offset(partition.value.wire())
                .with_partition_max_bytes(PARTITION_BYTES_MAX)
        });
        topic.with_partitions(partitions.collect())
    });
    topics.collect()
}

fn forgotten_topics(partitions: &[&Requested<Offset>], version: i16) -> Vec<ForgottenTopic> {
    let topics = partitions.chunk_by(|one, next| one.has_same_topic(next));
    let topics = topics.map(|partitions| {
        let topic = match version {
            TOPIC_ID_VERSION.. => {
                ForgottenTopic::default().with_topic_id(partitions[0].leader.topic_id)
            }
            _ => ForgottenTopic::default().with_topic(partitions[0].topic_name()),
        };
        topic.with_partitions(
            partitions
                .iter()
                .map(|partition| partition.index())
                .collect(),
        )
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);

    /// Requests partitions at their offsets. Returns the named and the forgotten ones.
    fn request(session: &mut FetchSession, offsets: &[(u32, u64)]) -> (Vec<i32>, Vec<i32>) {
        let partitions = offsets.iter().map(|&(index, offset)| Requested {
            key: TopicIdPartition::new(TOPIC, index),
            topic: "t".into(),
            leader: SourceLeader {
                broker: 1,
                epoch: None,
                topic_id: uuid::Uuid::nil(),
            },
            value: Offset(offset),
        });
        let request = session.request(partitions.collect(), 12);
        let named = request
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        let forgotten = request
            .forgotten_topics_data
            .into_iter()
            .flat_map(|topic| topic.partitions);
        (
            named.map(|partition| partition.partition).collect(),
            forgotten.collect(),
        )
    }

    #[test]
    fn an_incremental_request_has_only_the_changes() {
        let mut session = FetchSession::default();
        request(&mut session, &[(0, 0), (1, 0), (2, 0), (4, 0)]);
        session.on_response(0, 7);
        let next = request(&mut session, &[(1, 0), (2, 5), (3, 0)]);
        assert_eq!(next, (vec![2, 3], vec![0, 4]));
    }

    #[test]
    fn without_a_session_the_partitions_take_turns() {
        let (mut session, offsets) = (FetchSession::default(), [(0, 0), (1, 0), (2, 0)]);
        request(&mut session, &offsets);
        session.on_response(0, 0);
        session.on_served(TopicIdPartition::new(TOPIC, 0));
        assert_eq!(request(&mut session, &offsets), (vec![1, 2, 0], vec![]));
    }
}
