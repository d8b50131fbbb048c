//! The audit rules of the requests that change settings, ACLs, users, quotas, brokers and features.

use std::collections::BTreeMap;

use highwater_metadata::settings::{
    Key, Kind, SettingsLimits, broker_keys, group_keys, privileged_key, topic_keys,
};
use highwater_protocol_kafka::message::messages as m;
use highwater_protocol_kafka::message::messages::create_acls_request::AclCreation;
use highwater_sasl::{Mechanism, ScramHash};

use super::recorder::{CLUSTER, Code, Codes, Recorder, list};
use crate::handlers::configs::{BROKER, GROUP, TOPIC};
use crate::handlers::{acls, users};

/// The action of a request with `validate_only` that can make the broker connect to a server.
const VALIDATION: &str = "ValidateConfigs";

/// How much of a name is shown. Both names of a quota entity fit into the name of a resource.
const NAME_BYTES_MAX: usize = 200;

pub(super) fn alter_configs(
    out: &mut Recorder<'_>,
    request: &m::AlterConfigsRequest,
    response: &m::AlterConfigsResponse,
) {
    let mut codes = response.responses.iter().map(|it| it.error_code);
    for resource in &request.resources {
        let (kind, code) = (resource.resource_type, codes.next());
        let names = resource.configs.iter().map(|it| it.name.as_str());
        out.may_connect = kind == BROKER && privileged_key(names).is_some();
        if request.validate_only {
            // Omitting a privileged setting can select another object store too.
            if kind != BROKER {
                continue;
            }
            out.action = VALIDATION;
        }
        let configs = resource.configs.iter();
        let configs = configs.map(|it| ("", it.name.as_str(), it.value.as_deref()));
        out.add(config_resource(kind, &resource.resource_name), code, || {
            list(settings(kind, code, configs))
        });
    }
}

pub(super) fn alter_configs_incrementally(
    out: &mut Recorder<'_>,
    request: &m::IncrementalAlterConfigsRequest,
    response: &m::IncrementalAlterConfigsResponse,
) {
    let mut codes = response.responses.iter().map(|it| it.error_code);
    for resource in &request.resources {
        let (kind, code) = (resource.resource_type, codes.next());
        let names = resource.configs.iter().map(|it| it.name.as_str());
        out.may_connect = kind == BROKER && privileged_key(names).is_some();
        if request.validate_only {
            if !out.may_connect {
                continue;
            }
            out.action = VALIDATION;
        }
        let configs = resource.configs.iter().map(|it| {
            let (verb, value) = match it.config_operation {
                1 => ("delete ", None),
                2 => ("append ", it.value.as_deref()),
                3 => ("subtract ", it.value.as_deref()),
                _ => ("set ", it.value.as_deref()),
            };
            (verb, it.name.as_str(), value)
        });
        out.add(config_resource(kind, &resource.resource_name), code, || {
            list(settings(kind, code, configs))
        });
    }
}

fn config_resource(kind: i8, name: &str) -> (&'static str, &str) {
    match kind {
        TOPIC => ("topic", name),
        GROUP => ("group", name),
        _ if name.is_empty() => CLUSTER,
        // Leading zeros would push the id beyond the length of a name.
        _ => match name.trim_start_matches(['+', '0']) {
            "" => ("broker", "0"),
            id => ("broker", id),
        },
    }
}

/// Describes the settings of a resource of type `kind`, each given as a verb, a key and a value.
///
/// A value that was not accepted is left out: it may be a password under a misspelled key, or in the
/// URL of a bridge. The valid URL of a store has none. Each known key appears once, and of the unknown
/// keys only the first, after an error.
pub(super) fn settings<'a>(
    kind: i8,
    code: Code,
    configs: impl Iterator<Item = (&'a str, &'a str, Option<&'a str>)>,
) -> impl Iterator<Item = String> {
    let is_accepted = code == Some(0);
    let mut known = BTreeMap::new();
    let mut unknown = None;
    for (verb, name, value) in configs {
        let is_named = |key: &&Key| key.has_name(name);
        let key = match kind {
            TOPIC => topic_keys().find(is_named),
            GROUP => group_keys().find(is_named),
            _ => broker_keys().find(is_named),
        };
        let Some(key) = key else {
            unknown.get_or_insert_with(|| format!("{verb}{name:.100}"));
            continue;
        };
        let value =
            value.filter(|_| is_accepted || matches!(key.kind, Kind::StoreUrl | Kind::HttpUrl));
        let value = match value.and_then(|it| key.check(it, SettingsLimits::TINY).ok()) {
            Some(value) => format!("={}", key.shown(&value)),
            None => String::new(),
        };
        known.insert(key.name, format!("{verb}{}{value}", key.name));
    }
    known.into_values().chain(unknown.filter(|_| !is_accepted))
}

/// Truncates a long `text`, and appends its length.
fn abbreviated(text: &str) -> String {
    match text.floor_char_boundary(NAME_BYTES_MAX) {
        end if end == text.len() => text.to_owned(),
        end => format!("{}... ({} bytes)", &text[..end], text.len()),
    }
}

