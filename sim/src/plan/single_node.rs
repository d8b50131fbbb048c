//! Plan generation for single-node runs. A cluster plan starts with the same draws.
//!
//! The order of the draws determines every seed's plan: moving one draw changes all later ones.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use kafka_protocol::records::Compression;

use super::fault::{UNITS, draw_fault};
use super::{
    ClientsPlan, Durability, Plan, ProducerPlan, SequentialFault, Timeouts, TopicPlan, draw_clock,
    pick, pick_ms,
};
use crate::runtime::Buggify;
use crate::workload::CODECS;

/// The fault families. Each is enabled or disabled per run.
const FAMILIES: [&str; 10] = [
    "kill", "power", "power", "sync", "stall", "slow", "full", "reset", "read", "stop",
];

impl Plan {
    /// Generates the plan of a single-node run.
    pub(super) fn draw_single_node(seed: u64) -> Self {
        let rng = &mut stream(seed, "plan");
        let all_on = chance(rng, 300);
        let topics = (0..pick(rng, 1, 2)).map(|_| TopicPlan::draw(rng)).collect();
        let producers = (0..pick(rng, 1, 4))
            .map(|_| ProducerPlan::draw(rng))
            .collect();
        let mut on = |permille: u32| all_on || chance(rng, permille);
        let families: Vec<&'static str> = FAMILIES.iter().copied().filter(|_| on(500)).collect();
        let (slow_net, short_reads, unlikely) = (on(300), on(500), on(300));
        let strikes = draw_sequential_faults(&families, rng);
        Self {
            seed,
            brokers: 1,
            timeouts: Timeouts {
                session: Duration::from_millis(1_500),
                heartbeat: Duration::from_millis(300),
                lag_max: Duration::from_secs(10),
            },
            steps: Vec::new(),
            topics,
            mqtt: None,
            keyed: None,
            secure: None,
            remote: None,
            upgrade: Default::default(),
            share_group: None,
            settings: Default::default(),
            compression: Default::default(),
            producers,
            consumers: pick(rng, 1, 2) as u16,
            clients: ClientsPlan::default(),
            commits: chance(rng, 700),
            members: [0, 0, 2, 3][pick(rng, 0, 3) as usize],
            recreate: chance(rng, 300),
            churn: chance(rng, 500),
            measures_latency: chance(&mut stream(seed, "plan.latency"), 500),
            reassigns: false,
            alters_min_isr: false,
            forwards: false,
            racks: false,
            sequential_faults: strikes,
            minority_fails: false,
            any_segment: false,
            safety: pick_ms(rng, 4_000, 25_000),
            sync_mean: pick_ms(rng, 1, 20),
            write_back_permille: pick(rng, 0, 1) as u32 * pick(rng, 10, 400) as u32,
            write_back_unit: UNITS[pick(&mut stream(seed, "plan.write-back-unit"), 0, 4) as usize],
            cache_reverts: chance(&mut stream(seed, "plan.cache-reverts"), 250),
            short_read_permille: if short_reads {
                pick(rng, 10, 500) as u32
            } else {
                0
            },
            half_open: chance(&mut stream(seed, "plan.half-open"), 250),
            slow_net_permille: if slow_net {
                pick(rng, 1, 100) as u32
            } else {
                0
            },
            clocks: vec![draw_clock(rng)],
            buggify: Buggify {
                fire_permille: if unlikely { 250 } else { 0 },
            },
            fetch_version: pick(rng, 4, 12) as i16,
            sessions: chance(rng, 600),
            flush: pick_ms(rng, 50, 5_000),
            checkpoint: pick_ms(rng, 100, 5_000),
            unavailability_max: None,
            reseeds: Vec::new(),
            no_faults_after: None,
            mutant: None,
            tail_bytes: [0, 10_000, 1 << 20][pick(rng, 0, 2) as usize],
        }
    }
}

impl TopicPlan {
    pub(crate) fn draw(rng: &mut SimRng) -> Self {
        Self {
            partitions: pick(rng, 1, 4) as i32,
            durability: if chance(rng, 150) {
                Durability::Replicated
            } else {
                Durability::Fsync
            },
            segment_bytes: 1 << pick(rng, 12, 18),
            retention_ms: chance(rng, 150).then(|| pick(rng, 500, 15_000)),
            retention_bytes: chance(rng, 150).then(|| pick(rng, 0, 60_000)),
            deletes_records: chance(rng, 250),
            compaction: None,
            replicas: 1,
            min_in_sync: 1,
            unclean: false,
        }
    }
}

impl ProducerPlan {
    fn draw(rng: &mut SimRng) -> Self {
        let version = pick(rng, 3, 12) as i16;
        let codec = CODECS[pick(rng, 0, 4) as usize];
        Self {
            idempotent: chance(rng, 650),
            batch_max: [1, 2, 5, 20][pick(rng, 0, 3) as usize],
            value_max: [0, 30, 300, 2_000][pick(rng, 0, 3) as usize],
            pause_max: pick_ms(rng, 50, 1_200),
            window: [1, 1, 2, 3, 5][pick(rng, 0, 4) as usize],
            version,
            // Brokers reject zstd in Produce versions before 7.
            codec: if codec == Compression::Zstd && version < 7 {
                Compression::None
            } else {
                codec
            },
            acks_all: true,
            epoch_bump_percent: 0,
            null_percent: 0,
        }
    }
}

fn draw_sequential_faults(families: &[&'static str], rng: &mut SimRng) -> Vec<SequentialFault> {
    if families.is_empty() {
        return Vec::new();
    }
    let count = pick(rng, 1, 14);
    let one = |_| {
        let family = families[pick(rng, 0, families.len() as u64 - 1) as usize];
        let fault = draw_fault(family, rng);
        SequentialFault {
            after: pick_ms(rng, 20, 3_000),
            fault,
        }
    };
    (0..count).map(one).collect()
}
