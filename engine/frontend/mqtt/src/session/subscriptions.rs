//! The subscriptions of a session, and their limits. Source: MQTT 5, 3.8.4.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use highwater_protocol_mqtt::{QoS, SubscriptionOptions};
use highwater_types::plant;

use super::filter_map::FilterMap;
use crate::filter::{filter_cost, is_replay};
use crate::mapping::offsets::StartOffsets;

/// Limit on the records of the filters of a stored session. A replay or a truncated log rewrites them
/// all, which is atomic only within one batch.
const STORED_BYTES_MAX: usize = 4 << 20;
/// The size of such a record without its filter, client id and offsets, and that of one offset.
pub(crate) const RECORD_BYTES: usize = 96;
const OFFSET_BYTES: usize = 28;

/// One topic filter of a session.
#[derive(Clone, Debug)]
pub(crate) struct Subscription {
    pub(crate) options: SubscriptionOptions,
    /// The subscription identifier (MQTT 5, 3.8.2.1.2).
    pub(crate) id: Option<u32>,
    /// The member id, if the subscription is shared. It has no offsets then.
    pub(crate) member: Option<u64>,
    /// The offsets from which it gets records.
    pub(crate) starts: Rc<StartOffsets>,
    /// The same for QoS 0. They are later in a resumed session, which skips such messages from the
    /// time that it was offline.
    pub(crate) qos0_starts: Rc<StartOffsets>,
    /// The QoS that it had while the session was offline. It decides which records below `qos0_starts`
    /// have waited for the session, whatever the QoS is now.
    pub(crate) offline_qos: QoS,
    /// How many of `starts` its record has.
    pub(crate) stored_offset_count: usize,
    /// Unique in the connection. A replacement keeps it; a subscription after an UNSUBSCRIBE does not.
    pub(crate) serial: u64,
    /// Tells a session's replays from each other and from its other subscriptions, which have 0.
    pub(crate) slot: u8,
    /// Present for a replay.
    pub(crate) replay_end: Option<Rc<ReplayEnd>>,
}

/// Where the history of a replay ends on this connection. It is not stored.
#[derive(Debug)]
pub(crate) struct ReplayEnd {
    /// The offsets of the first live records.
    pub(crate) offsets: Rc<StartOffsets>,
    /// Whether the client has yet to get the message that it has asked for with `,notify`.
    pub(crate) is_awaited: Cell<bool>,
}

impl Subscription {
    pub(crate) fn of_log(
        (options, id): (SubscriptionOptions, Option<u32>),
        starts: &Rc<StartOffsets>,
    ) -> Self {
        Self {
            options,
            id,
            member: None,
            starts: Rc::clone(starts),
            qos0_starts: Rc::clone(starts),
            offline_qos: options.qos,
            stored_offset_count: 0,
            serial: 0,
            slot: 0,
            replay_end: None,
        }
    }

    pub(crate) fn of_member(options: (SubscriptionOptions, Option<u32>), member: u64) -> Self {
        Self {
            member: Some(member),
            ..Self::of_log(options, &Rc::default())
        }
    }

    /// The subscription with other options, which neither lose nor repeat a message (3.8.4). At most
    /// `offset_count` of its offsets are ahead of the session.
    pub(crate) fn replaced(
        &self,
        (options, id): (SubscriptionOptions, Option<u32>),
        offset_count: usize,
    ) -> Self {
        let mut new = Self {
            options,
            id,
            ..self.clone()
        };
        plant!("resubscribe-skips-backlog" => new.offline_qos = new.offline_qos.min(options.qos));
        let is_raised = self.offline_qos == QoS::AtMostOnce && options.qos > QoS::AtMostOnce;
        plant!("resubscribe-repeats-qos0" => let is_raised = false);
        // The next connection knows only the new QoS, and would get the records that this one skips. A
        // broker that has crashed may have sent them.
        if is_raised && self.starts != self.qos0_starts {
            new.starts = Rc::new(self.starts.raised(&self.qos0_starts));
            new.stored_offset_count = self.stored_offset_count.max(offset_count);
        }
        plant!("resubscribe-repeats-qos0" => new.offline_qos = options.qos);
        new
    }

    /// Whether both have the same record.
    pub(super) fn is_stored_as(&self, other: &Self) -> bool {
        plant!("resubscribe-not-stored" => return self.starts == other.starts);
        let stored = |it: &Self| {
            (
                it.options.qos,
                it.options.no_local,
                it.options.retain_as_published,
                it.id,
                it.member,
            )
        };
        stored(self) == stored(other) && self.starts == other.starts
    }
}

