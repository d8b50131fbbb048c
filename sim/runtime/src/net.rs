//! An in-memory network with bounded windows, delays, short reads, resets and power loss.
//!
//! Machine N has the address `10.0.0.N`. Loopback addresses refer to the local machine.

mod frames;
mod links;
mod lookups;

use std::collections::{BTreeMap, VecDeque};
use std::future::{Future, poll_fn};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

use highwater_runtime::{
    Listener, ListenerBackend, Lock, NetBackend, NetError, NetFuture, Reader, Writer,
};

use crate::pipe::{End, SharedPipe, split};
use crate::rng::{SimRng, between, chance, stream};

pub(crate) use frames::Tap;
pub use frames::{Delivery, Framing, InFlightMessage, Interceptor};
use links::Links;
use lookups::Lookups;

/// The virtual clock that drives the network.
pub trait VirtualClock: Send + Sync + 'static {
    /// The time since the simulation started.
    fn now(&self) -> Duration;

    /// Completes after `duration`.
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()>>>;
}

/// The maximum transit time of a segment: by then TCP would have retransmitted it.
const TRANSIT_TIME_MAX: Duration = Duration::from_secs(1);

/// The network's fault configuration. The default has no delays and no short reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetFaults {
    /// The shortest time in transit, in microseconds.
    pub delay_us_min: u64,
    /// The usual longest time in transit, in microseconds.
    pub delay_us_max: u64,
    /// The probability, per mille, that a segment takes twenty times as long.
    pub slow_permille: u32,
    /// The probability, per mille, that a read returns at most 1 to 64 bytes.
    pub short_read_permille: u32,
    /// Whether a power loss leaves connections half-open: a peer notices only when it next sends,
    /// and never if it only reads.
    pub half_open: bool,
}

/// The network state shared by all machines.
#[derive(Clone)]
pub(crate) struct Fabric {
    pace: Arc<dyn VirtualClock>,
    state: Arc<Lock<FabricState>>,
}

struct FabricState {
    ports: BTreeMap<(u8, u16), Port>,
    connections: Vec<Connection>,
    powered_off: BTreeMap<u8, bool>,
    links: Links,
    framings: BTreeMap<u16, Framing>,
    faults: NetFaults,
    delay_rng: SimRng,
    chunk_rng: SimRng,
    garble_rng: SimRng,
    next_port: u16,
    next_bind: u64,
    /// See [`SimNet::unanswered_connects`].
    unanswered_connects: BTreeMap<(u8, u8), u64>,
    lookups: BTreeMap<u8, Lookups>,
}

/// An open connection: the connecting machine, the accepting machine, and a pipe for each
/// direction.
#[derive(Clone)]
struct Connection {
    client: u8,
    server: u8,
    to_server: SharedPipe,
    to_client: SharedPipe,
}

impl Connection {
    fn involves(&self, machine: u8) -> bool {
        self.client == machine || self.server == machine
    }

    fn is_closed(&self) -> bool {
        self.to_server.is_closed() && self.to_client.is_closed()
    }

    /// Resets the connection at both ends.
    fn reset(&self) {
        self.to_server.reset();
        self.to_client.reset();
    }

    /// Closes the end on `machine`, as its operating system would. Unread input resets the
    /// connection, as in TCP.
    fn close_end(&self, machine: u8) {
        let (out, into) = if self.client == machine {
            (&self.to_server, &self.to_client)
        } else {
            (&self.to_client, &self.to_server)
        };
        if into.has_unread() || self.client == self.server {
            return self.reset();
        }
        out.finish();
        into.close_reader();
    }

    /// Drops all further traffic without notifying either end.
    fn blackhole(&self) {
        self.to_server.blackhole();
        self.to_client.blackhole();
    }

    /// Called when a vanished end is reachable again. Resets the connection immediately or, with
    /// `half_open` and nothing in flight, at the peer's next send.
    fn restore(&self, half_open: bool) {
        if half_open && !self.to_server.is_retransmitting() && !self.to_client.is_retransmitting() {
            self.to_server.set_half_open();
            self.to_client.set_half_open();
        } else {
            self.to_server.restore();
            self.to_client.restore();
        }
    }
}

