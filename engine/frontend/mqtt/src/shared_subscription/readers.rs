//! Reads each partition once for all shared subscriptions that this broker dispatches.
//!
//! The groups are entries in a trie, so a record touches only those that it matches.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Records, Router};
use highwater_runtime::interval;
use highwater_runtime::task::{Permit, Semaphore, oneshot, select_biased, yield_now};
use highwater_types::{Offset, TopicIdPartition, plant};

use super::SharedSubscriptionDispatchers;
use super::backlog::MatchedRecords;
use super::dispatcher::Dispatcher;
use super::group::SharedSubscription;
use crate::delivery::filtered;
use crate::delivery::match_budget::{Exclusion, MatchBudget};
use crate::delivery::tailer::READ_BYTES;
use crate::delivery::trie::{Matches, Scope, SubscriptionTrie};
use crate::filter::topic_filter;
use crate::mapping::offsets::StartOffsets;
use crate::mapping::source::{self, RecordMapper};
use crate::mapping::topics;

/// Copying or hashing this much of a topic name counts as one more step.
const STEP_NAME_BYTES: usize = 64;

/// How many lagging groups may read one partition at once.
const CATCH_UP_READS_MAX: usize = 8;

/// How often the leaders are asked for their log start offsets.
const LOG_START_INTERVAL: Duration = Duration::from_secs(2);

/// Saving a cursor ahead of retention costs at most one snapshot for this many records in the log.
const RECORDS_PER_SAVE: u64 = 256;

/// The readers of a broker. They run on one core, and only while there is a group.
pub(super) struct Readers {
    pub(super) router: Rc<Router>,
    dispatchers: Arc<SharedSubscriptionDispatchers>,
    trie: RefCell<SubscriptionTrie<Arc<Dispatcher>>>,
    /// Dropping a sender ends the reader's task.
    partitions: RefCell<BTreeMap<TopicIdPartition, (Rc<Reader>, oneshot::Sender<()>)>>,
    positions: RefCell<StartOffsets>,
    /// For the reads that wait for the object store, so that they delay no others.
    tiered_reads: Semaphore,
}

struct Reader {
    /// The first offset on the leader's disk.
    log_start: Cell<Offset>,
    catch_up_reads: Semaphore,
}

impl Readers {
    pub(super) fn new(
        dispatchers: &Arc<SharedSubscriptionDispatchers>,
        router: Rc<Router>,
    ) -> Rc<Self> {
        Rc::new(Self {
            router,
            dispatchers: Arc::clone(dispatchers),
            trie: RefCell::default(),
            partitions: RefCell::default(),
            positions: RefCell::default(),
            tiered_reads: Semaphore::new(CATCH_UP_READS_MAX),
        })
    }

