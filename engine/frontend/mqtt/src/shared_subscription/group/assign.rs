//! Chooses the member for a record: the next one that has room and may read it.

use std::ops::Bound;

use highwater_types::{Offset, TopicIdPartition};

use super::SharedSubscription;
use super::member::{Assigned, Member, Offer};
use crate::peer::SharedSubscriptionMember;

/// Records that only full or offline members may read are set aside, so that the other members
/// continue. At this many the whole group waits, because every round of assignments writes them.
pub(super) const WAITING_MAX: usize = 1_024;

type Record = (TopicIdPartition, Offset);

impl SharedSubscription {
    /// Assigns the returned records as far as possible, and drops those that no member may read.
    /// Returns whether a member has room left.
    pub(in crate::shared_subscription) fn assign_returned(&mut self) -> bool {
        let mut after = Bound::Unbounded;
        while self.members.values().any(Member::has_room) {
            let Some((&record, offer)) = self.returned.range((after, Bound::Unbounded)).next()
            else {
                return true;
            };
            after = Bound::Excluded(record);
            let may_read = |id: &u64| !offer.denied_to.contains(id);
            let next = self.next_member(|(id, _)| may_read(&id));
            let mut members = self.members.iter();
            if next.is_none() && members.any(|(id, it)| may_read(id) && it.awaits(offer.qos)) {
                continue;
            }
            let offer = self.returned.remove(&record).expect("it was found");
            match next {
                Some(id) => self.assign(id, record, offer),
                None => self.is_dirty = true,
            }
        }
        false
    }

    /// Assigns a matching record of this `qos` to the next member that has room and `may_read` it,
    /// sets it aside for such a member, or skips it if there is none. Returns `false` if the record
    /// must be offered again later.
    pub(in crate::shared_subscription) fn offer(
        &mut self,
        record: Record,
        qos: u8,
        mut may_read: impl FnMut((u64, &SharedSubscriptionMember)) -> bool,
    ) -> bool {
        if let Some(id) = self.next_member(&mut may_read) {
            self.assign(id, record, Offer::new(qos));
            return true;
        }
        if !self.members.values().any(Member::has_room) {
            return false;
        }
        let mut members = self.members.iter();
        if !members.any(|(id, it)| it.awaits(qos) && may_read((*id, &it.properties))) {
            return true;
        }
        if self.returned.len() >= WAITING_MAX {
            return false;
        }
        let denied = (self.members.iter()).filter(|(id, it)| !may_read((**id, &it.properties)));
        let denied_to = denied.map(|(id, _)| *id).collect();
        self.returned.insert(record, Offer { qos, denied_to });
        self.is_dirty = true;
        true
    }

    fn next_member(
        &self,
        mut may_read: impl FnMut((u64, &SharedSubscriptionMember)) -> bool,
    ) -> Option<u64> {
        let later = (self.members).range((Bound::Excluded(self.last_served), Bound::Unbounded));
        let mut in_turn = later.chain(self.members.range(..=self.last_served));
        let found = in_turn.find(|(id, it)| it.has_room() && may_read((**id, &it.properties)));
        found.map(|(id, _)| *id)
    }

    fn assign(&mut self, id: u64, record @ (partition, offset): Record, offer: Offer) {
        let member = self.members.get_mut(&id).expect("it was found");
        let granted = offer.qos.min(member.properties.qos);
        if granted > 0 || offset >= self.qos0_starts.of(partition) {
            (self.last_served, self.version) = (id, self.version + 1);
            let assigned = Assigned {
                record,
                offer,
                granted,
                version: self.version,
            };
            member.assigned.insert(member.next_serial, assigned);
            member.next_serial += 1;
        }
    }
}
