//! Memory that is charged to principals: the one place where users' shares of it are decided.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use highwater_types::{FairUsage, Growth, LimitExceeded, MemoryClass, MemoryKind, Principal};

use super::{Gauge, MemoryAccount};
use crate::{LimitMonitor, Lock};

/// A handle to the bytes that each principal holds of one kind. They count until the last handle and
/// charge are dropped.
///
/// State is admitted by what a principal holds of all kinds of state. A buffer is admitted by what
/// it holds of this table.
#[derive(Clone, Debug)]
pub struct Table(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    usage: Lock<FairUsage>,
    /// The total of `usage`.
    gauge: Gauge,
    monitor: Option<LimitMonitor>,
}

/// Bytes that are charged to a principal until this is dropped.
#[derive(Debug)]
pub struct Charge {
    table: Table,
    principal: Principal,
    amount: usize,
}

impl Table {
    /// An empty table in the account of `monitor`, to which its charges report rejections.
    #[must_use]
    pub fn new(kind: MemoryKind, monitor: &LimitMonitor) -> Self {
        Self::with(kind, monitor.memory(), Some(monitor.clone()))
    }

    /// An empty table whose caller reports rejections.
    #[must_use]
    pub fn unmonitored(kind: MemoryKind, account: &MemoryAccount) -> Self {
        Self::with(kind, account, None)
    }

    fn with(kind: MemoryKind, account: &MemoryAccount, monitor: Option<LimitMonitor>) -> Self {
        Self(Arc::new(Inner {
            usage: Lock::new(FairUsage::new(kind.resource())),
            gauge: Gauge::new(account, kind),
            monitor,
        }))
    }

    /// The account to which it adds.
    #[inline]
    #[must_use]
    pub fn account(&self) -> &MemoryAccount {
        self.0.gauge.account()
    }

    /// What all principals hold. It takes no lock.
    #[inline]
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.gauge.get()
    }

    /// Whether this table of buffers is below its limit, so that anyone is admitted. It takes no lock.
    #[inline]
    #[must_use]
    pub fn is_below_limit(&self) -> bool {
        let (account, kind) = (self.account(), self.0.gauge.kind());
        let used = account.used(kind);
        used == 0 || used < account.buffer_limit(kind)
    }

    /// Reads what each principal holds. `read` must not change this table.
    pub fn with_usage<T>(&self, read: impl FnOnce(&FairUsage) -> T) -> T {
        read(&self.0.usage.lock())
    }

    /// Decides whether `principal` may hold `amount` more. Changes and reports nothing.
    ///
    /// # Errors
    /// [`LimitExceeded`]; never for an `amount` of 0. Reject new state, and delay the use of a buffer.
    pub fn admit(
        &self,
        principal: &Principal,
        amount: usize,
        growth: Growth,
    ) -> Result<(), LimitExceeded> {
        self.0
            .admit(&self.0.usage.lock(), principal, amount, growth)
    }

    /// Charges `amount` without a [`Charge`], whatever the limit.
    pub fn add(&self, principal: &Principal, amount: usize) {
        self.0
            .replace(&mut self.0.usage.lock(), principal, 0, amount);
    }

    /// Releases what [`Table::add`] has charged.
    pub fn sub(&self, principal: &Principal, amount: usize) {
        self.0
            .replace(&mut self.0.usage.lock(), principal, amount, 0);
    }

    /// Replaces all that [`Table::add`] has charged by the result of a count.
    pub fn replace_all(&self, counted: &FairUsage) {
        self.0.replace_all(counted);
    }

    /// Charges `amount`, whatever the limit: for what is already allocated or stored.
    #[must_use]
    pub fn charge(&self, principal: &Principal, amount: usize) -> Charge {
        let mut charge = Charge {
            table: self.clone(),
            principal: principal.clone(),
            amount: 0,
        };
        charge.resize(amount);
        charge
    }

    /// Charges `amount` for a new entry if [`Table::admit`] allows it.
    ///
    /// # Errors
    /// [`LimitExceeded`], which has been reported; nothing is charged.
    pub fn try_charge(
        &self,
        principal: &Principal,
        amount: usize,
    ) -> Result<Charge, LimitExceeded> {
        let mut charge = self.charge(principal, 0);
        charge.try_resize(amount, Growth::New)?;
        Ok(charge)
    }
}

impl Inner {
    fn admit(
        &self,
        usage: &FairUsage,
        principal: &Principal,
        amount: usize,
        growth: Growth,
    ) -> Result<(), LimitExceeded> {
        let (account, kind) = (self.gauge.account(), self.gauge.kind());
        if kind.class() != MemoryClass::State {
            // Other cores have tables of the same kind.
            let elsewhere = account.used(kind).saturating_sub(usage.used());
            let limit = account.buffer_limit(kind);
            return usage.admit(
                principal,
                amount,
                limit.saturating_sub(elsewhere).max(limit / 16),
            );
        }
        let (limits, holder) = (
            account.state_limits(kind, growth),
            (principal, usage.held(principal)),
        );
        let admitted = limits.admit(&account.0.state.lock(), holder, amount, growth);
        admitted.map_err(|exceeded| LimitExceeded {
            resource: kind.resource(),
            largest_state: Some(account.largest_state()),
            ..exceeded
        })
    }

