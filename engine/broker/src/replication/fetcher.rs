//! The follower's end of replication: a task for each leader that this broker copies from.
//!
//! ```text
//!  positions that moved --Fetch--> leader --News--> partitions append --> their positions move
//!                        Progress (what was synced while a Fetch is under way)
//! ```

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Bell, PartitionKey, ReplicaNews as Lacks};
use highwater_protocol_peer::{Call, News, Notice, ReplicaFetch, ReplicaNews, Reply};
use highwater_replication::EpochEnd;
use highwater_runtime::Runtime;
use highwater_runtime::task::{Either, first};
use highwater_types::{BrokerId, ReplicaPosition};

use crate::Broker;
use crate::peer::Link;

/// The most bytes of records that one fetch asks for, and the least over a slow link.
const FETCH_BYTES: u32 = 4 << 20;
const FETCH_BYTES_MIN: u32 = 64 << 10;

/// How long a leader may hold a fetch while it has no news.
const FETCH_WAIT: Duration = Duration::from_millis(500);

/// How much longer than [`FETCH_WAIT`] an answer may take.
const FETCH_GRACE: Duration = Duration::from_secs(5);

/// How long an answer may take while its bytes keep arriving: a batch has up to 56 MiB, and links
/// may be slow.
const FETCH_MAX: Duration = Duration::from_secs(100);

/// How long connecting to a leader may take.
const DIAL_LIMIT: Duration = Duration::from_secs(1);

/// The pause after a failure. A partition that its leader could not read waits four times as long.
const PAUSE: Duration = Duration::from_millis(50);

impl<R: Runtime> Broker<R> {
    /// Starts a copying task for each leader that has none yet, and has the partitions that follow
    /// this leader ring the task's bell.
    pub(crate) fn copy_from_leaders(self: &Arc<Self>) {
        if self.cluster.is_alone() {
            return;
        }
        let mut copied = self
            .cluster
            .copied
            .lock()
            .expect("no panic holds this lock");
        for partition in self.catalog().partitions() {
            let Some((leader, _)) = partition.follows() else {
                continue;
            };
            let bell = copied.entry(leader).or_insert_with(|| {
                let bell = Bell::new();
                let copy = Arc::clone(self).copy_from(leader, Arc::clone(&bell));
                self.runtime.spawn("copy", copy);
                bell
            });
            if partition.subscribe(bell) {
                bell.ring(partition.key());
            }
        }
    }

    /// Copies from `leader` until nothing here follows it.
    async fn copy_from(self: Arc<Self>, leader: BrokerId, bell: Arc<Bell>) {
        let peers = self.cluster.peers.clone().expect("a cluster has peers");
        let mut bytes_max = FETCH_BYTES;
        while !self.is_stopping() {
            {
                // The check and the removal share one lock: a partition that starts to follow
                // `leader` later either finds this task or starts a new one.
                let mut copied = self
                    .cluster
                    .copied
                    .lock()
                    .expect("no panic holds this lock");
                let catalog = self.catalog();
                let mut partitions = catalog.partitions();
                let follows = |(found, _)| found == leader;
                if !partitions.any(|partition| partition.follows().is_some_and(follows)) {
                    copied.remove(&leader);
                    return;
                }
            }
            match peers.dial(leader, DIAL_LIMIT).await {
                Ok(link) => self.copy_over(leader, &link, &bell, &mut bytes_max).await,
                // If the leader is gone, metadata soon names another one.
                Err(_) => self.runtime.sleep(PAUSE).await,
            }
        }
    }

