//! What a bridge knows about the remote broker's retained messages while it resynchronizes them.
//!
//! ```text
//!  Draining --SUBSCRIBE--> Comparing --the remote copies end--> Sending
//! ```
//! A copy is a retained message that is sent because of a new connection, and not of a publish.
//! Nothing here is stored: each connection starts again. The design is in ADR 24.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use highwater_protocol_mqtt::{Publish, QoS};
use highwater_types::{Offset, TopicIdPartition};

use crate::mapping::checksum;
use crate::mapping::offsets::{OffsetRanges, StartOffsets};

/// About what the entries of a name take in memory, without its text.
const NAME_BYTES: usize = 96;

/// See the module's documentation. All topic names are local ones.
#[derive(Debug, Default)]
pub(crate) struct Resync {
    pub(crate) phase: Phase,
    /// The partition of `__mqtt_retained`, from which the local copies are read.
    pub(crate) copies: Option<TopicIdPartition>,
    /// Counts the received messages that prolong the phase.
    pub(crate) activity: u64,
    /// The first offsets that were not sent before the SUBSCRIBE.
    pub(crate) unsent: StartOffsets,
    /// The log end offsets at the first comparison.
    pub(crate) ends: Option<Rc<StartOffsets>>,
    /// The lowest QoS of a copy that can come from an old save of the remote broker; `None` if that
    /// broker has lost its state.
    pub(crate) rollback_qos: Option<QoS>,
    /// The memory that is left for names. The copies of further names are all stored and sent.
    pub(crate) free_len: usize,
    remote_values: BTreeMap<Box<str>, RemoteValue>,
    compared: BTreeSet<Box<str>>,
    /// What the comparison has decided for the message at the start of the input.
    next_action: Option<Action>,
    /// The offsets that were deleted before the bridge read them, until a scan covers them.
    deleted: OffsetRanges,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Both sides send what they have queued.
    #[default]
    Draining,
    /// The first retained message of each name counts as the remote broker's copy.
    Comparing,
    /// The bridge sends the copies that the remote broker may lack.
    Sending,
}

/// How the remote broker's retained message of a name is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RemoteValue {
    Received,
    /// With its [`checksum`].
    Sent(u32),
}

/// What to do with a retained message from the remote broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Store,
    Skip,
    /// Call [`Resync::compared`], and pass the message again.
    Compare,
}

/// How a remote copy relates to the local retained message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Newer,
    Equal,
    /// A local value has crossed it, but it may be a live message that must not be lost. It is
    /// stored, and then sent back.
    Crossed,
    /// A local client has replaced this value.
    Replaced,
    /// A local client has cleared this value.
    Cleared,
}

impl Resync {
    /// Handles a retained message from the remote broker.
    pub(super) fn receive(&mut self, publish: &Publish<'_>) -> Action {
        let name = publish.topic;
        if let Some(action) = self.next_action.take() {
            return action;
        }
        if !self.tracks(name) {
            return Action::Store;
        }
        if self.phase == Phase::Draining {
            self.activity += u64::from(publish.qos != QoS::AtMostOnce);
            // The remote broker may have queued it before it got the bridge's message.
            let value = self.remote_values.entry(name.into());
            value.or_insert(RemoteValue::Received);
        } else {
            self.remote_values
                .insert(name.into(), RemoteValue::Received);
        }
        let is_first = self.phase == Phase::Comparing && self.compared.insert(name.into());
        if is_first && !publish.dup && !publish.payload.is_empty() {
            self.activity += 1;
            return Action::Compare;
        }
        Action::Store
    }

    /// Whether the message at the start of the input is a remote copy that has been compared.
    pub(super) fn is_compared(&self) -> bool {
        self.next_action.is_some()
    }

    /// Completes [`Action::Compare`]. Returns whether `name` must be cleared at the remote broker.
    pub(super) fn compared(&mut self, name: &str, result: Comparison) -> bool {
        self.next_action = Some(match result {
            Comparison::Newer | Comparison::Crossed => Action::Store,
            Comparison::Equal | Comparison::Replaced | Comparison::Cleared => Action::Skip,
        });
        let is_outdated =
            !matches!(result, Comparison::Newer | Comparison::Equal) && self.forget_received(name);
        is_outdated && result == Comparison::Cleared
    }

    /// Lets the local copy of `name` replace the value that was received. Returns whether there was one.
    pub(super) fn forget_received(&mut self, name: &str) -> bool {
        let is_received = self.remote_values.get(name) == Some(&RemoteValue::Received);
        if is_received {
            self.remote_values.remove(name);
        }
        is_received
    }

