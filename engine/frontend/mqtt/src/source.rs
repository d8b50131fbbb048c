//! Reads the partitions of mapped topics, and turns their records into messages by the rules that
//! applied when each was written.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{ReadFailure, Records, Router};
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rules, TopicHistory};
use highwater_partition::PartitionKey;
use highwater_protocol_mqtt::topic;
use highwater_record::{Flags, FrameView};
use highwater_runtime::Runtime;
use highwater_types::Offset;

use crate::mapping::Message;

/// How often a reader checks whether a topic that is no longer exposed is exposed again.
const UNMAPPED_PAUSE: Duration = Duration::from_millis(250);

/// Maps the records of one partition to messages. Create it after the read, so that it has the
/// newest rules.
pub(crate) struct RecordMapper {
    /// `None` if the topic is deleted.
    history: Option<Arc<TopicHistory>>,
    partition: u32,
    /// The MQTT topic names of exposed records, one after another.
    names: String,
}

impl RecordMapper {
    pub(crate) fn new<R: Runtime>(broker: &Broker<R>, (topic, partition): PartitionKey) -> Self {
        Self {
            history: broker.metadata().state().topic_history(topic),
            partition,
            names: String::new(),
        }
    }

    /// The messages among `frames`, with their offsets.
    pub(crate) fn messages<'a>(
        &'a mut self,
        frames: impl Iterator<Item = FrameView<'a>>,
    ) -> impl Iterator<Item = (Offset, Message<'a>)> {
        // The messages borrow their names, so all names are built before the first is returned.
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

    /// The topic's name, if the key of a Kafka record at `offset` must be an MQTT topic name.
    pub(crate) fn keyed_topic(&self, offset: Offset) -> Option<&str> {
        let (rules, topic) = self.rules_at(offset)?;
        rules.exposed_as(topic).is_none().then_some(topic)
    }

    /// Appends the topic name of `frame` to `names` if the record is exposed.
    fn push_exposed_name(&mut self, frame: &FrameView<'_>) -> Option<()> {
        let history = self.history.as_ref()?;
        let rules = history.rules_at(self.partition, frame.offset);
        let rules = rules.filter(|_| !frame.flags.has(Flags::ORIGIN_MQTT))?;
        let (prefix, start) = (rules.exposed_as(history.name())?, self.names.len());
        self.names.push_str(prefix);
        let key = frame.key.and_then(topic::as_name);
        if let Some(key) = key.filter(|key| prefix.len() + key.len() < usize::from(u16::MAX)) {
            self.names.extend(["/", key]);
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
pub(crate) async fn read<R: Runtime>(
    router: &Router<R>,
    partition: PartitionKey,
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
pub(crate) async fn follow<R: Runtime>(
    router: &Router<R>,
    partition: PartitionKey,
    from: Offset,
    bytes_max: u32,
    wait: Duration,
) -> Result<Records, ReadFailure> {
    let broker = router.broker();
    if RecordMapper::new(broker, partition)
        .next_mapped(from)
        .is_none()
    {
        broker.runtime().sleep(UNMAPPED_PAUSE).await;
        return Err(ReadFailure::Unavailable);
    }
    read(router, partition, from, bytes_max, wait).await
}
