//! Keepalive state of a peer connection. Pure and tick-based, so reads need no timer.

use std::mem::take;
use std::time::Duration;

/// How often a connection is checked. A side that sent nothing since the last tick sends a ping.
pub(super) const TICK: Duration = Duration::from_secs(2);

/// Ticks without progress in one direction before a connection counts as dead: 8 to 10 s if the
/// peer stops sending, 6 to 8 s if it stops reading.
const DEAD_TICKS: u32 = 4;

/// Ticks without a call or notice after which a connection counts as idle: one minute.
const UNUSED_TICKS: u32 = 30;

/// A connection's activity since the last tick, and its counts of inactive ticks.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    /// Bytes were received.
    pub heard: bool,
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
pub(super) enum Beat {
    /// Both directions work.
    Fine,
    /// Nothing was sent: send a ping to show that this side is alive.
    Ping,
    /// Like [`Beat::Ping`], and the connection has been idle for [`UNUSED_TICKS`].
    Unused,
    /// The peer has stopped sending, even pings.
    Silent,
    /// The peer has stopped reading.
    Stuck,
}

impl Pulse {
    /// Advances the state by one [`TICK`].
    pub(super) fn tick(&mut self) -> Beat {
        let wrote = take(&mut self.wrote);
        let count = |ticks: u32, goes_on: bool| if goes_on { ticks + 1 } else { 0 };
        self.quiet_ticks = count(self.quiet_ticks, !take(&mut self.heard));
        self.stuck_ticks = count(self.stuck_ticks, self.is_writing && !wrote);
        self.unused_ticks = count(self.unused_ticks, !take(&mut self.used));
        if self.quiet_ticks >= DEAD_TICKS {
            Beat::Silent
        } else if self.stuck_ticks >= DEAD_TICKS {
            Beat::Stuck
        } else if wrote || self.is_writing {
            Beat::Fine
        } else if self.unused_ticks >= UNUSED_TICKS {
            Beat::Unused
        } else {
            Beat::Ping
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ticks until the outcome is neither [`Beat::Fine`] nor [`Beat::Ping`].
    fn ends(mut step: impl FnMut(&mut Pulse)) -> (usize, Beat) {
        let mut pulse = Pulse::default();
        for tick in 1..100 {
            step(&mut pulse);
            match pulse.tick() {
                Beat::Fine | Beat::Ping => {}
                beat => return (tick, beat),
            }
        }
        (100, Beat::Fine)
    }

    #[test]
    fn a_peer_that_sends_nothing_is_dead_after_four_ticks() {
        assert_eq!(ends(|pulse| pulse.wrote = true), (4, Beat::Silent));
    }

    #[test]
    fn a_peer_that_reads_nothing_is_dead_after_four_ticks() {
        let got = ends(|pulse| (pulse.heard, pulse.is_writing) = (true, true));
        assert_eq!(got, (4, Beat::Stuck));
        let slow = |pulse: &mut Pulse| {
            (pulse.heard, pulse.is_writing, pulse.wrote) = (true, true, true);
            pulse.used = true;
        };
        assert_eq!(ends(slow), (100, Beat::Fine));
    }

    #[test]
    fn an_unused_connection_pings_until_it_has_been_idle_for_a_minute() {
        // Every other tick sees the ping that the previous tick sent.
        let mut pinged = false;
        let (ticks, beat) = ends(|pulse| {
            pinged = !pinged;
            (pulse.heard, pulse.wrote) = (true, !pinged);
        });
        assert_eq!((ticks, beat), (31, Beat::Unused));
    }
}
