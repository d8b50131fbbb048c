//! Whether the brokers pack their segments and compress replication.

use std::time::Duration;

use highwater_sim_runtime::stream;
use serde::{Deserialize, Serialize};

use super::{Plan, pick, pick_ms};
use crate::keys::{Via, key_names};

/// The brokers' compression settings. They apply to the internal topics too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CompressionPlan {
    /// `log.segment.compression`.
    #[serde(rename = "segment_compression", with = "Via::<SegmentCodec>")]
    pub segments: String,
    /// `log.segment.compression.delay.ms`.
    #[serde(rename = "segment_compression_delay")]
    pub delay: Duration,
    /// How long each step of the packer waits for a busy CPU.
    #[serde(rename = "packer_cpu_wait")]
    pub cpu_wait: Duration,
    /// `peer.compression`.
    #[serde(rename = "peer_compression", with = "Via::<PeerCodec>")]
    pub replication: String,
}

impl CompressionPlan {
    /// The values of `log.segment.compression`.
    pub const SEGMENTS: [&str; 3] = ["none", "producer", "zstd"];
    /// The values of `peer.compression`.
    pub const REPLICATION: [&str; 4] = ["none", "producer", "lz4", "zstd"];
}

key_names!(
    SegmentCodec,
    String,
    CompressionPlan::SEGMENTS.map(|it| (it, it.to_owned()))
);
key_names!(
    PeerCodec,
    String,
    CompressionPlan::REPLICATION.map(|it| (it, it.to_owned()))
);

impl Default for CompressionPlan {
    fn default() -> Self {
        Self {
            segments: "none".to_owned(),
            delay: Duration::ZERO,
            cpu_wait: Duration::ZERO,
            replication: "none".to_owned(),
        }
    }
}

impl Plan {
    /// Draws the compression settings. Half of the plans have only plain segments.
    pub(super) fn add_compression(&mut self) {
        let rng = &mut stream(self.seed, "plan.compression");
        let segments = [0, 0, 0, 1, 2, 2][pick(rng, 0, 5) as usize];
        self.compression = CompressionPlan {
            segments: CompressionPlan::SEGMENTS[segments].to_owned(),
            delay: Duration::from_millis(pick_ms(rng, 1, 3_000).as_millis() as u64),
            replication: CompressionPlan::REPLICATION[pick(rng, 0, 3) as usize].to_owned(),
            cpu_wait: Duration::from_millis([0, 0, 20][pick(rng, 0, 2) as usize]),
        };
    }
}
