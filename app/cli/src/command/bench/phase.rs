//! Runs the threads of one measurement, and shows their progress.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use highwater_client::histogram::Histogram;
use indicatif::{ProgressBar, ProgressStyle};

use crate::command::failure::Failure;
use crate::command::interrupt;

const REFRESH_INTERVAL: Duration = Duration::from_millis(50);

/// The resolution of the progress bar.
const STEPS: u64 = 1_000;

/// The work of one thread.
pub type Worker<'a> = Box<dyn FnOnce(&Phase) -> Result<Tally, Failure> + Send + 'a>;

/// What one or more threads have measured.
#[derive(Default)]
pub struct Tally {
    pub record_count: u64,
    pub bytes: u64,
    /// The time from the start of the phase to the last record.
    pub elapsed: Duration,
    pub latency: Histogram,
    pub is_throttled: bool,
}

impl Tally {
    /// Combines the results of threads that ran at the same time.
    pub fn sum(tallies: &[Self]) -> Self {
        let mut sum = Self::default();
        for tally in tallies {
            sum.record_count += tally.record_count;
            sum.bytes += tally.bytes;
            sum.elapsed = sum.elapsed.max(tally.elapsed);
            sum.latency.merge(&tally.latency);
            sum.is_throttled |= tally.is_throttled;
        }
        sum
    }
}

/// The state that the threads of one measurement share.
pub struct Phase {
    /// The time that all schedules and durations count from.
    pub began: Instant,
    record_count: AtomicU64,
    bytes: AtomicU64,
    has_failed: AtomicBool,
}

impl Phase {
    /// Runs each worker on a thread, and returns their results in order. The progress bar, shown
    /// only if standard error is a terminal, is full after `bytes` or `duration`.
    ///
    /// # Errors
    /// The error of a worker, after all have stopped.
    pub fn run(
        label: &'static str,
        bytes: Option<u64>,
        duration: Option<Duration>,
        workers: Vec<Worker<'_>>,
    ) -> Result<Vec<Tally>, Failure> {
        let style = ProgressStyle::with_template("{prefix:8} [{bar:24}] {percent:>3}%  {msg}");
        let style = style.expect("the template is valid").progress_chars("=> ");
        let bar = ProgressBar::new(STEPS).with_style(style).with_prefix(label);
        let phase = &Self {
            began: Instant::now(),
            record_count: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            has_failed: AtomicBool::new(false),
        };
        let results = thread::scope(|scope| {
            let threads = workers.into_iter().map(|worker| {
                let fail = |_: &Failure| phase.has_failed.store(true, Ordering::Relaxed);
                scope.spawn(move || worker(phase).inspect_err(fail))
            });
            let threads: Vec<_> = threads.collect();
            while !bar.is_hidden() && !threads.iter().all(|it| it.is_finished()) {
                thread::sleep(REFRESH_INTERVAL);
                phase.show(&bar, bytes, duration);
            }
            let results = threads
                .into_iter()
                .map(|it| it.join().expect("a panic aborts"));
            results.collect()
        });
        bar.finish_and_clear();
        results
    }

    fn show(&self, bar: &ProgressBar, bytes: Option<u64>, duration: Option<Duration>) {
        let (seconds, done) = (self.began.elapsed().as_secs_f64(), self.bytes() as f64);
        let by_size = bytes.map_or(0.0, |bytes| done / bytes as f64);
        let by_time = duration.map_or(0.0, |duration| seconds / duration.as_secs_f64());
        bar.set_position((by_size.max(by_time).min(1.0) * STEPS as f64) as u64);
        bar.set_message(format!(
            "{:.0} records/s, {:.1} MB/s",
            self.record_count() as f64 / seconds,
            done / seconds / 1e6
        ));
    }

    /// Counts completed records, in `tally` and for the progress bar.
    pub fn count(&self, tally: &mut Tally, record_count: u64, bytes: u64) {
        tally.record_count += record_count;
        tally.bytes += bytes;
        tally.elapsed = self.began.elapsed();
        self.record_count.fetch_add(record_count, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The records that all threads have completed.
    pub fn record_count(&self) -> u64 {
        self.record_count.load(Ordering::Relaxed)
    }

    /// The bytes that all threads have completed.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether workers must stop, because of a signal or another worker's error.
    pub fn is_stopped(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed) || interrupt::is_requested()
    }
}
