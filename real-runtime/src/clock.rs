//! A monotonic clock that keeps running while the machine is suspended.

use std::time::Duration;

use crate::os::BOOT_CLOCK;

/// A monotonic clock based on [`BOOT_CLOCK`].
///
/// `Instant` stops during suspend. A leader that resumes would then consider its lease valid,
/// although another broker has taken over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    started: Duration,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self {
            started: boot_time(),
        }
    }

    pub(crate) fn elapsed(self) -> Duration {
        boot_time().saturating_sub(self.started)
    }
}

/// The time since boot, including time spent suspended.
fn boot_time() -> Duration {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `time` lives for the whole call, which writes nothing else.
    let failed = unsafe { libc::clock_gettime(BOOT_CLOCK, &raw mut time) };
    assert_eq!(failed, 0, "every supported system has this clock");
    let seconds = u64::try_from(time.tv_sec).expect("boot time is not negative");
    let nanos = u32::try_from(time.tv_nsec).expect("below one second");
    Duration::new(seconds, nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_is_monotonic_and_keeps_up_with_instant() {
        let (clock, instant) = (Clock::start(), std::time::Instant::now());
        while instant.elapsed() < Duration::from_millis(1) {
            std::hint::spin_loop();
        }
        let before = instant.elapsed();
        let elapsed = clock.elapsed();
        assert!(elapsed >= before, "{elapsed:?} after {before:?}");
        assert!(clock.elapsed() >= elapsed);
    }
}
