//! Returns free heap memory to the operating system.
//!
//! The C library releases only the end of a heap by itself, so a few long-lived allocations keep
//! all the memory of a burst resident.

use std::thread;
use std::time::{Duration, Instant};

use crate::resources::cpu_time;

const TICK: Duration = Duration::from_secs(1);
/// A process that uses more CPU time in one tick is busy, and would soon need the memory again.
const QUIET_CPU_MAX: Duration = Duration::from_millis(100);
/// A process that has used less CPU time since the last trim has freed little.
const WORK_CPU_MIN: Duration = Duration::from_millis(20);
/// A trim blocks allocations, so the pause after it is this many times its duration.
const PAUSE_FACTOR: u32 = 200;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The heap is trimmed this often even if the process stays busy. An idle cache releases its
/// entries within the same time, and they would otherwise stay resident.
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Below this `memory.limit`, freed large blocks would be a noticeable part of it.
const SMALL_LIMIT_BYTES: usize = 2 << 30;
/// Blocks for ordinary requests and responses stay in the heap, where they are reused without page faults.
const HEAP_BLOCK_BYTES_MAX: usize = 2 << 20;

/// Makes freed large blocks return to the operating system at once, if `memory_limit` is small. By
/// default, glibc keeps those of up to 32 MiB in the arena of each thread. Call it once per process.
pub fn fit_to_limit(memory_limit: usize) {
    if memory_limit < SMALL_LIMIT_BYTES {
        crate::os::map_blocks_above(HEAP_BLOCK_BYTES_MAX);
    }
}

/// Keeps freed blocks of a few megabytes in the heap, for a command that converts one after the other.
/// Mapping each again would take a tenth of its time.
pub fn fit_to_conversion() {
    crate::os::map_blocks_above(4 * HEAP_BLOCK_BYTES_MAX);
}

/// Starts a thread that trims the heap after each burst of work. Call it once per process.
pub fn trim_in_background() {
    let builder = thread::Builder::new().name("highwater-trim".to_owned());
    // Without the thread, the process only keeps more memory.
    let _ = builder.stack_size(128 << 10).spawn(|| {
        let cpu = || cpu_time().unwrap_or_default();
        let (mut since, mut cpu_since) = (Instant::now(), cpu());
        loop {
            loop {
                let cpu_before = cpu();
                thread::sleep(TICK);
                let used = |from| cpu().saturating_sub(from);
                if is_due(since.elapsed(), used(cpu_since), used(cpu_before)) {
                    break;
                }
            }
            let began = Instant::now();
            crate::os::trim_heap();
            (since, cpu_since) = (began, cpu());
            thread::sleep((began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
        }
    });
}

/// Whether to trim, given the time and the CPU time since the last trim.
fn is_due(elapsed: Duration, cpu: Duration, cpu_in_last_tick: Duration) -> bool {
    cpu >= WORK_CPU_MIN && (cpu_in_last_tick <= QUIET_CPU_MAX || elapsed >= INTERVAL_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heap_is_trimmed_after_a_burst_and_every_ten_seconds_during_one() {
        let ms = Duration::from_millis;
        assert!(is_due(ms(3_000), ms(2_000), ms(5)));
        assert!(!is_due(ms(3_000), ms(2_000), ms(900)));
        assert!(is_due(ms(10_000), ms(9_000), ms(900)));
        assert!(!is_due(ms(600_000), ms(1), ms(0)));
    }
}
