//! Charges the filters of connected sessions to `mqtt.max.filter.levels`.

use highwater_runtime::task::{Permit, Semaphore, yield_now};
use highwater_runtime::{Charge, Table};
use highwater_types::Principal;

use super::Subscriber;
use crate::context::MqttContext;

/// These count as part of a connection, so that the limit does not cap a fleet of ordinary devices.
const FREE_LEVELS: usize = 64;
/// The task and the state of a shared subscription take about as much memory as this many levels.
const MEMBERSHIP_LEVELS: usize = 16;
/// Requests that work on more levels take turns.
const LARGE_REQUEST_LEVELS: usize = 1_024;
/// A task yields after it has added or removed this many levels.
pub(crate) const TURN_LEVELS: usize = 1 << 15;

/// What a session holds. Levels are sums of [`crate::filter::filter_cost`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) levels: usize,
    /// Those of the pending scans for retained messages. Subscribing again starts another scan, so
    /// two scans for each subscription cost nothing extra.
    pub(crate) scan_levels: usize,
    pub(crate) member_count: usize,
}

/// One core's handle to the table of the broker.
pub(crate) struct FilterLevels {
    table: Table,
    levels_max: usize,
    large_requests: Semaphore,
}

impl Usage {
    fn of(subscriber: &Subscriber) -> Self {
        let session = subscriber.session.borrow();
        Self {
            levels: session.subscriptions().cost() + session.aliases.cost(),
            scan_levels: subscriber.queue.borrow().scan_cost(),
            member_count: session.subscriptions().member_count(),
        }
    }

    fn charged_levels(self) -> usize {
        let levels = self.levels.max(self.scan_levels.div_ceil(2));
        (levels + MEMBERSHIP_LEVELS * self.member_count).saturating_sub(FREE_LEVELS)
    }
}

impl FilterLevels {
    pub(super) fn new(ctx: &MqttContext) -> Self {
        Self {
            table: ctx.filter_levels.clone(),
            levels_max: ctx.settings.filter_levels_max,
            large_requests: Semaphore::new(1),
        }
    }

    /// Whether `principal` may resume a session with this `usage`.
    pub(crate) fn admits(&self, principal: &Principal, usage: Usage) -> bool {
        let levels = usage.charged_levels();
        levels == 0
            || self
                .table
                .try_charge(principal, levels, self.levels_max)
                .is_ok()
    }

    /// Charges the usage of `subscriber` after `grow`, if that fits. Call [`FilterLevels::update`]
    /// when the change is made or abandoned.
    pub(crate) fn try_grow(&self, subscriber: &Subscriber, grow: impl FnOnce(&mut Usage)) -> bool {
        let mut wanted = Usage::of(subscriber);
        grow(&mut wanted);
        self.resize(subscriber, wanted, self.levels_max)
    }

    /// Charges what `subscriber` holds now.
    pub(crate) fn update(&self, subscriber: &Subscriber) {
        self.resize(subscriber, Usage::of(subscriber), usize::MAX);
    }

    fn resize(&self, subscriber: &Subscriber, usage: Usage, limit: usize) -> bool {
        let charge = &mut *subscriber.charged_levels.borrow_mut();
        let levels = usage.charged_levels();
        let empty = || Box::new(self.table.charge(subscriber.identity.owner(), 0));
        levels == charge.as_deref().map_or(0, Charge::amount)
            || charge
                .get_or_insert_with(empty)
                .try_resize(levels, limit)
                .is_ok()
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
