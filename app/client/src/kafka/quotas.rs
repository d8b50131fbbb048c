//! DescribeClientQuotas and AlterClientQuotas.

use std::collections::BTreeMap;

use highwater_metadata::quotas::{QuotaEntity, QuotaKey, comparable};
use highwater_protocol_admin::EXPECTED_VALUE_TAG;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, Right};

const CLIENT_QUOTAS_MAX: i16 = 1;

/// The quotas of one entity, by the name of their key.
pub type QuotaValues = BTreeMap<String, f64>;

impl Client {
    /// Returns all quotas. Entities that only Kafka allows, such as host names, are omitted.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn quotas(&mut self) -> Result<BTreeMap<QuotaEntity, QuotaValues>, ClientError> {
        let response = self.call(&DescribeClientQuotasRequest::default(), CLIENT_QUOTAS_MAX)?;
        let message = response.error_message.map(|it| it.to_string());
        let right = Right::Cluster("describe-configs");
        self.check(right, "list the quotas", response.error_code, message)?;
        let entries = response.entries.iter().flatten().filter_map(|entry| {
            let components = entry.entity.iter();
            let components = components.map(|it| (&*it.entity_type, it.entity_name.as_deref()));
            let values = entry.values.iter().map(|it| (it.key.to_string(), it.value));
            Some((QuotaEntity::parse(components).ok()?, values.collect()))
        });
        Ok(entries.collect())
    }

    /// Sets each key of `changes` on `entity`; `None` deletes it.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] with the broker's reason: nothing changed. Others: see
    /// [`ClientError`].
    pub fn alter_quotas(
        &mut self,
        entity: &QuotaEntity,
        changes: &[(QuotaKey, Option<f64>)],
    ) -> Result<(), ClientError> {
        self.alter_quotas_if(entity, changes, None)
    }

    /// [`Client::alter_quotas`], if `entity` has the `expected` quotas.
    ///
    /// # Errors
    /// As for that; INVALID_UPDATE_VERSION if it has others.
    pub fn alter_quotas_if(
        &mut self,
        entity: &QuotaEntity,
        changes: &[(QuotaKey, Option<f64>)],
        expected: Option<&QuotaValues>,
    ) -> Result<(), ClientError> {
        let expected = expected.map(|values| {
            let values = comparable(values.iter().map(|(key, value)| (&**key, *value)));
            (EXPECTED_VALUE_TAG, [&[1], &values[..]].concat().into())
        });
        let components = entity.components().map(|(entity_type, name)| {
            EntityData::default()
                .with_entity_type(StrBytes::from_static_str(entity_type.name()))
                .with_entity_name(name.as_option().map(|name| name.to_owned().into()))
        });
        let ops = changes.iter().map(|(key, value)| {
            OpData::default()
                .with_key(StrBytes::from_static_str(key.name()))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        let entry = EntryData::default()
            .with_entity(components.collect())
            .with_ops(ops.collect())
            .with_unknown_tagged_fields(expected.into_iter().collect());
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        for result in self.call(&request, CLIENT_QUOTAS_MAX)?.entries {
            let what = format!("change the quotas of {entity}");
            let message = result.error_message.map(|it| it.to_string());
            self.check(
                Right::Cluster("alter-configs"),
                what,
                result.error_code,
                message,
            )?;
        }
        Ok(())
    }
}
