//! The metrics of the broker's core: the quorum, the cluster, replication and the disk.

use std::collections::BTreeSet;

use highwater_broker::{Activity, Broker, BrokerCounters, RemoteCounters};
use highwater_metadata::MetadataState;
use highwater_quorum::Status;
use highwater_runtime::metrics::Counter;
use highwater_types::BrokerId;

use super::{Metric as M, Scrape};
use crate::health::Report;

pub(super) fn add_health(scrape: &mut Scrape, report: &Report) {
    scrape.count(M::Healthy, &[], report.is_healthy().into());
    let mut series = BTreeSet::new();
    for reason in &report.reasons {
        series.extend(
            reason
                .brokers
                .iter()
                .map(|id| (&reason.code, id.to_string())),
        );
        if reason.brokers.is_empty() {
            series.insert((&reason.code, String::new()));
        }
    }
    for (code, broker) in series {
        scrape.count(M::HealthReason, &[code, &broker], 1);
    }
    if let Some(tolerated) = report.tolerated_failures {
        for (scope, count) in [("quorum", tolerated.quorum), ("writes", tolerated.writes)] {
            scrape.count(M::ToleratedFailures, &[&scope], count.into());
        }
    }
}

/// Adds what the controller `me` reports for the whole cluster.
pub(super) fn add_controller(
    scrape: &mut Scrape,
    me: BrokerId,
    state: &MetadataState,
    quorum: &Status,
) {
    for broker in state.brokers() {
        scrape.count(M::BrokerUp, &[&broker.id.0], (!broker.fenced).into());
    }
    let voters = quorum.members.iter().filter(|it| it.is_voter);
    scrape.count(M::QuorumVoters, &[], voters.count() as u64);
    for member in &quorum.members {
        let own = (member.id == me).then_some(quorum.last);
        let lag = quorum
            .last
            .saturating_sub(own.or(member.matched).unwrap_or(0));
        scrape.count(M::QuorumLag, &[&member.id.0], lag);
    }
    let partitions = state.topics().flat_map(|topic| &topic.partitions);
    let offline = partitions.filter(|it| it.leader.is_none());
    scrape.count(M::PartitionsOffline, &[], offline.count() as u64);
    scrape.count(M::ClusterTopics, &[], state.topic_count() as u64);
    scrape.count(M::ClusterPartitions, &[], state.partition_count());
}

pub(super) fn add_counters(scrape: &mut Scrape, counters: &BrokerCounters) {
    let (partitions, cleaner) = (&counters.partitions, &counters.cleaner);
    for (metric, label, counter) in [
        (M::IsrChanges, "shrink", &partitions.isr_shrinks),
        (M::IsrChanges, "expand", &partitions.isr_expansions),
        (M::Elections, "preferred", &partitions.preferred_elections),
        (M::Elections, "other", &partitions.other_elections),
        (M::Elections, "unclean", &partitions.unclean_elections),
    ] {
        scrape.count(metric, &[&label], counter.get());
    }
    for (metric, counter) in [
        (M::DiskFailures, &partitions.disk_failures),
        (M::Truncated, &partitions.truncated_records),
        (M::RecoveryTruncated, &counters.recovery_truncated_bytes),
        (M::ScrubRemaining, &counters.scrub.remaining_bytes),
        (M::ScrubEnded, &counters.scrub.ended_s),
        (M::LeaderReadBytes, &counters.leader_read_bytes),
        (M::CompactionPasses, &cleaner.passes),
        (M::CompactionFailures, &cleaner.failures),
        (M::CompactionRead, &cleaner.read_bytes),
        (M::CompactionWritten, &cleaner.written_bytes),
        (M::PackingRead, &counters.packer.read_bytes),
        (M::PackingWritten, &counters.packer.written_bytes),
        (M::PackingFailures, &counters.packer.failures),
        (M::KeyIndexSize, &counters.key_index.stored_bytes),
        (M::KeyIndexRead, &counters.key_index.indexed_bytes),
        (M::KeyIndexWritten, &counters.key_index.written_bytes),
        (M::KeyIndexLookups, &counters.key_index.lookups),
        (M::KeyIndexScanned, &counters.key_index.scanned_bytes),
        (M::KeyIndexFailures, &counters.key_index.failures),
    ] {
        scrape.count(metric, &[], counter.get());
    }
    let seconds = |micros: &Counter| micros.get() as f64 / 1e6;
    scrape.add(M::CompactionBusy, &[], seconds(&cleaner.busy_us));
    scrape.add(M::Recovery, &[], seconds(&counters.recovery_us));
    scrape.histogram(M::Fsyncs, &[], partitions.fsyncs.get());
}

pub(super) fn add_journal(scrape: &mut Scrape, broker: &Broker) {
    let journal = broker.journal_sample();
    scrape.count(M::JournalBytes, &[], journal.size_bytes);
    scrape.count(M::JournalCommits, &[], journal.commits);
    scrape.count(M::JournalRejected, &[], journal.rejected);
    scrape.count(M::JournalErrors, &[], journal.errors);
}

pub(super) fn add_store(scrape: &mut Scrape, counters: &RemoteCounters) {
    scrape.count(M::RemoteUploaded, &[], counters.uploaded_bytes.get());
    scrape.count(M::RemoteDownloaded, &[], counters.downloaded_bytes.get());
    scrape.count(M::RemoteDeleted, &[], counters.deleted_objects.get());
    scrape.count(M::RemoteUploadLag, &[], counters.upload_lag_bytes.get());
    let errors = counters.errors.get();
    for activity in Activity::ALL {
        let count = errors.get(&activity).copied().unwrap_or(0);
        scrape.count(M::RemoteErrors, &[&activity.name()], count);
    }
}

/// Adds what the controller reports about tiers and backups.
pub(super) fn add_store_contents(scrape: &mut Scrape, state: &MetadataState, now_ms: i64) {
    let tiered = state.tiers().map(|(_, it)| it.log.stored_len());
    scrape.count(M::TieredBytes, &[], tiered.sum());
    if let Some(last) = &state.backups().last {
        let age_ms = now_ms.saturating_sub(last.started_ms).max(0);
        scrape.add(M::BackupAge, &[], age_ms as f64 / 1e3);
        scrape.count(M::BackupSize, &[], last.stored_len);
    }
    if let Some(found) = state.verification() {
        let age_ms = now_ms.saturating_sub(found.at_ms).max(0);
        scrape.add(M::BackupVerificationAge, &[], age_ms as f64 / 1e3);
        scrape.count(M::BackupDamaged, &[], found.damage.len() as u64);
    }
}