pub(super) fn create_acls(
    out: &mut Recorder<'_>,
    request: &m::CreateAclsRequest,
    response: &m::CreateAclsResponse,
) {
    let mut codes = response.results.iter().map(|it| it.error_code);
    for creation in &request.creations {
        add_acl(out, creation, codes.next());
    }
}

pub(super) fn delete_acls(
    out: &mut Recorder<'_>,
    request: &m::DeleteAclsRequest,
    response: &m::DeleteAclsResponse,
) {
    let mut results = response.filter_results.iter();
    for filter in &request.filters {
        let result = results.next();
        let deleted = result.map_or(&[][..], |it| &it.matching_acls);
        for it in deleted {
            let acl = AclCreation::default()
                .with_resource_type(it.resource_type)
                .with_resource_name(it.resource_name.clone())
                .with_resource_pattern_type(it.pattern_type)
                .with_principal(it.principal.clone())
                .with_host(it.host.clone())
                .with_operation(it.operation)
                .with_permission_type(it.permission_type);
            add_acl(out, &acl, Some(it.error_code));
        }
        if deleted.is_empty() {
            let (principal, code) = (
                filter.principal_filter.as_deref(),
                result.map(|it| it.error_code),
            );
            out.add(
                ("acl", principal.unwrap_or_default()),
                code,
                || match acls::filter(filter) {
                    Ok(_) if code == Some(0) => "no ACL matched".to_owned(),
                    Ok(filter) => format!("{filter:?}"),
                    Err((_, why)) => why,
                },
            );
        }
    }
}

fn add_acl(out: &mut Recorder<'_>, acl: &AclCreation, code: Code) {
    out.add(("acl", &acl.principal), code, || {
        acls::acl(acl).map_or_else(|(_, why)| why, |it| it.to_string())
    });
}

pub(super) fn alter_users(
    out: &mut Recorder<'_>,
    request: &m::AlterUserScramCredentialsRequest,
    response: &m::AlterUserScramCredentialsResponse,
) {
    let codes = Codes::of(response.results.iter().map(|it| (&it.user, it.error_code)));
    let deletions = request
        .deletions
        .iter()
        .map(|it| ("delete", &it.name, it.mechanism));
    let upsertions = request
        .upsertions
        .iter()
        .map(|it| ("set", &it.name, it.mechanism));
    let grace = users::grace_period_ms(request)
        .filter(|ms| *ms > 0)
        .map(|ms| format!(", grace_ms={ms}"))
        .unwrap_or_default();
    for (verb, name, mechanism) in deletions.chain(upsertions) {
        let mechanism = ScramHash::from_code(mechanism).map(Mechanism::Scram);
        out.add(("user", name), codes.get(&name), || {
            format!(
                "{verb} {}{grace}",
                mechanism.map_or("credential", Mechanism::name)
            )
        });
    }
}

pub(super) fn alter_quotas(
    out: &mut Recorder<'_>,
    request: &m::AlterClientQuotasRequest,
    response: &m::AlterClientQuotasResponse,
) {
    if request.validate_only {
        return;
    }

    let mut codes = response.entries.iter().map(|it| it.error_code);
    for entry in &request.entries {
        let entity = list(entry.entity.iter().map(|it| {
            format!(
                "{}={}",
                it.entity_type,
                abbreviated(it.entity_name.as_deref().unwrap_or("<default>"))
            )
        }));
        let ops = entry.ops.iter().map(|it| {
            if it.remove {
                format!("delete {}", it.key)
            } else {
                format!("set {}={}", it.key, it.value)
            }
        });
        out.add(("quota", &entity), codes.next(), || list(ops));
    }
}

pub(super) fn add_voter(
    out: &mut Recorder<'_>,
    request: &m::AddRaftVoterRequest,
    response: &m::AddRaftVoterResponse,
) {
    let id = request.voter_id.to_string();
    out.add(("broker", &id), Some(response.error_code), String::new);
}

pub(super) fn remove_voter(
    out: &mut Recorder<'_>,
    request: &m::RemoveRaftVoterRequest,
    response: &m::RemoveRaftVoterResponse,
) {
    let id = request.voter_id.to_string();
    out.add(("broker", &id), Some(response.error_code), String::new);
}

pub(super) fn unregister(
    out: &mut Recorder<'_>,
    request: &m::UnregisterBrokerRequest,
    response: &m::UnregisterBrokerResponse,
) {
    let id = request.broker_id.0.to_string();
    out.add(("broker", &id), Some(response.error_code), String::new);
}

pub(super) fn update_features(
    out: &mut Recorder<'_>,
    request: &m::UpdateFeaturesRequest,
    response: &m::UpdateFeaturesResponse,
) {
    if request.validate_only {
        return;
    }
    let updates = request.feature_updates.iter();
    let updates = updates.map(|it| format!("set {}={}", it.feature, it.max_version_level));
    out.add(CLUSTER, Some(response.error_code), || list(updates));
}
