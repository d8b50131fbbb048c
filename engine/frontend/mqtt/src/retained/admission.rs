//! Applies `mqtt.max.retained.bytes` before a retained message is appended.
//!
//! Only the leader of `__mqtt_retained` knows whether a message is new. While there is room, each
//! broker admits messages within an allowance, which it renews in the background. Beyond the
//! allowance, it asks the leader about each message.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::Router;
use highwater_metadata::acl::Identity;
use highwater_protocol_mqtt::Publish;
use highwater_record::HeadersBuilder;
use highwater_runtime::interval;
use highwater_runtime::task::Semaphore;

use super::usage::{RetainedLimits, cost, cost_of};
use crate::mapping::topics;
use crate::mapping::{self, Message, rules};
use crate::peer::{AdmitRetained, RetainedRoom};

/// Why a message is rejected.
pub(crate) const NO_ROOM: &str = "its user has reached its share of mqtt.max.retained.bytes or \
    memory.limit; clear retained messages, or raise the setting that health names";
/// Why there is no decision.
pub(crate) const UNAVAILABLE: &str =
    "__mqtt_retained is unavailable, so mqtt.max.retained.bytes cannot be checked";

/// The allowances of all brokers are at most the limit divided by this, which bounds the overshoot.
const ALLOWANCE_DIVISOR: usize = 16;
/// The same for one broker that has just started. The leader may still be loading its index.
const INITIAL_DIVISOR: usize = 256;
/// Limit on the concurrent requests, which share a peer connection with the publishes.
const REQUESTS_MAX: usize = 128;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a publish waits for a decision.
pub(crate) const DECISION_TIMEOUT: Duration = Duration::from_secs(30);

/// Shared by all cores.
pub(crate) struct RetainedAdmission {
    limits: RetainedLimits,
    allowance: AtomicUsize,
    /// At least the cost of the messages that arrived after `allowance` was requested.
    spent: AtomicUsize,
    requests: Semaphore,
}

impl RetainedAdmission {
    pub(super) fn new(broker: &Broker) -> Self {
        let limits = RetainedLimits::defaults(broker);
        Self {
            limits,
            allowance: AtomicUsize::new(limits.current(broker).cost() / INITIAL_DIVISOR),
            spent: AtomicUsize::new(0),
            requests: Semaphore::new(REQUESTS_MAX),
        }
    }

    /// Admits `publish`, which has the RETAIN flag, if that needs no request.
    ///
    /// # Errors
    /// The request to pass to [`RetainedAdmission::ask`].
    pub(crate) fn try_admit(
        &self,
        broker: &Broker,
        who: &Identity,
        publish: &Publish<'_>,
    ) -> Result<(), AdmitRetained> {
        if publish.payload.is_empty() {
            return Ok(());
        }
        // Escaping makes the names of some properties longer.
        let at_most = cost(
            publish.topic.len(),
            publish.payload.len() + 2 * publish.properties.as_bytes().len(),
        );
        if self.spent.fetch_add(at_most, Relaxed) + at_most <= self.allowance.load(Relaxed)
            && !broker.runtime().buggify("mqtt.retained-no-allowance")
        {
            return Ok(());
        }
        let mut headers = HeadersBuilder::default();
        let message = Message {
            topic: publish.topic,
            payload: publish.payload,
            fields: mapping::to_record(publish, 0, &mut headers),
            headers: headers.finish(),
            timestamp: 0,
            is_from_kafka: false,
            is_backlog: false,
        };
        Err(AdmitRetained {
            user: who.user().to_owned(),
            name: publish.topic.to_owned(),
            cost: cost_of(&message) as u32,
        })
    }

    /// Returns the leader's decision; `None` if there is none after retrying for `patience`.
    pub(crate) async fn ask(
        &self,
        router: &Router,
        who: &Identity,
        request: AdmitRetained,
        patience: Duration,
    ) -> Option<bool> {
        let runtime = router.broker().runtime();
        let deadline = runtime.mono() + patience;
        loop {
            let _permit = self.requests.acquire_for(who.owner()).await;
            if let Some(partition) = topics::retained_partition(router.broker())
                && let Ok(is_admitted) =
                    Box::pin(router.call_leader(partition, request.clone(), RESPONSE_TIMEOUT)).await
            {
                return Some(is_admitted);
            }
            if runtime.mono() >= deadline {
                return None;
            }
            runtime.sleep(interval::RETRY).await;
        }
    }

    /// [`RetainedAdmission::try_admit`] and then [`RetainedAdmission::ask`], for any `publish`.
    pub(crate) async fn admit(
        &self,
        router: &Router,
        who: &Identity,
        publish: &Publish<'_>,
        patience: Duration,
    ) -> Option<bool> {
        if publish.retain
            && let Err(request) = self.try_admit(router.broker(), who, publish)
        {
            return Box::pin(self.ask(router, who, request, patience)).await;
        }
        Some(true)
    }

    /// Makes one attempt to find out whether Kafka clients may still set retained messages.
    async fn update_ownerless(router: &Router) {
        let ownerless = router.broker().ownerless_retained();
        let request = || AdmitRetained {
            user: Identity::ANONYMOUS.to_owned(),
            name: String::new(),
            cost: cost(0, 0) as u32,
        };
        if ownerless.needs_update()
            && let Some(partition) = topics::retained_partition(router.broker())
            && let Ok(has_room) = router
                .call_leader(partition, request(), RESPONSE_TIMEOUT)
                .await
        {
            ownerless.update(has_room);
        }
    }

    /// Makes one attempt to renew the allowance, if some of it is spent.
    pub(crate) async fn renew(&self, router: &Router) {
        Self::update_ownerless(router).await;
        let (broker, spent) = (router.broker(), self.spent.load(Relaxed));
        let Some(partition) = topics::retained_partition(broker).filter(|_| spent > 0) else {
            return;
        };
        let sources = Vec::from_iter(super::sources(broker).into_iter().map(|it| it.0));
        let ends = rules::fetch_end_offsets(router, &sources, RESPONSE_TIMEOUT).await;
        let request = RetainedRoom(ends.into_iter().collect());
        if let Ok(free) = router
            .call_leader(partition, request, RESPONSE_TIMEOUT)
            .await
        {
            let total = (free as usize).min(self.limits.current(broker).cost() / ALLOWANCE_DIVISOR);
            let broker_count = broker.metadata().state().brokers().count().max(1);
            self.allowance.store(total / broker_count, Relaxed);
            self.spent.fetch_sub(spent, Relaxed);
        }
    }
}
