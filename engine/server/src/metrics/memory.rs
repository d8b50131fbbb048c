//! `memory.limit`, and what uses it.

use highwater_broker::Broker;
use highwater_types::MemoryKind;

use super::{Metric as M, Scrape};
use crate::peer::{MemoryKindReport, MemoryReport};

pub(crate) fn memory_report(broker: &Broker) -> MemoryReport {
    let memory = broker.limit_monitor().memory();
    let kinds = MemoryKind::ALL.iter().map(|kind| MemoryKindReport {
        name: kind.name().to_owned(),
        class: kind.class().name().to_owned(),
        description: kind.description().to_owned(),
        used_bytes: memory.used(*kind) as u64,
    });
    MemoryReport {
        limit_bytes: memory.budget().limit as u64,
        state_limit_bytes: memory.state_limit() as u64,
        kinds: kinds.collect(),
    }
}

pub(super) fn add(scrape: &mut Scrape, report: &MemoryReport) {
    scrape.count(M::MemoryLimit, &[], report.limit_bytes);
    scrape.count(M::MemoryStateLimit, &[], report.state_limit_bytes);
    for kind in &report.kinds {
        scrape.count(M::MemoryUsed, &[&kind.class, &kind.name], kind.used_bytes);
    }
}
