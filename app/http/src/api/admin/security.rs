//! Users, ACLs and quotas.

use std::collections::BTreeMap;

use highwater_client::admin::acl::{self, Operations, Resource};
use highwater_client::admin::{Expected, credential_name, quota, user_name};
use highwater_client::kafka::Client;
use highwater_client::units::{ByteRate, duration_ms};
use highwater_metadata::acl::{Acl, Permission, ResourceType};
use highwater_metadata::quotas::QuotaKey;
use highwater_sasl::Credential;
use serde::{Deserialize, Serialize};

use super::{Empty, Named, Outcome, conflict, done, invalid, respond_with_field};
use crate::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetUser {
    name: String,
    #[serde(deserialize_with = "crate::user::password")]
    password: highwater_types::Secret,
    grace: Option<String>,
    /// Whether to reject the name of an existing user.
    #[serde(default)]
    is_new: bool,
    /// Whether to reject any other name.
    #[serde(default)]
    must_exist: bool,
}

/// An ACL in the syntax of `highwater acl`. A creation may list several operations.
#[derive(Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(super) struct AclText {
    permission: String,
    user: String,
    operation: String,
    resource: String,
    host: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetQuotas {
    entity: Vec<String>,
    /// `None` deletes the quota.
    quotas: BTreeMap<String, Option<String>>,
    /// What these quotas must be, as they are listed.
    #[serde(default)]
    expected: BTreeMap<String, Expected<String>>,
}

#[derive(Serialize)]
struct ListedUser {
    name: String,
    mechanisms: Vec<&'static str>,
}

#[derive(Serialize)]
struct EntityQuotas {
    entity: Vec<String>,
    quotas: BTreeMap<String, String>,
}

pub(super) fn users(client: &mut Client, _: Empty) -> Outcome {
    let users = client.users()?.into_iter().map(|(name, credentials)| {
        let mechanisms = credentials
            .into_iter()
            .map(|(hash, iterations)| credential_name(hash, iterations));
        ListedUser {
            name,
            mechanisms: Vec::from_iter(mechanisms),
        }
    });
    respond_with_field("users", Vec::from_iter(users))
}

pub(super) fn set_user(client: &mut Client, input: SetUser) -> Outcome {
    let name = user_name(&input.name).map_err(invalid)?;
    let grace_ms = input
        .grace
        .as_deref()
        .map_or(Ok(0), duration_ms)
        .map_err(invalid)?;
    if input.password.expose().is_empty() {
        return Err(invalid("The password must not be empty."));
    }
    // This also keeps a user without rights on the cluster from making the broker hash passwords.
    let existing = client.users()?.remove(&name);
    if existing.is_some() && input.is_new {
        return Err(conflict(format!(
            "The user `{name}` exists. Change its password instead."
        )));
    }
    if input.must_exist {
        Expected::Exactly(Some(()))
            .check(format!("The user `{name}`"), existing.as_ref().map(|_| &()))?;
    }
    let exists = (input.is_new || input.must_exist).then_some(input.must_exist);
    // A new password is not hashed with fewer iterations than the old one.
    let iterations = existing
        .into_iter()
        .flatten()
        .filter_map(|it| u16::try_from(it.1).ok());
    let iterations = iterations.fold(Credential::ITERATIONS_MIN as u16, u16::max);
    client.set_password(
        &name,
        &input.password,
        iterations,
        grace_ms.cast_unsigned(),
        exists,
    )?;
    done()
}

pub(super) fn delete_user(client: &mut Client, Named { name }: Named) -> Outcome {
    client.delete_user(&name)?;
    done()
}

pub(super) fn acls(client: &mut Client, _: Empty) -> Outcome {
    respond_with_field(
        "acls",
        Vec::from_iter(all_acls(client)?.into_iter().map(|acl| to_text(&acl))),
    )
}

pub(super) fn create_acls(client: &mut Client, input: AclText) -> Outcome {
    let permission = [Permission::Allow, Permission::Deny]
        .into_iter()
        .find(|it| it.name() == input.permission);
    let acls = acl::build(
        permission.ok_or_else(|| invalid("`permission` must be allow or deny."))?,
        &acl::principal(&input.user).map_err(invalid)?,
        &Operations::parse(&input.operation).map_err(invalid)?,
        &[Resource::parse(&input.resource).map_err(invalid)?],
        Some(&acl::host(&input.host).map_err(invalid)?),
    )
    .map_err(invalid)?;
    for outcome in client.create_acls(&acls)? {
        outcome?;
    }
    respond_with_field("notes", acl::notes(&acls))
}

/// Selects the ACL by its text, because other tools can create ACLs that [`acl::build`] rejects.
pub(super) fn delete_acl(client: &mut Client, input: AclText) -> Outcome {
    let found = all_acls(client)?
        .into_iter()
        .find(|it| to_text(it) == input);
    let found = found.ok_or_else(|| conflict("The ACL does not exist, so nothing was deleted."))?;
    for outcome in client.delete_acls(&[found])? {
        outcome?;
    }
    done()
}

pub(super) fn quotas(client: &mut Client, _: Empty) -> Outcome {
    let entities = client.quotas()?.into_iter().map(|(entity, values)| {
        let values = values
            .iter()
            .map(|(key, value)| (key.clone(), quota::shown(key, *value)));
        EntityQuotas {
            entity: quota::entity_texts(&entity),
            quotas: BTreeMap::from_iter(values),
        }
    });
    respond_with_field("entities", Vec::from_iter(entities))
}

pub(super) fn set_quotas(client: &mut Client, input: SetQuotas) -> Outcome {
    let entity = quota::parse_entity(&input.entity).map_err(invalid)?;
    let mut changes = Vec::new();
    for (name, text) in input.quotas {
        let key = QuotaKey::ALL.into_iter().find(|it| it.name() == name);
        let key = key.ok_or_else(|| invalid(format!("There is no quota `{name}`.")))?;
        changes.push((key, text.map(|it| quota_value(key, &it)).transpose()?));
    }
    let mut present = None;
    if !input.expected.is_empty() {
        let values = present.insert(client.quotas()?.remove(&entity).unwrap_or_default());
        for (key, expected) in &input.expected {
            let shown = values.get(key).map(|value| quota::shown(key, *value));
            expected.check(format!("The quota `{key}` of {entity}"), shown.as_ref())?;
        }
    }
    client.alter_quotas_if(&entity, &changes, present.as_ref())?;
    done()
}

fn quota_value(key: QuotaKey, text: &str) -> Result<f64, ApiError> {
    if let QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate = key {
        return Ok(text.parse::<ByteRate>().map_err(invalid)?.0 as f64);
    }
    let number = text.trim_end_matches("/s").trim_end_matches('%');
    number
        .parse()
        .map_err(|_| invalid(format!("`{}` must be a number.", key.name())))
}

fn all_acls(client: &mut Client) -> Result<Vec<Acl>, ApiError> {
    let mut acls = client.acls(None)?;
    for kind in ResourceType::OWN {
        acls.extend(client.acls(Some(kind))?);
    }
    Ok(acls)
}

fn to_text(it: &Acl) -> AclText {
    AclText {
        permission: it.permission.name().to_owned(),
        user: acl::user(&it.principal).to_owned(),
        operation: acl::operation_name(it.operation, it.resource_type).to_owned(),
        resource: Resource::of(it).to_string(),
        host: it.host.clone(),
    }
}
