//! The batches that this broker has recently read from leaders on other brokers.
//!
//! Every core follows a partition for itself. Without a local replica, the first reader at an offset
//! sends the request, and the others wait for its response or find it here.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition, plant};

/// Above this size, the oldest responses are dropped.
const BYTES_MAX: usize = 32 << 20;

/// What a response costs in addition to its bytes.
const OVERHEAD_BYTES: usize = 256;

/// A partition in one leader epoch. After committed records were lost, a later epoch has other
/// records at their offsets.
pub(crate) type Source = (TopicIdPartition, LeaderEpoch);

/// Shared by all cores.
#[derive(Default)]
pub(crate) struct ReadCache(Lock<State>);

#[derive(Default)]
struct State {
    /// The first offset and the verified batches of each response, by its end offset.
    responses: BTreeMap<(Source, Offset), (Offset, Bytes)>,
    /// The keys of `responses`, oldest first.
    order: VecDeque<(Source, Offset)>,
    /// How many of them were there at the last [`ReadCache::release_idle`].
    old_count: usize,
    len: usize,
    /// The requests in flight, by offset and id, with the readers that wait for each.
    requests: BTreeMap<(Source, Offset, u64), Vec<oneshot::Sender<()>>>,
    last_id: u64,
}

/// The result of [`ReadCache::look_up`].
pub(crate) enum Lookup<'a> {
    /// Consecutive responses, the first of which covers the offset.
    Hit(Vec<Bytes>),
    /// Completes when the request of another reader has ended. Look up again then.
    Wait(oneshot::Receiver<()>),
    /// The caller sends the request.
    Miss(PendingRead<'a>),
}

/// A request in flight. Dropping it wakes the readers that wait for it.
pub(crate) struct PendingRead<'a> {
    cache: &'a ReadCache,
    key: (Source, Offset, u64),
}

impl ReadCache {
    /// Looks for about `bytes_max` bytes at `from`, and then for a request in flight that starts
    /// between `awaits_from` and `from`.
    pub(crate) fn look_up(
        &self,
        source: Source,
        from: Offset,
        bytes_max: u32,
        awaits_from: Option<Offset>,
    ) -> Lookup<'_> {
        let state = &mut *self.0.lock();
        let cached = state.responses_at(source, from, bytes_max as usize);
        if !cached.is_empty() {
            return Lookup::Hit(cached);
        }
        if let Some(lowest) = awaits_from
            && let Some((_, waiters)) = (state.requests)
                .range_mut((source, lowest, 0)..=(source, from, u64::MAX))
                .next_back()
        {
            let (sender, ended) = oneshot::channel();
            waiters.push(sender);
            return Lookup::Wait(ended);
        }
        state.last_id += 1;
        let key = (source, from, state.last_id);
        state.requests.insert(key, Vec::new());
        Lookup::Miss(PendingRead { cache: self, key })
    }

    /// The offset after the last cached record of `source`.
    pub(crate) fn end(&self, source: Source) -> Option<Offset> {
        let state = self.0.lock();
        let mut all = (state.responses).range((source, Offset::ZERO)..=(source, Offset::MAX));
        all.next_back().map(|((_, end), _)| *end)
    }

    /// Drops all responses, including those to the requests in flight.
    pub(crate) fn clear(&self) {
        let state = &mut *self.0.lock();
        *state = State {
            last_id: state.last_id,
            ..State::default()
        };
    }

    /// Drops the responses that arrived before the previous call.
    pub(crate) fn release_idle(&self) {
        let state = &mut *self.0.lock();
        while state.old_count > 0 {
            state.drop_oldest();
        }
        state.old_count = state.order.len();
        state.order.shrink_to_fit();
    }
}

impl PendingRead<'_> {
    /// Stores the response: the verified `batches` that cover `offsets`.
    pub(crate) fn complete(self, offsets: Range<Offset>, batches: &[u8]) {
        // A view would keep the connection's whole receive buffer in memory.
        let response = (offsets.start, Bytes::copy_from_slice(batches));
        let (key, mut state) = ((self.key.0, offsets.end), self.cache.0.lock());
        if !state.requests.contains_key(&self.key) {
            return;
        }
        state.len += batches.len() + OVERHEAD_BYTES;
        match state.responses.insert(key, response) {
            Some((_, replaced)) => state.len -= replaced.len() + OVERHEAD_BYTES,
            None => state.order.push_back(key),
        }
        while state.len > BYTES_MAX && state.order.len() > 1 {
            state.drop_oldest();
        }
    }
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        self.cache.0.lock().requests.remove(&self.key);
    }
}

impl State {
    /// A slow reader gets several small responses at once, or it would fall further behind.
    fn responses_at(&self, source: Source, from: Offset, bytes_max: usize) -> Vec<Bytes> {
        let mut later = self.responses.range((source, from)..=(source, Offset::MAX));
        // Responses overlap if their requests started at different batches.
        let covering = later.by_ref().take(4).find(|((_, end), (first, _))| {
            plant!("read-cache-skips-gap" => let first = &from);
            (*first..*end).contains(&from)
        });
        let Some(((_, end), (_, bytes))) = covering else {
            return Vec::new();
        };
        let (mut next, mut len, mut all) = (*end, bytes.len(), vec![bytes.clone()]);
        for ((_, end), (first, bytes)) in later {
            len += bytes.len();
            if *first != next || len > bytes_max {
                break;
            }
            next = *end;
            all.push(bytes.clone());
        }
        all
    }

    fn drop_oldest(&mut self) {
        let oldest = self
            .order
            .pop_front()
            .and_then(|key| self.responses.remove(&key));
        self.len -= oldest.expect("the caller has counted it").1.len() + OVERHEAD_BYTES;
        self.old_count = self.old_count.saturating_sub(1);
    }
}
