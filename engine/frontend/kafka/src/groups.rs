//! Runs the group coordinator on the partitions of `__consumer_offsets`.

use std::convert::Infallible;
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_broker::coordinator::{CoordinatorError, Service};
use highwater_coordinator::groups::{Config, Coordinator, Event, PlantedBugs};
use highwater_metadata::settings::{BrokerSettings, InternalTopicSettings};
use highwater_metadata::state::OFFSETS_TOPIC;
use highwater_runtime::Runtime;
use highwater_types::LeaderEpoch;

use crate::error_code::{ResponseError, WireCode};

/// The coordinator service for consumer groups.
pub(crate) struct Groups;

impl Service for Groups {
    type Machine = Coordinator;
    type Error = ResponseError;

    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn topic_settings(settings: &BrokerSettings) -> &InternalTopicSettings {
        &settings.offsets_topic
    }

    fn config<R: Runtime>(broker: &Broker<R>) -> Config {
        let (settings, runtime) = (broker.settings(), broker.runtime());
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        Config {
            initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
            session_timeout_ms_min: settings.group_session_timeout_ms_min,
            session_timeout_ms_max: settings.group_session_timeout_ms_max,
            group_size_max: count(u64::from(settings.group_size_max)),
            metadata_bytes_max: count(settings.offset_metadata_bytes_max),
            offsets_retention_ms: settings.offsets_retention_ms,
            planted_bugs: PlantedBugs {
                heartbeat_keeps_deadline: runtime.planted_bug("bug.heartbeat-keeps-deadline"),
                replacement_unwritten: runtime.planted_bug("bug.static-rejoin-unwritten"),
            },
            ..Config::default()
        }
    }

    fn error(error: CoordinatorError) -> ResponseError {
        error.wire()
    }

    /// Deletes the offsets of topics that were deleted while no coordinator was loaded.
    fn on_load<R: Runtime>(broker: &Broker<R>, coordinator: &Coordinator) -> Option<Event> {
        let (state, mut gone) = (broker.metadata().state(), coordinator.topics());
        gone.retain(|id| state.topic_by_id(*id).is_none());
        // A single-node broker's metadata may be an older copy that lacks some topics.
        (!gone.is_empty() && !broker.is_alone()).then_some(Event::TopicsDeleted(gone))
    }

    async fn call<R: Runtime>(
        &self,
        _: &Arc<Broker<R>>,
        _: LeaderEpoch,
        call: &Infallible,
    ) -> Option<Event> {
        match *call {}
    }
}
