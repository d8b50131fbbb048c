//! The `zstd` subcommand of `highwater-load`: the speed of zstd on one core, without a broker.

use std::io;
use std::time::{Duration, Instant};

use highwater_protocol_kafka::batch::HEADER_BYTES;

use crate::LoadError;
use crate::codec::Codec;
use crate::logs::Logs;
use crate::payload::Values;
use crate::report::Report;

const DURATION: Duration = Duration::from_millis(500);
const BATCH_BYTES: usize = 64 << 10;
/// The size of a block of a packed segment.
const BLOCK_BYTES: usize = 256 << 10;

/// Decompresses the batches of `produce --codec zstd`, and compresses log lines at level 1.
pub fn run() -> Result<Report, LoadError> {
    let mut report = Report::new("zstd");
    let failed = |source| LoadError::Io {
        during: "run zstd",
        source,
    };
    let mut out = Vec::with_capacity(2 * BLOCK_BYTES);
    let mut decompressor = zstd::bulk::Decompressor::new().map_err(failed)?;
    for (key, values) in [
        ("decompress_mb_s", Values::Fixed(1_024)),
        ("decompress_logs_mb_s", Values::Logs),
    ] {
        let payloads = values.encode(BATCH_BYTES, Codec::Zstd)?;
        let rate = mb_s(&payloads, |payload| {
            decompressor.decompress_to_buffer(&payload.batch[HEADER_BYTES..], &mut out)
        });
        report.number(key, rate.map_err(failed)?, "MB/s");
    }
    let mut logs = Logs::default();
    let blocks: Vec<_> = (0..16).map(|_| logs.lines(BLOCK_BYTES).concat()).collect();
    let mut compressor = zstd::bulk::Compressor::new(1).map_err(failed)?;
    let rate = mb_s(&blocks, |block| {
        compressor.compress_to_buffer(block, &mut out)?;
        Ok(block.len())
    });
    report.number("compress_logs_mb_s", rate.map_err(failed)?, "MB/s");
    Ok(report)
}

/// Repeats `work` over `inputs`; `work` returns the uncompressed bytes that it processed.
fn mb_s<T>(inputs: &[T], mut work: impl FnMut(&T) -> io::Result<usize>) -> io::Result<f64> {
    let (start, mut bytes) = (Instant::now(), 0);
    for input in inputs.iter().cycle() {
        bytes += work(input)?;
        if start.elapsed() >= DURATION {
            break;
        }
    }
    Ok(bytes as f64 / 1e6 / start.elapsed().as_secs_f64())
}
