//! The APIs for settings and client quotas.

use std::collections::BTreeMap;

use highwater_metadata::acl::Operation::{AlterConfigs, DescribeConfigs};
use highwater_metadata::settings::{
    Key, Kind, SettingsLimits, broker_keys, group_keys, privileged_key, shown_key, topic_keys,
};
use highwater_protocol_kafka::message::messages as m;

use super::controller::{ControllerRequest, NO_TIMEOUT};
use super::in_handler;
use crate::audit::recorder::{CLUSTER, Code, Recorder, list};
use crate::handlers::configs::{BROKER, GROUP, TOPIC};
use crate::handlers::{config_resources, configs, quotas};

/// The action of a request with `validate_only` that can make the broker connect to a server.
const VALIDATION: &str = "ValidateConfigs";

/// How much of a name is shown. Both names of a quota entity fit into the name of a resource.
const NAME_BYTES_MAX: usize = 200;

apis! {
    DescribeConfigsRequest -> DescribeConfigsResponse {
        handler: configs::describe, error_codes: [results], audit: none, right: in_handler,
    }
    ListConfigResourcesRequest -> ListConfigResourcesResponse {
        handler: config_resources::list, error_codes: [], audit: none,
        right: |_, context| context.access.cluster(DescribeConfigs),
        failed: with_code!(),
    }
    AlterConfigsRequest -> AlterConfigsResponse {
        handler: configs::alter, error_codes: [responses], audit: audit_alter_configs,
        right: in_handler,
        failed: |it, error, _| {
            use m::alter_configs_response::AlterConfigsResourceResponse;
            let failed = with_message!(AlterConfigsResourceResponse, error);
            let resources = it.resources.iter().map(|it| {
                let failed = failed.clone().with_resource_type(it.resource_type);
                failed.with_resource_name(it.resource_name.clone())
            });
            m::AlterConfigsResponse::default().with_responses(resources.collect())
        },
        controller: |it| ControllerRequest::change(NO_TIMEOUT, it.resources.len()),
    }
    IncrementalAlterConfigsRequest -> IncrementalAlterConfigsResponse {
        handler: configs::alter_incrementally, error_codes: [responses],
        audit: audit_alter_configs_incrementally, right: in_handler,
        failed: |it, error, _| {
            use m::incremental_alter_configs_response::AlterConfigsResourceResponse;
            let failed = with_message!(AlterConfigsResourceResponse, error);
            let resources = it.resources.iter().map(|it| {
                let failed = failed.clone().with_resource_type(it.resource_type);
                failed.with_resource_name(it.resource_name.clone())
            });
            m::IncrementalAlterConfigsResponse::default().with_responses(resources.collect())
        },
        controller: |it| ControllerRequest::change(NO_TIMEOUT, it.resources.len()),
    }
    DescribeClientQuotasRequest -> DescribeClientQuotasResponse {
        handler: quotas::describe, error_codes: [], audit: none,
        right: |_, context| context.access.cluster(DescribeConfigs),
        failed: |_, error, _| quotas::describe_error(error),
    }
    AlterClientQuotasRequest -> AlterClientQuotasResponse {
        handler: quotas::alter, error_codes: [entries], audit: audit_alter_quotas,
        right: |_, context| context.access.cluster(AlterConfigs),
        failed: |it, error, _| quotas::alter_response(it.clone(), std::iter::repeat(Err(error))),
        controller: |it| ControllerRequest::change(NO_TIMEOUT, it.entries.len()),
    }
}

fn audit_alter_configs(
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

fn audit_alter_configs_incrementally(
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
            unknown.get_or_insert_with(|| format!("{verb}{}", shown_key(name)));
            continue;
        };
        let value =
            value.filter(|_| is_accepted || matches!(key.kind, Kind::StoreUrl | Kind::HttpUrl));
        let value = match value.and_then(|it| key.check(it, SettingsLimits::TINY).ok()) {
            Some(value) => format!("={}", key.kind.shown(&value)),
            None => String::new(),
        };
        known.insert(key.name, format!("{verb}{}{value}", key.name));
    }
    known.into_values().chain(unknown.filter(|_| !is_accepted))
}

fn audit_alter_quotas(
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

/// Truncates a long `text`, and appends its length.
fn abbreviated(text: &str) -> String {
    match text.floor_char_boundary(NAME_BYTES_MAX) {
        end if end == text.len() => text.to_owned(),
        end => format!("{}... ({} bytes)", &text[..end], text.len()),
    }
}
