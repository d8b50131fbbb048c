//! Unmaps files on a thread of its own, when they are idle or closed.
//!
//! Every page that was read through a map stays in the page tables, and counts as resident, until the map is
//! removed. Removing a GiB takes tens of milliseconds.

use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use super::descriptor::PROCESS_CACHE;
use super::map::Region;

/// A map that is hardly read between two checks is removed. The next read maps the file again.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The queue of the thread. It is disconnected if the thread could not be started.
static QUEUE: LazyLock<Sender<Region>> = LazyLock::new(|| {
    let (sender, queue) = mpsc::channel();
    let thread = thread::Builder::new().name("highwater-unmap".to_owned());
    drop(thread.spawn(move || run(&queue)));
    sender
});

/// Starts the checks for idle maps, unless they are running.
pub(super) fn start() {
    LazyLock::force(&QUEUE);
}

/// Removes `region` soon, or at once if there is no thread.
pub(super) fn unmap(region: Region) {
    drop(QUEUE.send(region));
}

fn run(queue: &Receiver<Region>) {
    let mut check_at = Instant::now() + IDLE_CHECK_INTERVAL;
    loop {
        match queue.recv_timeout(check_at.saturating_duration_since(Instant::now())) {
            Ok(region) => region.unmap_in_steps(),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if Instant::now() >= check_at {
            PROCESS_CACHE.release_idle_maps();
            check_at = Instant::now() + IDLE_CHECK_INTERVAL;
        }
    }
}
