//! Standard input of `highwater start --nodes`: an operator or a script writes a broker's number
//! and Enter.

use std::io::{self, BufRead};
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc;

/// The pause after a read that the system refused: the process is in the background.
const PAUSE: Duration = Duration::from_secs(1);

/// The lines of standard input, until its end.
pub(super) fn typed() -> Option<mpsc::UnboundedReceiver<String>> {
    // SAFETY: ignoring a signal needs no handler. A process in the background that reads from its
    // terminal would else be stopped.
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
    // If the thread cannot start, nobody can type, and everything else works.
    let started = thread::Builder::new()
        .name("highwater-keys".to_owned())
        .spawn(read);
    started.is_ok().then_some(lines)
}
