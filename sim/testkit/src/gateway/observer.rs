//! Tells the fault planner what a connection is used for, and records its traffic if that is on.

mod kafka;
mod mqtt;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;

use crate::traffic::{Ack, Origin, Risk, Traffic};
use crate::world::{Trigger, World};
pub(super) use kafka::KafkaObserver;
pub(super) use mqtt::MqttObserver;

/// Decodes the frames of one connection. It ignores those that are malformed.
pub(super) trait Observer {
    /// Takes a frame from the client, before any fault applies to it.
    fn request(&mut self, connection: &Connection<'_>, frame: &Bytes) -> Option<Trigger>;

    /// Takes a frame that was written to the client.
    fn response(&mut self, connection: &Connection<'_>, frame: &Bytes) -> Option<()>;
}

/// The state of a connection that does not depend on its protocol.
pub(super) struct Connection<'a> {
    /// Whether the client has closed the socket or sent DISCONNECT.
    pub has_left: Cell<bool>,
    /// Whether the client has sent records.
    has_written: Cell<bool>,
    world: &'a World,
    id: u64,
    incarnation: u32,
    client: RefCell<Rc<str>>,
}

impl<'a> Connection<'a> {
    pub fn new(world: &'a World) -> Self {
        Self {
            incarnation: world.chaos.incarnation(),
            has_left: Cell::new(false),
            has_written: Cell::new(false),
            world,
            id: world
                .connection_count
                .replace(world.connection_count.get() + 1),
            client: RefCell::default(),
        }
    }

    /// Completes when a fault ends the connection.
    pub async fn disconnected(&self) {
        loop {
            self.world.chaos.disconnect.notified().await;
            if self.world.chaos.usage().subscribers.contains(&self.id) {
                return;
            }
        }
    }

    /// Whether a fault holds the responses of this connection.
    pub fn is_stalled(&self) -> bool {
        self.has_written.get() && self.world.chaos.holds_acknowledgements()
    }

    /// Whether the kit has killed the client.
    pub fn is_stale(&self) -> bool {
        self.incarnation != self.world.chaos.incarnation()
    }

    pub fn close(&self) {
        self.world.chaos.usage().subscribers.remove(&self.id);
        self.record(|it| {
            if let Some(session) = it.sessions.get_mut(&self.id) {
                session.end = Some(self.world.runtime.mono());
                session.is_interrupted = !self.has_left.get() || self.is_stale();
            }
        });
    }

    fn set_client(&self, id: &str) {
        if **self.client.borrow() != *id {
            self.client.replace(id.into());
        }
    }

    fn origin(&self) -> Origin {
        Origin {
            client: Rc::clone(&self.client.borrow()),
            connection: self.id,
            incarnation: self.incarnation,
            at: self.world.runtime.mono(),
        }
    }

    /// Calls `change` only if the traffic is recorded.
    fn record<T>(&self, change: impl FnOnce(&mut Traffic) -> T) -> Option<T> {
        self.world.traffic.borrow_mut().as_mut().map(change)
    }

    fn add_risk(&self, risk: Risk) {
        self.world.chaos.usage().risks.insert(risk);
        self.record(|traffic| {
            let origin = self.origin();
            traffic
                .risks
                .entry((risk, Rc::clone(&origin.client)))
                .or_insert(origin);
        });
    }

    fn add_progress(&self) {
        self.world
            .chaos
            .usage()
            .add_progress(self.world.clock.elapsed());
    }

    /// `write` is an index into [`Traffic::writes`].
    fn acknowledge(&self, write: Option<usize>, base_offset: Option<i64>) {
        self.add_progress();
        if let Some(index) = write {
            let at = self.world.runtime.mono();
            self.record(|traffic| {
                let write = &mut traffic.writes[index];
                write.ack = Some(Ack { at, base_offset });
                if let Some(record) = write.records.first() {
                    self.world.chaos.usage().abandoned.on_ack(record.content);
                }
            });
        }
    }
}