    /// Copies over one connection until it breaks or nothing is left to copy.
    async fn copy_over(
        self: &Arc<Self>,
        leader: BrokerId,
        link: &Link<R>,
        bell: &Arc<Bell>,
        bytes_max: &mut u32,
    ) {
        let mut followed: BTreeSet<PartitionKey> = BTreeSet::new();
        // The leader knows no positions over this connection yet, so all of them are reported.
        for partition in self.catalog().partitions() {
            bell.ring(partition.key());
        }
        // Positions sent as notices while a fetch is open. Notices may be lost, and a leader that
        // does not know a position sends nothing, so the next fetch repeats them.
        let mut noticed: BTreeSet<PartitionKey> = BTreeSet::new();
        let mut left: Vec<PartitionKey> = Vec::new();
        while !self.is_stopping() {
            std::mem::take(&mut noticed)
                .into_iter()
                .for_each(|key| bell.ring(key));
            let (positions, mut forgotten) = self.moved(bell, leader, &mut followed);
            forgotten.append(&mut left);
            if followed.is_empty() && positions.is_empty() {
                return;
            }
            // Unlikely: one batch per answer.
            let is_little = self.runtime.buggify("copy.little-at-a-time");
            let fetch = ReplicaFetch {
                bytes_max: if is_little { 1 } else { *bytes_max },
                wait_ms: u32::try_from(FETCH_WAIT.as_millis()).expect("it is short"),
                positions,
                forgotten,
            };
            let answer =
                link.call_for_much(Call::Fetch(fetch), FETCH_WAIT + FETCH_GRACE, FETCH_MAX);
            let mut answer = pin!(answer);
            let news = loop {
                match first(answer.as_mut(), bell.rung()).await {
                    Either::First(Ok(Reply::News(news))) => break news,
                    Either::First(_) => {
                        // The link may be too slow for answers of this size.
                        *bytes_max = (*bytes_max / 4).max(FETCH_BYTES_MIN);
                        return self.runtime.sleep(PAUSE).await;
                    }
                    Either::Second(()) => {
                        let (positions, forgotten) = self.moved(bell, leader, &mut followed);
                        left.extend(forgotten);
                        let keys: Vec<_> = positions.iter().map(key_of).collect();
                        noticed.extend(&keys);
                        if !keys.is_empty() && !link.notify(Notice::Progress(positions)) {
                            // Too much waits to be sent already: these positions are reported
                            // again.
                            self.runtime.sleep(PAUSE).await;
                            keys.into_iter().for_each(|key| bell.ring(key));
                        }
                    }
                }
            };
            *bytes_max = bytes_max.saturating_mul(2).min(FETCH_BYTES);
            self.take(news, bell);
        }
    }

    /// The positions that have changed since the last call, and the partitions that no longer
    /// follow `leader`.
    fn moved(
        &self,
        bell: &Arc<Bell>,
        leader: BrokerId,
        followed: &mut BTreeSet<PartitionKey>,
    ) -> (Vec<ReplicaPosition>, Vec<PartitionKey>) {
        let catalog = self.catalog();
        let (mut positions, mut forgotten) = (Vec::new(), Vec::new());
        for key in bell.take() {
            let partition = catalog.with_key(key);
            let follows = partition
                .is_some_and(|partition| partition.follows().is_some_and(|(it, _)| it == leader));
            if !follows {
                if followed.remove(&key) {
                    forgotten.push(key);
                }
                continue;
            }
            followed.insert(key);
            // A partition has no position while its disk recovers. It rings the bell when it is
            // back.
            positions.extend(partition.and_then(|partition| partition.position()));
        }
        (positions, forgotten)
    }

    fn take(&self, news: Vec<ReplicaNews>, bell: &Arc<Bell>) {
        let catalog = self.catalog();
        for one in news {
            let key = (one.topic, one.partition);
            let Some(partition) = catalog.with_key(key) else {
                continue;
            };
            let lacks = match one.news {
                News::Records {
                    from,
                    segment,
                    high_watermark,
                    log_start,
                    bytes,
                } => Lacks::Records {
                    from,
                    segment,
                    high_watermark,
                    log_start,
                    bytes,
                },
                News::Diverged { epoch, end } => Lacks::Diverged(EpochEnd { epoch, end }),
                News::OutOfRange { start, end } => Lacks::OutOfRange { start, end },
                News::NotLeader => Lacks::NotLeader,
                News::Unavailable => {
                    let (runtime, bell) = (self.runtime.clone(), Arc::clone(bell));
                    self.runtime.spawn("copy-again", async move {
                        runtime.sleep(4 * PAUSE).await;
                        bell.ring(key);
                    });
                    continue;
                }
            };
            partition.take_news(one.leader_epoch, lacks);
        }
    }
}

fn key_of(position: &ReplicaPosition) -> PartitionKey {
    (position.topic, position.partition)
}