    /// The offsets below which the groups at the tail have their records. A partition is missing
    /// until its leader has responded.
    pub(super) fn positions(&self) -> Ref<'_, StartOffsets> {
        self.positions.borrow()
    }

    pub(super) fn add(self: &Rc<Self>, dispatcher: &Arc<Dispatcher>) {
        self.trie.borrow_mut().insert_for(
            topic_filter(&dispatcher.filter),
            dispatcher.trie_key(),
            Arc::clone(dispatcher),
        );
        self.update_partitions();
    }

    pub(super) fn remove(&self, dispatcher: &Dispatcher) {
        self.trie
            .borrow_mut()
            .remove(topic_filter(&dispatcher.filter), dispatcher.trie_key());
        if self.trie.borrow().is_empty() {
            drop((
                self.trie.take(),
                self.partitions.take(),
                self.positions.take(),
            ));
        }
    }

    /// Starts the readers of new partitions, and stops those of deleted ones.
    pub(super) fn update_partitions(self: &Rc<Self>) {
        if self.trie.borrow().is_empty() {
            return;
        }
        let mut previous = self.partitions.take();
        for (partition, _) in topics::mapped_partitions(self.router.broker()) {
            let reader = previous
                .remove(&partition)
                .unwrap_or_else(|| self.start(partition));
            self.partitions.borrow_mut().insert(partition, reader);
        }
        for partition in previous.into_keys() {
            let positions = self.positions.take();
            self.update_groups(|group| {
                group.backlog.leave_tail(partition, positions.of(partition))
            });
            self.positions.replace(
                positions
                    .iter()
                    .filter(|(it, _)| *it != partition)
                    .collect(),
            );
        }
    }

    /// Waits for the turn of `dispatcher` to read `partition` at `from`. Returns `None` if it is deleted.
    pub(super) async fn catch_up_permit(
        &self,
        dispatcher: &Dispatcher,
        partition: TopicIdPartition,
        from: Offset,
    ) -> Option<Permit> {
        let reader = Rc::clone(&self.partitions.borrow().get(&partition)?.0);
        let acquire = async |reads: &Semaphore| match &dispatcher.owner {
            Some(owner) => reads.acquire_for(owner).await,
            None => reads.acquire().await,
        };
        let (permit, filters) = (
            acquire(&reader.catch_up_reads).await,
            [topic_filter(&dispatcher.filter)],
        );
        if filtered::tiered_until(&self.router, partition, from, &filters)
            .await
            .is_none()
        {
            return Some(permit);
        }
        drop(permit);
        Some(acquire(&self.tiered_reads).await)
    }

    /// Whether retention has deleted, or may soon delete, the first of the `unsaved` offsets that a
    /// group has passed. Its next dispatcher would report them as deleted before they were read, or
    /// depend on the object store.
    pub(super) fn is_near_log_start(
        &self,
        partition: TopicIdPartition,
        unsaved: Range<Offset>,
    ) -> bool {
        let count_min = RECORDS_PER_SAVE * self.trie.borrow().len() as u64;
        self.partitions
            .borrow()
            .get(&partition)
            .is_some_and(|(reader, _)| {
                let margin = unsaved.start.0.checked_sub(reader.log_start.get().0);
                margin
                    .is_none_or(|margin| unsaved.end.since(unsaved.start) >= margin.max(count_min))
            })
    }

    /// The offset in `partition` from which `group` must first read other partitions, because topic
    /// names have moved from there.
    pub(super) fn limit(&self, group: &SharedSubscription, partition: TopicIdPartition) -> Offset {
        plant!("share-ignores-routing" => return Offset::MAX);
        if !group.config.is_by_name {
            return Offset::MAX;
        }
        let cursor = |other| Some(group.backlog.cursor(other, &self.positions()));
        self.router
            .broker()
            .metadata()
            .state()
            .delivery_limit(partition, cursor)
    }

    fn start(self: &Rc<Self>, partition: TopicIdPartition) -> (Rc<Reader>, oneshot::Sender<()>) {
        let reader = Rc::new(Reader {
            log_start: Cell::new(Offset::ZERO),
            catch_up_reads: Semaphore::new(CATCH_UP_READS_MAX),
        });
        let (this, own, (stop, stopped)) =
            (Rc::clone(self), Rc::clone(&reader), oneshot::channel());
        self.router
            .broker()
            .runtime()
            .spawn("mqtt share reader", async move {
                let run = select_biased(
                    this.follow(partition),
                    this.track_log_start(partition, &own),
                );
                select_biased(stopped, run).await;
            });
        (reader, stop)
    }

    async fn track_log_start(&self, partition: TopicIdPartition, reader: &Reader) {
        loop {
            self.router
                .broker()
                .runtime()
                .sleep(LOG_START_INTERVAL)
                .await;
            if let Some(start) = self.router.local_start(partition, LOG_START_INTERVAL).await {
                reader.log_start.set(start);
            }
        }
    }

    async fn follow(&self, partition: TopicIdPartition) {
        let (router, runtime) = (&self.router, self.router.broker().runtime());
        let mut from = loop {
            match router.committed_end(partition).await {
                Some(end) => break end,
                None => runtime.sleep(interval::RETRY).await,
            }
        };
        self.update_groups(|group| group.backlog.has_new_lag = true);
        let (mut budget, mut must_yield) = (MatchBudget::default(), true);
        loop {
            self.positions.borrow_mut().set(partition, from);
            if std::mem::replace(&mut must_yield, true) {
                yield_now().await;
            }
            match source::follow(
                router,
                partition,
                from,
                READ_BYTES.get(),
                budget.read_wait(),
            )
            .await
            {
                Ok(records) => {
                    from = self.dispatch(partition, &records, &mut budget);
                    must_yield = budget.end_read(&self.trie.borrow(), records.stored_len());
                }
                Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
                    // Each group then reads the copies of its messages.
                    for dispatcher in self.dispatchers.all() {
                        dispatcher.leave_tail(partition, from);
                    }
                    from = start;
                }
                Err(ReadFailure::OutOfRange { end, .. }) => {
                    self.update_groups(|group| group.truncate_to(partition, end));
                    from = end;
                }
                Err(ReadFailure::Unavailable) => runtime.sleep(interval::RETRY).await,
            }
        }
    }

    /// Passes `records` to the groups that they match. Returns the offset at which to continue.
    fn dispatch(
        &self,
        partition: TopicIdPartition,
        records: &Records,
        budget: &mut MatchBudget,
    ) -> Offset {
        let scope = budget
            .excluded()
            .map_or(Scope::All, |it| self.exclude(it, partition));
        let (ctx, trie) = (&self.dispatchers.services.ctx, self.trie.borrow());
        let has_authorizer = ctx.security.settings().has_authorizer;
        let mut mapper = RecordMapper::new(&ctx.broker, partition);
        let (mut matches, mut by_group) = (Matches::default(), BTreeMap::new());
        let mut end = records.end();
        for (offset, message) in mapper.messages(records.frames()) {
            if budget.is_exhausted() {
                end = offset;
                break;
            }
            let visited = trie.find_in(scope, message.topic, &mut matches);
            let copies = matches.values.len() * (1 + message.topic.len() / STEP_NAME_BYTES);
            budget.spend(message.topic, visited + copies);
            for (id, dispatcher) in &matches.values {
                let (_, matched) = by_group
                    .entry(*id)
                    .or_insert_with(|| (*dispatcher, MatchedRecords::default()));
                matched.push(offset, message.fields.qos, message.topic, has_authorizer);
            }
        }
        for (dispatcher, matched) in by_group.into_values() {
            let must_lag = ctx.broker.runtime().buggify("mqtt.share-lags");
            dispatcher.update(|group| {
                let limit = if must_lag || !dispatcher.may_keep(group, &matched) {
                    Offset::ZERO
                } else {
                    self.limit(group, partition)
                };
                group.backlog.push_from_tail(partition, matched, limit);
            });
        }
        end
    }

    /// Makes the groups of the `excluded` owner lag, and returns the scope of the others.
    fn exclude(&self, excluded: Exclusion, partition: TopicIdPartition) -> Scope {
        let mut own = self.dispatchers.all();
        own.retain(|it| it.trie_key().0 == excluded.owner);
        if let Some(principal) = own.first().and_then(|it| it.owner.as_ref()) {
            self.router
                .broker()
                .limit_monitor()
                .report(&excluded.exceeded(principal));
        }
        let from = self.positions().of(partition);
        for dispatcher in own {
            dispatcher.leave_tail(partition, from);
        }
        Scope::Without(excluded.owner)
    }

    fn update_groups(&self, change: impl Fn(&mut SharedSubscription)) {
        for dispatcher in self.dispatchers.all() {
            dispatcher.update(&change);
        }
    }
}