impl FabricState {
    /// Whether both machines have power and the link between them works in both directions.
    fn reaches(&self, machine: u8, other: u8) -> bool {
        let has_power = |machine| !self.powered_off.contains_key(&machine);
        has_power(machine) && has_power(other) && self.links.is_up(machine, other)
    }

    /// Allocates an ephemeral port, for a client or for a listener on port 0.
    fn fresh_port(&mut self) -> u16 {
        self.next_port = self.next_port.checked_add(1).unwrap_or(40_000);
        self.next_port
    }
}

#[derive(Default)]
struct Port {
    /// The bind generation. Dropping an old listener must not unbind a newer one.
    bind: u64,
    waiting: VecDeque<(Arc<End>, Option<Box<Tap>>, SocketAddr)>,
    acceptor: Option<Waker>,
}

impl Fabric {
    fn lock(&self) -> MutexGuard<'_, FabricState> {
        self.state.lock()
    }

    pub fn now(&self) -> Duration {
        self.pace.now()
    }

    pub fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()>>> {
        self.pace.sleep(duration)
    }

    /// Draws the transit time of the next segment between two machines.
    pub fn delay(&self, from: u8, to: u8) -> Duration {
        let mut guard = self.lock();
        let state = &mut *guard;
        let faults = state.faults;
        let latency = state.links.latency(from, to);
        if faults.delay_us_max == 0 {
            return latency;
        }
        let mut us = between(
            &mut state.delay_rng,
            faults.delay_us_min,
            faults.delay_us_max,
        );
        if chance(&mut state.delay_rng, faults.slow_permille) {
            us *= 20;
        }
        Duration::from_micros(us * state.links.slowness(from, to)).min(TRANSIT_TIME_MAX) + latency
    }

    /// Draws the maximum size of the next read.
    pub fn chunk(&self) -> usize {
        let mut guard = self.lock();
        let state = &mut *guard;
        if chance(&mut state.chunk_rng, state.faults.short_read_permille) {
            return between(&mut state.chunk_rng, 1, 64) as usize;
        }
        usize::MAX
    }
}

/// The network as one machine sees it. Clones share it.
#[derive(Clone)]
pub struct SimNet {
    fabric: Fabric,
    machine: u8,
}

impl SimNet {
    /// Creates a network and returns the view of machine 1.
    pub fn new(seed: u64, pace: Arc<dyn VirtualClock>) -> Self {
        let state = FabricState {
            ports: BTreeMap::new(),
            connections: Vec::new(),
            powered_off: BTreeMap::new(),
            links: Links::default(),
            framings: BTreeMap::new(),
            faults: NetFaults::default(),
            delay_rng: stream(seed, "net.delay"),
            chunk_rng: stream(seed, "net.chunk"),
            garble_rng: stream(seed, "net.garble"),
            next_port: 40_000,
            next_bind: 0,
            unanswered_connects: BTreeMap::new(),
            lookups: BTreeMap::new(),
        };
        Self {
            fabric: Fabric {
                pace,
                state: Arc::new(Lock::new(state)),
            },
            machine: 1,
        }
    }

    /// The same network seen by machine `machine`, whose address is `10.0.0.machine`.
    pub fn machine(&self, machine: u8) -> Self {
        Self {
            fabric: self.fabric.clone(),
            machine,
        }
    }

    /// Changes the fault configuration.
    pub fn set_faults(&self, change: impl FnOnce(&mut NetFaults)) {
        change(&mut self.fabric.lock().faults);
    }

    /// Resets every connection of this machine. Both ends notice immediately or, if their link is
    /// down, when it is restored.
    pub fn reset_connections(&self) {
        self.end_connections(Connection::reset);
    }

