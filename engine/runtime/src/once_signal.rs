//! A value that is set once, and for which tasks on any core can wait.

use std::sync::OnceLock;

use crate::task::Notify;

/// Holds the first value that was set.
#[derive(Debug)]
pub struct OnceSignal<T> {
    value: OnceLock<T>,
    changed: Notify,
}

impl<T> Default for OnceSignal<T> {
    fn default() -> Self {
        Self {
            value: OnceLock::new(),
            changed: Notify::default(),
        }
    }
}

impl<T: Copy> OnceSignal<T> {
    /// Sets the value unless there is one, and wakes the waiting tasks.
    pub fn set(&self, value: T) {
        self.value.get_or_init(|| value);
        self.changed.notify_all();
    }

    /// The value, if it is set.
    pub fn get(&self) -> Option<T> {
        self.value.get().copied()
    }

    /// Waits until the value is set.
    pub async fn wait(&self) -> T {
        self.changed.wait_until(|| self.get().is_some()).await;
        self.get().expect("the value is set")
    }
}
