//! Subscribes at the remote broker, and leads a new connection through the phases of
//! [`crate::session::resync`]. Messages flow meanwhile.

use std::cell::RefMut;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_metadata::bridges::BridgeDefinition;
use highwater_protocol_mqtt::{
    Packet, Properties, RetainHandling, Subscribe, SubscribeFilters, SubscriptionOptions, Version,
};
use highwater_runtime::interval;
use highwater_types::plant;

use super::handshake::{state_qos, subscription_options};
use crate::connection::Connection;
use crate::delivery::queue::RetainedScan;
use crate::frontend::Hub;
use crate::mapping::offsets::{OffsetRanges, StartOffsets};
use crate::mapping::topics;
use crate::session::Subscription;
use crate::session::resync::{Phase, Resync};

/// MQTT marks the end of neither a session's queue nor the retained messages of a subscription. They
/// count as complete if none arrives during this time and one round trip.
const QUIET: Duration = Duration::from_millis(500);

/// The resynchronization of one connection.
pub(super) struct ResyncTask<'a> {
    pub(super) hub: &'a Hub,
    pub(super) bridge: &'a BridgeDefinition,
    pub(super) connection: &'a Connection,
    /// Whether the remote broker has resumed the bridge's session.
    pub(super) is_resumed: bool,
}

impl ResyncTask<'_> {
    /// Poll it before the connection's driver.
    pub(super) async fn run(&self) {
        let bridge = self.bridge;
        if bridge.link.is_some() {
            // Each command arrives once, also a retained one, so there is nothing to compare.
            self.state().phase = Phase::Sending;
            return self.subscribe(RetainHandling::Never);
        }
        let backlog_ends: StartOffsets = self.hub.delivery.tailer.positions().into_iter().collect();
        self.state().copies = topics::retained_partition(&self.hub.ctx.broker);
        self.state().free_len = self.hub.ctx.broker.settings().memory.budget.limit / 80;
        if !bridge.inbound.is_empty() {
            if self.connection.session().options().version == Version::V5 {
                self.subscribe(RetainHandling::Never);
            }
            if bridge.has_two_way_names {
                self.until(|| self.has_forwarded(&backlog_ends)).await;
            }
            if self.is_resumed {
                self.await_quiet().await;
            }
            self.request_copies();
            self.await_quiet().await;
        }
        self.state().phase = Phase::Sending;
        self.until(|| self.has_forwarded(&backlog_ends)).await;
        if bridge.resends_retained {
            let unsent = self.unsent();
            self.state().take_deleted(&unsent);
            self.start_scans(&unsent, None);
        }
        self.await_scans().await;
        self.state().finish();
    }

    /// Sends the retained messages whose records retention deletes before the bridge reads them.
    /// Poll it after [`ResyncTask::run`], and before the connection's driver. Never completes.
    pub(super) async fn send_deleted(&self) {
        loop {
            self.hub.runtime().sleep(interval::TICK).await;
            if !self.state().has_deleted() {
                continue;
            }
            let unsent = self.unsent();
            let deleted = self.state().take_deleted(&unsent);
            if self.bridge.resends_retained && !deleted.is_empty() {
                self.hub.runtime().mark("mqtt.bridge-scans-deleted");
                self.start_scans(&unsent, Some(&Rc::new(deleted)));
                self.await_scans().await;
            }
        }
    }

    fn request_copies(&self) {
        self.subscribe(RetainHandling::Always);
        let mut state = self.state();
        state.phase = Phase::Comparing;
        state.unsent = self.unsent();
        // The bridge sends retained messages with this QoS at least, and the session's queue has had
        // those of remote clients.
        let qos = state_qos(self.bridge);
        state.rollback_qos = (self.is_resumed || self.bridge.clean_session.remote).then_some(qos);
    }

    fn subscribe(&self, retain_handling: RetainHandling) {
        let mut filters = BytesMut::new();
        for topic in &self.bridge.inbound {
            let options = SubscriptionOptions {
                retain_handling,
                ..subscription_options(topic, &self.bridge.inbound)
            };
            let filter = match &topic.share_group {
                Some(group) => format!("$share/{group}/{}", topic.filter),
                None => topic.filter.clone(),
            };
            SubscribeFilters::put(&filter, options, &mut filters);
        }
        let mut session = self.connection.session();
        let packet_id = session.next_packet_id();
        session.request(Packet::Subscribe(Subscribe {
            packet_id,
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&filters),
        }));
    }

    /// Reads the local retained messages, except those that are still to be sent as live ones. For
    /// `only`, see [`RetainedScan::only`].
    fn start_scans(&self, unsent: &StartOffsets, only: Option<&Rc<OffsetRanges>>) {
        plant!("bridge-skips-retained" => return);
        let subscriber = &self.connection.subscriber;
        for (filter, live) in subscriber.subscriptions().iter() {
            let mut subscription = Subscription::clone(live);
            // A remote broker that has lost its state also needs the values of its own clients.
            subscription.options.no_local &= only.is_some();
            subscriber.queue.borrow_mut().push_scan(RetainedScan {
                filter: filter.to_owned(),
                after: String::new(),
                subscription: Rc::new(subscription),
                starts: Rc::new(live.starts.raised(unsent)),
                only: only.cloned(),
            });
        }
    }

    async fn await_scans(&self) {
        let queue = &self.connection.subscriber.queue;
        self.until(|| queue.borrow().scans().next().is_none()).await;
    }

    /// Whether the remote broker has acknowledged the records below `ends`.
    fn has_forwarded(&self, ends: &StartOffsets) -> bool {
        let session = self.connection.session();
        let mut in_flight = session.in_flight().messages();
        let queue = self.connection.subscriber.queue.borrow();
        in_flight.all(|(it, _)| ends.get(it.partition).is_some_and(|end| it.offset >= end))
            && queue.imported().next().is_none()
            && ends
                .iter()
                .all(|(partition, end)| queue.first_unsent(partition).is_none_or(|it| it >= end))
    }

    /// Waits for the last message of the current phase, up to `resync.timeout.seconds`.
    async fn await_quiet(&self) {
        let runtime = self.hub.runtime();
        let deadline = runtime.mono() + Duration::from_secs(self.bridge.resync_timeout_s.into());
        loop {
            let before = self.state().activity;
            runtime.sleep(QUIET).await;
            let ping = self.connection.session().ping();
            self.until(|| self.connection.session().remote().ping_response_count >= ping)
                .await;
            if self.state().activity == before || runtime.mono() >= deadline {
                return;
            }
        }
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.hub.runtime().sleep(interval::RETRY).await;
        }
    }

    fn unsent(&self) -> StartOffsets {
        self.connection
            .subscriber
            .positions(&self.hub.delivery.tailer)
    }

    fn state(&self) -> RefMut<'_, Resync> {
        RefMut::map(self.connection.session(), |it| &mut it.remote().resync)
    }
}