    /// Ends every connection of this machine with `end`. A connection whose link is down is
    /// blackholed instead.
    fn end_connections(&self, end: impl Fn(&Connection)) {
        let mut ended = Vec::new();
        let mut guard = self.fabric.lock();
        let state = &mut *guard;
        let mut connections = std::mem::take(&mut state.connections);
        connections.retain(|one| {
            if !one.involves(self.machine) {
                return true;
            }
            let is_heard = state.reaches(one.client, one.server);
            if is_heard {
                ended.push(one.clone());
            } else {
                one.blackhole();
            }
            !is_heard
        });
        state.connections = connections;
        drop(guard);
        ended.iter().for_each(end);
    }

    /// The process on this machine dies, and the operating system closes its connections: a peer
    /// receives what was sent last and then the end of the stream. Unread input breaks the
    /// connection.
    pub fn kill(&self) {
        self.end_process();
        self.end_connections(|one| one.close_end(self.machine));
    }

    /// Powers the machine off. Its peers receive nothing until [`SimNet::power_on`].
    pub fn power_off(&self) {
        self.end_process();
        let mut state = self.fabric.lock();
        state.powered_off.insert(self.machine, true);
        let own = state.connections.iter();
        own.filter(|one| one.involves(self.machine))
            .for_each(Connection::blackhole);
    }

    /// Powers the machine on. Its old connections are reset according to [`NetFaults::half_open`].
    pub fn power_on(&self) {
        if self
            .fabric
            .lock()
            .powered_off
            .remove(&self.machine)
            .is_some()
        {
            self.reset_dead_connections();
        }
    }

    fn end_process(&self) {
        let mut state = self.fabric.lock();
        if let Some(lookups) = state.lookups.get_mut(&self.machine) {
            lookups.on_process_exit();
        }
        let keys: Vec<_> = state
            .ports
            .keys()
            .filter(|k| k.0 == self.machine)
            .copied()
            .collect();
        let gone: Vec<Port> = keys
            .iter()
            .filter_map(|key| state.ports.remove(key))
            .collect();
        drop(state);
        // Dropped after the lock is released: this wakes the peers of connections that wait to be
        // accepted.
        drop(gone);
    }

    /// This machine's address as a listener at `addr` sees it: a loopback address over loopback.
    fn seen_from(&self, addr: &str) -> IpAddr {
        if addr.starts_with("10.0.0.") {
            address(self.machine, 0).ip()
        } else {
            IpAddr::V4(Ipv4Addr::LOCALHOST)
        }
    }

    /// Resolves `addr` to a machine and a port.
    fn resolve(&self, addr: &str) -> Result<(u8, u16), NetError> {
        let bad = || NetError::Failed(format!("{addr:?} is not host:port of a simulated machine"));
        let (host, port) = addr.rsplit_once(':').ok_or_else(bad)?;
        let port = port.parse().map_err(|_| bad())?;
        if host == "localhost" {
            return Ok((self.machine, port));
        }
        match host.parse::<IpAddr>().map_err(|_| bad())? {
            IpAddr::V4(ip) if ip.octets()[..3] == [10, 0, 0] => Ok((ip.octets()[3], port)),
            ip if ip.is_loopback() || ip.is_unspecified() => Ok((self.machine, port)),
            _ => Err(bad()),
        }
    }
}

fn address(machine: u8, port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, machine)), port)
}

/// A bound port of a [`SimNet`].
struct SimListener {
    fabric: Fabric,
    key: (u8, u16),
    bind: u64,
}

impl NetBackend for SimNet {
    fn listen<'a>(&'a self, addr: &'a str) -> NetFuture<'a, Listener> {
        Box::pin(async move { Ok(Box::new(self.bind(addr)?) as Listener) })
    }

    fn connect<'a>(&'a self, addr: &'a str, limit: Duration) -> NetFuture<'a, (Reader, Writer)> {
        Box::pin(async move {
            let resolved = self.look_up(self.resolve(addr)?.0, limit).await?;
            let opened = self.open(addr, limit).await;
            opened.map_err(|error| resolved.explain(error))
        })
    }
}

