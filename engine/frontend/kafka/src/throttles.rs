//! Applies the client quotas to a connection. A throttled client gets its response at once, with
//! `throttle_time_ms`, and its connection is then muted for that time (KIP-219).

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Broker, ClientQuotas, QuotaClient, Throttle};
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_kafka::message::RequestHeader;

use crate::dispatch::{Reply, encoded};
use crate::forward::decode_produce_response;

/// The throttles of one connection. The client id, and with it the quota, may differ from one
/// request to the next.
#[derive(Debug, Default)]
pub(crate) struct Throttles {
    produce: RefCell<Throttle>,
    fetch: RefCell<Throttle>,
}

impl Throttles {
    /// Records a Produce request of `len` bytes, and returns the throttle time. Only the broker
    /// that the client is connected to calls this, so a forwarded request counts once.
    pub(crate) fn record_produce(
        &self,
        quotas: &ClientQuotas,
        client: QuotaClient<'_>,
        len: usize,
    ) -> Duration {
        let mut throttle = self.produce.borrow_mut();
        throttle.bind(quotas, QuotaKey::ProducerByteRate, client);
        throttle.record(quotas, len)
    }

    /// How many bytes of records a Fetch may return. If it is 0, the connection is muted.
    pub(crate) fn fetch_allowance(&self, quotas: &ClientQuotas, client: QuotaClient<'_>) -> usize {
        let mut throttle = self.fetch.borrow_mut();
        throttle.bind(quotas, QuotaKey::ConsumerByteRate, client);
        throttle.allowance(quotas)
    }

    /// Records a Fetch response with `len` bytes of records, and returns the throttle time.
    pub(crate) fn record_fetch(&self, quotas: &ClientQuotas, len: usize) -> Duration {
        self.fetch.borrow_mut().record(quotas, len)
    }

    /// For how much longer the connection is muted.
    pub(crate) fn mute_time(&self, quotas: &ClientQuotas) -> Duration {
        let pause = |throttle: &RefCell<Throttle>| throttle.borrow_mut().pause(quotas);
        pause(&self.produce).max(pause(&self.fetch))
    }
}

/// The value of `throttle_time_ms` for `time`, rounded up.
pub(crate) fn throttle_time_ms(time: Duration) -> i32 {
    i32::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX)
}

/// Tells a producer in `reply` how long its connection is still muted when the response is ready.
///
/// The response is decoded again, so that requests within their quota pay nothing for this.
pub(crate) fn with_throttle_time(
    broker: &Arc<Broker>,
    header: &RequestHeader,
    mut reply: Reply,
    muted_until: Duration,
) -> Reply {
    let (broker, header) = (Arc::clone(broker), header.clone());
    let throttled = move |reply| {
        let Reply::Now(parts, _) = &reply else {
            return reply;
        };
        let response = decode_produce_response(header.version, parts.concat().into());
        let response = response.expect("this broker encoded the response");
        let left = muted_until.saturating_sub(broker.runtime().mono());
        let response = response.with_throttle_time_ms(throttle_time_ms(left));
        encoded(&broker, &header, &response)
    };
    if !matches!(reply, Reply::Later(_)) {
        return throttled(reply);
    }
    Reply::Later(Box::pin(async move {
        while let Reply::Later(later) = reply {
            reply = later.await;
        }
        throttled(reply)
    }))
}
