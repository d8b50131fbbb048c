//! Finds the newest messages of one topic name, through the key index.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use highwater_broker::access::{BROWSER_CLIENT_ID, BrowseError, ReadFailure, Records, Router};
use highwater_metadata::acl::Identity;
use highwater_runtime::interval;
use highwater_runtime::task::{LocalBoxFuture, timeout, yield_now};
use highwater_types::{Offset, TopicId, TopicIdPartition};

use crate::context::authorization::{AclSnapshot, history_start_ms};
use crate::delivery::filtered;
use crate::frontend::MqttFrontend;
use crate::mapping::has_expired;
use crate::mapping::source::RecordMapper;
use crate::mapping::{as_topic_name, topics};

/// How long a search may take, and how long it waits for the end offset of one partition.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
const END_OFFSET_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a payload is truncated.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The number of offsets that are searched first.
const FIRST_WINDOW: u64 = 1_024;

/// How many partitions are searched in the object store at once.
const CONCURRENT_TIERS: usize = 16;

/// One stored message of a topic name.
#[derive(Debug)]
pub struct HistoryMessage {
    /// The partition of its record.
    pub partition: TopicIdPartition,
    /// The offset of its record.
    pub offset: Offset,
    /// The record's timestamp in ms, or -1.
    pub timestamp: i64,
    /// The QoS.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
    /// The first 16 KiB of the payload.
    pub payload: Vec<u8>,
    /// The length of the whole payload.
    pub payload_len: usize,
}

impl MqttFrontend {
    /// Whether `who` may see past messages that are not retained.
    pub(super) fn may_read_history(&self, who: &Identity) -> bool {
        self.ctx.settings.allows_replays || who.is_exempt
    }

    pub(super) fn check_may_read_history(&self, who: &Identity) -> Result<(), BrowseError> {
        let why = "Only a super user may read the history, because mqtt.replay.enable is false.";
        let denied = || BrowseError::Denied(why.to_owned());
        self.may_read_history(who).then_some(()).ok_or_else(denied)
    }

    /// Returns the newest `limit` messages of the topic `name` that `who` may receive, newest first,
    /// and whether all partitions were searched.
    ///
    /// # Errors
    /// [`BrowseError::Invalid`] if `name` is not a topic name, and [`BrowseError::Denied`] if
    /// replays are off.
    pub fn history<'a>(
        &'a self,
        router: &'a Router,
        who: &'a Identity,
        name: &'a str,
        limit: usize,
    ) -> LocalBoxFuture<'a, Result<(Vec<HistoryMessage>, bool), BrowseError>> {
        Box::pin(async move {
            if as_topic_name(name.as_bytes()).is_none() {
                let why = "Only a topic name has a history. Enter one that has no wildcards and is not under $SYS.";
                return Err(BrowseError::Invalid(why.to_owned()));
            }
            self.check_may_read_history(who)?;
            let allows = |topic| {
                AclSnapshot::new(&self.ctx)
                    .deliver((who, BROWSER_CLIENT_ID), name, topic)
                    .is_allowed()
            };
            let mut partitions = topics::mapped_partitions(&self.ctx.broker);
            partitions.retain(|(key, history)| {
                history.may_match(name)
                    && (who.is_exempt || allows(key.topic) && allows(TopicId::NONE))
            });
            let runtime = self.ctx.broker.runtime();
            let (deadline, mut all, mut is_complete) =
                (runtime.mono() + SEARCH_TIMEOUT, Vec::new(), true);
            let search = async |(partition, tier_end)| {
                let (search, mut found) = (
                    Search {
                        router,
                        partition,
                        name,
                        limit,
                    },
                    Vec::new(),
                );
                let left = deadline.saturating_sub(runtime.mono());
                (
                    timeout(runtime, left, search.run(tier_end, &mut found))
                        .await
                        .flatten(),
                    found,
                )
            };
            // The disks come first, because the tier of a partition without the name can take all the time.
            let mut tiers = Vec::new();
            for (partition, _) in partitions {
                let (tier_end, found) = search((partition, None)).await;
                is_complete &= tier_end.is_some();
                tiers.extend((tier_end > Some(Offset::ZERO)).then_some((partition, tier_end)));
                merge(&mut all, found, limit);
            }
            let mut searches = stream::iter(tiers)
                .map(&search)
                .buffer_unordered(CONCURRENT_TIERS);
            while all.len() < limit
                && let Some((searched, found)) = searches.next().await
            {
                is_complete &= searched.is_some();
                merge(&mut all, found, limit);
            }
            if let Some(start_ms) = history_start_ms(&self.ctx.security, who) {
                all.retain(|(_, message)| message.timestamp >= start_ms);
            }
            Ok((all.into_iter().map(|(_, it)| it).collect(), is_complete))
        })
    }
}