impl SimNet {
    fn bind(&self, addr: &str) -> Result<SimListener, NetError> {
        let (_, asked) = self.resolve(addr)?;
        let mut state = self.fabric.lock();
        state.next_bind += 1;
        let bind = state.next_bind;
        let port = if asked == 0 {
            state.fresh_port()
        } else {
            asked
        };
        let key = (self.machine, port);
        if state.ports.contains_key(&key) {
            return Err(NetError::InUse);
        }
        state.ports.insert(
            key,
            Port {
                bind,
                ..Port::default()
            },
        );
        Ok(SimListener {
            fabric: self.fabric.clone(),
            key,
            bind,
        })
    }

    async fn open(&self, addr: &str, limit: Duration) -> Result<(Reader, Writer), NetError> {
        let key = self.resolve(addr)?;
        let delay = self.fabric.delay(self.machine, key.0);
        if delay >= limit {
            self.fabric.sleep(limit).await;
            return Err(NetError::TimedOut);
        }
        self.fabric.sleep(delay).await;
        let answers = {
            let state = self.fabric.lock();
            state.reaches(self.machine, key.0) && state.links.accepts(self.machine, key.0)
        };
        if !answers {
            let link = (self.machine, key.0);
            *(self.fabric.lock().unanswered_connects.entry(link)).or_default() += 1;
            self.fabric.sleep(limit - delay).await;
            return Err(NetError::TimedOut);
        }
        let mut state = self.fabric.lock();
        let own = SocketAddr::new(self.seen_from(addr), state.fresh_port());
        let framing = state.framings.get(&key.1).cloned();
        let Some(port) = state.ports.get_mut(&key) else {
            return Err(NetError::Refused);
        };
        let (there, back) = (SharedPipe::default(), SharedPipe::default());
        let end = |(from, to): (u8, u8), out: &SharedPipe, into: &SharedPipe| {
            Arc::new(End {
                fabric: self.fabric.clone(),
                direction: (from, to),
                out: out.clone(),
                into: into.clone(),
            })
        };
        let near = end((self.machine, key.0), &there, &back);
        let far = end((key.0, self.machine), &back, &there);
        let tap = |is_caller| {
            let framing = framing.as_ref()?;
            Some(Box::new(Tap::new(framing, own.port(), is_caller)))
        };
        port.waiting.push_back((far, tap(false), own));
        let acceptor = port.acceptor.take();
        state.connections.retain(|one| !one.is_closed());
        state.connections.push(Connection {
            client: self.machine,
            server: key.0,
            to_server: there,
            to_client: back,
        });
        drop(state);
        if let Some(acceptor) = acceptor {
            acceptor.wake();
        }
        Ok(split(near, tap(true)))
    }
}

impl ListenerBackend for SimListener {
    fn local_addr(&self) -> SocketAddr {
        address(self.key.0, self.key.1)
    }

    fn accept(&mut self) -> NetFuture<'_, (Reader, Writer, SocketAddr)> {
        Box::pin(poll_fn(|cx| {
            let mut state = self.fabric.lock();
            let port = state
                .ports
                .get_mut(&self.key)
                .filter(|port| port.bind == self.bind);
            let Some(port) = port else {
                return Poll::Ready(Err(NetError::Closed));
            };
            if let Some((end, tap, peer)) = port.waiting.pop_front() {
                let (reader, writer) = split(end, tap);
                return Poll::Ready(Ok((reader, writer, peer)));
            }
            port.acceptor = Some(cx.waker().clone());
            Poll::Pending
        }))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.fabric.lock();
        let bound = state
            .ports
            .get(&self.key)
            .is_some_and(|port| port.bind == self.bind);
        let gone = if bound {
            state.ports.remove(&self.key)
        } else {
            None
        };
        drop(state);
        drop(gone);
    }
}

impl std::fmt::Debug for SimNet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimNet")
            .field("machine", &self.machine)
            .finish_non_exhaustive()
    }
}
