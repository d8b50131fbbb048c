//! The batches that this broker has recently read from leaders on other brokers.
//!
//! Every core follows a partition for itself. Without a local replica, the first reader at an offset
//! sends the request, and the others wait for its response or find it here.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use highwater_runtime::task::oneshot;
use highwater_runtime::{Gauge, Lock, LruCache};
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition, plant};

/// What a response costs in addition to its bytes.
const OVERHEAD_BYTES: usize = 256;

/// A partition in one leader epoch. After committed records were lost, a later epoch has other
/// records at their offsets.
pub(crate) type Source = (TopicIdPartition, LeaderEpoch);

/// Shared by all cores.
pub(crate) struct ReadCache {
    /// The first offset and the verified batches of each response, by its end offset.
    responses: LruCache<(Source, Offset), (Offset, Bytes)>,
    /// The readers that wait for each request in flight. This lock is held while `responses` is used, so
    /// that a reader finds either the request or its response.
    requests: Lock<BTreeMap<RequestKey, Vec<oneshot::Sender<()>>>>,
}

/// The first offset and the id of a request.
type RequestKey = (Source, Offset, u64);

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
    key: RequestKey,
}

impl ReadCache {
    /// Above `bytes_max`, the oldest responses are dropped.
    pub(crate) fn new(bytes_max: usize, gauge: Gauge) -> Self {
        Self {
            responses: LruCache::new(bytes_max).with_gauge(gauge),
            requests: Lock::default(),
        }
    }

    /// Looks for about `bytes_max` bytes at `from`, and then for a request in flight that starts
    /// between `awaits_from` and `from`.
    pub(crate) fn look_up(
        &self,
        source: Source,
        from: Offset,
        bytes_max: u32,
        awaits_from: Option<Offset>,
    ) -> Lookup<'_> {
        let mut requests = self.requests.lock();
        let cached = self
            .responses
            .with_range((source, from)..=(source, Offset::MAX), |later| {
                responses_at(later, from, bytes_max as usize)
            });
        if !cached.is_empty() {
            return Lookup::Hit(cached);
        }
        if let Some(lowest) = awaits_from
            && let Some((_, waiters)) = requests
                .range_mut((source, lowest, 0)..=(source, from, u64::MAX))
                .next_back()
        {
            let (sender, ended) = oneshot::channel();
            waiters.push(sender);
            return Lookup::Wait(ended);
        }
        let key = (source, from, self.responses.new_id());
        requests.insert(key, Vec::new());
        Lookup::Miss(PendingRead { cache: self, key })
    }

    /// The offset after the last cached record of `source`.
    pub(crate) fn end(&self, source: Source) -> Option<Offset> {
        self.responses
            .with_range((source, Offset::ZERO)..=(source, Offset::MAX), |all| {
                all.next_back().map(|((_, end), _)| end)
            })
    }

    /// Drops all responses, including those to the requests in flight.
    pub(crate) fn clear(&self) {
        let mut requests = self.requests.lock();
        requests.clear();
        self.responses.clear();
    }

    /// Drops the responses that arrived before the previous call.
    pub(crate) fn release_idle(&self) {
        self.responses.release_idle();
    }
}

impl PendingRead<'_> {
    /// Stores the response: the verified `batches` that cover `offsets`.
    pub(crate) fn complete(self, offsets: Range<Offset>, batches: &[u8]) {
        // A view would keep the connection's whole receive buffer in memory.
        let response = (offsets.start, Bytes::copy_from_slice(batches));
        let requests = self.cache.requests.lock();
        if requests.contains_key(&self.key) {
            self.cache.responses.insert(
                (self.key.0, offsets.end),
                response,
                batches.len() + OVERHEAD_BYTES,
            );
        }
    }
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        self.cache.requests.lock().remove(&self.key);
    }
}

/// A slow reader gets several small responses at once, or it would fall further behind.
fn responses_at<'a>(
    mut later: impl Iterator<Item = ((Source, Offset), &'a (Offset, Bytes))>,
    from: Offset,
    bytes_max: usize,
) -> Vec<Bytes> {
    // Responses overlap if their requests started at different batches.
    let covering = later.by_ref().take(4).find(|((_, end), (first, _))| {
        plant!("read-cache-skips-gap" => let first = &from);
        (*first..*end).contains(&from)
    });
    let Some(((_, end), (_, bytes))) = covering else {
        return Vec::new();
    };
    let (mut next, mut len, mut all) = (end, bytes.len(), vec![bytes.clone()]);
    for ((_, end), (first, bytes)) in later {
        len += bytes.len();
        if *first != next || len > bytes_max {
            break;
        }
        next = end;
        all.push(bytes.clone());
    }
    all
}
