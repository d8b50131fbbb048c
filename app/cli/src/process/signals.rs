//! Signal handling: shutdown signals, SIGHUP, SIGBUS and SIGXFSZ.

use std::time::{Duration, Instant};

use highwater_node::ReloadTrigger;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::command::failure::{Failure, exit};

/// A repeat of the same signal within this time is ignored: `timeout` signals the process and then
/// its process group.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(500);

/// Installs a SIGBUS handler that prints a message and exits. The kernel sends SIGBUS when it
/// cannot read a page of a mapped file, because the disk failed or the file was truncated.
pub(super) fn install_sigbus_handler() {
    extern "C" fn explain(_signal: libc::c_int) {
        const MESSAGE: &[u8] = b"highwater: SIGBUS while reading a memory-mapped file: the disk \
            failed, or a file in the data directory was truncated. The broker is exiting; \
            acknowledged data is unchanged. Check the kernel log, then restart: startup reports \
            any corrupt file.\n";
        // SAFETY: both calls are async-signal-safe, and the message is static.
        unsafe {
            libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len());
            libc::_exit(i32::from(exit::CORRUPT));
        }
    }
    let handler = explain as extern "C" fn(libc::c_int);
    // SAFETY: the handler calls only async-signal-safe functions, and never returns.
    unsafe { libc::signal(libc::SIGBUS, handler as libc::sighandler_t) };
}

/// Ignores SIGXFSZ, so that a write past the file size limit (`ulimit -f`) fails as on a full disk.
/// By default the kernel kills the process, and nothing is logged.
pub(super) fn ignore_sigxfsz() {
    // SAFETY: ignoring a signal installs no handler.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// Ignores SIGHUP until [`reload_on_sighup`] is called. By default it kills the process.
pub(super) fn ignore_sighup() {
    // SAFETY: ignoring a signal installs no handler.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}

/// Makes every SIGHUP request a reload, in a task of this event loop.
pub(super) fn reload_on_sighup(trigger: ReloadTrigger) -> Result<(), Failure> {
    let mut hangups = listen(SignalKind::hangup())?;
    tokio::task::spawn_local(async move {
        while hangups.recv().await.is_some() {
            trigger.reload();
        }
    });
    Ok(())
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind)
        .map_err(|error| Failure::failed(format!("cannot install signal handlers: {error}")))
}

/// Listens for SIGTERM and SIGINT. Until this value is created, these signals kill the
/// process immediately, which is safe.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// The last signal that [`Signals::wait`] returned, and when it arrived.
    last: Option<(&'static str, Instant)>,
}

impl Signals {
    pub(super) fn new() -> Result<Self, Failure> {
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            last: None,
        })
    }

    /// Waits for the next signal and returns its name.
    pub(super) async fn wait(&mut self) -> &'static str {
        loop {
            let signal = tokio::select! {
                _ = self.terminate.recv() => "SIGTERM",
                _ = self.interrupt.recv() => "SIGINT",
            };
            let now = Instant::now();
            if !is_duplicate(self.last, signal, now) {
                self.last = Some((signal, now));
                return signal;
            }
        }
    }
}

/// Whether `signal`, received at `now`, is a duplicate of the last one: see [`DUPLICATE_WINDOW`].
fn is_duplicate(last: Option<(&'static str, Instant)>, signal: &str, now: Instant) -> bool {
    last.is_some_and(|(before, at)| before == signal && now.duration_since(at) < DUPLICATE_WINDOW)
}

/// Like [`Signals::wait`], but never completes if `signals` is `None`.
pub(super) async fn first_of(signals: &mut Option<Signals>) -> &'static str {
    match signals {
        Some(signals) => signals.wait().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quick_repeat_of_the_same_signal_is_a_duplicate() {
        let (at, later) = (Instant::now(), Duration::from_millis(499));
        let last = Some(("SIGTERM", at));
        assert!(is_duplicate(last, "SIGTERM", at + later));
        assert!(!is_duplicate(last, "SIGTERM", at + DUPLICATE_WINDOW));
        assert!(!is_duplicate(last, "SIGINT", at + later));
        assert!(!is_duplicate(None, "SIGTERM", at));
    }
}