    /// Handles a retained message that was read from `partition`. Returns whether to send it.
    pub(super) fn send(&mut self, publish: &Publish<'_>, partition: TopicIdPartition) -> bool {
        if !self.tracks(publish.topic) {
            return true;
        }
        let sent = RemoteValue::Sent(checksum(publish.topic, publish.payload));
        let known = self.remote_values.get(publish.topic);
        let is_there = known.is_some_and(|it| [RemoteValue::Received, sent].contains(it));
        // The remote value may have changed since an earlier connection sent the copy.
        if self.copies == Some(partition) && (publish.dup || is_there) {
            return false;
        }
        self.remote_values.insert(publish.topic.into(), sent);
        true
    }

    /// Whether `name` has an entry, or may get one.
    fn tracks(&mut self, name: &str) -> bool {
        if self.remote_values.contains_key(name) {
            return true;
        }
        self.free_len = self.free_len.saturating_sub(NAME_BYTES + 2 * name.len());
        self.free_len > 0
    }

    /// Records that `offsets` were deleted before the bridge read them.
    pub(super) fn add_deleted(&mut self, partition: TopicIdPartition, offsets: Range<Offset>) {
        match self.deleted.iter_mut().rfind(|it| it.0 == partition) {
            Some((_, last)) if last.start <= offsets.end && offsets.start <= last.end => {
                *last = last.start.min(offsets.start)..last.end.max(offsets.end);
            }
            _ => self.deleted.push((partition, offsets)),
        }
    }

    pub(crate) fn has_deleted(&self) -> bool {
        !self.deleted.is_empty()
    }

    /// Removes and returns the deleted offsets below `unsent`, which a scan can cover now.
    pub(crate) fn take_deleted(&mut self, unsent: &StartOffsets) -> OffsetRanges {
        self.deleted
            .extract_if(.., |(partition, offsets)| {
                unsent.get(*partition).is_none_or(|it| offsets.end <= it)
            })
            .collect()
    }

    /// Frees the names, and tracks no more.
    pub(crate) fn finish(&mut self) {
        self.free_len = 0;
        self.remote_values.clear();
        self.compared.clear();
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol_mqtt::Properties;
    use highwater_types::TopicId;

    use super::*;

    const LOG: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);
    const COPIES: TopicIdPartition = TopicIdPartition::new(TopicId([2; 16]), 0);

    fn resync(phase: Phase) -> Resync {
        Resync {
            phase,
            copies: Some(COPIES),
            free_len: 1 << 10,
            ..Resync::default()
        }
    }

    fn value(payload: &[u8]) -> Publish<'_> {
        Publish {
            dup: false,
            qos: QoS::AtLeastOnce,
            retain: true,
            topic: "a",
            packet_id: 1,
            properties: Properties::EMPTY,
            payload,
        }
    }

    #[test]
    fn at_most_one_message_of_a_name_is_skipped() {
        let mut resync = resync(Phase::Comparing);
        assert_eq!(resync.receive(&value(b"1")), Action::Compare);
        resync.compared("a", Comparison::Equal);
        assert_eq!(resync.receive(&value(b"1")), Action::Skip);
        assert_eq!(resync.receive(&value(b"1")), Action::Store);
    }

    #[test]
    fn a_name_is_not_cleared_after_a_newer_value_was_sent() {
        let mut resync = resync(Phase::Comparing);
        resync.receive(&value(b"1"));
        resync.send(&value(b"2"), LOG);
        assert!(!resync.compared("a", Comparison::Cleared));
    }

    #[test]
    fn a_remote_value_that_crosses_a_local_one_is_stored_and_sent_back() {
        let mut resync = resync(Phase::Comparing);
        resync.send(&value(b"local"), LOG);
        resync.receive(&value(b"remote"));
        resync.compared("a", Comparison::Crossed);
        assert_eq!(resync.receive(&value(b"remote")), Action::Store);
        assert!(resync.send(&value(b"remote"), COPIES));
    }

    #[test]
    fn a_copy_of_an_earlier_connection_is_not_sent_again() {
        let resend = Publish {
            dup: true,
            ..value(b"1")
        };
        assert!(!resync(Phase::Draining).send(&resend, COPIES));
        assert!(resync(Phase::Draining).send(&resend, LOG));
    }

    #[test]
    fn a_copy_follows_two_queued_values_that_have_crossed() {
        let mut resync = resync(Phase::Draining);
        resync.send(&value(b"local"), LOG);
        resync.receive(&value(b"remote"));
        resync.phase = Phase::Sending;
        assert!(resync.send(&value(b"remote"), COPIES));
    }
}
