//! Runs the transaction coordinator on the partitions of `__transaction_state`, and connects it to
//! the leaders of the partitions in a transaction.
//!
//! ```text
//!  producer --first Produce--> leader --Verify--> coordinator      (verification)
//!  producer --EndTxn--> coordinator --WriteMarker--> each leader   (markers)
//! ```

mod hold;
mod markers;
mod quota;
mod verification;

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use highwater_broker::access::Router;
use highwater_broker::coordinator::{CALL_TIMEOUT, CoordinatorError, Service};
use highwater_broker::{Broker, Evictor, IdleEntry};
use highwater_coordinator::transactions::{
    Config, Event, Outcomes, Replay, Tables, TransactionCoordinator, WriteMarker, id_bytes,
};
use highwater_metadata::settings::{BrokerSettings, InternalTopicSettings};
use highwater_metadata::state::TRANSACTIONS_TOPIC;
use highwater_protocol_peer::{Handlers, PeerRejection, Request, Response};
use highwater_runtime::Lock;
use highwater_runtime::task::Semaphore;
use highwater_types::{
    EndTransaction, LeaderEpoch, Principal, TopicIdPartition, TransactionSequence, plant,
};

use crate::peer::{VerifyTransaction, WriteTxnMarker};

pub(crate) use markers::append_marker;
pub(crate) use quota::stored_len;
pub(crate) use verification::{Unverified, VerifyError, verify};

use crate::KafkaFrontend;
use crate::error_code::{ResponseError, WireCode};

/// Limit on this broker's calls in flight. They share their connections with heartbeats, which must
/// not find the call limit of a connection reached.
const CALLS_MAX: usize = 2_048;

/// The coordinator service for transactions.
pub(crate) struct Transactions {
    calls: Semaphore,
    outcomes: Lock<Outcomes>,
    tables: Tables,
    evictor: Evictor,
}

impl Transactions {
    pub(crate) fn new(broker: &Broker) -> Self {
        Self {
            calls: Semaphore::new(CALLS_MAX),
            outcomes: Lock::default(),
            tables: Tables::new(broker.limit_monitor().memory()),
            evictor: Evictor::default(),
        }
    }

    /// The transactions that this broker has decided since its start.
    pub(crate) fn outcomes(&self) -> MutexGuard<'_, Outcomes> {
        self.outcomes.lock()
    }
}

impl Service for Transactions {
    type Machine = TransactionCoordinator;
    type Error = ResponseError;

    const TOPIC: &'static str = TRANSACTIONS_TOPIC;

    fn topic_settings(settings: &BrokerSettings) -> &InternalTopicSettings {
        &settings.transactions.topic
    }

    fn config(broker: &Broker) -> Config {
        let settings = broker.settings();
        let id_expiration_ms = settings.transactions.id_expiration_ms;
        plant!("transactional-ids-stay" => let id_expiration_ms = u64::MAX);
        Config {
            timeout_ms_max: settings.transactions.timeout_ms_max,
            id_expiration_ms,
            idle_ms_min: settings.producer_eviction_idle_ms_min,
        }
    }

    fn loader(&self) -> Replay {
        Replay::new(self.tables.clone())
    }

    fn error(error: CoordinatorError) -> ResponseError {
        error.wire()
    }

    fn collect_counts(&self, coordinator: &mut TransactionCoordinator) {
        if coordinator.has_outcomes() {
            coordinator.move_outcomes_to(&mut self.outcomes());
        }
    }

    async fn call(
        &self,
        broker: &Arc<Broker>,
        epoch: LeaderEpoch,
        marker: &WriteMarker,
    ) -> Option<Event> {
        let (partition, written) = (marker.partition, Event::MarkerWritten(marker.clone()));
        // A coordinator adds only partitions that are in its metadata, and the metadata of its
        // successor is newer. So a missing partition was deleted.
        let state = broker.metadata().state();
        let Some(leader_epoch) = state.partition_by_id(partition).map(|it| it.leader_epoch) else {
            broker.runtime().mark("txn.topic-deleted");
            return Some(written);
        };
        drop(state);
        let end = EndTransaction {
            producer: marker.producer,
            commit: marker.commit,
            sequence: TransactionSequence {
                coordinator_epoch: epoch.wire(),
                number: marker.number,
            },
        };
        let call = WriteTxnMarker {
            partition,
            leader_epoch,
            end,
        };
        // A marker names no user, but the tag in its producer id stands for one.
        let owner = Principal::user(&marker.producer.id.owner_tag().0.to_string());
        self.call_leader(broker, &owner, partition, call)
            .await
            .ok()?;
        Some(written)
    }
}

impl Transactions {
    /// Sends `call` once to the leader of `partition`, which may be this broker.
    async fn call_leader<R: Request>(
        &self,
        broker: &Arc<Broker>,
        principal: &Principal,
        partition: TopicIdPartition,
        call: R,
    ) -> Response<R> {
        let _permit = self.calls.acquire_for(principal).await;
        let router = Router::shared(Arc::clone(broker));
        Box::pin(router.call_leader(partition, call, CALL_TIMEOUT)).await
    }
}

/// Evicts idle transactional ids from all coordinators of this broker, unless there is room for `id`.
pub(crate) fn make_room(frontend: &KafkaFrontend, id: &str) {
    let Transactions {
        tables, evictor, ..
    } = frontend.transactions.service();
    // The requests on other threads must fit too.
    let wanted = id_bytes(id) * frontend.broker.settings().memory.threads;
    let account = tables.ids.account();
    if !Evictor::is_due(account, wanted) {
        return;
    }
    evictor.run(frontend.broker.runtime(), || {
        let shards = frontend.transactions.open_shards();
        let mut idle = BTreeMap::<_, Vec<_>>::new();
        for shard in &shards {
            shard.update(|coordinator, now| {
                for (id, owner, idle_ms) in coordinator.evictable(now) {
                    idle.entry(owner.clone()).or_default().push(IdleEntry {
                        idle_ms,
                        amount: id_bytes(id),
                        key: (shard, Arc::clone(id)),
                    });
                }
            });
        }
        let usage = tables.ids.with_usage(Clone::clone);
        for (shard, id) in Evictor::select(account, &usage, idle) {
            shard.event(Event::Evict(id));
        }
        let freed = usage.used().saturating_sub(tables.ids.used());
        (usage.used() / id_bytes(""), freed / id_bytes(""))
    });
}

/// Adds the handlers of the requests between coordinators and partition leaders.
pub(crate) fn add_handlers(frontend: &Arc<KafkaFrontend>, handlers: &mut Handlers) {
    hold::add_handlers(frontend, handlers);
    handlers.add(frontend, async |frontend, _, it: VerifyTransaction| {
        let verdict = verification::handle(&frontend, &it.id, it.producer, it.add, it.partitions);
        verdict.await.map_err(PeerRejection::unavailable)
    });
    handlers.add(frontend, async |frontend, _, it: WriteTxnMarker| {
        match append_marker(&frontend, it.partition, Some(it.leader_epoch), it.end).await {
            // The transaction has ended here before, or a newer coordinator is ending it.
            Err(
                ResponseError::InvalidProducerEpoch | ResponseError::TransactionCoordinatorFenced,
            ) => Ok(()),
            appended => appended.map_err(PeerRejection::unavailable),
        }
    });
}
