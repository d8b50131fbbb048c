//! Splits the producer state into pages for another replica, and merges them there.

use highwater_types::ProducerId;

use super::ProducerState;

impl ProducerState {
    /// Returns up to `count_max` producers from the id `from` on with their open transactions, and
    /// the first id of the next page. Producers that have expired in `current`, the state at the
    /// log end, are omitted: compaction may have removed their later sequence numbers.
    pub(crate) fn page(
        &self,
        from: ProducerId,
        count_max: usize,
        current: &Self,
    ) -> (Self, Option<ProducerId>) {
        let mut page = Self::default();
        page.forget_up_to(current.forgotten);
        let mut live = self
            .entries
            .range(from..)
            .filter(|(id, _)| current.get(**id).is_some());
        for (id, entry) in live.by_ref().take(count_max) {
            page.entries.insert(*id, entry.clone());
            if let Some(first) = self.transactions.first_offset(*id) {
                page.transactions.begin(*id, first);
            }
        }
        (page, live.next().map(|(id, _)| *id))
    }

    /// Replaces the producers from the id `from` up to `next` with those of `page`.
    pub(crate) fn merge_page(
        &mut self,
        page: Self,
        (from, next): (ProducerId, Option<ProducerId>),
    ) {
        self.entries
            .retain(|id, _| *id < from || next.is_some_and(|next| *id >= next));
        self.entries.extend(page.entries);
        self.transactions.merge_open(&page.transactions);
        self.missing_from = next;
        if next.is_none() {
            self.forgotten = page.forgotten;
        }
    }
}
