//! The values that the swarm draws for the engine's internal sizes and durations.

/// What precedes the name of a knob among the settings of a plan or a scenario.
pub const PREFIX: &str = "knob.";

/// Every [`highwater_types::Knob`]. The values are small enough for a run of kilobytes and seconds to
/// reach them.
pub const KNOBS: &[(&str, &[u64])] = &[
    ("knob.cache.idle.ms", &[250, 1_000]),
    ("knob.coordinator.load.bytes", &[1, 1_000]),
    ("knob.eviction.kept.divisor", &[1_000_000_000]),
    ("knob.group.count.interval.ms", &[500]),
    ("knob.group.timers.prune.bytes", &[1, 500]),
    ("knob.health.limit.shown.ms", &[3_000]),
    ("knob.journal.buffer.append.bytes", &[150, 1_000]),
    ("knob.journal.buffer.file.bytes", &[300, 3_000]),
    ("knob.journal.pause.ms", &[100, 1_000]),
    ("knob.journal.read.bytes", &[4_096, 16_384]),
    ("knob.journal.reclaim.tasks", &[1]),
    ("knob.journal.replay.write.bytes", &[1, 500]),
    ("knob.journal.run.age.ms", &[300, 3_000]),
    ("knob.journal.runs", &[2, 8]),
    ("knob.kafka.large.request.bytes", &[1, 100]),
    ("knob.kafka.pending.responses", &[1, 2]),
    ("knob.kafka.produce.yield.bytes", &[1, 500]),
    ("knob.key.index.builder.records", &[3, 20]),
    ("knob.key.index.job.files", &[1, 2]),
    ("knob.key.index.merged.offsets", &[1, 3]),
    ("knob.key.index.read.bytes", &[1, 1_000]),
    ("knob.key.index.span.records", &[1, 4]),
    ("knob.key.read.result.bytes", &[1, 500]),
    ("knob.key.read.scan.bytes", &[1, 1_000]),
    ("knob.log.cleaner.read.bytes", &[1_000, 3_000]),
    ("knob.log.index.store.bytes", &[300, 3_000]),
    ("knob.log.index.sync.ms", &[500, 3_000]),
    ("knob.log.offline.read.bytes", &[100, 1_000]),
    ("knob.log.pack.batch.bytes", &[1, 300]),
    ("knob.log.pack.block.bytes", &[1, 600]),
    ("knob.log.pack.extend.bytes", &[1, 1_500]),
    ("knob.log.pack.roll.bytes", &[4_000, 16_000]),
    ("knob.log.pack.sample.bytes", &[1, 2_000]),
    ("knob.log.packed.read.bytes", &[1, 3_000]),
    ("knob.log.producer.snapshot.bytes", &[1, 4_000]),
    ("knob.log.recovery.syncs", &[1]),
    ("knob.log.rewrite.read.bytes", &[1_000, 3_000]),
    ("knob.log.rewrite.unsynced.bytes", &[1, 2_000]),
    ("knob.log.scrub.read.bytes", &[3_000, 10_000]),
    ("knob.log.size.store.bytes", &[300, 3_000]),
    ("knob.log.verified.ranges", &[1, 2]),
    ("knob.log.write.buffer.bytes", &[1, 256, 2_048]),
    ("knob.memory.small.batch.bytes", &[1, 500]),
    ("knob.mqtt.catch.up.bytes", &[1, 1_000]),
    ("knob.mqtt.coordinator.event.sessions", &[1, 2]),
    ("knob.mqtt.coordinator.page.bytes", &[1]),
    ("knob.mqtt.coordinator.tick.keys", &[1, 3]),
    ("knob.mqtt.idle.save.offsets", &[1, 20]),
    ("knob.mqtt.missed.claims", &[1]),
    ("knob.mqtt.presence.round.events", &[1, 2]),
    ("knob.mqtt.qos2.round.bytes", &[1, 500]),
    ("knob.mqtt.queued.responses", &[2, 8]),
    ("knob.mqtt.read.bytes", &[300, 2_000]),
    ("knob.mqtt.reference.load.count", &[1, 2]),
    ("knob.mqtt.retained.checkpoint.bytes", &[1, 3_000]),
    ("knob.mqtt.retained.read.bytes", &[300, 2_000]),
    ("knob.mqtt.session.queue.bytes", &[1, 2_000]),
    ("knob.mqtt.shared.backlog.records", &[1, 5]),
    ("knob.mqtt.shared.payload.bytes", &[1, 100]),
    ("knob.mqtt.shared.reserved.serials", &[2, 16]),
    ("knob.mqtt.shared.waiting.records", &[1, 3]),
    ("knob.mqtt.turn.bytes", &[1, 300]),
    ("knob.mqtt.will.round.bytes", &[1, 200]),
    ("knob.mqtt.will.tick.grace.periods", &[1]),
    ("knob.partition.append.sizes", &[2, 8]),
    ("knob.partition.producer.page.count", &[1, 2]),
    ("knob.partition.tail.unread.bytes", &[1, 1_000]),
    ("knob.peer.dial.ms", &[300, 1_000]),
    ("knob.peer.unused.ticks", &[1, 2]),
    ("knob.peer.write.bytes", &[1, 500]),
    ("knob.peer.write.step.bytes", &[100, 2_000]),
    ("knob.quorum.in.flight.messages", &[1, 2]),
    ("knob.quorum.log.growth.bytes", &[1, 4_000]),
    ("knob.quorum.message.bytes", &[1, 300]),
    ("knob.rebalance.elections", &[1]),
    ("knob.rebalance.growth.partitions", &[1, 2]),
    ("knob.rebalance.moves", &[1, 2]),
    ("knob.remote.block.bytes", &[1, 1_000]),
    ("knob.remote.page.chunks", &[2, 3]),
    ("knob.repair.response.bytes", &[1, 1_000]),
    ("knob.repair.sealed.reports", &[1, 2]),
    ("knob.replay.scan.bytes", &[1, 1_000]),
    ("knob.replication.alter.isr.backoff.ms", &[1, 20]),
    ("knob.replication.alter.isr.changes", &[1, 3]),
    ("knob.replication.compression.block.bytes", &[1, 2_000]),
    ("knob.replication.compression.inline.bytes", &[0, 2_000]),
    ("knob.replication.copy.slots", &[1, 2]),
    ("knob.replication.dial.ms", &[300, 3_000]),
    ("knob.replication.fetch.wait.ms", &[50, 200]),
    ("knob.restore.originals.bytes", &[1, 2_000]),
    ("knob.restore.unsynced.bytes", &[1, 2_000]),
    ("knob.retention.forced.cleaning.bytes", &[1, 3_000]),
    ("knob.share.confirmation.ms", &[100, 1_000]),
    ("knob.share.dead.letter.batch.bytes", &[1, 1_500]),
    ("knob.share.partition.idle.ms", &[200, 2_000]),
    ("knob.share.response.bytes", &[1, 1_000]),
    ("knob.tier.downloads", &[1]),
    ("knob.tier.principal.loads", &[2]),
    ("knob.tier.range.bytes", &[1, 2_000]),
    ("knob.tier.stream.lifetime.ms", &[50]),
    ("knob.transaction.wait.ms", &[1, 20]),
    ("knob.transaction.waiting.requests", &[1]),
    ("knob.writer.batch.bytes", &[200, 2_000]),
];

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn find_knobs(path: &Path, names: &mut Vec<String>) {
        if let Ok(entries) = path.read_dir() {
            entries.for_each(|entry| find_knobs(&entry.unwrap().path(), names));
        } else if path.extension().is_some_and(|it| it == "rs") && !path.ends_with("knob.rs") {
            let source = std::fs::read_to_string(path).unwrap();
            let calls = source.split("Knob::new(").skip(1);
            names.extend(calls.map(|it| format!("{PREFIX}{}", it.split('"').nth(1).unwrap())));
        }
    }

    #[test]
    fn every_knob_of_the_engine_is_listed_once() {
        let mut names = Vec::new();
        find_knobs(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine"),
            &mut names,
        );
        names.sort();
        assert_eq!(names, Vec::from_iter(KNOBS.iter().map(|it| it.0)));
    }
}
