//! Decides from fsync latencies whether this broker's disk is slow.
//!
//! ```text
//!  fast --- the slow time reaches the timeout ---> slow
//!       <-------- the slow time is back at 0 -----
//! ```

use std::time::Duration;

/// A slow disk needs at least this many times as long as a peer's.
const PEER_FACTOR: u32 = 5;

/// A slow disk must be fast for this many timeouts, so that its state does not flap.
const RECOVERY_FACTOR: u32 = 4;

/// Whether the latency `own` is far above that of most `peers`.
pub(super) fn is_outlier(own: Duration, peers: &[Duration]) -> bool {
    let faster = peers.iter().filter(|peer| **peer <= own / PEER_FACTOR);
    faster.count() > peers.len() / 2
}

/// A leaky bucket of the time for which the disk was an outlier. Single samples decide nothing.
#[derive(Debug, Default)]
pub(super) struct Detector {
    slow_time: Duration,
    is_slow: bool,
}

impl Detector {
    /// Records whether the disk was an outlier during the last `elapsed`. With a `timeout` of zero,
    /// no disk is slow.
    pub(super) fn observe(&mut self, was_outlier: bool, elapsed: Duration, timeout: Duration) {
        let slow_time = if was_outlier {
            self.slow_time + elapsed
        } else if self.is_slow {
            self.slow_time.saturating_sub(elapsed / RECOVERY_FACTOR)
        } else {
            self.slow_time.saturating_sub(elapsed)
        };
        self.slow_time = slow_time.min(timeout);
        self.is_slow = !self.is_idle() && (self.is_slow || slow_time >= timeout);
    }

    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Whether no further samples are needed.
    pub(super) fn is_idle(&self) -> bool {
        self.slow_time.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the state changes, given one sample per second: `#` for an outlier.
    fn changes(samples: &str, timeout_s: u64) -> Vec<u32> {
        let mut detector = Detector::default();
        let changes = samples.chars().zip(1..).filter(|(sample, _)| {
            let before = detector.is_slow();
            let s = Duration::from_secs;
            detector.observe(*sample == '#', s(1), s(timeout_s));
            detector.is_slow() != before
        });
        changes.map(|(_, second)| second).collect()
    }

    #[test]
    fn a_disk_is_slow_after_the_timeout_and_recovers_after_four() {
        assert_eq!(changes("#####.............", 3), [3, 17]);
    }

    #[test]
    fn separate_stalls_do_not_add_up() {
        assert!(changes(&"#####.....".repeat(9), 6).is_empty());
    }

    #[test]
    fn a_disk_that_is_fast_at_times_does_not_flap() {
        assert_eq!(changes(&"####.####..........".repeat(9), 6), [8]);
    }

    #[test]
    fn a_timeout_of_zero_turns_the_detection_off() {
        assert!(changes("####", 0).is_empty());
    }

    #[test]
    fn an_outlier_is_far_slower_than_most_peers() {
        let ms = Duration::from_millis;
        assert!(is_outlier(ms(500), &[1, 100, 900].map(ms)));
        assert!(!is_outlier(ms(500), &[1, 101].map(ms)));
        assert!(!is_outlier(ms(500), &[]));
    }
}
