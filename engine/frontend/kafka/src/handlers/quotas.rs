//! DescribeClientQuotas and AlterClientQuotas. Source: KIP-546.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_metadata::quotas::{
    EntityName, NameFilter, QuotaAlteration, QuotaEntity, QuotaError, QuotaFilter, QuotaValues,
};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_request as alter_request,
    alter_client_quotas_response as alter_response,
    describe_client_quotas_response as describe_response,
};

use super::topics::ApiError;
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode, quota_filter};

/// The match types of a filter component.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// Handles DescribeClientQuotas from this broker's metadata.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let broker = &frontend.broker;
    let filter = match filter(&request) {
        Ok(filter) => filter,
        Err(error) => return describe_error(error),
    };
    let state = broker.metadata().state();
    let selected = state.quotas().iter().filter(|it| filter.matches(it.0));
    let entries = selected.map(|(entity, values)| described(entity, values));
    DescribeClientQuotasResponse::default()
        .with_error_message(None)
        .with_entries(Some(entries.collect()))
}

/// The response to a DescribeClientQuotas request that failed.
pub(crate) fn describe_error((error, message): ApiError) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(message)))
        .with_entries(None)
}

fn filter(request: &DescribeClientQuotasRequest) -> Result<QuotaFilter, ApiError> {
    let mut components = Vec::new();
    for component in &request.components {
        let names = match (component.match_type, component._match.as_deref()) {
            (MATCH_EXACT, Some(name)) => NameFilter::Only(EntityName::Exact(name.into())),
            (MATCH_DEFAULT, None) => NameFilter::Only(EntityName::Default),
            (MATCH_ANY, None) => NameFilter::Any,
            _ => {
                let message = "a filter needs match type 0 with a name, or 1 or 2 without a name";
                return Err((ResponseError::InvalidRequest, message.to_owned()));
            }
        };
        components.push((component.entity_type.as_str(), names));
    }
    QuotaFilter::parse(components, request.strict).map_err(|it| (quota_filter(&it), it.to_string()))
}

fn described(entity: &QuotaEntity, values: &QuotaValues) -> describe_response::EntryData {
    // Kafka lists `client-id` before `user`.
    let mut components = Vec::from_iter(entity.components());
    components.sort_by_key(|(entity_type, _)| entity_type.name());
    let components = components.into_iter().map(|(entity_type, name)| {
        let name = name.as_option().map(|name| name.to_owned().into());
        describe_response::EntityData::default()
            .with_entity_type(StrBytes::from_static_str(entity_type.name()))
            .with_entity_name(name)
    });
    let values = values.iter().map(|(key, value)| {
        describe_response::ValueData::default()
            .with_key(StrBytes::from_static_str(key.name()))
            .with_value(value.as_f64())
    });
    describe_response::EntryData::default()
        .with_entity(components.collect())
        .with_values(values.collect())
}

/// Handles AlterClientQuotas on the controller. Responds when all live brokers have applied the
/// changes.
pub(crate) async fn alter(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let broker = &frontend.broker;
    let parsed = alterations(&request.entries);
    let valid: Vec<QuotaAlteration> = parsed.iter().flatten().cloned().collect();
    let metadata = broker.metadata();
    let committed = metadata.alter_quotas(&valid, request.validate_only).await;
    broker.await_propagation().await;
    let mut committed = committed.map(Vec::into_iter);
    let results = parsed.into_iter().map(|parsed| {
        parsed?;
        let results = committed
            .as_mut()
            .map_err(|it| (it.wire(), it.to_string()))?;
        let result = results.next().expect("each alteration has a result");
        result.map_err(rejected)
    });
    alter_response(request, results)
}

/// The response with one of `results` for each entry of `request`.
pub(crate) fn alter_response(
    request: AlterClientQuotasRequest,
    results: impl Iterator<Item = Result<(), ApiError>>,
) -> AlterClientQuotasResponse {
    let entries = request.entries.into_iter().zip(results);
    let entries = entries.map(|(entry, result)| {
        let entity = entry.entity.into_iter().map(|component| {
            alter_response::EntityData::default()
                .with_entity_type(component.entity_type)
                .with_entity_name(component.entity_name)
        });
        let (code, message) = match result {
            Ok(()) => (0, None),
            Err((error, message)) => (error.code(), Some(StrBytes::from_string(message))),
        };
        alter_response::EntryData::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_entity(entity.collect())
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

/// Parses each entry. If an entity appears twice, both entries are rejected.
fn alterations(entries: &[alter_request::EntryData]) -> Vec<Result<QuotaAlteration, ApiError>> {
    let entity_of = |entry: &alter_request::EntryData| {
        let components = entry.entity.iter();
        QuotaEntity::parse(components.map(|it| (&*it.entity_type, it.entity_name.as_deref())))
    };
    let entities: Vec<_> = entries.iter().map(entity_of).collect();
    let mut counts: BTreeMap<&QuotaEntity, u32> = BTreeMap::new();
    for entity in entities.iter().flatten() {
        *counts.entry(entity).or_default() += 1;
    }
    let alterations = entries.iter().zip(&entities).map(|(entry, entity)| {
        let entity = entity.clone().map_err(rejected)?;
        if counts[&entity] > 1 {
            let message = "each entity must appear at most once".to_owned();
            return Err((ResponseError::InvalidRequest, message));
        }
        let ops = entry.ops.iter();
        let ops = ops.map(|op| (op.key.to_string(), (!op.remove).then_some(op.value)));
        let ops = ops.collect();
        let expected = entry
            .unknown_tagged_fields
            .get(&highwater_protocol_admin::EXPECTED_VALUE_TAG);
        let expected = expected.map(|field| field.get(1..).unwrap_or_default().to_vec());
        Ok(QuotaAlteration {
            entity,
            ops,
            expected,
        })
    });
    alterations.collect()
}

fn rejected(error: QuotaError) -> ApiError {
    (error.wire(), error.to_string())
}
