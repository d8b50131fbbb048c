//! Finds out whether a broker closes the connection because a batch exceeds its limit on requests.
//!
//! Kafka sends no error for that, and a bad network looks the same. But Kafka closes the connection as soon
//! as it has read the length of the request. So a probe sends only that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_runtime::task::timeout;

use crate::context::LinkContext;
use crate::remote::Remote;

/// A smaller batch is not suspected.
const SUSPECT_BYTES_MIN: usize = 32 << 10;
/// Covers the header of a request with one batch, with the longest client id and topic name.
const OVERHEAD_BYTES: usize = 384;
/// A broker that has not closed the connection by then waits for the rest of the request.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit may be raised, so a result is not trusted for longer.
const RESULT_LIFETIME: Duration = Duration::from_secs(120);

/// Why such a batch is rejected.
pub(super) const REASON: &str = "its broker closes the connection, because the request exceeds its \
    socket.request.max.bytes, or the limit of a proxy";

/// What is known about the limits of the other cluster's brokers.
#[derive(Debug, Default)]
pub(super) struct RequestLimits {
    brokers: BTreeMap<i32, Limit>,
}

#[derive(Debug, Default)]
struct Limit {
    /// The largest batch to which the broker has responded since the last lost connection.
    accepted_len: usize,
    /// The smallest batch that it is known to refuse, and since when.
    refused: Option<(usize, Duration)>,
    is_probing: bool,
}

impl RequestLimits {
    /// Records a response to a request with a batch of `len` bytes.
    pub(super) fn on_response(&mut self, broker: i32, len: usize) {
        let limit = self.brokers.entry(broker).or_default();
        limit.accepted_len = limit.accepted_len.max(len);
        limit
            .refused
            .take_if(|(refused_len, _)| *refused_len <= len);
    }

    /// Whether `broker` reads no request with a batch of `len` bytes.
    pub(super) fn refuses(&self, broker: i32, len: usize, now: Duration) -> bool {
        let refused = self.brokers.get(&broker).and_then(|limit| limit.refused);
        refused.is_some_and(|(refused_len, at)| len >= refused_len && now < at + RESULT_LIFETIME)
    }

    /// Records the loss of a request whose largest batch has `len` bytes. Returns whether to [`probe`].
    pub(super) fn on_lost(&mut self, broker: i32, len: usize, now: Duration) -> bool {
        let is_known = self.refuses(broker, len, now);
        let limit = self.brokers.entry(broker).or_default();
        let is_suspect = len >= SUSPECT_BYTES_MIN && len > std::mem::take(&mut limit.accepted_len);
        is_suspect && !is_known && !std::mem::replace(&mut limit.is_probing, true)
    }

    /// Records the result of [`probe`].
    pub(super) fn on_probed(&mut self, broker: i32, refused_len: Option<usize>, now: Duration) {
        let limit = self.brokers.entry(broker).or_default();
        assert!(limit.is_probing, "broker {broker} was not probed");
        limit.is_probing = false;
        limit.refused = refused_len.map(|len| (len, now)).or(limit.refused);
    }
}

/// Returns `len` if `broker` twice closes a connection that announces a batch of that size, and meanwhile
/// keeps one that announces a small request.
pub(super) async fn probe(context: Arc<LinkContext>, broker: i32, len: usize) -> Option<usize> {
    let is_closed_after = async |len: usize| {
        let view = Remote::new(&context).refresh(Some(&[]), false).await.ok()?;
        let connection = view.client.connection(broker).await.ok()?;
        let prefix = i32::try_from(len).unwrap_or(i32::MAX).to_be_bytes();
        let response = connection.call_encoded(|_| vec![Bytes::copy_from_slice(&prefix)]);
        Some(
            timeout(context.runtime(), PROBE_TIMEOUT, response)
                .await
                .is_some(),
        )
    };
    for _ in 0..2 {
        let [large, small] =
            [len + OVERHEAD_BYTES, OVERHEAD_BYTES].map(|it| Box::pin(is_closed_after(it)));
        if futures_util::future::join(large, small).await != (Some(true), Some(false)) {
            return None;
        }
    }
    context.runtime().mark("link.push-request-too-large");
    Some(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_refused_from_its_probe_until_a_response_or_the_end_of_the_result() {
        let (mut limits, now, len) = (RequestLimits::default(), Duration::ZERO, 1 << 20);
        assert!(!limits.on_lost(1, 100, now));
        assert_eq!(
            [limits.on_lost(1, len, now), limits.on_lost(1, len, now)],
            [true, false]
        );
        assert!(!limits.refuses(1, len, now));
        limits.on_probed(1, Some(len), now);
        let cases = [
            (1, len, now),
            (1, len - 1, now),
            (2, len, now),
            (1, len, RESULT_LIFETIME),
        ];
        let refused = cases.map(|(broker, len, at)| limits.refuses(broker, len, at));
        assert_eq!(refused, [true, false, false, false]);
        limits.on_response(1, len);
        assert!(!limits.refuses(1, len, now) && !limits.on_lost(1, len, now));
    }
}
