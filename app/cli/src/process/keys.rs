//! Reads standard input for `highwater start --nodes`: one broker id per line.

use std::io::{self, BufRead};
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc;

/// The pause after a failed read, which means that the process is in the background.
const PAUSE: Duration = Duration::from_secs(1);

/// Starts a thread that sends the lines of standard input to the returned channel until EOF.
pub(super) fn stdin_lines() -> Option<mpsc::UnboundedReceiver<String>> {
    // SAFETY: ignoring a signal installs no handler. Without this, SIGTTIN would stop a background
    // process that reads from its terminal.
    unsafe { libc::signal(libc::SIGTTIN, libc::SIG_IGN) };
    let (sender, lines) = mpsc::unbounded_channel();
    let read = move || {
        let mut line = String::new();
        loop {
            line.clear();
            match io::stdin().lock().read_line(&mut line) {
                Ok(0) => return,
                Ok(_) => {
                    if sender.send(line.trim().to_owned()).is_err() {
                        return;
                    }
                }
                Err(_) => thread::sleep(PAUSE),
            }
        }
    };
    // If the thread cannot start, input is ignored and everything else still works.
    let started = thread::Builder::new()
        .name("highwater-keys".to_owned())
        .spawn(read);
    started.is_ok().then_some(lines)
}
