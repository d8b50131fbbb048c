//! [`Shares`] for a resource that tasks on several cores hold.

use std::sync::Arc;

use highwater_types::{Principal, Resource, ShareExceeded, Shares};

use crate::Lock;

/// A handle to the accounting of one resource. Every method takes a lock.
#[derive(Clone, Debug)]
pub struct SharedPool(Arc<Lock<Shares>>);

/// An amount that is charged to a principal until this is dropped.
#[derive(Debug)]
pub struct Charge {
    pool: SharedPool,
    principal: Principal,
    amount: usize,
}

impl SharedPool {
    /// Nothing is held.
    #[must_use]
    pub fn new(resource: Resource) -> Self {
        Self(Arc::new(Lock::new(Shares::new(resource))))
    }

    /// Charges `amount`, whatever the limit: for what is already allocated.
    #[must_use]
    pub fn charge(&self, principal: &Principal, amount: usize) -> Charge {
        let mut charge = Charge {
            pool: self.clone(),
            principal: principal.clone(),
            amount: 0,
        };
        charge.resize(amount);
        charge
    }

    /// Charges `amount` if [`Shares::admit`] allows it.
    ///
    /// # Errors
    /// [`ShareExceeded`]; nothing is charged.
    pub fn try_charge(
        &self,
        principal: &Principal,
        amount: usize,
        limit: usize,
    ) -> Result<Charge, ShareExceeded> {
        let mut charge = self.charge(principal, 0);
        charge.try_resize(amount, limit)?;
        Ok(charge)
    }

    /// Reads the accounting. `read` must not drop or resize a [`Charge`] of this pool.
    pub fn with<T>(&self, read: impl FnOnce(&Shares) -> T) -> T {
        read(&self.0.lock())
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
            self.pool
                .0
                .lock()
                .replace(&self.principal, self.amount, amount);
            self.amount = amount;
        }
    }

    /// Changes the charge to `amount`, if that is less or [`Shares::admit`] allows the growth.
    ///
    /// # Errors
    /// [`ShareExceeded`]; the charge is unchanged.
    pub fn try_resize(&mut self, amount: usize, limit: usize) -> Result<(), ShareExceeded> {
        let mut shares = self.pool.0.lock();
        shares.admit(&self.principal, amount.saturating_sub(self.amount), limit)?;
        shares.replace(&self.principal, self.amount, amount);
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
    use super::*;

    #[test]
    fn a_rejected_growth_changes_nothing_and_a_drop_releases_all() {
        let pool = SharedPool::new(Resource {
            name: "bytes",
            limit: "fixed",
        });
        let mut charge = pool.try_charge(&Principal::anonymous(), 60, 100).unwrap();
        assert!(charge.try_resize(101, 100).is_err());
        assert_eq!(pool.with(Shares::used), 60);
        drop(charge);
        assert_eq!(pool.with(Shares::used), 0);
    }
}
