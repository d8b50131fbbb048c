//! Reads the partitions of mapped topics, and turns their records into messages by the rules that
//! applied when each was written.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{ReadFailure, Records, Router};
use highwater_metadata::MetadataState;
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rules, TopicHistory};
use highwater_protocol_mqtt::topic;
use highwater_record::{Flags, FrameView};
use highwater_runtime::interval;
use highwater_types::{Offset, TopicIdPartition};

use crate::mapping::{Message, as_topic_name, unmappable};

/// Maps the records of one partition to messages. Create it after the read, so that it has the
/// newest rules.
pub(crate) struct RecordMapper {
    /// `None` if the topic is deleted.
    history: Option<Arc<TopicHistory>>,
    partition: u32,
    /// The MQTT topic names of exposed records, one after another.
    names: String,
    includes_backlog: bool,
}

impl RecordMapper {
    /// Why a record that no rule applies to is not a message.
    pub(crate) const UNMAPPED: &str = "no mapping rule used its topic when it was written";

    pub(crate) fn new(broker: &Broker, partition: TopicIdPartition) -> Self {
        Self::of(&broker.metadata().state(), partition)
    }

    pub(crate) fn of(
        state: &MetadataState,
        TopicIdPartition { topic, partition }: TopicIdPartition,
    ) -> Self {
        Self {
            history: state.topic_history(topic),
            partition,
            names: String::new(),
            includes_backlog: false,
        }
    }

    /// Makes [`RecordMapper::messages`] return those with [`Message::is_backlog`] too.
    pub(crate) fn with_backlog(self) -> Self {
        Self {
            includes_backlog: true,
            ..self
        }
    }

    /// The messages among `frames`, with their offsets.
    pub(crate) fn messages<'a, 'f: 'a>(
        &'a mut self,
        frames: impl Iterator<Item = FrameView<'f>>,
    ) -> impl Iterator<Item = (Offset, Message<'a>)> {
        // The messages borrow their names, so all names are built before the first is returned.
        let includes_backlog = self.includes_backlog;
        let frames = frames.filter(move |it| includes_backlog || !it.flags.has(Flags::BACKLOG));
        let (mut frames, mut named) = (frames.fuse(), Vec::new());
        self.names.clear();
        if self.history.as_ref().is_some_and(|it| it.has_exposure()) {
            named.extend(frames.by_ref().map(|frame| {
                let start = self.names.len();
                self.push_exposed_name(&frame);
                (frame, start..self.names.len())
            }));
        }
        let mapper = &*self;
        let named = named.into_iter().filter_map(move |(frame, name)| {
            let message = match &mapper.names[name] {
                "" => mapper.keyed_message(&frame),
                name => Message::exposed(&frame, name),
            };
            Some((frame.offset, message?))
        });
        named.chain(frames.filter_map(|frame| Some((frame.offset, mapper.keyed_message(&frame)?))))
    }

    /// The message whose topic name is the key of `frame`, if there is one.
    ///
    /// A broker routes a publish by the rules that it knows, and acknowledges it. So such a record
    /// is delivered whichever rules apply to its offset.
    #[inline]
    pub(crate) fn keyed_message<'a>(&self, frame: &FrameView<'a>) -> Option<Message<'a>> {
        let message = Message::from_record(frame)?;
        if frame.flags.has(Flags::ORIGIN_MQTT) {
            return Some(message);
        }
        let (rules, topic) = self.rules_at(frame.offset)?;
        let is_mapped = rules
            .find(message.topic)
            .map_or(topic == MESSAGES_TOPIC, |rule| {
                **rule.topic() == *topic && rule.exposed_as().is_none()
            });
        is_mapped.then_some(message)
    }

    /// Whether subscriptions read the record at `offset` at all.
    pub(crate) fn is_read(&self, offset: Offset) -> bool {
        self.history.is_some() && self.next_mapped(offset) == Some(offset)
    }

    /// The reason, as a clause, if `frame` is not among the [`RecordMapper::messages`].
    pub(crate) fn why_no_message(&self, frame: &FrameView<'_>) -> &'static str {
        let has_value = Message::payload_of(frame).is_some();
        let place = (self.partition, frame.offset);
        let history = self.history.as_ref();
        match history.and_then(|it| unmappable::reason(it, place, frame.key, has_value)) {
            Some(why) => why,
            None if self.rules_at(frame.offset).is_none() => Self::UNMAPPED,
            None if has_value => unmappable::OTHER_TOPIC,
            None => unmappable::NULL_VALUE,
        }
    }

    /// Appends the topic name of `frame` to `names` if the record is exposed.
    fn push_exposed_name(&mut self, frame: &FrameView<'_>) -> Option<()> {
        let history = self.history.as_ref()?;
        let rules = history.rules_at(self.partition, frame.offset);
        let rules = rules.filter(|_| !frame.flags.has(Flags::ORIGIN_MQTT))?;
        let (prefix, start) = (rules.exposed_as(history.name())?, self.names.len());
        self.names.push_str(as_topic_name(prefix.as_bytes())?);
        if let Some(key) = frame.key.and_then(topic::as_name) {
            self.names.extend(["/", key]);
            if as_topic_name(&self.names.as_bytes()[start..]).is_none() {
                self.names.truncate(start + prefix.len());
            }
        }
        // An earlier rule may have this name.
        if rules.topic_of(&self.names[start..]) != history.name() {
            self.names.truncate(start);
        }
        Some(())
    }

    fn rules_at(&self, offset: Offset) -> Option<(&Rules, &str)> {
        let history = self.history.as_ref()?;
        Some((history.rules_at(self.partition, offset)?, history.name()))
    }

    /// See [`TopicHistory::next_mapped`].
    fn next_mapped(&self, from: Offset) -> Option<Offset> {
        let history = self.history.as_ref();
        history.map_or(Some(from), |it| it.next_mapped(self.partition, from))
    }
}

