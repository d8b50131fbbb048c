//! Chooses the member for each record: in turn, or by its topic name.
//!
//! By name, the owner of a topic name is chosen among the connected members by rendezvous hashing,
//! so a member that joins or leaves moves only its own names. A record waits while its owner is full,
//! while another member has an assignment with its name, and behind earlier records with its name.

use std::collections::BTreeSet;
use std::ops::Bound;

use highwater_types::{Knob, TopicId, plant};

use super::{Assigned, Member, Offer, SharedSubscription};
use crate::peer::SharedSubscriptionMember;

/// Records that must wait for one member are set aside, so that the other members continue. At this
/// many the whole group waits, because every snapshot has them.
pub(super) const WAITING_MAX: Knob<usize> = Knob::new("mqtt.shared.waiting.records", 1_024);

/// A member gets at most this many assignments beyond the last durable snapshot. The next dispatcher
/// skips as many serials, because the member's reports count them as complete.
pub(super) const RESERVED_SERIALS: Knob<u64> = Knob::new("mqtt.shared.reserved.serials", 1 << 16);

enum Choice {
    Member(u64),
    Wait,
    /// No member may read the record.
    Skip,
}

impl SharedSubscription {
    /// Assigns the waiting records and then the backlog, as far as possible. `may_read` tells whether
    /// a member may get a message with this topic name from this Kafka topic.
    pub(in crate::shared_subscription) fn assign(
        &mut self,
        mut may_read: impl FnMut((u64, &SharedSubscriptionMember), (&str, TopicId)) -> bool,
    ) {
        let mut waiting_names = self.assign_waiting();
        while let Some((partition, record, name)) = self.backlog.front()
            && self.has_room()
        {
            let mut offer = Offer {
                sequence: self.next_sequence,
                record: (partition, record.offset),
                name_hash: record.name_hash,
                qos: record.qos,
                denied_to: Vec::new(),
            };
            let mut may_read =
                |id, it: &Member| may_read((id, &it.properties), (name, partition.topic));
            match self.choose(&offer, &waiting_names, &mut may_read) {
                Choice::Member(id) => self.assign_to(id, offer),
                Choice::Wait if self.waiting.len() >= WAITING_MAX.get() => return,
                Choice::Wait => {
                    let denied = self.members.iter().filter(|(id, it)| !may_read(**id, it));
                    offer.denied_to = denied.map(|(id, _)| *id).collect();
                    waiting_names.insert(offer.name_hash);
                    self.waiting.insert(offer.sequence, offer);
                }
                Choice::Skip => {}
            }
            self.backlog.pop_front();
            (self.next_sequence, self.is_dirty) = (self.next_sequence + 1, true);
        }
    }

    /// Returns the name hashes of the records that still wait, unless all members are full.
    fn assign_waiting(&mut self) -> BTreeSet<u32> {
        let (mut next, mut names) = (0, BTreeSet::new());
        while let Some((&sequence, offer)) = self.waiting.range(next..).next()
            && self.has_room()
        {
            next = sequence + 1;
            let choice = self.choose(offer, &names, |id, _| !offer.denied_to.contains(&id));
            if matches!(choice, Choice::Wait) {
                names.insert(offer.name_hash);
                continue;
            }
            let offer = self.waiting.remove(&sequence).expect("it was found");
            self.is_dirty = true;
            if let Choice::Member(id) = choice {
                self.assign_to(id, offer);
            }
        }
        names
    }

    /// Whether `member`, with this `id`, may get another assignment.
    fn has_room_for(&self, id: u64, member: &Member) -> bool {
        let window_max = self
            .window_max
            .filter(|_| self.unlimited_member != Some(id));
        member.has_room(window_max.unwrap_or(u16::MAX))
    }

    /// Lowers the windows of all members to `window_max`, or restores them.
    pub(in crate::shared_subscription) fn limit_windows(&mut self, window_max: Option<u16>) {
        (self.window_max, self.unlimited_member) = (window_max, None);
    }

