//! The broker's memory for an idle connection, without and with a subscription.
//!
//! The figure is the growth of the broker's anonymous resident memory (`RssAnon`), so it excludes
//! the kernel's socket memory. Use a newly started broker: one that has freed memory reuses it.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use super::client::Client;
use crate::LoadError;
use crate::usage::Usage;

/// Clients that connect and subscribe before the baseline is taken, so that the broker's one-time
/// allocations are not counted. They stay connected, so that their memory is not reused.
const WARMUP_CLIENTS: usize = 200;

/// Time for the broker to finish its work before its memory is read.
const SETTLE: Duration = Duration::from_millis(200);

/// Parameters of the idle workload.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The broker's MQTT listener.
    pub address: SocketAddr,
    /// Number of measured connections; both processes need as many file descriptors.
    pub clients: usize,
    /// The broker's process.
    pub broker: u32,
}

/// The broker's cost for one client.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// KiB for a connection.
    pub connected_kib: f64,
    /// KiB for a connection with a subscription to a topic of its own.
    pub subscribed_kib: f64,
    /// CPU seconds to connect and subscribe.
    pub cpu_seconds: f64,
}

/// Connects the clients one after the other, then subscribes each.
///
/// # Errors
/// The first failure of a connection, including one that the broker closed while it was idle.
pub fn run(plan: &Plan) -> Result<Outcome, LoadError> {
    let usage = || {
        std::thread::sleep(SETTLE);
        Usage::of(plan.broker)
    };
    let mut warm = connect(plan.address, plan.clients..plan.clients + WARMUP_CLIENTS)?;
    subscribe(&mut warm, plan.clients)?;
    let baseline = usage()?;
    let mut clients = connect(plan.address, 0..plan.clients)?;
    let connected = usage()?;
    subscribe(&mut clients, 0)?;
    let subscribed = usage()?;
    clients.iter_mut().try_for_each(Client::ping)?;
    let count = plan.clients as f64;
    let kib_each = |usage: Usage| (usage.anon_mib - baseline.anon_mib) * 1024.0 / count;
    Ok(Outcome {
        connected_kib: kib_each(connected),
        subscribed_kib: kib_each(subscribed),
        cpu_seconds: (subscribed.cpu_seconds - baseline.cpu_seconds) / count,
    })
}

fn connect(address: SocketAddr, numbers: Range<usize>) -> Result<Vec<Client>, LoadError> {
    numbers
        .map(|number| Client::connect(address, &format!("idle-{number}")))
        .collect()
}

fn subscribe(clients: &mut [Client], first_number: usize) -> Result<(), LoadError> {
    (first_number..)
        .zip(clients)
        .try_for_each(|(number, client)| client.subscribe(&format!("load/idle/{number}")))
}
