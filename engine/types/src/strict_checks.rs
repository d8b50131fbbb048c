//! The switch for the assertions that run in the simulator and in tests, but not in production.
//!
//! Two kinds of assertion need it: those that cost more than the change that they check, and those
//! on the result of applying a committed record, which would stop every broker at every restart.
//! Such an assertion must have no side effects, so that it does not change the trace of a seed.

use std::sync::atomic::{AtomicBool, Ordering};

static ENABLED: AtomicBool = AtomicBool::new(cfg!(debug_assertions));

/// Enables the strict checks in this process. The simulator calls it, because its release build
/// shares the compiled engine with the broker.
pub fn enable() {
    ENABLED.store(true, Ordering::Relaxed);
}

/// Whether the strict checks run: in the simulator, and in builds with debug assertions.
#[inline]
#[must_use]
pub fn are_enabled() -> bool {
    ENABLED.load(Ordering::Relaxed)
}
