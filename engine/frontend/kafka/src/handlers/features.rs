//! Feature levels: their description in ApiVersions, and UpdateFeatures.
//!
//! Source: KIP-584, KIP-778. Only `highwater.version`, the cluster level, can change (ADR 45).

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_metadata::state::FinalizeError;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::api::LEVEL_FEATURE;
use highwater_protocol_kafka::message::messages::api_versions_response::{
    FinalizedFeatureKey, SupportedFeatureKey,
};
use highwater_protocol_kafka::message::messages::update_features_request::FeatureUpdateKey;
use highwater_protocol_kafka::message::messages::update_features_response::UpdatableFeatureResult;
use highwater_protocol_kafka::message::messages::{
    ApiVersionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use highwater_types::{ClusterLevel, LevelRange};

use super::topics::{ApiError, text};
use crate::KafkaFrontend;
use crate::client::truncated;
use crate::context::Context;
use crate::deadline::await_propagation;
use crate::error_code::{ResponseError, WireCode};

/// Kafka's features whose levels clients read. With
/// `transaction.version` 2, producers use the protocol of KIP-890 if they know it. `group.version` 1
/// is KIP-848, and `share.version` 2 is KIP-932 with KIP-1191.
const KAFKA_FEATURES: [(&str, i16); 3] = [
    ("group.version", 1),
    ("share.version", 2),
    ("transaction.version", 2),
];

/// The first and the last value of `upgrade_type`; 2 is a safe downgrade.
const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

/// How much of a feature's name an error message quotes.
const NAME_BYTES_MAX: usize = 255;

/// Adds the features to an ApiVersions response of `version` 3 or later.
pub(super) fn describe(
    level: ClusterLevel,
    supported: LevelRange,
    version: i16,
    response: &mut ApiVersionsResponse,
) {
    // Clients keep the features with the highest epoch from any broker. Features change only with the
    // level, so it is their epoch. Kafka's choice, the metadata offset, would be wrong here: a broker
    // with a full disk applies later offsets while it stays at the old level.
    response.finalized_features_epoch = level.0.into();
    let own = (
        LEVEL_FEATURE,
        [supported.min, level, supported.max].map(|it| i16::from(it.0)),
    );
    let known = KAFKA_FEATURES
        .into_iter()
        .map(|(name, level)| (name, [0, level, level]));
    for (name, [min, level, max]) in known.chain([own]) {
        let name = StrBytes::from_static_str(name);
        let finalized = FinalizedFeatureKey::default()
            .with_name(name.clone())
            .with_min_version_level(level)
            .with_max_version_level(level);
        response.finalized_features.push(finalized);
        // Clients of version 3 fail on a feature whose lowest level is 0 (KAFKA-17011).
        if min > 0 || version >= 4 {
            let supported = SupportedFeatureKey::default()
                .with_name(name)
                .with_min_version(min)
                .with_max_version(max);
            response.supported_features.push(supported);
        }
    }
}

/// Handles UpdateFeatures on the controller. As in Kafka 4, one invalid update fails the request.
pub(crate) async fn update(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let mut response = UpdateFeaturesResponse::default().with_error_message(None);
    if let Err((error, why)) = apply(&frontend.broker, &request).await {
        return response
            .with_error_code(error.code())
            .with_error_message(Some(text(&why)));
    }
    if context.version() <= 1 {
        response
            .results
            .extend(request.feature_updates.into_iter().map(|it| {
                UpdatableFeatureResult::default()
                    .with_feature(it.feature)
                    .with_error_message(None)
            }));
    }
    response
}

async fn apply(broker: &Arc<Broker>, request: &UpdateFeaturesRequest) -> Result<(), ApiError> {
    let current = broker.metadata().state().level();
    let mut target = None;
    for update in &request.feature_updates {
        let level = requested_level(update, current).map_err(|why| {
            let name = truncated(&update.feature, NAME_BYTES_MAX);
            let why = format!("cannot set {name} to {}: {why}", update.max_version_level);
            (ResponseError::InvalidUpdateVersion, why)
        })?;
        target = level.or(target);
    }
    let Some(level) = target else {
        return Ok(());
    };
    let finalized = broker
        .metadata()
        .finalize_level(level, request.validate_only)
        .await;
    finalized.map_err(|error| (error.wire(), error.to_string()))?;
    if !request.validate_only {
        await_propagation(broker, request.timeout_ms).await;
    }
    Ok(())
}

/// The cluster level that `update` requests; `None` if it leaves another feature at its level.
fn requested_level(
    update: &FeatureUpdateKey,
    current: ClusterLevel,
) -> Result<Option<ClusterLevel>, String> {
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&update.upgrade_type) {
        return Err(format!("upgrade type {} is unknown", update.upgrade_type));
    }
    if &*update.feature != LEVEL_FEATURE {
        if KAFKA_FEATURES.contains(&(&*update.feature, update.max_version_level)) {
            return Ok(None);
        }
        return Err(format!("only {LEVEL_FEATURE} can be changed"));
    }
    let level = u8::try_from(update.max_version_level).map_err(|_| "there is no such level")?;
    if level > current.0 && (update.allow_downgrade || update.upgrade_type != UPGRADE) {
        return Err(format!(
            "the request is for a downgrade, but the cluster level is {current}"
        ));
    }
    Ok(Some(ClusterLevel(level)))
}

impl WireCode for FinalizeError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Downgrade(_) | Self::Blocked(..) => ResponseError::InvalidUpdateVersion,
        }
    }
}
