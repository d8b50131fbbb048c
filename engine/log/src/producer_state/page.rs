//! Splits the producer state into pages for another replica, and merges them there.

use highwater_types::{Offset, ProducerId};
use std::cmp::Reverse;

use super::{ProducerEntry, ProducerState};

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
        page.allow_unknown_up_to(current.forgotten);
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

    /// The batches before `end` that the `count_max` most recent producers can still retry.
    pub(crate) fn retriable_before(&self, end: Offset, count_max: usize) -> Self {
        let last_of = |entry: &ProducerEntry| {
            entry
                .batches()
                .iter()
                .map(|batch| batch.last_offset)
                .rfind(|last_offset| *last_offset < end)
        };
        let mut recent = Vec::from_iter(
            self.entries
                .iter()
                .filter_map(|(id, entry)| Some((Reverse(last_of(entry)?), *id))),
        );
        if recent.len() > count_max {
            recent.select_nth_unstable(count_max);
            recent.truncate(count_max);
        }
        let entries = recent
            .into_iter()
            .map(|(_, id)| (id, self.entries[&id].clone()))
            .collect();
        let mut state = Self::unknown();
        state.merge_previous(
            Self {
                entries,
                ..Self::default()
            },
            end,
        );
        state
    }

    /// Replaces the producers from the id `from` up to `next` with those of `page`.
    pub(crate) fn merge_page(&mut self, page: Self, from: ProducerId, next: Option<ProducerId>) {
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
