//! Reads the effective settings of the source's topics, and turns them into local overrides.

use std::collections::BTreeMap;

use highwater_kafka_client::{Client, ClientError};
use highwater_metadata::links::FOLLOWED_SETTINGS;
use highwater_metadata::settings::{BadValue, SettingError, SettingsLimits, topic_key};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

use super::source::{NAMES_PER_REQUEST, shown, wire};

/// The resource type of a topic, and the source of a value that nobody has set (KIP-226).
const TOPIC_RESOURCE: i8 = 2;
const DEFAULT_CONFIG: i8 = 5;

const POLICY: &str = "cleanup.policy";
const BUDGET: &str = "retention.budget.enable";
const RETENTION_BYTES: &str = "retention.bytes";

/// The followed settings of one topic at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceSettings {
    values: BTreeMap<&'static str, String>,
    /// Whether the source is a Highwater that keeps the topic within its retention budget.
    is_in_budget: bool,
}

/// What this cluster allows.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalRules {
    pub(super) limits: SettingsLimits,
    /// False if `log.retention.bytes` is set, which would apply instead of the retention budget.
    pub(super) has_budget: bool,
}

/// The local settings for a [`SourceSettings`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Overrides {
    /// Each followed setting; `None` if it must have no override. So no local default deletes what the
    /// source keeps.
    pub(super) values: BTreeMap<&'static str, Option<String>>,
    /// The source's values that are not valid here, each with its replacement.
    pub(super) replaced: Vec<String>,
}

/// The settings of the topics `names`, or Kafka's error code. Topics that the source omits are absent.
pub(super) async fn describe(
    client: &Client,
    names: &[&str],
) -> Result<BTreeMap<String, Result<SourceSettings, i16>>, ClientError> {
    let mut described = BTreeMap::new();
    for names in names.chunks(NAMES_PER_REQUEST) {
        let resources = names.iter().map(|name| {
            DescribeConfigsResource::default()
                .with_resource_type(TOPIC_RESOURCE)
                .with_resource_name(wire(name))
                .with_configuration_keys(Some(FOLLOWED_SETTINGS.map(wire).into()))
        });
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        let connection = client.any_connection().await?;
        for result in connection.call(&request, 1..=4).await?.results {
            if names.contains(&result.resource_name.as_str()) {
                described.insert(
                    result.resource_name.to_string(),
                    SourceSettings::of(&result),
                );
            }
        }
    }
    Ok(described)
}

impl SourceSettings {
    fn of(result: &DescribeConfigsResult) -> Result<Self, i16> {
        if result.error_code != 0 {
            return Err(result.error_code);
        }
        if result.configs.is_empty() {
            return Err(ResponseError::UnknownServerError.code());
        }
        let entry = |key: &str| (result.configs.iter()).find(|entry| entry.name.as_str() == key);
        let value_of = |key| Some((key, shown(entry(key)?.value.as_ref()?)));
        let values = BTreeMap::from_iter(FOLLOWED_SETTINGS.into_iter().filter_map(value_of));
        let is_in_budget = values.get(BUDGET).is_some_and(|value| value == "true")
            && entry(RETENTION_BYTES).is_some_and(|entry| entry.config_source == DEFAULT_CONFIG);
        Ok(Self {
            values,
            is_in_budget,
        })
    }

    /// Only Highwater has the setting for the retention budget.
    pub(super) fn is_from_highwater(&self) -> bool {
        self.values.contains_key(BUDGET)
    }

