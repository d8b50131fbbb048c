//! Selects the messages that a known reader waits for, and puts them into blocks.

use std::collections::BTreeMap;

use highwater_types::{Offset, TopicIdPartition, plant};

use super::format::{Block, Summary};
use super::readers::{ReaderId, Readers, Subscribed};
use crate::filter::filter_hash;
use crate::mapping::Message;
use crate::unread::reader::ReaderKind;

/// The selection from one partition. Its messages are offered in the order of their offsets.
pub(super) struct Selection<'a> {
    readers: &'a Readers,
    partition: TopicIdPartition,
    /// A block ends at this size.
    block_bytes: usize,
    /// How many more bytes may be selected for bridges.
    bridge_room: u64,
    open: OpenBlock,
    /// Each with the offset of its last message.
    full: Vec<(Offset, Block)>,
    /// How many messages each bridge that drops its oldest ones has lost.
    pub(super) dropped: BTreeMap<ReaderId, u64>,
    /// The last topic name, and the filters that match it.
    name: String,
    matching: Vec<(&'a str, &'a [Subscribed])>,
}

/// A record of the partition that is a message.
pub(super) struct Offered<'m> {
    pub(super) offset: Offset,
    pub(super) message: Message<'m>,
    /// The stored frame.
    pub(super) frame: &'m [u8],
    pub(super) has_expired: bool,
}

/// A bridge waits for the message, and the bridges have no room left.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AwaitsBridge;

#[derive(Default)]
struct OpenBlock {
    summary: Summary,
    last: Offset,
    frames: Vec<u8>,
    filters: BTreeMap<u32, u32>,
}

impl<'a> Selection<'a> {
    pub(super) fn new(
        readers: &'a Readers,
        partition: TopicIdPartition,
        block_bytes: usize,
        bridge_room: u64,
    ) -> Self {
        Self {
            readers,
            partition,
            block_bytes,
            bridge_room,
            open: OpenBlock::default(),
            full: Vec::new(),
            dropped: BTreeMap::new(),
            name: String::new(),
            matching: Vec::new(),
        }
    }

    /// Selects `offered` if a reader waits for it. Returns a measure of the work.
    ///
    /// # Errors
    /// [`AwaitsBridge`]: nothing has changed, and no later message may be offered.
    pub(super) fn offer(&mut self, offered: &Offered<'_>) -> Result<usize, AwaitsBridge> {
        let (readers, offset) = (self.readers, offered.offset);
        if self.name != offered.message.topic {
            offered.message.topic.clone_into(&mut self.name);
            readers.matching(&self.name, &mut self.matching);
        }
        let (mut hashes, mut dropping) = (Vec::new(), Vec::new());
        let (mut is_for_bridge, mut steps) = (false, 1);
        // Returns whether the message is kept for `reader`.
        let mut keeps = |reader: ReaderId| {
            let kind = readers.kind(reader);
            is_for_bridge |= *kind == ReaderKind::Bridge;
            dropping.extend((*kind == ReaderKind::DroppingBridge).then_some(reader));
            *kind != ReaderKind::DroppingBridge
        };
        // A message that was sent must be completed, even if it has expired since.
        let references = readers.references(self.partition, offset..offset.plus(1));
        let is_referenced = references.filter(|(_, reader)| keeps(*reader)).count() > 0;
        plant!("queue-ignores-references" => let is_referenced = false);
        for (filter, all) in self.matching.iter().filter(|_| !offered.has_expired) {
            steps += all.len();
            let mut is_kept = false;
            for subscribed in all.iter() {
                // One session is enough, but every bridge must be known.
                let is_decided = is_kept && *readers.kind(subscribed.reader) == ReaderKind::Session;
                if !is_decided && waits(readers, subscribed, self.partition, offered) {
                    is_kept |= keeps(subscribed.reader);
                }
            }
            if is_kept {
                hashes.push(filter_hash(filter));
            }
        }
        if is_for_bridge {
            if self.bridge_room == 0 {
                return Err(AwaitsBridge);
            }
            self.bridge_room = self.bridge_room.saturating_sub(offered.frame.len() as u64);
        }
        dropping.sort_unstable();
        dropping.dedup();
        for reader in dropping {
            *self.dropped.entry(reader).or_default() += 1;
        }
        if is_referenced || !hashes.is_empty() {
            self.open.push(offered, &hashes, is_referenced);
            if self.open.frames.len() >= self.block_bytes {
                self.full.extend(std::mem::take(&mut self.open).finish());
            }
        }
        Ok(steps)
    }

    /// The size of the blocks that are not taken yet.
    pub(super) fn len(&self) -> usize {
        let full = self.full.iter().map(|(_, block)| block.frames.len());
        full.sum::<usize>() + self.open.frames.len()
    }

