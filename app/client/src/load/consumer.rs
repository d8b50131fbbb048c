//! Reads some partitions of one leader, with one Fetch request in flight, as Kafka's consumer does.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use highwater_protocol_kafka::batch::read;

use super::{Amount, Phase, Tally, batch};
use crate::kafka::ClientError;

/// An offset for each partition.
pub type Offsets = BTreeMap<i32, i64>;

/// A connection to a leader.
pub trait Fetcher {
    /// Ends the load.
    type Error;

    /// Fetches from `positions` once, and calls `see` with the index and the encoded batches of
    /// each partition. A later call has the same partitions, or some of them.
    fn fetch(
        &mut self,
        positions: &Offsets,
        see: impl FnMut(i32, &[u8]) -> Result<(), Self::Error>,
    ) -> impl Future<Output = Result<(), Self::Error>>;
}

/// What one response has for one partition.
pub struct Records<'a> {
    /// The partition's index.
    pub partition: i32,
    /// The encoded batches. The last one may be truncated.
    pub wire: &'a [u8],
    /// The offsets that the consumer advances over. The batches may start earlier and end later.
    pub offsets: Range<i64>,
}

impl Records<'_> {
    /// Verifies and decompresses the batches, and returns the values at `offsets`, except nulls.
    ///
    /// # Errors
    /// [`ClientError::Corrupt`], which names `leader` and `topic`.
    pub fn values(
        &self,
        leader: &str,
        topic: &str,
    ) -> Result<impl Iterator<Item = Bytes>, ClientError> {
        let batches = read(self.wire).map_err(|error| ClientError::Corrupt {
            addr: leader.to_owned(),
            why: format!("{topic}-{}: {error}", self.partition),
        })?;
        let records = batches.into_iter().flat_map(|batch| batch.records);
        let unread = records.filter(|record| self.offsets.contains(&record.offset));
        Ok(unread.filter_map(|record| record.value))
    }
}

/// One connection's part of a load.
pub struct Consumer<'a> {
    /// The fetch offset of each partition that is still to be read.
    pub positions: Offsets,
    /// Where each partition ends. `None` follows the tail.
    pub ends: Option<&'a Offsets>,
    /// Where a partition that has ended is read again from. `None` reads it once.
    pub restarts: Option<&'a Offsets>,
}

impl Consumer<'_> {
    /// Fetches until all partitions have ended, `phase` is stopped or `is_enough` holds. `measure`
    /// tells what the records count as. The result has no latencies.
    ///
    /// # Errors
    /// The first error of `fetcher` or `measure`.
    pub async fn run<F: Fetcher>(
        mut self,
        fetcher: &mut F,
        phase: &Phase,
        mut is_enough: impl FnMut(&Tally) -> bool,
        mut measure: impl FnMut(Records<'_>) -> Result<Amount, F::Error>,
    ) -> Result<Tally, F::Error> {
        let mut tally = Tally::default();
        while self.has_more() && !is_enough(&tally) && !phase.is_stopped() {
            let mut total = Amount::default();
            let add = |records: Records<'_>| {
                let amount = measure(records)?;
                total.record_count += amount.record_count;
                total.bytes += amount.bytes;
                Ok(())
            };
            self.poll(fetcher, add).await?;
            tally.count(phase, total, phase.start.elapsed());
        }
        Ok(tally)
    }

    /// Restarts or drops the partitions that have ended, and returns whether any is left.
    pub fn has_more(&mut self) -> bool {
        if let Some(ends) = self.ends {
            self.positions.retain(|partition, position| {
                let has_ended = *position >= ends[partition];
                if has_ended && let Some(restarts) = self.restarts {
                    *position = restarts[partition];
                    return true;
                }
                !has_ended
            });
        }
        !self.positions.is_empty()
    }

    /// Fetches once, calls `see` for each partition that has data, and advances past it.
    ///
    /// # Errors
    /// The first error of `fetcher` or `see`.
    pub async fn poll<F: Fetcher>(
        &mut self,
        fetcher: &mut F,
        mut see: impl FnMut(Records<'_>) -> Result<(), F::Error>,
    ) -> Result<(), F::Error> {
        let mut advanced = Vec::new();
        let advance = |partition, wire: &[u8]| {
            if wire.is_empty() {
                return Ok(());
            }
            let Some(&position) = self.positions.get(&partition) else {
                return Ok(());
            };
            let last = batch::batches(wire).last();
            let next = last.map_or(position, |batch| batch.next_offset().max(position));
            advanced.push((partition, next));
            let end = self.ends.map_or(next, |ends| ends[&partition].min(next));
            see(Records {
                partition,
                wire,
                offsets: position..end,
            })
        };
        fetcher.fetch(&self.positions, advance).await?;
        self.positions.extend(advanced);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::run_blocking;

    /// Responds with one batch of four records, which starts at a multiple of four.
    struct Endless;

    impl Fetcher for Endless {
        type Error = ();

        async fn fetch(
            &mut self,
            positions: &Offsets,
            mut see: impl FnMut(i32, &[u8]) -> Result<(), ()>,
        ) -> Result<(), ()> {
            let mut wire = batch::encode(vec![(None, "value".into()); 4]);
            positions.iter().try_for_each(|(partition, position)| {
                wire[..8].copy_from_slice(&(position / 4 * 4).to_be_bytes());
                see(*partition, &wire)
            })
        }
    }

    /// Lists what is read of three partitions, until there are ten records.
    fn consume(restarts: Option<&Offsets>) -> String {
        let consumer = Consumer {
            positions: [(0, 2), (1, 0), (2, 1)].into(),
            ends: Some(&[(0, 6), (1, 3), (2, 1)].into()),
            restarts,
        };
        let mut seen = Vec::new();
        let measure = |records: Records<'_>| {
            seen.push(format!("{}: {:?}", records.partition, records.offsets));
            let record_count = records.offsets.count() as u64;
            Ok(Amount {
                record_count,
                bytes: 0,
            })
        };
        let phase = Phase::after(Duration::ZERO);
        let is_enough = |tally: &Tally| tally.record_count >= 10;
        run_blocking(consumer.run(&mut Endless, &phase, is_enough, measure)).expect("no error");
        seen.join(", ")
    }

    #[test]
    fn a_consumer_reads_each_offset_between_its_position_and_its_end_once() {
        assert_eq!(consume(None), "0: 2..4, 1: 0..3, 0: 4..6");
    }

    #[test]
    fn a_partition_that_has_ended_restarts_without_waiting_for_the_others() {
        assert_eq!(
            consume(Some(&[(0, 0), (1, 1), (2, 0)].into())),
            "0: 2..4, 1: 0..3, 2: 0..1, 0: 4..6, 1: 1..3, 2: 0..1"
        );
    }
}
