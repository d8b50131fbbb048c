//! Saves the positions of stored sessions that get no messages, so that they do not resume far back
//! after a crash.

use highwater_types::Knob;

use super::DeliveryHub;

/// One session is saved for this many offsets that the tailer passes. That adds about a thousandth
/// to the writes of the log, however many sessions there are, and nothing while the log is idle.
const OFFSETS_PER_SAVE: Knob<u64> = Knob::new("mqtt.idle.save.offsets", 1_024);

/// Visits the subscribers of a core in turn.
#[derive(Default)]
pub(super) struct IdlePositions {
    /// The sum of the tailer's positions up to which sessions were saved.
    counted: u64,
    next_id: u64,
}

impl IdlePositions {
    pub(super) fn advance(&mut self, hub: &DeliveryHub) {
        let sum = hub
            .tailer
            .positions()
            .iter()
            .fold(0, |sum: u64, (_, it)| sum.saturating_add(it.0));
        let count = sum.saturating_sub(self.counted) / OFFSETS_PER_SAVE.get();
        // A tailer that has just started has passed nothing.
        if count == 0 && sum >= self.counted || std::mem::replace(&mut self.counted, sum) == 0 {
            return;
        }
        let subscribers = hub.subscribers.borrow();
        let in_turn = subscribers
            .range(self.next_id..)
            .chain(subscribers.range(..self.next_id));
        for (id, subscriber) in in_turn.take(count as usize) {
            self.next_id = id + 1;
            let mut session = subscriber.session.borrow_mut();
            if session.stored.is_some() && session.subscriptions().reads_log() {
                session.save_later();
                subscriber.wake();
            }
        }
    }
}