    /// The blocks so far, each with the offset of its last message.
    pub(super) fn take_blocks(&mut self) -> Vec<(Offset, Block)> {
        self.full.extend(std::mem::take(&mut self.open).finish());
        std::mem::take(&mut self.full)
    }
}

/// Whether `offered`, which matches the filter, waits for `subscribed`.
fn waits(
    readers: &Readers,
    subscribed: &Subscribed,
    partition: TopicIdPartition,
    offered: &Offered<'_>,
) -> bool {
    let (key, _) = &readers.all[subscribed.reader];
    let is_own = || offered.message.fields.client_id == Some(key.client_id().as_bytes());
    subscribed.awaits.includes(&offered.message)
        && subscribed.starts.of(partition) <= offered.offset
        && !(subscribed.no_local && is_own())
        && !readers.is_denied(subscribed.reader, partition, offered.message.topic)
}

impl OpenBlock {
    fn push(&mut self, offered: &Offered<'_>, hashes: &[u32], is_referenced: bool) {
        let (summary, message) = (&mut self.summary, &offered.message);
        if self.frames.is_empty() {
            (summary.first, summary.newest_ms) = (offered.offset, message.timestamp);
        } else {
            let (offset, last) = (offered.offset, self.last);
            assert!(offset > last, "offset {offset} was offered after {last}");
        }
        self.last = offered.offset;
        summary.message_count += 1;
        summary.newest_ms = summary.newest_ms.max(message.timestamp);
        if is_referenced {
            summary.referenced_count += 1;
        } else {
            summary.expiry_ms = summary.expiry_ms.max(message.fields.expiry_ms);
        }
        for hash in hashes {
            *self.filters.entry(*hash).or_default() += offered.frame.len() as u32;
        }
        self.frames.extend_from_slice(offered.frame);
    }

    fn finish(self) -> Option<(Offset, Block)> {
        let summary = Summary {
            len: self.frames.len() as u32,
            filters: self.filters.into_iter().collect(),
            ..self.summary
        };
        let frames = self.frames.into();
        (summary.message_count > 0).then_some((self.last, Block { summary, frames }))
    }
}

#[cfg(test)]
mod tests {
    use highwater_record::MqttFields;

    use super::*;
    use crate::unread::queue::readers::tests::KEY;

    /// A message whose frame is the first byte of its name.
    fn offered(offset: u64, name: &str, qos: u8) -> Offered<'_> {
        let fields = MqttFields {
            qos,
            ..MqttFields::default()
        };
        Offered {
            offset: Offset(offset),
            message: Message {
                topic: name,
                payload: b"",
                fields,
                timestamp: 0,
                headers: &[],
                is_from_kafka: false,
                is_backlog: false,
            },
            frame: &name.as_bytes()[..1],
            has_expired: name.ends_with("expired"),
        }
    }

    fn frames(selection: &mut Selection<'_>) -> Vec<String> {
        let blocks = selection.take_blocks().into_iter();
        blocks
            .map(|(_, block)| String::from_utf8_lossy(&block.frames).into_owned())
            .collect()
    }

    #[test]
    fn a_message_is_selected_once_if_it_waits_or_is_referenced() {
        let readers = Readers::default()
            .with(ReaderKind::Session, "+/x/#", 1)
            .with(ReaderKind::Session, "b/#", 0)
            .with_reference(5);
        let mut selection = Selection::new(&readers, KEY, 2, 0);
        let names = [
            ("a/x", 1),
            ("b/x", 1),
            ("c/x", 0),
            ("d/y", 1),
            ("e/x/expired", 1),
            ("f/expired", 0),
            ("g/x", 2),
        ];
        for (offset, (name, qos)) in (0..).zip(names) {
            assert!(selection.offer(&offered(offset, name, qos)).is_ok());
        }
        assert_eq!(frames(&mut selection), ["bf", "g"]);
    }

    #[test]
    fn the_selection_stops_at_the_first_message_of_a_bridge_without_room() {
        let readers = Readers::default()
            .with(ReaderKind::Bridge, "b", 0)
            .with(ReaderKind::Session, "s", 0)
            .with(ReaderKind::DroppingBridge, "#", 0);
        let mut selection = Selection::new(&readers, KEY, 100, 1);
        let results = (0..)
            .zip(["b", "s", "x", "b"])
            .map(|(offset, name)| selection.offer(&offered(offset, name, 1)).is_ok());
        assert_eq!(Vec::from_iter(results), [true, true, true, false]);
        assert_eq!(frames(&mut selection), ["bs"]);
        assert_eq!(selection.dropped, BTreeMap::from([(2, 3)]));
    }
}
