//! What a writer does once the leader has fenced the routing epoch or the fence epoch of its records.

use std::pin::Pin;

use highwater_record::StagedBatch;
use highwater_types::{FenceEpoch, plant};

use super::{DeliveryFailed, WriterTask, after};

/// How the records of client connections are fenced.
pub struct Fencing {
    /// This broker's fence epoch when it last knew that the connections were not replaced.
    pub admitted: FenceEpoch,
    /// Gets the batches that are not stored, once the leader has fenced their epochs.
    pub reroute: Reroute,
}

/// Stores the records of a batch with newer epochs. Completes when all of them are committed.
pub type Reroute = Box<
    dyn for<'a> Fn(
        &'a StagedBatch,
    ) -> Pin<Box<dyn Future<Output = Result<(), DeliveryFailed>> + 'a>>,
>;

impl WriterTask {
    /// Completes the batches below `next_sequence`, which the partition has. Passes all others to
    /// `reroute`, one at a time to keep their order, until the writer is dropped.
    pub(super) async fn run_fenced(mut self, next_sequence: i32, reroute: Option<Reroute>) {
        let runtime = self.router.broker.runtime().clone();
        self.abandon_attempts();
        let mut producer = self.producer.expect("a batch was sent");
        let last_stored = self.batches.iter().position(|(batch, _)| {
            producer = after(producer, batch);
            producer.base_sequence == next_sequence
        });
        plant!("fenced-batch-repeated" => let last_stored = None);
        for _ in 0..last_stored.map_or(0, |index| index + 1) {
            runtime.mark("writer.fenced-after-append");
            self.complete_oldest();
        }
        while !self.batches.is_empty() || self.await_records().await && self.close_batch() {
            runtime.mark("writer.rerouted");
            let result = match &reroute {
                Some(reroute) => reroute(&self.batches[0].0).await,
                None => Err(DeliveryFailed),
            };
            match result {
                Ok(()) => self.complete_oldest(),
                Err(DeliveryFailed) => self.fail_all("their routing has changed or this broker was fenced, and a partition or the controller is unavailable"),
            }
        }
    }
}
