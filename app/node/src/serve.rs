//! The client-serving threads: one per core, each serving its own connections until the broker
//! stops.

use std::io;
use std::thread::{self, JoinHandle};

use highwater_http::Lifecycle;
use highwater_real_runtime::runtime::{EventLoop, RealRuntime};
use highwater_runtime::Listener;
use highwater_server::{RequestTask, Server};
use tokio::sync::{mpsc, watch};

use crate::listeners::Socket;
use crate::{NodeError, start_error};

/// The lifecycle phase of the serving threads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Accept and serve connections.
    Serving,
    /// Serve existing connections only.
    Draining,
    /// Exit.
    Ended,
}

/// The threads that serve a broker's clients. A single-node broker's main thread serves clients
/// too.
pub(crate) struct Cores {
    phase: watch::Sender<Phase>,
    threads: Vec<JoinHandle<()>>,
}

impl Cores {
    /// Serves `listeners` on `count` threads. If `is_alone`, the current thread is one of them. In
    /// a cluster it is not, because it sends the heartbeats: busy clients must not get the broker
    /// fenced.
    ///
    /// # Errors
    /// If a thread or an event loop cannot be created. Threads that had already started are
    /// stopped.
    pub(crate) fn start(
        server: &Server,
        runtime: &RealRuntime,
        listeners: Vec<Socket>,
        (count, is_alone): (usize, bool),
        lifecycle: &Lifecycle,
    ) -> Result<Self, NodeError> {
        let threads = if is_alone { count - 1 } else { count };
        let loops: io::Result<Vec<EventLoop>> = (0..threads).map(|_| EventLoop::new()).collect();
        let loops = loops.map_err(|error| start_error::event_loop_failed(&error))?;
        let (phase, seen) = watch::channel(Phase::Serving);
        let mut shares: Vec<Vec<Socket>> = (0..count).map(|_| Vec::new()).collect();
        for (listener, socket) in listeners {
            for (core, share) in shares.iter_mut().zip(socket.split(count)) {
                core.push((listener.clone(), share));
            }
        }
        let mut shares = shares.into_iter();
        if is_alone {
            let own = shares.next().unwrap_or_default();
            serve_all(server, runtime, own, &seen);
        }
        let mut cores = Self {
            phase,
            threads: Vec::new(),
        };
        cores
            .threads
            .push(serve_large_requests(server, runtime, seen.clone())?);
        for (index, (share, event_loop)) in shares.zip(loops).enumerate() {
            let (server, runtime, mut seen) = (server.clone(), runtime.clone(), seen.clone());
            let lifecycle = lifecycle.clone();
            let core = move || {
                let main = async {
                    lifecycle.watch_event_loop(format!("core {}", index + 1));
                    runtime.longest_polls().watch((index + 1).to_string());
                    serve_all(&server, &runtime, share, &seen);
                    // An error means that the parent thread has exited, so this thread exits too.
                    let _ = seen.wait_for(|phase| *phase == Phase::Ended).await;
                };
                event_loop.run(main);
            };
            let name = format!("highwater-core-{}", index + 1);
            let started = thread::Builder::new().name(name).spawn(core);
            let started = started.map_err(|error| start_error::spawn_failed(&error))?;
            cores.threads.push(started);
        }
        Ok(cores)
    }

    /// Stops accepting connections; existing ones are still served.
    pub(crate) fn stop_accepting(&self) {
        self.phase.send_replace(Phase::Draining);
    }

    /// Stops all other threads and closes their connections.
    pub(crate) fn end(self) {
        drop(self);
    }
}

impl Drop for Cores {
    /// Joins the threads: none may write to the data directory after its broker has stopped.
    fn drop(&mut self) {
        self.phase.send_replace(Phase::Ended);
        for thread in self.threads.drain(..) {
            // A panic on that core would have aborted the process.
            let _ = thread.join();
        }
    }
}

/// Starts the thread that handles large Kafka requests.
fn serve_large_requests(
    server: &Server,
    runtime: &RealRuntime,
    mut seen: watch::Receiver<Phase>,
) -> Result<JoinHandle<()>, NodeError> {
    let event_loop = EventLoop::new().map_err(|error| start_error::event_loop_failed(&error))?;
    // The front end passes on one request at a time.
    let (sender, mut tasks) = mpsc::unbounded_channel::<RequestTask>();
    server.set_request_spawner(Box::new(move |task| drop(sender.send(task))));
    let runtime = runtime.clone();
    let main = async move {
        loop {
            tokio::select! {
                Some(task) = tasks.recv() => runtime.spawn("large request", task()),
                _ = seen.wait_for(|phase| *phase == Phase::Ended) => return,
            }
        }
    };
    let builder = thread::Builder::new().name("highwater-large".to_owned());
    builder
        .spawn(move || event_loop.run(main))
        .map_err(|error| start_error::spawn_failed(&error))
}

/// Spawns the accept loops of this core for `listeners`.
fn serve_all(
    server: &Server,
    runtime: &RealRuntime,
    listeners: Vec<Socket>,
    seen: &watch::Receiver<Phase>,
) {
    let (server, mut seen) = (server.clone(), seen.clone());
    let listeners = listeners
        .into_iter()
        .map(|(listener, socket)| (listener, Box::new(socket) as Listener));
    runtime.spawn("accept", async move {
        tokio::select! {
            () = server.serve(listeners.collect()) => {}
            _ = seen.wait_for(|phase| *phase >= Phase::Draining) => {}
        }
    });
}
