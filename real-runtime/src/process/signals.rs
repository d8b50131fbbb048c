//! The signals that end a broker, and those that must not.

use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::{EXIT_CORRUPT, ProcessError};

/// The same signal again within this time does not count: `timeout` sends its signal to the
/// process, then to the process's group.
const ECHO: Duration = Duration::from_millis(500);

/// Ends the process with a message on SIGBUS. The kernel sends it when it cannot give the bytes of
/// a mapped file, because the disk failed or the file was cut.
pub(super) fn explain_failing_maps() {
    extern "C" fn explain(_signal: libc::c_int) {
        const MESSAGE: &[u8] = b"highwater: the disk failed, or a file of the data folder was \
            cut, while it was read through a memory map. The broker ends now; what it \
            acknowledged is as it was. Look at the kernel's log, then start again: the start \
            names a damaged file.\n";
        // SAFETY: both calls are allowed in a signal handler; the message lives for ever.
        unsafe {
            libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len());
            libc::_exit(i32::from(EXIT_CORRUPT));
        }
    }
    let handler = explain as extern "C" fn(libc::c_int);
    // SAFETY: the handler calls only what a signal handler may call, and never returns.
    unsafe { libc::signal(libc::SIGBUS, handler as libc::sighandler_t) };
}

/// Makes a write past the limit for the size of files (`ulimit -f`) fail as on a full disk. By
/// default the kernel ends the process at such a write, without a line in the log.
pub(super) fn survive_large_files() {
    // SAFETY: to ignore a signal needs no handler.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// Waits for SIGTERM, SIGINT and SIGHUP. Before it is made, these end the process at once, which is
/// safe.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` when the process was started with SIGHUP ignored, as by `nohup`.
    hangup: Option<Signal>,
    /// The last signal that [`Signals::wait`] answered, and when it came.
    last: Option<(&'static str, Instant)>,
}

impl Signals {
    pub(super) fn new() -> Result<Self, ProcessError> {
        let listen = |kind| {
            signal(kind).map_err(|error| {
                ProcessError::failed(format!(
                    "the system gives no signals to this process: {error}"
                ))
            })
        };
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: match hangup_is_ignored() {
                true => None,
                false => Some(listen(SignalKind::hangup())?),
            },
            last: None,
        })
    }

    /// The name of the next signal.
    pub(super) async fn wait(&mut self) -> &'static str {
        loop {
            let signal = tokio::select! {
                _ = self.terminate.recv() => "SIGTERM",
                _ = self.interrupt.recv() => "SIGINT",
                () = received(&mut self.hangup) => "SIGHUP",
            };
            let now = Instant::now();
            if !is_echo(self.last, signal, now) {
                self.last = Some((signal, now));
                return signal;
            }
        }
    }
}

/// Whether `signal` at `now` only repeats the last one: see [`ECHO`].
fn is_echo(last: Option<(&'static str, Instant)>, signal: &str, now: Instant) -> bool {
    last.is_some_and(|(before, at)| before == signal && now.duration_since(at) < ECHO)
}

/// As [`Signals::wait`]; waits for ever when there are no `signals`.
pub(super) async fn first_of(signals: &mut Option<Signals>) -> &'static str {
    match signals {
        Some(signals) => signals.wait().await,
        None => std::future::pending().await,
    }
}

async fn received(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

fn hangup_is_ignored() -> bool {
    // SAFETY: all zero is a valid action, and the call only fills it.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: without a new action the call changes nothing; the struct lives through it.
    let asked = unsafe { libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut action) };
    asked == 0 && action.sa_sigaction == libc::SIG_IGN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_signal_at_once_is_an_echo() {
        let (at, later) = (Instant::now(), Duration::from_millis(499));
        let last = Some(("SIGTERM", at));
        assert!(is_echo(last, "SIGTERM", at + later));
        assert!(!is_echo(last, "SIGTERM", at + ECHO));
        assert!(!is_echo(last, "SIGINT", at + later));
        assert!(!is_echo(None, "SIGTERM", at));
    }
}
