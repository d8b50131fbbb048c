//! How a consumer follows the log start offset, and resets a position that is out of range.

use std::time::Duration;

use super::Consumer;
use crate::client::offsets::log_start;
use crate::exemption::Exemption;
use crate::history::losses::ANY_OFFSET;
use crate::history::{Failure, TopicPartition};

impl Consumer {
    /// Resets out-of-range positions to the log start offset. Must run after all Fetch responses
    /// were received, because it may use a connection on which one is pending. Returns whether
    /// there was no error.
    pub(super) async fn reset_offsets(&mut self) -> bool {
        let mut went_well = true;
        for (partition, sent) in std::mem::take(&mut self.out_of_range) {
            match log_start(&mut self.route, partition).await {
                Ok(Some(start)) => self.on_out_of_range(partition, sent, start),
                Ok(None) => went_well = false,
                Err(error) => {
                    self.run.log_error(&self.name, &error);
                    went_well = false;
                }
            }
        }
        went_well
    }

    /// Handles OFFSET_OUT_OF_RANGE for a fetch `sent` then, given the leader's log start offset `start`.
    fn on_out_of_range(&mut self, partition: TopicPartition, sent: Duration, start: i64) {
        let name = &self.name;
        let cursor = self
            .cursors
            .get_mut(&partition)
            .expect("every partition has a cursor");
        let what = format!(
            "{name}, {partition}: OFFSET_OUT_OF_RANGE at offset {}, and the log starts at {start}",
            cursor.next
        );
        self.run.log(name, what.clone());
        self.run.marks.add("workload.consumer-out-of-range");
        // A cut may have removed the last record read, or reverted the log start offset since the fetch.
        let is_cut = || {
            self.run
                .excuses_cut(partition, cursor.next - 1, cursor.positioned_at)
                || self.run.excuses_cut(partition, ANY_OFFSET, sent)
        };
        if (start <= cursor.next || start > self.run.start_max(partition)) && !is_cut() {
            let property = "readability: a committed offset stays readable until it is deleted";
            self.run
                .fail(Failure::safety(property, what).about(partition.at(cursor.next)));
        }
        (cursor.next, cursor.last_fetched_epoch) = (start, None);
        cursor.positioned_at = sent;
    }

    /// Checks the log start offset of a Fetch response.
    pub(super) fn check_log_start(&mut self, partition: TopicPartition, start: i64) {
        // The broker may have died while its response was on the way.
        let (_, sent) = self.route.last_answered();
        let cursor = self
            .cursors
            .get_mut(&partition)
            .expect("every partition has a cursor");
        let (before, at) = std::mem::replace(&mut cursor.log_start, (start, sent));
        // Fetch exposes a log start offset before it is durable, so a crash may revert it. Only the
        // DeleteRecords response waits for durability.
        let history = self.run.history.borrow();
        let died = history.died_since(at);
        // So may a clean restart or a recovery, if the leader failed to write that offset. With
        // min.insync.replicas=1, any storage fault is outside the fault model (docs/users/guarantees.md).
        let mut failed = history
            .failed_deletions
            .get(&partition)
            .into_iter()
            .flatten();
        let is_outside_model =
            self.run.cluster.is_single_node() || self.run.plan.topic(partition).min_in_sync == 1;
        let was_not_written = is_outside_model && failed.any(|to| *to == before || *to < 0);
        drop(history);
        let may_revert = died || was_not_written;
        if start < before
            && !self
                .run
                .excuses_cut(partition, ANY_OFFSET, cursor.fetched_at)
            && !(self.run.exemptions).excuses(Exemption::LogStartReverted, may_revert)
        {
            self.run.fail(
                Failure::safety(
                    "log start offset monotonicity: a consumer never sees it decrease",
                    format!("{}, {partition}: {start} after {before}", self.name),
                )
                .about(partition),
            );
        }
    }
}
