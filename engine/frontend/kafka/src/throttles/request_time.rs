//! Enforces `request_percentage` (KIP-124) on the time for which a connection's task runs: reading,
//! decoding, handling and sending, but no waiting. Reads no clock unless that quota applies.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use highwater_broker::{ClientQuotas, QuotaClient, Throttle};
use highwater_metadata::quotas::QuotaKey;
use highwater_runtime::Runtime;

use crate::KafkaFrontend;

/// Added to each request for what runs outside the task, such as polling the socket.
const OVERHEAD: Duration = Duration::from_micros(5);

/// The time that one connection has used.
#[derive(Debug, Default)]
pub(crate) struct RequestTime {
    pub(super) throttle: RefCell<Throttle>,
    /// The start of the current measurement; `None` without a quota.
    began: Cell<Option<Duration>>,
    unrecorded: Cell<Duration>,
}

impl RequestTime {
    /// Selects the quota for a request of `client`.
    pub(crate) fn bind(&self, frontend: &KafkaFrontend, client: QuotaClient<'_>) {
        // The time so far belongs to the previous client id.
        self.record(frontend);
        let is_limited =
            self.throttle
                .borrow_mut()
                .bind(&frontend.quotas, QuotaKey::RequestPercentage, client);
        self.began
            .set(is_limited.then(|| frontend.broker.runtime().mono()));
        self.unrecorded.set(OVERHEAD);
    }

    /// Measures one poll of the connection's task.
    #[inline]
    pub(crate) fn measure<T>(&self, runtime: &Runtime, poll: impl FnOnce() -> T) -> T {
        self.began.update(|began| began.map(|_| runtime.mono()));
        let polled = poll();
        self.accumulate(runtime);
        polled
    }

    /// Charges the time so far to the quota, and returns the throttle time.
    #[inline]
    pub(crate) fn record(&self, frontend: &KafkaFrontend) -> Duration {
        if self.began.get().is_none() {
            return Duration::ZERO;
        }
        self.accumulate(frontend.broker.runtime());
        if frontend.quotas.is_empty() {
            self.began.set(None);
        }
        let micros = self.unrecorded.take().as_micros() as usize;
        self.throttle.borrow_mut().record(&frontend.quotas, micros)
    }

    /// See [`Throttle::excess_debt`].
    pub(crate) fn excess(&self, quotas: &ClientQuotas) -> Duration {
        self.throttle.borrow_mut().excess_debt(quotas, 0)
    }

    #[inline]
    fn accumulate(&self, runtime: &Runtime) {
        if let Some(began) = self.began.get() {
            let now = runtime.mono();
            self.began.set(Some(now));
            self.unrecorded
                .update(|time| time + now.saturating_sub(began));
        }
    }
}
