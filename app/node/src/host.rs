//! The name and the resources of this machine.

use highwater_metadata::settings::Machine;
use highwater_real_runtime::{os, runtime};

/// This machine's host name, to advertise to remote clients.
pub(crate) fn host_name() -> String {
    os::host_name().unwrap_or_else(|| "localhost".to_owned())
}

/// The part of this machine for each of `broker_count` brokers in this process.
pub(crate) fn machine(broker_count: u8) -> Machine {
    let count = u64::from(broker_count);
    Machine {
        memory: os::physical_memory() / count,
        container_memory: os::container_memory().map(|it| it / count),
        cores: if count == 1 {
            runtime::core_count() as u64
        } else {
            1
        },
    }
}
