//! Waits for work of the controller, across failovers, and shows its progress.

use std::thread;
use std::time::{Duration, Instant};

use highwater_client::kafka::{Client, ClientError};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::failure::{Failure, exit};
use super::output;
use super::progress::PRINT_INTERVAL;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For how long the cluster may be unreachable before the command stops waiting.
const OUTAGE_MAX: Duration = Duration::from_secs(300);

/// The state of the work.
pub(super) enum Polled<T> {
    Ended(T),
    Running {
        done: u64,
        total: u64,
        line: String,
        blocked_by: Option<String>,
    },
}

/// Calls `poll` until the work has ended.
pub(super) fn wait_for<T>(
    client: &mut Client,
    mut poll: impl FnMut(&mut Client) -> Result<Polled<T>, ClientError>,
) -> Result<T, ClientError> {
    let style =
        ProgressStyle::with_template("[{bar:24}] {wide_msg}").expect("the template is valid");
    let bar = ProgressBar::new(1)
        .with_style(style.progress_chars("=> "))
        .with_finish(ProgressFinish::AndClear);
    let (mut responded_at, mut printed_at) = (Instant::now(), Instant::now());
    loop {
        let line = match client.try_or_switch_broker(&mut poll) {
            Ok(Polled::Ended(result)) => return Ok(result),
            Ok(Polled::Running {
                done,
                total,
                line,
                blocked_by,
            }) => {
                responded_at = Instant::now();
                bar.set_length(total);
                bar.set_position(done);
                blocked_by.map_or(line, |why| format!("waiting: {why}"))
            }
            Err(error) if error.is_outage() && responded_at.elapsed() < OUTAGE_MAX => {
                format!("waiting: {error}")
            }
            Err(error) => return Err(error),
        };
        if bar.is_hidden() && printed_at.elapsed() >= PRINT_INTERVAL {
            printed_at = Instant::now();
            output::note(&line);
        }
        bar.set_message(line);
        thread::sleep(POLL_INTERVAL);
    }
}

/// Calls `pending` until it returns `None` instead of a description of the remaining work.
///
/// # Errors
/// [`exit::TIMED_OUT`] after `seconds`, with the last description and `advice`.
pub(super) fn wait_until_done(
    client: &mut Client,
    seconds: u64,
    advice: &str,
    mut pending: impl FnMut(&mut Client) -> Result<Option<String>, ClientError>,
) -> Result<(), Failure> {
    let began = Instant::now();
    let is_late = || began.elapsed() >= Duration::from_secs(seconds);
    let remaining = wait_for(client, |client| match pending(client) {
        Ok(Some(line)) if !is_late() => Ok(Polled::Running {
            done: 0,
            total: 1,
            line,
            blocked_by: None,
        }),
        Err(error) if error.is_outage() && is_late() => {
            output::note(&error.to_string());
            Ok(Polled::Ended(Some("the progress is unknown".to_owned())))
        }
        polled => polled.map(Polled::Ended),
    })?;
    remaining.map_or(Ok(()), |line| {
        Err(Failure {
            code: exit::TIMED_OUT,
            message: format!("{line} after {seconds} seconds. {advice}"),
        })
    })
}
