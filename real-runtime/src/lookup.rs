//! Host name resolution for the whole process, through one [`AddressCache`].

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{LazyLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use highwater_runtime::{AddressCache, Lock, NetError, Resolved};
use tokio::sync::watch;

/// The limit for a name without which the broker cannot start. The C library gives up earlier.
pub const STARTUP_LIMIT: Duration = Duration::from_secs(120);

static RESOLVER: LazyLock<Resolver> = LazyLock::new(|| Resolver {
    started: Instant::now(),
    state: Lock::default(),
});

struct Resolver {
    started: Instant,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    cache: AddressCache,
    pending: std::collections::BTreeMap<String, PendingLookup>,
}

/// Dropping it wakes the tasks and threads that wait for the lookup.
#[derive(Default)]
struct PendingLookup {
    tasks: watch::Sender<()>,
    threads: Vec<mpsc::Sender<()>>,
}

/// Resolves `addr`, a host name or IP address with a port, within `limit`.
///
/// # Errors
/// [`NetError::Failed`] names DNS; the lookup may still complete, so retry. [`NetError::Exhausted`].
pub(crate) async fn lookup(addr: &str, limit: Duration) -> Result<Resolved, NetError> {
    if let Ok(addr) = addr.parse() {
        return Ok(Resolved::literal(addr));
    }
    let (host, port) = split(addr)?;
    let (wait, mut ended) = RESOLVER.begin(host, limit, |pending| pending.tasks.subscribe())?;
    if !wait.is_zero() {
        let _ = tokio::time::timeout(wait, ended.changed()).await;
    }
    RESOLVER.addresses(host, port)
}

/// Resolves `addr`, a host name or IP address with a port, and blocks for at most `limit`.
///
/// # Errors
/// [`NetError::Failed`] names DNS; the lookup may still complete, so retry. [`NetError::Exhausted`].
pub fn lookup_blocking(addr: &str, limit: Duration) -> Result<Resolved, NetError> {
    if let Ok(addr) = addr.parse() {
        return Ok(Resolved::literal(addr));
    }
    let (host, port) = split(addr)?;
    let (sender, ended) = mpsc::channel();
    let (wait, ()) = RESOLVER.begin(host, limit, |pending| pending.threads.push(sender))?;
    let _ = ended.recv_timeout(wait);
    RESOLVER.addresses(host, port)
}

fn split(addr: &str) -> Result<(&str, u16), NetError> {
    let parts = addr.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| NetError::Failed(format!("{addr:?} is not HOST:PORT")))
}

impl Resolver {
    /// Starts a lookup of `host` unless one is in progress. Returns how long to wait for it, and the result
    /// of `subscribe`. Each lookup has its own thread, because tokio's pool panics when it cannot spawn one.
    fn begin<T>(
        &'static self,
        host: &str,
        limit: Duration,
        subscribe: impl FnOnce(&mut PendingLookup) -> T,
    ) -> Result<(Duration, T), NetError> {
        let mut state = self.state.lock();
        let plan = state.cache.plan(host, limit, self.started.elapsed());
        let subscription = subscribe(state.pending.entry(host.to_owned()).or_default());
        drop(state);
        if plan.starts_lookup {
            let name = host.to_owned();
            let find = move || {
                let found = (name.as_str(), 0).to_socket_addrs();
                let found = found.map_err(|error| error.to_string());
                self.complete(&name, found.map(Iterator::collect));
            };
            let thread = thread::Builder::new().name("highwater-lookup".to_owned());
            if thread.spawn(find).is_err() {
                self.complete(host, Err("no thread could be started".to_owned()));
                return Err(NetError::Exhausted);
            }
        }
        Ok((plan.wait, subscription))
    }

    fn complete(&self, host: &str, found: Result<Vec<SocketAddr>, String>) {
        let mut state = self.state.lock();
        state.cache.complete(host, found, self.started.elapsed());
        state.pending.remove(host);
    }

    fn addresses(&self, host: &str, port: u16) -> Result<Resolved, NetError> {
        let state = self.state.lock();
        state.cache.addresses(host, port, self.started.elapsed())
    }
}
