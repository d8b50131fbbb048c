//! The fixed pauses of the engine's retries and periodic checks.
//!
//! A task that waits for an event is woken by it ([`crate::task::Notify`]). A retry whose cost adds
//! up during a long failure uses a [`crate::Backoff`]. Every other pause is one of these, unless a
//! protocol or a setting determines it.

use std::time::Duration;

/// Before a request is sent again that fails while a leader, coordinator or controller changes.
pub const RETRY: Duration = Duration::from_millis(50);

/// Before an operation is repeated that a local replica or its disk could not perform.
pub const DISK_RETRY: Duration = Duration::from_millis(250);

/// Before an operation is repeated that needs an operator, a repair, free space or free quota.
pub const BLOCKED_RETRY: Duration = Duration::from_secs(1);

/// Between two rounds of a task that uses the object store, and before a request to it is repeated.
pub const OBJECT_STORE: Duration = Duration::from_millis(500);

/// How often a waiting request checks the conditions whose changes do not wake it.
pub const POLL: Duration = Duration::from_millis(100);

/// Between two rounds of a background task whose work affects clients.
pub const TICK: Duration = Duration::from_millis(250);

/// Between two rounds of any other background task, and the longest wait of a background read.
pub const SLOW_TICK: Duration = Duration::from_secs(1);