    /// A value that is missing or invalid is replaced by one that deletes nothing.
    pub(super) fn overrides(&self, rules: LocalRules) -> Overrides {
        let mut overrides = Overrides::default();
        let accepted = |key| checked(key, self.values.get(key)?, rules.limits);
        // The retention limits of a compacted topic have no effect, so they must not get one here.
        let has_policy = accepted(POLICY).is_some();
        for key in FOLLOWED_SETTINGS {
            let value = accepted(key).filter(|_| has_policy || !key.starts_with("retention."));
            let value = value.unwrap_or_else(|| fallback(key).to_owned());
            if let Some(given) = self.values.get(key)
                && topic_key(key).is_ok_and(|key| key.check(given, rules.limits).is_err())
            {
                overrides.replaced.push(format!("{key}={given} by {value}"));
            }
            overrides.values.insert(key, Some(value));
        }
        // Any override of `retention.bytes` takes a topic out of the budget. Without the budget, the
        // copy of a topic that only the source's budget limits would fill the disk.
        let is_in_budget = self.is_in_budget && has_policy && rules.has_budget;
        (overrides.values).insert(BUDGET, Some(is_in_budget.to_string()));
        if is_in_budget {
            overrides.values.insert(RETENTION_BYTES, None);
        }
        overrides
    }
}

/// The canonical form of `value`. The size of a segment is raised to this cluster's minimum.
fn checked(key: &str, value: &str, limits: SettingsLimits) -> Option<String> {
    match topic_key(key).ok()?.check(value, limits) {
        Err(SettingError::BadValue {
            why: BadValue::OutOfBounds { min, max },
            ..
        }) if key == "segment.bytes" => {
            Some(value.parse::<i64>().ok()?.clamp(min, max).to_string())
        }
        checked => checked.ok(),
    }
}

fn fallback(key: &str) -> &'static str {
    match key {
        "retention.ms" => "-1",
        "delete.retention.ms" => "9223372036854775807",
        _ => (topic_key(key).ok().and_then(|key| key.default))
            .expect("a followed setting has a default"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(values: &[(&'static str, &str)], budgets: [bool; 2]) -> Overrides {
        let values = values
            .iter()
            .map(|(key, value)| (*key, (*value).to_owned()));
        let source = SourceSettings {
            values: values.collect(),
            is_in_budget: budgets[0],
        };
        source.overrides(LocalRules {
            limits: SettingsLimits::default(),
            has_budget: budgets[1],
        })
    }

    fn value<'a>(overrides: &'a Overrides, key: &str) -> Option<&'a str> {
        overrides.values[key].as_deref()
    }

    #[test]
    fn an_invalid_value_is_replaced_by_one_that_deletes_nothing_and_is_reported() {
        let given = [
            (POLICY, "compact"),
            ("segment.bytes", "14"),
            ("delete.retention.ms", "-1"),
            ("retention.ms", "5"),
        ];
        let overrides = overrides(&given, [false, true]);
        let expected = ["compact", "1048576", "9223372036854775807", "5"];
        assert_eq!(
            given.map(|(key, _)| value(&overrides, key)),
            expected.map(Some)
        );
        assert_eq!(overrides.replaced.len(), 2);
    }

    #[test]
    fn without_a_known_cleanup_policy_the_retention_is_infinite() {
        for given in [&[][..], &[(POLICY, "new"), ("retention.ms", "5")]] {
            let overrides = overrides(given, [true, true]);
            let keys = [POLICY, "retention.ms", RETENTION_BYTES, BUDGET];
            let expected = ["delete", "-1", "-1", "false"];
            assert_eq!(keys.map(|key| value(&overrides, key)), expected.map(Some));
        }
    }

    #[test]
    fn a_topic_is_in_the_retention_budget_only_if_it_is_at_the_source() {
        let given = [
            (POLICY, "delete"),
            (BUDGET, "true"),
            (RETENTION_BYTES, "-1"),
        ];
        for (budgets, expected) in [
            ([true, true], [Some("true"), None]),
            ([false, true], [Some("false"), Some("-1")]),
            ([true, false], [Some("false"), Some("-1")]),
        ] {
            let overrides = overrides(&given, budgets);
            assert_eq!(
                [BUDGET, RETENTION_BYTES].map(|key| value(&overrides, key)),
                expected
            );
        }
    }
}