    fn replace(&self, usage: &mut FairUsage, principal: &Principal, before: usize, after: usize) {
        if before == after {
            return;
        }
        usage.replace(principal, before, after);
        if self.gauge.kind().class() != MemoryClass::State {
            self.gauge.set(usage.used());
        } else {
            let account = &self.gauge.account().0;
            let mut state = account.state.lock();
            self.gauge.set(usage.used());
            state.replace(principal, before, after);
            account.loaded.fetch_min(state.used(), Relaxed);
            self.gauge.account().check(&state);
        }
    }

    fn replace_all(&self, counted: &FairUsage) {
        let usage = &mut *self.usage.lock();
        // Growth first, so that the total is never below both the old and the new one.
        for (principal, bytes) in counted.holders() {
            let held = usage.held(principal);
            self.replace(usage, principal, held, held.max(bytes));
        }
        for (principal, held) in usage.clone().holders() {
            self.replace(usage, principal, held, counted.held(principal));
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.replace_all(&FairUsage::new(self.gauge.kind().resource()));
    }
}

impl Charge {
    /// Who is charged.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// What is charged.
    #[must_use]
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Changes the charge to `amount`, whatever the limit.
    pub fn resize(&mut self, amount: usize) {
        if amount != self.amount {
            let table = &*self.table.0;
            table.replace(
                &mut table.usage.lock(),
                &self.principal,
                self.amount,
                amount,
            );
            self.amount = amount;
        }
    }

    /// Changes the charge to `amount`, if that is less or [`Table::admit`] allows the difference.
    ///
    /// # Errors
    /// [`LimitExceeded`], which has been reported; the charge is unchanged.
    pub fn try_resize(&mut self, amount: usize, growth: Growth) -> Result<(), LimitExceeded> {
        let table = &*self.table.0;
        let mut usage = table.usage.lock();
        let added = amount.saturating_sub(self.amount);
        if let Err(exceeded) = table.admit(&usage, &self.principal, added, growth) {
            drop(usage);
            if let Some(monitor) = &table.monitor {
                monitor.report(&exceeded);
            }
            return Err(exceeded);
        }
        table.replace(&mut usage, &self.principal, self.amount, amount);
        self.amount = amount;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::MemoryBudget;

    use super::*;

    fn tables<const N: usize>(kinds: [MemoryKind; N]) -> (MemoryAccount, [Table; N]) {
        let account = MemoryAccount::new(MemoryBudget::new(1_600));
        let tables = kinds.map(|kind| Table::unmonitored(kind, &account));
        (account, tables)
    }

    #[test]
    fn all_kinds_of_state_share_half_of_the_limit_until_they_are_dropped() {
        let (account, [offsets, sessions]) =
            tables([MemoryKind::GroupOffsets, MemoryKind::MqttSessions]);
        let user = Principal::anonymous();
        offsets.add(&user, 700);
        let mut charge = sessions.try_charge(&user, 100).unwrap();
        assert!(charge.try_resize(101, Growth::New).is_err());
        drop(offsets);
        assert!(charge.try_resize(800, Growth::New).is_ok());
        drop(charge);
        assert_eq!(account.class_used(MemoryClass::State), 0);
    }

    #[test]
    fn buffers_get_what_state_leaves_and_at_least_their_floor() {
        let (account, [state]) = tables([MemoryKind::Metadata]);
        let limit = |bytes| {
            let _charge = state.charge(&Principal::anonymous(), bytes);
            2 * account.buffer_limit(MemoryKind::Requests)
        };
        assert_eq!([0, 300, 2_000].map(limit), [800, 500, 200]);
    }

    #[test]
    fn only_replicated_state_stops_at_the_room_of_the_fullest_broker() {
        let (account, both) = tables([MemoryKind::Producers, MemoryKind::MqttSessions]);
        account.set_peer_room(Some(50));
        let fits = |table: Table| table.try_charge(&Principal::anonymous(), 60).is_ok();
        assert_eq!(both.map(fits), [false, true]);
    }

    #[test]
    fn the_state_of_a_failover_leaves_room_for_replicated_state_when_the_limit_falls() {
        let (account, [groups]) = tables([MemoryKind::GroupOffsets]);
        account.set_state_limit(account.budget().state_limit(2, true));
        groups.add(&Principal::anonymous(), 1_000);
        account.set_state_limit(account.budget().state_limit(2, false));
        assert_eq!(account.replicated_room(), 75);
    }

    #[test]
    fn local_state_does_not_use_up_the_room_of_another_broker() {
        let (account, [topics, sessions]) =
            tables([MemoryKind::Metadata, MemoryKind::MqttSessions]);
        account.set_peer_room(Some(50));
        sessions.add(&Principal::anonymous(), 300);
        let fits = |bytes| topics.try_charge(&Principal::anonymous(), bytes).is_ok();
        assert_eq!([50, 51].map(fits), [true, false]);
    }
}
