//! Shares `mqtt.max.filter.levels` among the principals on one core.

use std::cell::RefCell;

use highwater_runtime::ShareMonitor;
use highwater_runtime::task::{Permit, Semaphore, yield_now};
use highwater_types::{Principal, Resource, Shares};

use super::Subscriber;
use crate::context::MqttContext;

const LEVELS: Resource = Resource {
    name: "mqtt_filter_levels",
    limit: "mqtt.max.filter.levels",
};
/// These count as part of a connection, so that the limit does not cap a fleet of ordinary devices.
const FREE_LEVELS: usize = 64;
const FREE_MEMBERSHIPS: usize = 16;
/// The task and the state of a shared subscription take about as much memory as this many levels.
const MEMBERSHIP_LEVELS: usize = 16;
/// Requests that work on more levels take turns.
const LARGE_REQUEST_LEVELS: usize = 1_024;

/// What a session holds. Levels are sums of [`crate::filter::filter_cost`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) levels: usize,
    /// Those of the pending scans for retained messages. Subscribing again starts another scan, so
    /// two scans for each subscription cost nothing extra.
    pub(crate) scan_levels: usize,
    pub(crate) member_count: usize,
}

/// The filter levels of the sessions of one core.
pub(crate) struct FilterLevels {
    shares: RefCell<Shares>,
    levels_max: usize,
    monitor: ShareMonitor,
    large_requests: Semaphore,
}

impl Usage {
    pub(crate) fn of(subscriber: &Subscriber) -> Self {
        let subscriptions = subscriber.subscriptions();
        Self {
            levels: subscriptions.cost(),
            scan_levels: subscriber.queue.borrow().scan_cost(),
            member_count: subscriptions.member_count(),
        }
    }

    fn filter_levels(self) -> usize {
        self.levels.max(self.scan_levels.div_ceil(2))
    }

    fn charged_levels(self) -> usize {
        self.filter_levels().saturating_sub(FREE_LEVELS)
            + MEMBERSHIP_LEVELS * self.member_count.saturating_sub(FREE_MEMBERSHIPS)
    }
}

impl FilterLevels {
    pub(super) fn new(ctx: &MqttContext) -> Self {
        Self {
            shares: RefCell::new(Shares::new(LEVELS)),
            levels_max: ctx.settings.filter_levels_max,
            monitor: ctx.broker.share_monitor().clone(),
            large_requests: Semaphore::new(1),
        }
    }

    /// Whether a session of `principal` that has `charged` levels may grow to `wanted`.
    pub(crate) fn admits(&self, principal: &Principal, charged: usize, wanted: Usage) -> bool {
        // The filters of a session are restored and removed without yielding.
        if wanted.filter_levels() > self.levels_max / 8 {
            return false;
        }
        let growth = wanted.charged_levels().saturating_sub(charged);
        let admitted = self
            .shares
            .borrow()
            .admit(principal, growth, self.levels_max);
        admitted.inspect_err(|it| self.monitor.report(it)).is_ok()
    }

    /// Whether the usage of `subscriber` may `grow`. Call [`FilterLevels::update`] when it has.
    pub(crate) fn may_grow(&self, subscriber: &Subscriber, grow: impl FnOnce(&mut Usage)) -> bool {
        let mut wanted = Usage::of(subscriber);
        grow(&mut wanted);
        self.admits(
            subscriber.identity.owner(),
            subscriber.charged_levels.get(),
            wanted,
        )
    }

    /// Charges what `subscriber` holds now. A closed session has released its levels for good.
    pub(crate) fn update(&self, subscriber: &Subscriber) {
        if !subscriber.session.borrow().is_closed() {
            self.set(subscriber, Usage::of(subscriber).charged_levels());
        }
    }

    pub(super) fn set(&self, subscriber: &Subscriber, levels: usize) {
        let before = subscriber.charged_levels.replace(levels);
        self.shares
            .borrow_mut()
            .replace(subscriber.identity.owner(), before, levels);
    }

    /// Waits before a request works on this many `levels` without yielding, so that the other tasks of
    /// the core run between any two large requests.
    pub(crate) async fn turn(&self, principal: &Principal, levels: usize) -> Option<Permit> {
        if levels <= LARGE_REQUEST_LEVELS {
            return None;
        }
        let permit = self.large_requests.acquire_for(principal).await;
        yield_now().await;
        Some(permit)
    }
}
