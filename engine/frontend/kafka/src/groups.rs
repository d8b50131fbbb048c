//! Runs the group coordinator on the partitions of `__consumer_offsets`.

pub(crate) mod copied_offsets;
mod share_state;
mod snapshot;

use std::convert::Infallible;
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_broker::coordinator::{CoordinatorError, Service};
use highwater_coordinator::groups::{
    Assignor, Config, ConsumerConfig, Coordinator, Event, MigrationPolicy, Replay, Tables,
};
use highwater_metadata::settings::{
    BrokerSettings, Configs, ConsumerGroupSettings, InternalTopicSettings,
};
use highwater_metadata::state::OFFSETS_TOPIC;
use highwater_types::LeaderEpoch;
use highwater_types::Principal;

use crate::KafkaFrontend;
use crate::error_code::{ResponseError, WireCode};
pub(crate) use share_state::access_share_state;
pub(crate) use snapshot::metadata_handle;

/// The coordinator service for consumer groups.
pub(crate) struct Groups {
    tables: Tables,
    copied: copied_offsets::CopiedOffsets,
}

impl Groups {
    pub(crate) fn new(broker: &Broker) -> Self {
        Self {
            tables: Tables::new(broker.limit_monitor().memory()),
            copied: Default::default(),
        }
    }
}

/// Releases the charges for the memory that the group coordinators have freed.
pub(crate) fn update_usage(frontend: &KafkaFrontend) {
    for shard in frontend.groups.open_shards() {
        shard.update(|it, now| it.update_usage(now));
    }
}

impl Service for Groups {
    type Machine = Coordinator;
    type Error = ResponseError;

    const TOPIC: &'static str = OFFSETS_TOPIC;
    const LIMITS_LARGE_APPENDS: bool = true;

    fn writer(request: &Event) -> Option<&Principal> {
        match request {
            Event::Join(_, it) => Some(&it.owner),
            Event::Sync(_, it) => Some(&it.sender),
            Event::Commit(_, it) => Some(&it.owner),
            Event::CopyOffsets(_, copy) => Some(&copy.owner),
            Event::ConsumerHeartbeat(_, it) => Some(&it.owner),
            Event::AlterShareOffsets(_, it) | Event::CopyShareOffsets(_, it) => Some(&it.owner),
            Event::ShareState(_, it) => it.writer.as_ref(),
            _ => None,
        }
    }

    fn topic_settings(settings: &BrokerSettings) -> &InternalTopicSettings {
        &settings.offsets_topic
    }

    fn write_timeout_ms(settings: &BrokerSettings) -> u64 {
        settings.offsets_commit_timeout_ms
    }

    fn config(broker: &Broker) -> Config {
        let settings = broker.settings();
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        Config {
            initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
            session_timeout_ms_min: settings.group_session_timeout_ms_min,
            session_timeout_ms_max: settings.group_session_timeout_ms_max,
            group_size_max: count(u64::from(settings.group_size_max)),
            subscribed_bytes_max: settings.memory.budget.limit / 16,
            write_timeout_ms: settings.offsets_commit_timeout_ms,
            metadata_bytes_max: count(settings.offset_metadata_bytes_max),
            offsets_retention_ms: settings.offsets_retention_ms,
            retention_check_interval_ms: (settings.offsets_retention_ms / 4)
                .min(Config::default().retention_check_interval_ms),
            consumer: consumer_config(&settings.consumer_groups),
            share_group_size_max: settings.share_groups.size_max as usize,
            ..Config::default()
        }
    }

    fn loader(&self) -> Replay {
        Replay::new(self.tables.clone())
    }

    fn error(error: CoordinatorError) -> ResponseError {
        error.wire()
    }

    /// Deletes the offsets of topics that were deleted while no coordinator was loaded.
    fn on_load(broker: &Broker, coordinator: &Coordinator) -> Option<Event> {
        let (state, mut gone) = (broker.metadata().state(), coordinator.topics());
        gone.retain(|id| state.topic_by_id(*id).is_none());
        // A single-node broker's metadata may be an older copy that lacks some topics.
        (!gone.is_empty() && !broker.is_alone()).then_some(Event::TopicsDeleted(gone))
    }

    async fn call(&self, _: &Arc<Broker>, _: LeaderEpoch, call: &Infallible) -> Option<Event> {
        match *call {}
    }
}

fn consumer_config(settings: &ConsumerGroupSettings) -> ConsumerConfig {
    use Assignor::{Range, Uniform};
    let defaults = settings.of_group(&Configs::new());
    let first = &settings.assignors[0];
    let has_both = settings.assignors.iter().any(|it| it != first);
    ConsumerConfig {
        session_timeout_ms: defaults.session_timeout_ms,
        heartbeat_interval_ms: defaults.heartbeat_interval_ms,
        group_size_max: settings.size_max as usize,
        assignors: match (
            Assignor::from_name(first).expect("the setting is validated"),
            has_both,
        ) {
            (Uniform, true) => &[Uniform, Range],
            (Uniform, false) => &[Uniform],
            (Range, true) => &[Range, Uniform],
            (Range, false) => &[Range],
            (Assignor::Simple, _) => unreachable!("only share groups use it"),
        },
        migration_policy: match (settings.may_upgrade, settings.may_downgrade) {
            (true, true) => MigrationPolicy::Bidirectional,
            (true, false) => MigrationPolicy::Upgrade,
            (false, true) => MigrationPolicy::Downgrade,
            (false, false) => MigrationPolicy::Disabled,
        },
    }
}
