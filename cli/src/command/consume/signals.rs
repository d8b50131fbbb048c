//! Turns the signals that would end `consume --group` into a clean exit.

use std::mem::MaybeUninit;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, process, ptr, thread};

use super::super::failure::exit;
use super::handoff::Handoff;

/// `timeout` and some shells deliver one signal twice: to the process and to its group.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(500);

/// Makes SIGINT and SIGTERM stop `handoff`, and a closed pipe a write error. A second signal exits
/// immediately. Must be called before other threads start, because they inherit the signal mask.
pub(super) fn stop_on_signal(handoff: Arc<Handoff>) -> io::Result<()> {
    let mut set = MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initializes the set, and the pointers are valid during the calls.
    let set = unsafe {
        libc::signal(libc::SIGPIPE, libc::SIG_IGN);
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), libc::SIGINT);
        libc::sigaddset(set.as_mut_ptr(), libc::SIGTERM);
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
            handoff.stop(None);
        }
    };
    thread.spawn(wait).map(drop)
}
