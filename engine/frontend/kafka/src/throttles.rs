//! Applies the client quotas to a connection. A throttled client gets its response at once, with
//! `throttle_time_ms`, and its connection is then muted for that time (KIP-219).

mod request_time;

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Broker, ClientQuotas, QuotaClient, StateQuota, Throttle, WritePriority};
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_kafka::message::messages::ProduceRequest;
use highwater_protocol_kafka::message::produce_response;
use highwater_protocol_kafka::message::{ApiKey, RequestHeader};
use highwater_runtime::Runtime;

use self::request_time::RequestTime;
use crate::deadline::time_limit;
use crate::dispatch::{Reply, encoded};

/// The log stores batches uncompressed. A batch counts against `producer_byte_rate` with at least
/// its stored size divided by this, which is above the compression ratios of ordinary data.
const COMPRESSION_RATIO_MAX: usize = 32;

/// How long a request waits for its [`StateQuota`]. A heartbeat may be queued behind it, so this is
/// well below the minimum session timeout.
const STATE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The throttles of one connection. The client id, and with it the quota, may differ from one
/// request to the next.
#[derive(Debug, Default)]
pub(crate) struct Throttles {
    produce: RefCell<Throttle>,
    fetch: RefCell<Throttle>,
    pub(crate) time: RequestTime,
    /// The recorded bytes of the current Produce request that are not appended yet; `None` without a
    /// quota, and for a forwarded request.
    prepaid: Cell<Option<usize>>,
    /// Whether [`Throttles::await_state_quota`] has timed out for the current request.
    pub(crate) is_over_state_quota: Cell<bool>,
}

impl Throttles {
    /// Selects the quota for a Produce request of `client`. Returns whether there is one.
    pub(crate) fn bind_produce(&self, quotas: &ClientQuotas, client: QuotaClient<'_>) -> bool {
        self.prepaid.set(None);
        self.produce
            .borrow_mut()
            .bind(quotas, QuotaKey::ProducerByteRate, client)
    }

    /// Records a Produce request of `len` bytes. Only the broker that the client is connected to calls
    /// this, so a forwarded request counts once.
    pub(crate) fn record_produce(
        &self,
        quotas: &ClientQuotas,
        client: QuotaClient<'_>,
        len: usize,
    ) {
        if self.bind_produce(quotas, client) {
            self.prepaid.set(Some(len));
            self.produce.borrow_mut().record(quotas, len);
        }
    }

    /// Whether the current Produce request was recorded on this broker.
    pub(crate) fn is_prepaid(&self) -> bool {
        self.prepaid.get().is_some()
    }

    /// Records that a batch of `wire_len` bytes takes `stored_len` bytes in the log.
    pub(crate) fn record_append(&self, quotas: &ClientQuotas, wire_len: usize, stored_len: usize) {
        self.prepaid
            .update(|it| it.map(|bytes| bytes.saturating_sub(wire_len)));
        if let Some(more) = (stored_len / COMPRESSION_RATIO_MAX).checked_sub(wire_len) {
            self.produce.borrow_mut().record(quotas, more);
        }
    }

    /// Records that the broker stores `len` bytes of the current Produce request a second time.
    pub(crate) fn record_copy(&self, quotas: &ClientQuotas, len: usize) {
        self.produce.borrow_mut().record(quotas, len);
    }

    /// How long the next append must wait: see [`Throttle::excess_debt`].
    /// A forwarded request has prepaid `forwarded_len`; the console does so on any broker.
    pub(crate) fn produce_excess(&self, quotas: &ClientQuotas, forwarded_len: usize) -> Duration {
        self.produce
            .borrow_mut()
            .excess_debt(quotas, self.prepaid.get().unwrap_or(forwarded_len))
    }

    /// Waits for `quota` if a request with the API key `key` stores state. `is_pipelined` is whether
    /// the client has already sent its next request.
    pub(crate) async fn await_state_quota(
        &self,
        quota: StateQuota<'_>,
        key: i16,
        is_pipelined: bool,
    ) {
        let is_allowed = match ApiKey::try_from(key) {
            // A backlog of asynchronous commits would delay the heartbeats without bound.
            Ok(ApiKey::OffsetCommit) if is_pipelined => quota.allows(WritePriority::Low),
            Ok(
                ApiKey::OffsetCommit
                | ApiKey::TxnOffsetCommit
                | ApiKey::AddOffsetsToTxn
                | ApiKey::AddPartitionsToTxn
                | ApiKey::EndTxn,
            ) => quota.wait(WritePriority::Low, STATE_WAIT_MAX).await,
            Ok(ApiKey::JoinGroup | ApiKey::OffsetDelete | ApiKey::InitProducerId) => {
                quota.wait(WritePriority::High, STATE_WAIT_MAX).await
            }
            _ => true,
        };
        self.is_over_state_quota.set(!is_allowed);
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
        if quotas.is_empty() {
            return Duration::ZERO;
        }
        let pause = |throttle: &RefCell<Throttle>| throttle.borrow_mut().pause(quotas);
        pause(&self.produce)
            .max(pause(&self.fetch))
            .max(pause(&self.time.throttle))
    }
}

/// How long `request` may wait for its quota. With acks=0 the producer would not retry.
pub(crate) fn quota_wait_max(broker: &Broker, request: &ProduceRequest) -> Duration {
    match request.acks {
        0 => Duration::from_millis(broker.settings().connections_max_idle_ms),
        _ => time_limit(request.timeout_ms),
    }
}

/// Waits until `excess` is zero. Returns `false` if `deadline` passes first.
pub(crate) async fn await_repayment(
    runtime: &Runtime,
    deadline: Duration,
    excess: impl Fn() -> Duration,
) -> bool {
    loop {
        let (pause, left) = (excess(), deadline.saturating_sub(runtime.mono()));
        if pause.is_zero() || left.is_zero() {
            return pause.is_zero();
        }
        runtime
            .sleep(pause.min(left).min(Throttle::RECHECK_INTERVAL))
            .await;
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
        let response = produce_response::decode_local(header.version, parts.concat().into());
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
