//! Decides whether a connection is alive, counted in ticks: pure, and without a timer for every
//! read.

use std::mem::take;
use std::time::Duration;

/// How often a connection is checked. A side that sent nothing since the last tick sends a ping.
pub(super) const TICK: Duration = Duration::from_secs(2);

/// Ticks without a byte, in or out, before a connection counts as dead: 8 to 10 s for one that
/// falls silent, 6 to 8 s for one that takes nothing.
const DEAD_TICKS: u32 = 4;

/// Ticks without a call or notice after which a connection counts as unused: a minute.
const UNUSED_TICKS: u32 = 30;

/// What happened on a connection since the last tick, and for how many ticks nothing did.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    /// Bytes have arrived.
    pub heard: bool,
    /// Bytes have been sent.
    pub wrote: bool,
    /// A write waits for the other side to read.
    pub is_writing: bool,
    /// This side sent a message or waits for an answer.
    pub used: bool,
    quiet_ticks: u32,
    stuck_ticks: u32,
    unused_ticks: u32,
}

/// What a tick finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beat {
    /// Both directions work.
    Fine,
    /// Nothing was sent: the other side must learn that this one is alive.
    Ping,
    /// As [`Beat::Ping`], and nobody has used the connection for long.
    Unused,
    /// The other side sends nothing any more, not even pings.
    Silent,
    /// The other side reads nothing any more.
    Stuck,
}

impl Pulse {
    /// A [`TICK`] has passed.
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

    /// Ticks until the pulse is something else than fine or a ping.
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
    fn a_side_that_says_nothing_is_dead_after_four_ticks() {
        assert_eq!(ends(|pulse| pulse.wrote = true), (4, Beat::Silent));
    }

    #[test]
    fn a_side_that_reads_nothing_is_dead_after_four_ticks() {
        let got = ends(|pulse| (pulse.heard, pulse.is_writing) = (true, true));
        assert_eq!(got, (4, Beat::Stuck));
        let slow = |pulse: &mut Pulse| {
            (pulse.heard, pulse.is_writing, pulse.wrote) = (true, true, true);
            pulse.used = true;
        };
        assert_eq!(ends(slow), (100, Beat::Fine));
    }

    #[test]
    fn an_idle_connection_pings_until_nobody_has_used_it_for_a_minute() {
        // Every other tick finds the ping that the one before sent.
        let mut pinged = false;
        let (ticks, beat) = ends(|pulse| {
            pinged = !pinged;
            (pulse.heard, pulse.wrote) = (true, !pinged);
        });
        assert_eq!((ticks, beat), (31, Beat::Unused));
    }
}
