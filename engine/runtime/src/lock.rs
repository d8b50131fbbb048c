//! A mutex whose `lock` cannot fail.

use std::sync::{Mutex, MutexGuard};

/// Guards state that several cores share. Hold it briefly, and never across an await.
///
/// A panic ends the broker, or the run of a simulation, so no caller can handle a poisoned lock.
#[derive(Debug, Default)]
pub struct Lock<T: ?Sized>(Mutex<T>);

impl<T> Lock<T> {
    /// Creates an unlocked lock.
    pub const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }
}

impl<T: ?Sized> Lock<T> {
    /// Blocks until the lock is free. The same thread must not hold it already.
    #[inline]
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("no thread has panicked")
    }

    /// Returns the value without locking, which the exclusive borrow makes unnecessary.
    #[inline]
    #[track_caller]
    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().expect("no thread has panicked")
    }
}
