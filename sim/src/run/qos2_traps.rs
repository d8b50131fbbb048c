//! Lets a fault wait until a client reaches a step of the QoS 2 exchange.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::exec;
use crate::plan::Qos2Step;

/// How often a fault and the clients check a trap.
pub(crate) const TRAP_INTERVAL: Duration = Duration::from_millis(1);

/// The step that a fault waits for on each broker.
#[derive(Default)]
pub(crate) struct Qos2Traps(RefCell<BTreeMap<u8, Qos2Step>>);

impl Qos2Traps {
    /// Waits at most `limit` for a client of broker `node` to reach `step`. Returns whether one did.
    pub async fn wait_for(&self, node: u8, step: Qos2Step, limit: Duration) -> bool {
        self.0.borrow_mut().insert(node, step);
        let until = exec::now() + limit;
        while self.is_set(node, step) && exec::now() < until {
            exec::sleep(TRAP_INTERVAL).await;
        }
        self.0.borrow_mut().remove(&node).is_none()
    }

    /// Whether a fault waits for `step` on broker `node`.
    pub(crate) fn is_set(&self, node: u8, step: Qos2Step) -> bool {
        self.0.borrow().get(&node) == Some(&step)
    }

    /// Lets the fault that waits on broker `node` proceed.
    pub(crate) fn trigger(&self, node: u8) {
        self.0.borrow_mut().remove(&node);
    }
}
