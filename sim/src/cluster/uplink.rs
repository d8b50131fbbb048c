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
pub(crate) struct Uplink(SimNet);

impl Uplink {
    /// Connects the broker `node` to the network `other`.
    pub fn new(other: &SimNet, node: u8) -> Self {
        Self(other.machine(Self::machine_of(node)))
    }

    /// The machine number of the broker `node` on the other cluster's network.
    pub fn machine_of(node: u8) -> u8 {
        MACHINE_OFFSET + node
    }

    /// Whether `machine` is a broker of the other cluster.
    pub fn is_machine(machine: u8) -> bool {
        (Self::machine_of(1)..=Self::machine_of(9)).contains(&machine)
    }

    pub fn net(&self) -> &SimNet {
        &self.0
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
        Box::pin(async move { self.0.connect(&resolved, limit).await })
    }
}
