//! Progress reports and cancellation of an import, an export or a restore.

use std::io;
use std::path::Path;

use highwater_kafka_log::Faults;

/// Follows a running tool. Every method does nothing by default; `()` ignores everything.
pub trait Observer {
    /// Whether the tool should remove its partial result and fail. Polled for each batch.
    fn is_interrupted(&self) -> bool {
        false
    }

    /// Receives a line for the operator.
    fn note(&self, _text: &str) {}

    /// Copying begins, of logs that have `total_len` bytes.
    fn begin(&self, _total_len: u64) {}

    /// Of those bytes, `done_len` have been read; `partition` is being read.
    fn progress(&self, _partition: &str, _done_len: u64) {}

    /// Copying has ended. May be omitted after a failure.
    fn end(&self) {}

    /// Receives the faults of a partition in Kafka's directory `dir`, or those beside them.
    ///
    /// # Errors
    /// If they cannot be reported, which fails the import.
    fn faults(
        &self,
        _dir: &Path,
        _partition: Option<(&str, u32)>,
        _faults: &Faults,
    ) -> io::Result<()> {
        Ok(())
    }
}

impl Observer for () {}
