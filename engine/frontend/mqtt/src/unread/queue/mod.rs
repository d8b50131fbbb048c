//! Keeps unread messages beyond the default retention limits, as copies in `__mqtt_queued` (ADR 48).
//!
//! ```text
//!  a partition's leader --CopyUnread--> the leader of __mqtt_queued --ListReaders--> the coordinators
//!     deletes afterwards                  |  reads the offsets, and appends what a reader waits for
//!  a returning session ----ReadQueued---->'  deletes what none waits for, and ends the largest session
//! ```
//! A message is copied once, however many readers wait for it, and keeps its offset. So positions,
//! references and shared assignments stay valid.

mod copier;
mod format;
#[cfg(debug_assertions)]
pub(crate) mod fuzz;
mod holdings;
mod index;
mod leader;
mod limits;
mod readers;
pub(crate) mod requests;
mod review;
mod rights;
mod selection;

use std::sync::Arc;

use highwater_protocol_peer::PeerRejection;
use highwater_runtime::Lock;

use self::leader::QueueLeader;
use crate::context::MqttContext;

/// A broker's part in keeping unread messages.
#[derive(Default)]
pub(crate) struct QueueStore {
    /// Present while this broker leads `__mqtt_queued`.
    leader: Lock<Option<Arc<QueueLeader>>>,
}

impl QueueStore {
    /// Returns the new leader if this broker has become that. The caller runs it.
    pub(crate) fn apply_leadership(&self, ctx: &Arc<MqttContext>) -> Option<Arc<QueueLeader>> {
        let mut leader = self.leader.lock();
        if leader.as_ref().is_some_and(|it| it.is_current()) {
            return None;
        }
        if let Some(previous) = leader.take() {
            previous.wake();
        }
        *leader = QueueLeader::new(ctx);
        leader.clone()
    }

    pub(crate) fn leader(&self) -> Result<Arc<QueueLeader>, PeerRejection> {
        self.leader.lock().clone().ok_or_else(unavailable)
    }
}

fn unavailable() -> PeerRejection {
    PeerRejection::unavailable("the queued messages are not available on this broker")
}
