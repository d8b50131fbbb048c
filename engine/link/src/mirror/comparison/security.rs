//! Compares the users, ACLs and quotas of a link's source with those of this cluster. Those of the link's
//! own user are not needed here.

use std::collections::{BTreeMap, BTreeSet};

use highwater_kafka_client::ClientError;
use highwater_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use highwater_metadata::quotas::QuotaEntity;
use highwater_types::{Omission, StateKind};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use kafka_protocol::protocol::Request;

use super::{Comparer, Found, Unknown, check};

/// The code that matches every value in a filter of DescribeAcls.
const ANY: i8 = 1;
const DESCRIBE: &str = "DESCRIBE on the cluster";

impl Comparer<'_> {
    pub(super) async fn users(&self) -> Found {
        // Both an empty list and null mean all users, but Kafka 4.4 does not respond if it denies null.
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(Vec::new()));
        let Some(response) = self.call_if_served(&request).await? else {
            return Ok(Vec::new());
        };
        check(response.error_code, DESCRIBE)?;
        let (broker, state) = (&self.context.broker, self.context.broker.metadata().state());
        let own = state.users().cloned();
        let own = own.unwrap_or_else(|| broker.settings().security.initial_users.clone());
        let names = response.results.iter().map(|result| result.user.as_str());
        let names = names.filter(|name| Some(*name) != self.own_user() && !own.contains(name));
        let rest = ". Create them here with `highwater user set`";
        Ok(Vec::from_iter(Omission::of_names(
            StateKind::Users,
            names,
            rest,
        )))
    }

    pub(super) async fn acls(&self) -> Found {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let response = self.call_if_served(&request).await?.unwrap_or_default();
        if response.error_code == ResponseError::SecurityDisabled.code() {
            return Ok(Vec::new());
        }
        let (broker, kind) = (&self.context.broker, StateKind::Acls);
        let outcome = check(response.error_code, DESCRIBE);
        // Only a cluster with an authorizer denies anything.
        let is_enforced =
            matches!(outcome, Err(Unknown::Denied(_))) || !response.resources.is_empty();
        if is_enforced && !broker.settings().security.has_authorizer {
            let why = "the source enforces them, and this cluster allows everything. See `highwater \
                       secure init`";
            return Ok(vec![Omission::new(kind, why)]);
        }
        outcome?;
        let mut resources = response.resources;
        // Kafka's clients could not decode these types, so Highwater returns them only on request.
        for own_type in ResourceType::OWN {
            if self.is_standby {
                let request = request.clone().with_resource_type_filter(own_type as i8);
                resources.extend(
                    self.call_if_served(&request)
                        .await?
                        .unwrap_or_default()
                        .resources,
                );
            }
        }
        let (state, own) = (
            broker.metadata().state(),
            self.own_user().map(|it| format!("User:{it}")),
        );
        let all = resources
            .iter()
            .flat_map(|it| it.acls.iter().map(move |acl| (it, acl)));
        let lacking = all.filter(|(resource, acl)| {
            own.as_deref() != Some(acl.principal.as_str())
                && binding(resource, acl).is_none_or(|acl| !state.acls().contains(&acl))
        });
        let lacking = lacking.map(|(it, acl)| match binding(it, acl) {
            Some(acl) => acl.to_string(),
            None => format!("one of {} on {}", acl.principal, it.resource_name),
        });
        let rest = ". Add them here with `highwater acl`";
        Ok(Vec::from_iter(Omission::of_names(
            kind,
            BTreeSet::from_iter(lacking),
            rest,
        )))
    }

    pub(super) async fn quotas(&self) -> Found {
        let response = self
            .call_if_served(&DescribeClientQuotasRequest::default())
            .await?;
        let response = response.unwrap_or_default();
        check(response.error_code, "DESCRIBE_CONFIGS on the cluster")?;
        let state = self.context.broker.metadata().state();
        let own = BTreeMap::from_iter(state.quotas().iter());
        let link_id = self.view.link.definition.client_id();
        let lacking = response.entries.iter().flatten().filter_map(|entry| {
            let parts = entry.entity.iter();
            let parts = parts.map(|it| (it.entity_type.as_str(), it.entity_name.as_deref()));
            let is_of_link = parts.clone().any(|(kind, name)| match kind {
                "user" => name.is_some() && name == self.own_user(),
                _ => name == Some(&link_id),
            });
            let entity = QuotaEntity::parse(parts.clone());
            let values = entity.ok().and_then(|entity| own.get(&entity).copied());
            let is_here = entry.values.iter().all(|wanted| {
                let mut all = values.into_iter().flat_map(|values| values.iter());
                all.any(|(key, value)| {
                    key.name() == wanted.key.as_str() && value.as_f64() == wanted.value
                })
            });
            let shown = parts.map(|(kind, name)| format!("{kind} {}", name.unwrap_or("default")));
            (!is_of_link && !is_here).then(|| Vec::from_iter(shown).join(" with "))
        });
        let rest = ". Set the same values here with `highwater quota set`";
        Ok(Vec::from_iter(Omission::of_names(
            StateKind::Quotas,
            lacking,
            rest,
        )))
    }

    fn own_user(&self) -> Option<&str> {
        let sasl = self.view.link.definition.login.sasl.as_ref();
        sasl.map(|sasl| &*sasl.user)
    }

    /// `None` if the source lacks the API.
    async fn call_if_served<Q: Request + 'static>(
        &self,
        request: &Q,
    ) -> Result<Option<Q::Response>, ClientError> {
        let connection = self.view.client.any_connection().await?;
        match connection.call(request, 0..=i16::MAX).await {
            Err(ClientError::Unsupported { .. }) => Ok(None),
            response => response.map(Some),
        }
    }
}

/// `None` if this release does not know one of its codes.
fn binding(resource: &DescribeAclsResource, acl: &AclDescription) -> Option<Acl> {
    Some(Acl {
        resource_type: ResourceType::from_code(resource.resource_type)?,
        name: resource.resource_name.to_string(),
        pattern: PatternType::from_code(resource.pattern_type)?,
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: Operation::from_code(acl.operation)?,
        permission: Permission::from_code(acl.permission_type)?,
    })
}
