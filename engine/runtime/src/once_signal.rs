//! A value that is set once, and for which tasks on any core can wait.

use crate::Lock;
use crate::task::oneshot;

/// Holds the first value that was set.
#[derive(Debug)]
pub struct OnceSignal<T>(Lock<State<T>>);

#[derive(Debug)]
struct State<T> {
    value: Option<T>,
    waiters: Vec<oneshot::Sender<()>>,
}

impl<T> Default for OnceSignal<T> {
    fn default() -> Self {
        Self(Lock::new(State {
            value: None,
            waiters: Vec::new(),
        }))
    }
}

impl<T: Copy> OnceSignal<T> {
    /// Sets the value unless there is one, and wakes the waiting tasks.
    pub fn set(&self, value: T) {
        let mut state = self.0.lock();
        state.value.get_or_insert(value);
        state.waiters.clear();
    }

    /// The value, if it is set.
    pub fn get(&self) -> Option<T> {
        self.0.lock().value
    }

    /// Waits until the value is set.
    pub async fn wait(&self) -> T {
        loop {
            let (sender, dropped) = oneshot::channel();
            {
                let mut state = self.0.lock();
                if let Some(value) = state.value {
                    return value;
                }
                state.waiters.retain(|it| !it.is_canceled());
                state.waiters.push(sender);
            }
            let _ = dropped.await;
        }
    }
}