    /// Lowers the windows of all members but the one with the most assignments. If
    /// all acknowledge only full windows, they then fill them in turn.
    pub(in crate::shared_subscription) fn limit_other_windows(&mut self, window_max: u16) {
        let members = self.members.iter();
        let fullest = members
            .filter(|(_, it)| it.is_connected && it.is_responsive)
            .max_by_key(|(_, it)| it.assigned.len());
        self.unlimited_member = fullest.map(|(id, _)| *id);
        self.window_max = Some(window_max);
    }

    /// The number of assignments of all members.
    pub(in crate::shared_subscription) fn assigned_count(&self) -> usize {
        self.members
            .values()
            .map(|member| member.assigned.len())
            .sum()
    }

    fn has_room(&self) -> bool {
        self.members
            .iter()
            .any(|(id, member)| self.has_room_for(*id, member))
    }

    fn choose(
        &self,
        offer: &Offer,
        waiting_names: &BTreeSet<u32>,
        mut may_read: impl FnMut(u64, &Member) -> bool,
    ) -> Choice {
        let (members, name) = (&self.members, offer.name_hash);
        let chosen = if self.config.is_by_name {
            let candidates = members
                .iter()
                .filter(|(id, it)| it.is_connected && may_read(**id, it));
            let owner = candidates.max_by_key(|(_, it)| weight(it.client_hash, name));
            owner.filter(|(id, it)| {
                self.has_room_for(**id, it)
                    && !waiting_names.contains(&name)
                    && !self.is_held_by_other(name, **id)
            })
        } else {
            let later = members.range((Bound::Excluded(self.last_served), Bound::Unbounded));
            let mut in_turn = later.chain(members.range(..=self.last_served));
            in_turn.find(|(id, it)| self.has_room_for(**id, it) && may_read(**id, it))
        };
        match chosen {
            Some((id, _)) => Choice::Member(*id),
            None if members
                .iter()
                .any(|(id, it)| it.awaits(offer.qos) && may_read(*id, it)) =>
            {
                Choice::Wait
            }
            None => Choice::Skip,
        }
    }

    /// Whether a member other than `owner` has an assignment with this name.
    fn is_held_by_other(&self, name_hash: u32, owner: u64) -> bool {
        plant!("share-name-moves-early" => return false);
        let other = self
            .last_assignees
            .get(&name_hash)
            .filter(|id| **id != owner);
        other
            .and_then(|id| self.members.get(id))
            .is_some_and(|member| {
                member
                    .assigned
                    .values()
                    .any(|it| it.offer.name_hash == name_hash)
            })
    }

    /// Rebuilds `last_assignees` from the assignments that are not complete.
    pub(super) fn index_names(&mut self) {
        if self.config.is_by_name {
            let names = (self.members.iter()).flat_map(|(id, member)| {
                member.assigned.values().map(|it| (it.offer.name_hash, *id))
            });
            self.last_assignees = names.collect();
        }
    }

    /// Makes later assignments wait for a new snapshot, if the reserved serials are used up.
    pub(super) fn reserve_serials(&mut self) {
        if self.serials_left == 0 {
            (self.serials_left, self.version) = (RESERVED_SERIALS.get(), self.version + 1);
        }
    }

    fn assign_to(&mut self, id: u64, offer: Offer) {
        self.reserve_serials();
        let member = self.members.get_mut(&id).expect("it was chosen");
        let (granted, (partition, offset)) = (offer.qos.min(member.properties.qos), offer.record);
        if granted == 0 && offset < self.qos0_starts.of(partition) {
            return;
        }
        if self.config.is_by_name {
            self.last_assignees.insert(offer.name_hash, id);
        }
        // Any assignment waits for the earlier versions: they may take back lower serials, which the
        // member's next report counts as complete.
        self.version += u64::from(self.config.saves_first(offer.qos, granted));
        member.assigned.insert(
            member.next_serial,
            Assigned {
                offer,
                granted,
                version: self.version,
            },
        );
        member.next_serial += 1;
        (self.last_served, self.serials_left) = (id, self.serials_left - 1);
    }
}

/// The rank of a member for a name. Source: the finalizer of SplitMix64.
fn weight(client_hash: u32, name_hash: u32) -> u64 {
    let mixed = u64::from(client_hash) << 32 | u64::from(name_hash);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb)
}
