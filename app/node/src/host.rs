//! The name and the resources of this machine.

use highwater_metadata::settings::Machine;
use highwater_real_runtime::{memory, runtime};

use std::fs;

/// This machine's host name, to advertise to remote clients.
pub(crate) fn host_name() -> String {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}

/// The part of this machine for each of `broker_count` brokers in this process.
pub(crate) fn machine(broker_count: u8) -> Machine {
    let count = u64::from(broker_count);
    Machine {
        memory: memory::physical_bytes() / count,
        container_memory: memory::container_bytes().map(|it| it / count),
        cores: if count == 1 {
            runtime::core_count() as u64
        } else {
            1
        },
    }
}
