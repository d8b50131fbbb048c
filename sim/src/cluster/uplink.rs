//! A machine's connection to the network of another cluster.

use std::time::Duration;

use highwater_runtime::{NetBackend, NetFuture, Reader, Writer};
use highwater_server::Dialer;
use highwater_sim_runtime::SimNet;
use highwater_types::LinkTls;

use super::process::sasl_host;

/// What is added to the number of a broker's machine on the other cluster's network.
const MACHINE_OFFSET: u8 = 50;

/// Each cluster has a network of its own, with the same addresses. Links connect through this second
/// interface, on which the machine accepts no connections, as if it were behind NAT.
#[derive(Clone)]
pub(crate) struct Uplink {
    net: SimNet,
    /// Its number on that network.
    pub machine: u8,
}

impl Uplink {
    /// Connects the broker `node` of the `nth` cluster that links there, from 0, to the network `other`.
    pub fn new(other: &SimNet, nth: u8, node: u8) -> Self {
        let machine = MACHINE_OFFSET + 10 * nth + node;
        let net = other.machine(machine);
        Self { net, machine }
    }

    /// Whether `machine` is a broker of another cluster.
    pub fn is_machine(machine: u8) -> bool {
        (MACHINE_OFFSET + 1..MACHINE_OFFSET + 20).contains(&machine)
    }

    pub fn net(&self) -> &SimNet {
        &self.net
    }
}

impl Dialer for Uplink {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        _: Option<&'a LinkTls>,
        limit: Duration,
    ) -> NetFuture<'a, (Reader, Writer)> {
        let resolved = (1..=9).fold(address.to_owned(), |address, node| {
            address.replace(&sasl_host(node), &format!("10.0.0.{node}"))
        });
        Box::pin(async move { self.net.connect(&resolved, limit).await })
    }
}