/// What the subscriptions of one session may take now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SubscriptionLimits {
    pub(crate) count_max: usize,
    /// The length of the client id, if the session is stored.
    pub(crate) stored_id_len: Option<usize>,
}

/// The subscriptions by their whole filter.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    by_filter: FilterMap<Rc<Subscription>>,
    cost: usize,
    text_len: usize,
    offset_count: usize,
    member_count: usize,
    replay_count: u8,
    last_serial: u64,
}

impl Subscriptions {
    pub(crate) fn get(&self, filter: &str) -> Option<&Rc<Subscription>> {
        self.by_filter.get(filter)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Rc<Subscription>)> {
        self.starting_with("")
    }

    /// The subscriptions that are not shared.
    pub(crate) fn of_log(&self) -> impl Iterator<Item = (&str, &Rc<Subscription>)> {
        self.iter().filter(|(_, it)| it.member.is_none())
    }

    pub(crate) fn starting_with(
        &self,
        prefix: &'static str,
    ) -> impl Iterator<Item = (&str, &Rc<Subscription>)> + Clone {
        self.starting_at(prefix)
            .take_while(move |(filter, _)| filter.starts_with(prefix))
    }

    /// The subscriptions whose filters sort at or after `first`.
    pub(crate) fn starting_at<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, &'a Rc<Subscription>)> + Clone + use<'a> {
        self.by_filter.starting_at(first)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_filter.len()
    }

    /// The bytes of all filters.
    pub(crate) fn text_len(&self) -> usize {
        self.text_len
    }

    /// The sum of [`filter_cost`].
    pub(crate) fn cost(&self) -> usize {
        self.cost
    }

    /// The number of shared subscriptions.
    pub(crate) fn member_count(&self) -> usize {
        self.member_count
    }

    /// Whether a subscription is not shared.
    pub(crate) fn reads_log(&self) -> bool {
        self.len() > self.member_count
    }

    #[inline]
    pub(crate) fn has_replay(&self) -> bool {
        self.replay_count > 0
    }

    /// Whether the new `filter` fits, if it adds `offset_count` stored offsets.
    pub(crate) fn has_room(
        &self,
        filter: &str,
        offset_count: usize,
        limits: SubscriptionLimits,
    ) -> bool {
        let (count, text_len) = (self.len() + 1, self.text_len + filter.len());
        let can_store = |id_len| {
            let offsets_len = (self.offset_count + offset_count) * OFFSET_BYTES;
            text_len + count * (RECORD_BYTES + id_len) + offsets_len <= STORED_BYTES_MAX
        };
        count <= limits.count_max
            && limits.stored_id_len.is_none_or(can_store)
            && (self.replay_count < u8::MAX || !is_replay(filter))
    }

    /// After a replay has moved the session back, each subscription stores all its offsets.
    pub(crate) fn offsets_added_by_rewind(&self, partition_count: usize) -> usize {
        ((self.len() + 1) * partition_count).saturating_sub(self.offset_count)
    }

    pub(super) fn insert(&mut self, filter: &str, mut new: Subscription) -> Rc<Subscription> {
        self.last_serial += 1;
        (new.serial, new.slot) = match self.get(filter).cloned() {
            Some(old) => {
                self.uncount(filter, &old);
                (old.serial, old.slot)
            }
            None if is_replay(filter) => (self.last_serial, self.free_slot()),
            None => (self.last_serial, 0),
        };
        self.cost += filter_cost(filter);
        self.text_len += filter.len();
        self.offset_count += new.stored_offset_count;
        self.member_count += usize::from(new.member.is_some());
        self.replay_count += u8::from(new.slot > 0);
        let new = Rc::new(new);
        self.by_filter.insert(filter, Rc::clone(&new));
        new
    }

    pub(super) fn remove(&mut self, filter: &str) -> Option<Rc<Subscription>> {
        let old = self.by_filter.remove(filter)?;
        self.uncount(filter, &old);
        Some(old)
    }

    fn uncount(&mut self, filter: &str, old: &Subscription) {
        self.cost -= filter_cost(filter);
        self.text_len -= filter.len();
        self.offset_count -= old.stored_offset_count;
        self.member_count -= usize::from(old.member.is_some());
        self.replay_count -= u8::from(old.slot > 0);
    }

    fn free_slot(&self) -> u8 {
        let used: BTreeSet<u8> = self
            .starting_with("$replay/")
            .map(|(_, it)| it.slot)
            .collect();
        (1..=u8::MAX)
            .find(|slot| !used.contains(slot))
            .expect("the number of replays is limited")
    }
}
