//! The fetch loop of `consume`: tracks positions, and retries while a leader is unavailable.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use crate::client::{
    Client, ClientError, Cluster, Fetched, Isolation, OffsetSpec, Right, TIMEOUT, Topic,
};

/// The `max_wait_ms` of each Fetch request.
const WAIT_MS: i32 = 500;
/// Kafka's OFFSET_OUT_OF_RANGE error code.
const OUT_OF_RANGE: i16 = 1;
const CORRUPT: i16 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// An offset for each partition.
pub(super) type Offsets = BTreeMap<i32, i64>;

/// Reads the partitions of one topic.
pub(super) struct Reader {
    client: Client,
    cluster: Cluster,
    topic: Topic,
    isolation: Isolation,
}

/// The part of each partition that remains to be read.
pub(super) struct Range {
    /// The next fetch offsets.
    pub(super) positions: Offsets,
    /// The exclusive end offsets; `None` follows the partitions without end.
    pub(super) ends: Option<Offsets>,
}

impl Range {
    fn end(&self, partition: i32) -> i64 {
        let end = self.ends.as_ref().and_then(|ends| ends.get(&partition));
        end.copied().unwrap_or(i64::MAX)
    }
}

impl Reader {
    pub(super) fn new(
        mut client: Client,
        topic: &str,
        isolation: Isolation,
    ) -> Result<Self, ClientError> {
        let (cluster, topic) = client.topic_for(topic, "read")?;
        Ok(Self {
            client,
            cluster,
            topic,
            isolation,
        })
    }

    /// The indexes of the topic's partitions.
    pub(super) fn partitions(&self) -> Vec<i32> {
        let partitions = self.topic.partitions.iter();
        partitions.map(|partition| partition.index).collect()
    }

    pub(super) fn offsets(
        &mut self,
        partitions: &[i32],
        spec: OffsetSpec,
    ) -> Result<Offsets, ClientError> {
        self.client
            .offsets(&self.cluster, &self.topic, partitions, spec)
    }

    /// Fetches the next records of `range` and advances it. Returns `None` at its end.
    pub(super) fn poll(&mut self, range: &mut Range) -> Result<Option<Vec<Fetched>>, ClientError> {
        let mut wanted = range.positions.clone();
        wanted.retain(|partition, at| *at < range.end(*partition));
        if wanted.is_empty() {
            return Ok(None);
        }
        let mut failing_since = None;
        let mut fetched = loop {
            match self.fetch(&wanted) {
                // The broker may be restarting or the leader may have changed: retry for a while.
                Err(error) if is_transient(&error) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > TIMEOUT {
                        return Err(error);
                    }
                    thread::sleep(RETRY_PAUSE);
                    if let Ok((cluster, topic)) = self.client.topic(&self.topic.name, false) {
                        (self.cluster, self.topic) = (cluster, topic);
                    }
                }
                result => break result?,
            }
        };
        for found in &mut fetched {
            let end = range.end(found.partition);
            found.records.retain(|record| record.offset < end);
            range.positions.insert(found.partition, found.next_offset);
        }
        Ok(Some(fetched))
    }

    /// Returns the offsets from which each partition has `count` records before `ends`, or its log
    /// start offset if it has fewer. Markers, aborted records and compacted offsets do not count,
    /// so this reads backwards from the end, in ranges of increasing length.
    pub(super) fn before_end(
        &mut self,
        ends: &Offsets,
        count: i64,
    ) -> Result<Offsets, ClientError> {
        let partitions: Vec<i32> = ends.keys().copied().collect();
        let starts = self.offsets(&partitions, OffsetSpec::Start)?;
        let start = |partition: &i32| starts.get(partition).copied().unwrap_or(0);
        let mut from = ends.clone();
        let wanted = usize::try_from(count).unwrap_or(usize::MAX);
        let mut missing: BTreeMap<i32, usize> = ends.keys().map(|index| (*index, wanted)).collect();
        let mut length = count;
        loop {
            missing.retain(|partition, count| *count > 0 && from[partition] > start(partition));
            if missing.is_empty() {
                return Ok(from);
            }
            let earlier = |index: &i32| (*index, (from[index] - length).max(start(index)));
            let mut range = Range {
                positions: missing.keys().map(earlier).collect(),
                ends: Some(from.clone()),
            };
            from.extend(&range.positions);
            let mut offsets: BTreeMap<i32, Vec<i64>> = BTreeMap::new();
            while let Some(fetched) = self.poll(&mut range)? {
                for found in fetched {
                    let new = found.records.iter().map(|record| record.offset);
                    offsets.entry(found.partition).or_default().extend(new);
                }
            }
            for (partition, count) in &mut missing {
                let offsets = offsets.remove(partition).unwrap_or_default();
                if let Some(extra) = offsets.len().checked_sub(*count) {
                    from.insert(*partition, offsets[extra]);
                }
                *count = count.saturating_sub(offsets.len());
            }
            length = length.saturating_mul(4);
        }
    }

    /// Rejects an offset that is out of range for any of `partitions`.
    pub(super) fn check_in_range(
        &mut self,
        partitions: &[i32],
        offset: i64,
    ) -> Result<(), ClientError> {
        let ends = self.offsets(partitions, OffsetSpec::End)?;
        let starts = self.offsets(partitions, OffsetSpec::Start)?;
        for (partition, end) in ends {
            let start = starts.get(&partition).copied().unwrap_or(0);
            if offset < start || offset > end {
                return Err(ClientError::Rejected {
                    what: format!("read {}-{partition} at offset {offset}", self.topic.name),
                    code: OUT_OF_RANGE,
                    message: Some(format!("the partition's offset range is [{start}, {end})")),
                });
            }
        }
        Ok(())
    }

    /// Fetches once. Fails if any partition has an error.
    fn fetch(&mut self, positions: &Offsets) -> Result<Vec<Fetched>, ClientError> {
        let (cluster, topic) = (&self.cluster, &self.topic);
        let fetched = self
            .client
            .fetch(cluster, topic, positions, self.isolation, WAIT_MS)?;
        let Some(failed) = fetched.iter().find(|found| found.error != 0) else {
            return Ok(fetched);
        };
        let (partition, at) = (failed.partition, failed.next_offset);
        if failed.error == OUT_OF_RANGE {
            // This error names the valid range.
            self.check_in_range(&[partition], at)?;
        }
        let name = &self.topic.name;
        let error = ClientError::Rejected {
            what: format!("read {name}-{partition} at offset {at}"),
            code: failed.error,
            message: None,
        };
        Err(self.client.needs(Right::Topic("read", name), error))
    }
}

fn is_transient(error: &ClientError) -> bool {
    // OFFSET_OUT_OF_RANGE is retriable only for a consumer with a reset policy. Here the user chose
    // the start position. A broker returns CORRUPT_MESSAGE only if no replica has an intact copy of
    // the records.
    let is_final = matches!(
        error,
        ClientError::Rejected {
            code: OUT_OF_RANGE | CORRUPT,
            ..
        }
    );
    !is_final && (error.is_retriable() || error.is_unreachable())
}
