//! Runs the threads of one measurement, and shows their progress.

use std::thread;
use std::time::Duration;

use highwater_client::load::{Phase, Tally};
use indicatif::{ProgressBar, ProgressStyle};

use crate::command::failure::Failure;
use crate::command::interrupt;

const REFRESH_INTERVAL: Duration = Duration::from_millis(50);

/// The resolution of the progress bar.
const STEPS: u64 = 1_000;

/// The work of one thread.
pub type Worker<'a> = Box<dyn FnOnce(&Phase) -> Result<Tally, Failure> + Send + 'a>;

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
    let phase = Phase::after(Duration::ZERO);
    let results = phase.run(workers, |is_finished| {
        while !is_finished() {
            if interrupt::is_requested() {
                phase.stop();
            }
            thread::sleep(REFRESH_INTERVAL);
            show(&phase, &bar, bytes, duration);
        }
    });
    bar.finish_and_clear();
    Ok(results?.0)
}

fn show(phase: &Phase, bar: &ProgressBar, bytes: Option<u64>, duration: Option<Duration>) {
    let (seconds, done) = (
        phase.start.elapsed().as_secs_f64(),
        phase.counts().bytes as f64,
    );
    let by_size = bytes.map_or(0.0, |bytes| done / bytes as f64);
    let by_time = duration.map_or(0.0, |duration| seconds / duration.as_secs_f64());
    bar.set_position((by_size.max(by_time).min(1.0) * STEPS as f64) as u64);
    bar.set_message(format!(
        "{:.0} records/s, {:.1} MB/s",
        phase.counts().records as f64 / seconds,
        done / seconds / 1e6
    ));
}