/// Like [`Router::read`], but skips the offsets at which the topic was not mapped, without reading
/// them: the result then has no records, and ends after those offsets.
pub(crate) async fn read(
    router: &Router,
    partition: TopicIdPartition,
    from: Offset,
    bytes_max: u32,
    wait: Duration,
) -> Result<Records, ReadFailure> {
    let next_mapped = || RecordMapper::new(router.broker(), partition).next_mapped(from);
    if next_mapped() != Some(from) {
        let end = router.committed_end(partition).await;
        let end = end.ok_or(ReadFailure::Unavailable)?;
        // The end is lower than the next mapped offset if committed records were lost.
        let next = next_mapped().map_or(end, |next| next.min(end));
        if next > from {
            return Ok(Records::none_before(next));
        }
    }
    router.read(partition, from, bytes_max, wait).await
}

/// Like [`read`], for a reader that waits for new records. While none can become a message, it
/// pauses and returns [`ReadFailure::Unavailable`].
pub(crate) async fn follow(
    router: &Router,
    partition: TopicIdPartition,
    from: Offset,
    bytes_max: u32,
    wait: Duration,
) -> Result<Records, ReadFailure> {
    let broker = router.broker();
    if RecordMapper::new(broker, partition)
        .next_mapped(from)
        .is_none()
    {
        broker.runtime().sleep(interval::TICK).await;
        return Err(ReadFailure::Unavailable);
    }
    read(router, partition, from, bytes_max, wait).await
}

#[cfg(test)]
mod tests {
    use highwater_metadata::mapping::EndOffsets;
    use highwater_metadata::{MetadataRecord, MetadataState, PartitionState, Topic};
    use highwater_record::{BatchBuilder, MqttFields, NewRecord};
    use highwater_types::{BrokerId, TopicId};

    use super::*;

    const ID: TopicId = TopicId([1; 16]);

    /// The mapper of a topic `t` to which each of `versions` applies from its offset on.
    fn mapper(versions: &[(u64, &str)]) -> RecordMapper {
        let topic = Arc::new(Topic {
            name: "t".into(),
            id: ID,
            internal: false,
            default_durability: Default::default(),
            configs: Default::default(),
            partitions: vec![PartitionState::new(vec![BrokerId(1)], &[])],
            creators: Default::default(),
        });
        let mut state = MetadataState::default();
        assert!(state.apply(&MetadataRecord::TopicCreated { topic }).is_ok());
        for (start, rules) in versions {
            let ends = EndOffsets::from([(TopicIdPartition::new(ID, 0), Offset(*start))]);
            let mapping = Arc::new(state.mapping_with(&rules.parse().expect(rules), &ends));
            assert!(
                state
                    .apply(&MetadataRecord::MappingChanged { mapping })
                    .is_ok()
            );
            let mapping = Arc::new(state.mapping_with_fenced(state.routing().epoch(), &ends));
            assert!(
                state
                    .apply(&MetadataRecord::MappingChanged { mapping })
                    .is_ok()
            );
        }
        RecordMapper {
            history: state.topic_history(ID),
            partition: 0,
            names: String::new(),
            includes_backlog: false,
        }
    }

    /// The topic name that a record with `key` has at `offset`.
    fn name(mapper: &mut RecordMapper, offset: u64, key: &[u8], is_mqtt: bool) -> Option<String> {
        let record = NewRecord {
            timestamp: 0,
            key: Some(key),
            value: Some(b""),
            headers: &[],
        };
        let flags = if is_mqtt { Flags::ORIGIN_MQTT } else { 0 };
        let mut batch = BatchBuilder::new(Flags(flags), 0, None, 0);
        if is_mqtt {
            batch.push_mqtt(&record, &MqttFields::default());
        } else {
            batch.push(&record);
        }
        let (batch, offset) = (batch.finish(), Offset(offset));
        let frames = batch.frames().map(|frame| FrameView { offset, ..frame });
        let message = mapper.messages(frames).next();
        message.map(|(_, message)| message.topic.to_owned())
    }

    #[test]
    fn a_kafka_record_follows_the_rules_of_its_offset_and_a_publish_is_always_delivered() {
        let mut mapper = mapper(&[(10, "a/# -> t"), (20, "k <- t"), (30, "")]);
        let mut names = |is_mqtt| [9, 10, 20, 30].map(|at| name(&mut mapper, at, b"a/1", is_mqtt));
        let some = |name: &str| Some(name.to_owned());
        assert_eq!(names(false), [None, some("a/1"), some("k/t/a/1"), None]);
        assert!(names(true).iter().all(|name| *name == some("a/1")));
    }

    #[test]
    fn a_kafka_record_cannot_take_a_name_that_maps_to_another_topic() {
        let mut mapper = mapper(&[(0, "a/b -> u, a/# -> t"), (1, "k/t/b -> u, k <- t")]);
        for (offset, key) in [(0, "a/b"), (0, "other"), (1, "b")] {
            assert_eq!(name(&mut mapper, offset, key.as_bytes(), false), None);
        }
    }

    #[test]
    fn an_exposed_key_is_omitted_unless_the_result_is_a_topic_name() {
        let mut mapper = mapper(&[(0, "k <- t")]);
        let mut len = |key: &[u8]| name(&mut mapper, 0, key, false).map(|it| it.len());
        assert_eq!(len(&[b'a'; 65_531]), Some(65_535));
        for key in [
            &[b'a'; 65_532][..],
            b"",
            b"#",
            b"\xff",
            b"\0",
            b"\n",
            &[b'/'; 199],
        ] {
            assert_eq!(len(key), Some("k/t".len()));
        }
    }
}
