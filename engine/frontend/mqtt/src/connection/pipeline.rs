//! Charges what a client has sent ahead: packets that were read but not handled, and the responses
//! that wait for a commit or for the client.
//!
//! While its user has no memory for that, a connection reads and queues only what needs no charge.
//! The rest stays in the socket, so the client is slower and is never disconnected.

use highwater_runtime::Charge;
use highwater_types::Growth;

use super::Connection;

/// Every connection may hold this much, which is part of its own charge.
const BYTES_MIN: usize = 128;

/// The charge of one connection.
#[derive(Default)]
pub(super) struct PipelineCharge(Option<Box<Charge>>);

/// The most bytes that `connection` may read at once, and hold in its queue of responses. `None`
/// if memory sets no limit.
#[inline]
pub(super) fn bytes_max(connection: &Connection) -> Option<u32> {
    let (table, owner) = (
        &connection.hub.ctx.pipelines,
        connection.subscriber.identity.owner(),
    );
    if table.is_below_limit() || table.admit(owner, 1, Growth::New).is_ok() {
        None
    } else {
        Some((table.account().uncounted_bytes() / 2).max(BYTES_MIN) as u32)
    }
}

impl PipelineCharge {
    /// Records that `connection` holds `bytes` until it is polled again.
    #[inline]
    pub(super) fn update(&mut self, connection: &Connection, bytes: usize) {
        let table = &connection.hub.ctx.pipelines;
        if bytes <= BYTES_MIN || bytes <= table.account().uncounted_bytes() {
            self.0 = None;
            return;
        }
        let empty = || Box::new(table.charge(connection.subscriber.identity.owner(), 0));
        self.0.get_or_insert_with(empty).resize(bytes);
    }
}
