//! Reports a panic on any thread and aborts the process.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::{panic, thread};

use crate::process::log;

/// Installs the panic hook of the process.
pub(crate) fn install() {
    panic::set_hook(Box::new(report_bug));
}

/// The panic hook. A panic is a bug, so the process aborts before it can write bad data.
fn report_bug(facts: &panic::PanicHookInfo<'_>) {
    let what = facts.payload_as_str().unwrap_or("no message");
    let place = facts
        .location()
        .map(ToString::to_string)
        .unwrap_or_default();
    let thread = thread::current().name().unwrap_or("unnamed").to_owned();
    let version = env!("CARGO_PKG_VERSION");
    log::write(format!(
        "highwater {version}: internal error, please report these lines as a bug.\n  {what}\n  \
         at {place}, thread {thread}\n\
         Aborting to avoid writing bad data. The next startup recovers the logs, and no \
         acknowledged data is lost.\n"
    ));
    let trace = Backtrace::capture();
    if trace.status() == BacktraceStatus::Captured {
        log::write(format!("{trace}\n"));
    }
    // `flush` has a timeout: a stalled reader of standard error must not keep the process alive.
    log::flush();
    std::process::abort();
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use super::*;

    /// Set in the child process, which runs the same test.
    const IS_CHILD: &str = "HIGHWATER_TEST_PANIC";

    #[test]
    fn a_panic_on_any_thread_aborts_the_process() {
        if env::var_os(IS_CHILD).is_some() {
            install();
            let worker = thread::Builder::new().name("worker".to_owned());
            let worker = worker.spawn(|| panic!("a broken invariant"));
            let _ = worker.expect("the thread starts").join();
            return;
        }
        // Takes the core dump, if there is one.
        let directory = tempfile::tempdir().expect("a temporary directory");
        let child = Command::new(env::current_exe().expect("the test binary"))
            .args(["a_panic_on_any_thread_aborts_the_process", "--nocapture"])
            .env(IS_CHILD, "1")
            .current_dir(&directory)
            .output()
            .expect("the child starts");
        let report = String::from_utf8_lossy(&child.stderr);
        assert_eq!(child.status.signal(), Some(libc::SIGABRT), "{report}");
        assert!(report.contains("a broken invariant"), "{report}");
        assert!(report.contains("thread worker"), "{report}");
    }
}
