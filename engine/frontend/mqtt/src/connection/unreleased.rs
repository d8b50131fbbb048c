//! Charges the QoS 2 publishes that a client has not released yet.
//!
//! The broker cannot delay such a client, because its PUBREL packets may be behind further publishes.
//! So they count as state, and the broker announces a Receive Maximum for which it has memory.

use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::Charge;
use highwater_types::{Growth, MemoryKind};

use super::Connection;
use crate::context::MqttContext;
use crate::session::Rejection;

/// The memory of a packet id in the ledger, of its response, and of its copies in snapshots.
const PUBLISH_BYTES: usize = 320;
/// Publishes are charged in steps of this many, so that a client with few takes no lock.
const STEP: usize = 8;
/// mosquitto's default, with which clients work.
const RECEIVE_MAXIMUM_MIN: usize = 20;

/// The charge of one connection.
pub(super) struct UnreleasedCharge(Option<Box<Charge>>);

/// The Receive Maximum for a new client: the setting, unless the connections are so many that they
/// could not all use it. Only the setting is enforced, because some clients ignore the maximum.
pub(super) fn receive_maximum(ctx: &MqttContext) -> u16 {
    let memory = ctx.broker.limit_monitor().memory();
    let connection_count = memory.used(MemoryKind::Connections) / (4 << 10) + 1;
    let count = memory.budget().limit / 16 / PUBLISH_BYTES / connection_count;
    let count = u16::try_from(count.max(RECEIVE_MAXIMUM_MIN)).unwrap_or(u16::MAX);
    count.min(ctx.settings.receive_maximum)
}

impl UnreleasedCharge {
    /// Charges the publishes of a resumed session, which always fit.
    pub(super) fn new(connection: &Connection) -> Self {
        let bytes = bytes_of(connection.session().unreleased_count());
        Self((bytes > 0).then(|| charge(connection, bytes)))
    }

    /// Charges `count` unreleased publishes of `connection`.
    ///
    /// # Errors
    /// Close the connection. Its session keeps the publishes.
    #[inline]
    pub(super) fn update(
        &mut self,
        connection: &Connection,
        count: usize,
    ) -> Result<(), Rejection> {
        let bytes = bytes_of(count);
        if bytes == self.0.as_deref().map_or(0, Charge::amount) {
            return Ok(());
        }
        self.resize(connection, bytes)
    }

    fn resize(&mut self, connection: &Connection, bytes: usize) -> Result<(), Rejection> {
        let charge = self.0.get_or_insert_with(|| charge(connection, 0));
        charge.try_resize(bytes, Growth::Existing).map_err(|_| {
            let why = "its unreleased QoS 2 publishes exceed its user's share of memory.limit";
            Rejection::new(ReasonCode::QUOTA_EXCEEDED, why)
        })
    }
}

fn bytes_of(count: usize) -> usize {
    (count - count % STEP) * PUBLISH_BYTES
}

fn charge(connection: &Connection, bytes: usize) -> Box<Charge> {
    let owner = connection.subscriber.identity.owner();
    Box::new(connection.hub.ctx.unreleased.charge(owner, bytes))
}
