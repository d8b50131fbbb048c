//! A log's access to the index store, whose writes are queued for the next sync job.

use highwater_runtime::{Kv, KvOp};
use highwater_types::SegmentNo;

use crate::index::{IndexEntry, KvIndex};
use crate::segment_size::StoredSize;

/// The index store of one log. If the broker runs without one, nothing is queued or found.
pub(crate) struct IndexStore {
    kv: Option<Kv>,
    keys: KvIndex,
    pending: Vec<KvOp>,
}

impl IndexStore {
    pub(crate) fn new(kv: Option<&Kv>, keys: KvIndex) -> Self {
        Self {
            kv: kv.cloned(),
            keys,
            pending: Vec::new(),
        }
    }

    /// The store and this log's keys in it, for reads that run without the log's lock.
    pub(crate) fn reader(&self) -> Option<(Kv, KvIndex)> {
        Some((self.kv.clone()?, self.keys))
    }

    /// See [`KvIndex::summary`].
    pub(crate) fn summary(&self, no: SegmentNo, tag: u64) -> Option<i64> {
        self.keys.summary(self.kv.as_ref()?, no, tag)
    }

    /// Deletes the stale entries of segment `no` immediately. A failure is harmless, because each
    /// entry is verified before it is used.
    pub(crate) fn delete_now(&self, no: SegmentNo) {
        if let Some(kv) = &self.kv {
            let _ = kv.write(&[self.keys.delete_from(no, 0)]);
        }
    }

    pub(crate) fn put(&mut self, no: SegmentNo, entry: IndexEntry) {
        self.queue(|keys| keys.put(no, entry));
    }

    /// Queues [`KvIndex::put_summary`].
    pub(crate) fn put_summary(&mut self, no: SegmentNo, tag: u64, max_timestamp: i64) {
        self.queue(|keys| keys.put_summary(no, tag, max_timestamp));
    }

    pub(crate) fn put_size(&mut self, no: SegmentNo, size: &StoredSize) {
        self.queue(|keys| size.put(keys.size_key(no)));
    }

    /// Queues [`KvIndex::delete_from`].
    pub(crate) fn delete_from(&mut self, no: SegmentNo, position: u64) {
        self.queue(|keys| keys.delete_from(no, position));
    }

    /// Returns the store and the queued operations for a sync job, if there are any.
    pub(crate) fn take_pending(&mut self) -> Option<(Kv, Vec<KvOp>)> {
        let kv = self.kv.as_ref().filter(|_| !self.pending.is_empty())?;
        Some((kv.clone(), std::mem::take(&mut self.pending)))
    }

    fn queue(&mut self, op: impl FnOnce(KvIndex) -> KvOp) {
        if self.kv.is_some() {
            self.pending.push(op(self.keys));
        }
        self.check();
    }

    /// Without a store, no sync job would ever empty the queue.
    fn check(&self) {
        let count = self.pending.len();
        assert!(
            self.kv.is_some() || count == 0,
            "{count} writes are queued without an index store"
        );
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;
    use highwater_types::TopicId;

    use super::*;

    const KEYS: KvIndex = KvIndex {
        topic_id: TopicId([1; 16]),
        partition: 0,
    };

    #[test]
    fn nothing_is_queued_without_an_index_store() {
        let mut store = IndexStore::new(None, KEYS);
        store.put_summary(SegmentNo(0), 100, 7);
        store.delete_from(SegmentNo(0), 0);
        assert!(store.pending.is_empty());
    }

    #[test]
    fn queued_writes_are_taken_once_and_in_order() {
        let kv = TestRuntime::new(1).open_kv("index").expect("a new store");
        let (mut store, no) = (IndexStore::new(Some(&kv), KEYS), SegmentNo(0));
        store.delete_from(no, 0);
        store.put_summary(no, 100, 7);
        assert_eq!(store.summary(no, 100), None);

        let (kv, ops) = store.take_pending().expect("writes are queued");
        kv.write(&ops).expect("the disk has no faults");
        assert_eq!(store.summary(no, 100), Some(7));
        assert!(store.take_pending().is_none());
    }
}