/// Adds older messages of one partition. Partitions are merged by time, but each keeps the order of
/// its offsets.
fn merge(all: &mut Vec<(i64, HistoryMessage)>, found: Vec<HistoryMessage>, limit: usize) {
    for message in found {
        let newer = all
            .iter()
            .rfind(|(_, it)| it.partition == message.partition);
        all.push((
            newer.map_or(i64::MAX, |it| it.0).min(message.timestamp),
            message,
        ));
    }
    all.sort_by_key(|(time, _)| Reverse(*time));
    all.truncate(limit);
}

/// The search of one partition. The log is read forwards, so it takes windows from the end. A window
/// grows while messages are missing, and shrinks if it has too many.
struct Search<'a> {
    router: &'a Router,
    partition: TopicIdPartition,
    name: &'a str,
    limit: usize,
}

impl Search<'_> {
    /// Adds the newest messages to `found`, newest first: those before `tier_end`, or else those on disk.
    /// Returns the end of the tiered offsets that it left out, or 0; `None` if the partition is unavailable.
    async fn run(
        &self,
        tier_end: Option<Offset>,
        found: &mut Vec<HistoryMessage>,
    ) -> Option<Offset> {
        let Self {
            router,
            partition,
            name,
            limit,
        } = *self;
        let runtime = router.broker().runtime();
        let mut end = match tier_end {
            Some(end) => end,
            None => timeout(runtime, END_OFFSET_TIMEOUT, router.committed_end(partition)).await??,
        };
        let mut left_out = Offset::ZERO;
        let (mut log_start, mut window) = (Offset::ZERO, FIRST_WINDOW);
        while log_start < end && found.len() < limit {
            let first = Offset(end.0.saturating_sub(window)).max(log_start);
            let (mut from, mut newest, mut count) = (first, VecDeque::new(), 0);
            while from < end && count <= 2 * limit {
                if tier_end.is_none()
                    && let Some(until) = router.tiered_until(partition, from).await
                {
                    (from, log_start, left_out) = (until, until, until.min(end));
                    newest.clear();
                    continue;
                }
                match filtered::read(router, partition, from..end, &[name]).await {
                    Ok(records) if records.end() > from => {
                        count += self.collect(&records, from..end, &mut newest);
                        from = records.end();
                    }
                    Ok(_) => runtime.sleep(interval::RETRY).await,
                    Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
                        (from, log_start) = (start, start)
                    }
                    Err(_) => return None,
                }
                yield_now().await;
            }
            if from < end {
                window = end.since(from).div_ceil(4);
            } else {
                found.extend(newest);
                (end, window) = (first, window.saturating_mul(2));
            }
        }
        Some(left_out)
    }

    /// Keeps the last messages of `records` within `range` at the front of `newest`. Returns their number.
    fn collect(
        &self,
        records: &Records,
        range: Range<Offset>,
        newest: &mut VecDeque<HistoryMessage>,
    ) -> usize {
        let (broker, mut count) = (self.router.broker(), 0);
        let mut mapper = RecordMapper::new(broker, self.partition).with_backlog();
        for frame in records.frames().filter(|it| range.contains(&it.offset)) {
            if let Some((offset, message)) = mapper.messages([frame].into_iter()).next()
                && message.topic == self.name
                && !has_expired(broker, &message)
            {
                let payload_len = message.payload.len();
                newest.push_front(HistoryMessage {
                    partition: self.partition,
                    offset,
                    timestamp: frame.timestamp,
                    qos: message.fields.qos,
                    retain: message.fields.retain,
                    payload: message.payload[..payload_len.min(PAYLOAD_BYTES_MAX)].to_vec(),
                    payload_len,
                });
                newest.truncate(self.limit);
                count += 1;
            }
        }
        count
    }
}
