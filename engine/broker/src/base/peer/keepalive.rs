//! Keepalive state of a peer connection. Pure and tick-based, so reads need no timer.

use std::mem::take;
use std::time::Duration;

use highwater_types::Knob;

/// How often a connection is checked. A side that sent nothing since the last tick sends a ping.
pub(super) const TICK: Duration = Duration::from_secs(2);

/// Ticks without progress in one direction before a connection counts as dead: 8 to 10 s if the
/// peer stops sending, 6 to 8 s if it stops reading.
const DEAD_TICKS: u32 = 4;

/// The longest time for which a connection that receives nothing stays open.
pub(super) const SILENCE_MAX: Duration = TICK.saturating_mul(DEAD_TICKS + 1);

/// Ticks without a call or notice after which a connection counts as idle: one minute.
const UNUSED_TICKS: Knob<u32> = Knob::new("peer.unused.ticks", 30);

/// A connection's activity since the last tick, and its counts of inactive ticks.
#[derive(Debug, Default)]
pub(super) struct Keepalive {
    /// Bytes were received.
    pub received: bool,
    /// Bytes were sent.
    pub wrote: bool,
    /// A write waits for the other side to read.
    pub is_writing: bool,
    /// This side sent a message or is waiting for a response.
    pub used: bool,
    quiet_ticks: u32,
    stuck_ticks: u32,
    unused_ticks: u32,
}

/// The outcome of a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TickOutcome {
    /// Both directions work.
    Healthy,
    /// Nothing was sent: send a ping to show that this side is alive.
    Ping,
    /// Like [`TickOutcome::Ping`], and the connection has been idle for [`UNUSED_TICKS`].
    Idle,
    /// The peer has stopped sending, even pings.
    ReadTimeout,
    /// The peer has stopped reading.
    WriteTimeout,
}

impl Keepalive {
    /// Advances the state by one [`TICK`].
    pub(super) fn tick(&mut self) -> TickOutcome {
        let wrote = take(&mut self.wrote);
        let count = |ticks: u32, continues: bool| if continues { ticks + 1 } else { 0 };
        self.quiet_ticks = count(self.quiet_ticks, !take(&mut self.received));
        self.stuck_ticks = count(self.stuck_ticks, self.is_writing && !wrote);
        self.unused_ticks = count(self.unused_ticks, !take(&mut self.used));
        if self.quiet_ticks >= DEAD_TICKS {
            TickOutcome::ReadTimeout
        } else if self.stuck_ticks >= DEAD_TICKS {
            TickOutcome::WriteTimeout
        } else if wrote || self.is_writing {
            TickOutcome::Healthy
        } else if self.unused_ticks >= UNUSED_TICKS.get() {
            TickOutcome::Idle
        } else {
            TickOutcome::Ping
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ticks until the outcome is neither [`TickOutcome::Healthy`] nor [`TickOutcome::Ping`].
    fn ends(mut step: impl FnMut(&mut Keepalive)) -> (usize, TickOutcome) {
        let mut pulse = Keepalive::default();
        for tick in 1..100 {
            step(&mut pulse);
            match pulse.tick() {
                TickOutcome::Healthy | TickOutcome::Ping => {}
                heartbeat => return (tick, heartbeat),
            }
        }
        (100, TickOutcome::Healthy)
    }

    #[test]
    fn a_peer_that_sends_nothing_is_dead_after_four_ticks() {
        assert_eq!(
            ends(|pulse| pulse.wrote = true),
            (4, TickOutcome::ReadTimeout)
        );
    }

    #[test]
    fn a_peer_that_reads_nothing_is_dead_after_four_ticks() {
        let got = ends(|pulse| (pulse.received, pulse.is_writing) = (true, true));
        assert_eq!(got, (4, TickOutcome::WriteTimeout));
        let slow = |pulse: &mut Keepalive| {
            (pulse.received, pulse.is_writing, pulse.wrote) = (true, true, true);
            pulse.used = true;
        };
        assert_eq!(ends(slow), (100, TickOutcome::Healthy));
    }

    #[test]
    fn an_unused_connection_pings_until_it_has_been_idle_for_a_minute() {
        // Every other tick sees the ping that the previous tick sent.
        let mut pinged = false;
        let (ticks, heartbeat) = ends(|pulse| {
            pinged = !pinged;
            (pulse.received, pulse.wrote) = (true, !pinged);
        });
        assert_eq!((ticks, heartbeat), (31, TickOutcome::Idle));
    }
}
