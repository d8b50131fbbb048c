//! The broker's memory for an idle connection, without and with a subscription.
//!
//! The figure is the growth of the broker's anonymous resident memory (`RssAnon`), so it excludes
//! the kernel's socket memory. Use a newly started broker: one that has freed memory reuses it.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use super::Common;
use super::client::Client;
use crate::usage::Usage;
use crate::{LoadError, Report};

/// Clients that connect and subscribe before the baseline is taken, so that the broker's one-time
/// allocations are not counted. They stay connected, so that their memory is not reused.
const WARMUP_CLIENTS: usize = 200;

/// Time for the broker to finish its work before its memory is read.
const SETTLE: Duration = Duration::from_millis(200);

#[derive(clap::Args, Debug)]
pub struct IdleArguments {
    /// Process id of the broker
    #[arg(long, value_name = "PID")]
    broker_pid: u32,
    /// Number of connections
    #[arg(long, default_value_t = 5_000)]
    clients: usize,
}

/// Connects the clients one after the other, then subscribes each to a topic of its own.
///
/// # Errors
/// The first failure of a connection, including one that the broker closed while it was idle.
pub fn run(load: &IdleArguments, common: Common) -> Result<Report, LoadError> {
    let usage = || {
        std::thread::sleep(SETTLE);
        Usage::of(load.broker_pid)
    };
    let mut warm = connect(common.address, load.clients..load.clients + WARMUP_CLIENTS)?;
    subscribe(&mut warm, load.clients)?;
    let baseline = usage()?;
    let mut clients = connect(common.address, 0..load.clients)?;
    let connected = usage()?;
    subscribe(&mut clients, 0)?;
    let subscribed = usage()?;
    clients.iter_mut().try_for_each(Client::ping)?;
    let count = load.clients as f64;
    let kib_each = |usage: Usage| (usage.anon_mib - baseline.anon_mib) * 1024.0 / count;
    let cpu_seconds = (subscribed.cpu_seconds - baseline.cpu_seconds) / count;
    let mut report = Report::new("mqtt idle");
    report
        .number("connected_kib", kib_each(connected), "KiB")
        .number("subscribed_kib", kib_each(subscribed), "KiB")
        .number("broker_cpu_us", cpu_seconds * 1e6, "us a client");
    Ok(report)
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
