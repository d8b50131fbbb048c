//! Divides the producer state of a broker's replicas among the owners of the producer ids.
//!
//! Replication, truncation and expiry also change that state, so it is counted periodically, and
//! the entries that were admitted since are added. Only a producer's first batch in a partition
//! takes the lock. Each broker evicts from its own replicas, whether it leads or follows them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_partition::Partition;
use highwater_runtime::{LimitMonitor, Lock, Runtime, Table};
use highwater_types::{FairUsage, Growth, LimitExceeded, MemoryKind, OwnerTag, Principal};

use super::evictor::{Evictor, IdleEntry};

/// The memory of an entry in a half-full B-tree node, and its copy in a snapshot.
const ENTRY_BYTES: usize = 512;
/// A count yields to other tasks after the partition in which it has passed this many entries.
const YIELD_AFTER_ENTRIES: usize = 20_000;

/// The memory of the producer state of each [`OwnerTag`].
pub(crate) struct ProducerUsage {
    table: Table,
    /// The first user who was seen with each tag, so that its producers count with its other state.
    /// A log does not have the name. There are at most 32,768 tags.
    owners: Lock<BTreeMap<OwnerTag, Principal>>,
    evictor: Evictor,
    evicted: AtomicU64,
}

type Counts = BTreeMap<OwnerTag, usize>;

impl ProducerUsage {
    pub(crate) fn new(monitor: &LimitMonitor) -> Self {
        Self {
            table: Table::new(MemoryKind::Producers, monitor),
            owners: Lock::new(BTreeMap::from([(OwnerTag::NONE, Principal::anonymous())])),
            evictor: Evictor::default(),
            evicted: AtomicU64::new(0),
        }
    }

    /// Charges one entry to `tag` for a request of `sender`. May be called under a partition lock.
    pub(crate) fn admit(&self, sender: &Principal, tag: OwnerTag) -> Result<(), LimitExceeded> {
        let owners = &mut *self.owners.lock();
        let is_own = tag == OwnerTag::of(sender);
        if is_own && !owners.contains_key(&tag) {
            let unnamed = holder(owners, tag);
            let held = self.table.with_usage(|usage| usage.held(&unnamed));
            self.table.add(sender, held);
            self.table.sub(&unnamed, held);
            owners.insert(tag, sender.clone());
        }
        let (holder, account) = (holder(owners, tag), self.table.account());
        // A foreign id, such as an imported one, must not make another user the largest holder.
        let limit = account.state_limit() / 4;
        let held = self.table.with_usage(|usage| usage.held(&holder));
        if !is_own && (held >= limit || account.state_room() < ENTRY_BYTES) {
            let resource = MemoryKind::Producers.resource();
            return Err(LimitExceeded::alone(resource, sender, held, limit));
        }
        // An application that restarts gets new ids, and must be able to write beside other state.
        let growth = if held < account.state_limit() / 32 {
            Growth::Existing
        } else {
            Growth::New
        };
        let admitted = self.table.admit(&holder, ENTRY_BYTES, growth);
        admitted.map_err(|exceeded| LimitExceeded {
            principal: sender.clone(),
            ..exceeded
        })?;
        self.table.add(&holder, ENTRY_BYTES);
        Ok(())
    }

    /// Replaces the charges by the entries that `partitions` have.
    pub(crate) async fn count(
        &self,
        runtime: &Runtime,
        partitions: impl Iterator<Item = &Arc<Partition>>,
    ) {
        let mut counts = Counts::new();
        let mut work = 0;
        for partition in partitions {
            work += count(partition, &mut counts);
            if work >= YIELD_AFTER_ENTRIES {
                work = 0;
                runtime.yield_to_io().await;
            }
        }
        self.replace(&counts);
    }

    /// If state is full, counts `partitions` again and evicts idle entries from them.
    pub(crate) fn make_room<'a>(
        &self,
        runtime: &Runtime,
        idle_ms_min: u64,
        partitions: impl Iterator<Item = &'a Arc<Partition>>,
    ) {
        let account = self.table.account();
        self.evictor.run(runtime, || {
            if !Evictor::is_due(account, ENTRY_BYTES) {
                return (0, 0);
            }
            let mut counts = Counts::new();
            let mut idle = BTreeMap::<_, Vec<_>>::new();
            let mut visited = 0;
            for partition in partitions {
                visited += 1 + count(partition, &mut counts);
                partition.with_log(|log| {
                    for (id, idle_ms) in log.producers().evictable(idle_ms_min) {
                        idle.entry(id.owner_tag()).or_default().push(IdleEntry {
                            idle_ms,
                            amount: ENTRY_BYTES,
                            key: (partition, id),
                        });
                    }
                });
            }
            let before = self.table.used();
            let usage = self.replace(&counts);
            let mut by_holder = BTreeMap::new();
            for (tag, entries) in idle {
                by_holder.insert(holder(&self.owners.lock(), tag), entries);
            }
            for (partition, id) in Evictor::select(account, &usage, by_holder) {
                if partition.evict_producer(id, idle_ms_min) {
                    *counts.get_mut(&id.owner_tag()).expect("it was counted") -= 1;
                    self.evicted.fetch_add(1, Ordering::Relaxed);
                }
            }
            // The count also frees the entries that were charged twice, or never created.
            let freed = before.saturating_sub(self.replace(&counts).used());
            (visited, freed / ENTRY_BYTES)
        });
    }

    pub(crate) fn evicted_count(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }

    fn replace(&self, counts: &Counts) -> FairUsage {
        let owners = self.owners.lock();
        let mut usage = FairUsage::new(MemoryKind::Producers.resource());
        for (tag, count) in counts {
            usage.add(&holder(&owners, *tag), count * ENTRY_BYTES);
        }
        self.table.replace_all(&usage);
        usage
    }
}

/// Adds the entries of `partition` to `counts`, updates their idle times, and returns their number.
fn count(partition: &Partition, counts: &mut Counts) -> usize {
    partition.age_producers();
    let mut total = 0;
    partition.with_log(|log| {
        for id in log.producers().ids() {
            *counts.entry(id.owner_tag()).or_default() += 1;
            total += 1;
        }
    });
    total
}

/// Who is charged for the producers with `tag`.
fn holder(owners: &BTreeMap<OwnerTag, Principal>, tag: OwnerTag) -> Principal {
    let unnamed = || Principal::user(&format!("(producers {})", tag.0));
    owners.get(&tag).cloned().unwrap_or_else(unnamed)
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;

    use super::*;
    use crate::base::limits::memory_pool::tests::monitor;

    #[test]
    fn ids_without_an_owner_do_not_let_a_user_block_anonymous_clients() {
        let usage = ProducerUsage::new(&monitor(&TestRuntime::new(1), 50 * ENTRY_BYTES));
        let fill = |sender: &Principal, tag| {
            (0..1_000)
                .take_while(|_| usage.admit(sender, tag).is_ok())
                .count()
        };
        let ann = Principal::user("ann");
        assert_eq!(fill(&ann, OwnerTag::NONE), 25);
        assert_eq!(fill(&ann, OwnerTag::of(&ann)), 75);
        assert!(fill(&Principal::anonymous(), OwnerTag::NONE) > 10);
    }
}
