//! Applies `mqtt.max.retained.bytes` to records that name no publisher, which Kafka clients write.
//!
//! They are charged to the anonymous user. The MQTT front end periodically asks whether that user
//! has room, so that a Produce request never waits for the decision.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The last decision, shared by both front ends.
#[derive(Debug, Default)]
pub struct OwnerlessRetained {
    is_requested: AtomicBool,
    is_full: AtomicBool,
}

impl OwnerlessRetained {
    /// Whether a record may set a retained message.
    pub fn admit(&self) -> bool {
        self.is_requested.store(true, Relaxed);
        !self.is_full.load(Relaxed)
    }

    /// Whether the decision may be out of date.
    pub fn needs_update(&self) -> bool {
        self.is_requested.load(Relaxed) || self.is_full.load(Relaxed)
    }

    /// Stores a new decision.
    pub fn update(&self, has_room: bool) {
        self.is_requested.store(false, Relaxed);
        self.is_full.store(!has_room, Relaxed);
    }
}
