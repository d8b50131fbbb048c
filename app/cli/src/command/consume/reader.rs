//! The fetch loop of `consume`: tracks positions, and retries while a leader is unavailable.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use highwater_client::kafka::{
    Client, ClientError, Cluster, Fetched, Isolation, Member, OffsetSpec, Right, TIMEOUT, Topic,
    TopicLookup,
};

use super::super::output;
use super::super::start_position::StartPosition;

/// The `max_wait_ms` of each Fetch request.
const WAIT_MS: i32 = 500;
/// Kafka's OFFSET_OUT_OF_RANGE error code.
const OUT_OF_RANGE: i16 = 1;
const CORRUPT: i16 = 2;
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// An offset for each partition.
pub(super) type Offsets = BTreeMap<i32, i64>;

/// Reads the partitions of one topic.
pub(super) struct Reader {
    pub(super) client: Client,
    pub(super) cluster: Cluster,
    pub(super) topic: Topic,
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
    pub(super) fn end(&self, partition: i32) -> i64 {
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

    /// Creates a member of `group` that subscribes to the topic.
    pub(super) fn member_of(&self, group: &str) -> Member {
        Member::new(&self.client, group, &self.topic)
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
        let mut fetched = self.retry(&mut |reader| reader.fetch(&wanted))?;
        for found in &mut fetched {
            let end = range.end(found.partition);
            found.records.retain(|record| record.offset < end);
            range.positions.insert(found.partition, found.next_offset);
        }
        Ok(Some(fetched))
    }

    /// Repeats `attempt` with new metadata for a while, if a broker is restarting or a leader has
    /// changed. Fails if the topic was re-created.
    pub(super) fn retry<T>(
        &mut self,
        attempt: &mut dyn FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut failing_since = None;
        loop {
            match attempt(self) {
                Err(error) if is_transient(&error) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > TIMEOUT {
                        return Err(error);
                    }
                    thread::sleep(RETRY_PAUSE);
                    if let Ok((cluster, topic)) = self.client.topic(&self.topic.name, false) {
                        topic.check_id(self.topic.id)?;
                        (self.cluster, self.topic) = (cluster, topic);
                    }
                }
                result => return result,
            }
        }
    }

    /// Resolves `start` in each of `partitions`. `ends` has the end offsets as of the start of the
    /// command; a partition that was created later is read from its beginning.
    pub(super) fn start_positions(
        &mut self,
        partitions: &[i32],
        start: StartPosition,
        ends: &Offsets,
    ) -> Result<Offsets, ClientError> {
        let (old, new): (Vec<i32>, Vec<i32>) =
            partitions.iter().partition(|it| ends.contains_key(it));
        let ends: Offsets = old.iter().map(|index| (*index, ends[index])).collect();
        let mut positions = match start {
            StartPosition::Named(OffsetSpec::End) => ends,
            StartPosition::Named(spec) => self.offsets(&old, spec)?,
            StartPosition::BeforeEnd(count) => self.before_end(&ends, count)?,
            StartPosition::At(offset) => {
                // Fail before any output is written.
                self.check_in_range(&old, offset)?;
                old.iter().map(|index| (*index, offset)).collect()
            }
        };
        positions.extend(self.offsets(&new, OffsetSpec::Start)?);
        Ok(positions)
    }

    /// Moves each position that is outside its partition's offset range to the nearest valid
    /// offset, and reports that.
    pub(super) fn clamp(&mut self, positions: &mut Offsets) -> Result<(), ClientError> {
        let partitions: Vec<i32> = positions.keys().copied().collect();
        let starts = self.offsets(&partitions, OffsetSpec::Start)?;
        for (index, end) in self.offsets(&partitions, OffsetSpec::End)? {
            let start = starts.get(&index).copied().unwrap_or(0);
            if let Some(at) = positions
                .get_mut(&index)
                .filter(|at| !(start..=end).contains(at))
            {
                let nearest = end.min(*at).max(start);
                output::note(&format!(
                    "{}-{index}: offset {at} is outside the range [{start}, {end}); continuing at \
                     {nearest}",
                    self.topic.name
                ));
                *at = nearest;
            }
        }
        Ok(())
    }

    /// Returns the offsets from which each partition has `count` records before `ends`, or its log
    /// start offset if it has fewer. Markers, aborted records and compacted offsets do not count,
    /// so this reads backwards from the end, in ranges of increasing length.
    fn before_end(&mut self, ends: &Offsets, count: i64) -> Result<Offsets, ClientError> {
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
    fn check_in_range(&mut self, partitions: &[i32], offset: i64) -> Result<(), ClientError> {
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
