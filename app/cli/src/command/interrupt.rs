//! Lets a command clean up after SIGINT, SIGTERM, SIGHUP or a closed output pipe.

use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, process, ptr, thread};

use super::failure::{Failure, exit};

/// `timeout` and some shells deliver one signal twice: to the process and to its group.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(500);

/// How often a sleep checks for a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

static IS_REQUESTED: AtomicBool = AtomicBool::new(false);

/// Makes a signal call `stop`, and a closed pipe a write error. A second signal exits immediately.
/// Must be called before other threads start, because they inherit the signal mask.
pub(super) fn on_signal(stop: Box<dyn Fn() + Send>) -> io::Result<()> {
    let mut set = MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initializes the set, and the pointers are valid during the calls.
    let set = unsafe {
        libc::signal(libc::SIGPIPE, libc::SIG_IGN);
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), libc::SIGINT);
        libc::sigaddset(set.as_mut_ptr(), libc::SIGTERM);
        // Under `nohup`, SIGHUP stays ignored.
        if libc::signal(libc::SIGHUP, libc::SIG_IGN) != libc::SIG_IGN {
            libc::signal(libc::SIGHUP, libc::SIG_DFL);
            libc::sigaddset(set.as_mut_ptr(), libc::SIGHUP);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, set.as_ptr(), ptr::null_mut());
        set.assume_init()
    };
    let thread = thread::Builder::new().name("signals".to_owned());
    let wait = move || {
        let (mut signal, mut first) = (0, None);
        // SAFETY: both pointers are valid during the call.
        while unsafe { libc::sigwait(&raw const set, &raw mut signal) } == 0 {
            if first.get_or_insert_with(Instant::now).elapsed() > DUPLICATE_WINDOW {
                process::exit(exit::FAILED.into());
            }
            stop();
        }
    };
    thread.spawn(wait).map(drop)
}

/// Like [`on_signal`], for a command that polls [`is_requested`].
pub(super) fn catch() -> Result<(), Failure> {
    on_signal(Box::new(|| IS_REQUESTED.store(true, Ordering::Relaxed)))
        .map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))
}

/// Whether a signal has arrived since [`catch`].
pub(super) fn is_requested() -> bool {
    IS_REQUESTED.load(Ordering::Relaxed)
}

/// Sleeps until `deadline`, or until [`is_requested`].
pub(super) fn sleep_until(deadline: Instant) {
    while !is_requested()
        && let Some(left) = deadline.checked_duration_since(Instant::now())
    {
        thread::sleep(left.min(POLL_INTERVAL));
    }
}
