//! Generates `docs/operators/configuration.md` from the settings tables.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::compat_keys;
use super::key::{Key, Support, Update};
use super::topic_keys::TOPIC_KEYS;

const HEAD: &str = "\
# Settings

This page lists every setting that Highwater accepts. Any other key is rejected, never silently ignored; in
[Kafka's `server.properties` and `KAFKA_*` variables](kafka-settings.md) it may instead be reported as having no effect. Some of
[Kafka's settings](#kafka-settings-without-effect) are accepted without having an effect. The page is generated from the code; regenerate it with
`cargo run -p highwater-metadata --example configuration > docs/operators/configuration.md`.

A topic's effective value is, in order of precedence: the topic override, the per-broker dynamic value, the
cluster-wide dynamic value, the config file, environment or command line, the default. Set a broker setting in the config file
(`--config FILE`, TOML), in an [environment variable](install.md#environment-variables), with `-c KEY=VALUE` or, if the table marks it as dynamic, at runtime with any Kafka tool
(`kafka-configs.sh --alter --entity-type brokers`). Set a topic setting when you create the
topic or with `kafka-configs.sh --alter --entity-type topics`; changes take effect immediately.
The config file and the `highwater` commands also accept [durations and sizes](../users/cli.md#durations-and-sizes) such as `7d` and `1GiB`.
";

const GROUPS: &str = "
## Group settings

The `consumer.*` keys apply to [consumer groups](../users/consumer-groups.md#settings) with `group.protocol=consumer`. Set them with `highwater group alter` or
`kafka-configs.sh --alter --entity-type groups`. The `share.*` keys apply to share groups.
A number `share.NAME` must be within `group.share.min.NAME` and `group.share.max.NAME`. A broker default outside that range extends the range.

";

const COMPATIBILITY: &str = "
## Kafka settings without effect

These keys are accepted so that Kafka's tools and configuration files work. DescribeConfigs returns the value that was set.
A key that only tunes Kafka's implementation accepts any value of its type; the broker logs once that it has no effect.
A key that is listed with a value accepts only that value, because any other would promise behaviour that Highwater lacks.
";

/// Renders the page as Markdown.
#[must_use]
pub fn configuration_page() -> String {
    let mut page = HEAD.to_owned();
    page.push_str("\n## Topic settings\n\n");
    overrides_table(
        &mut page,
        &[
            TOPIC_KEYS,
            super::dead_letters::TOPIC,
            super::quota_keys::TOPIC,
        ],
    );
    page.push_str(GROUPS);
    overrides_table(
        &mut page,
        &[
            super::group_keys::GROUP,
            super::dead_letters::GROUP,
            super::share_keys::GROUP,
        ],
    );
    page.push_str("\n## Broker settings\n\n| key | values | default | update mode | description |\n|---|---|---|---|---|\n");
    for key in super::effective_broker_keys() {
        row(
            &mut page,
            key,
            match key.update {
                Update::Dynamic if key.is_privileged => {
                    "dynamic, [privileged](security.md#privileged-settings)"
                }
                Update::Dynamic => "dynamic",
                Update::AtStart => "requires a restart",
            },
        );
    }
    page.push_str(COMPATIBILITY);
    compatibility_table(&mut page, "topic", compat_keys::TOPIC);
    compatibility_table(&mut page, "broker", compat_keys::BROKER);
    page
}

/// Appends a table of keys that override broker keys.
fn overrides_table(page: &mut String, tables: &[&[Key]]) {
    page.push_str(
        "| key | values | default | broker default | description |\n|---|---|---|---|---|\n",
    );
    for key in tables.iter().copied().flatten() {
        let behind: Vec<String> = key
            .synonyms
            .iter()
            .map(|synonym| format!("`{}`", synonym.key))
            .collect();
        row(page, key, &behind.join(", "));
    }
}

/// Appends a table of `keys`, with one row for each reason.
fn compatibility_table(page: &mut String, level: &str, keys: &[Key]) {
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for key in keys {
        let entry = match key.support {
            Support::Only(value) => format!("`{}={value}`", key.name),
            Support::Full | Support::NoEffect => format!("`{}`", key.name),
        };
        by_reason.entry(key.doc).or_default().push(entry);
    }
    page.push_str(&format!("\n| reason | {level} keys |\n|---|---|\n"));
    for (reason, entries) in by_reason {
        page.push_str(&format!("| {reason} | {} |\n", entries.join(", ")));
    }
}

fn row(page: &mut String, key: &Key, fourth: &str) {
    let names: Vec<String> = std::iter::once(&key.name)
        .chain(key.aliases)
        .map(|name| format!("`{name}`"))
        .collect();
    let default = key
        .default
        .map_or("none".to_owned(), |value| format!("`{value}`"));
    let formula = key.default_formula().filter(|_| key.synonyms.is_empty());
    let default = formula.unwrap_or(default);
    let (names, bounds, doc) = (names.join(", also "), key.kind.bounds_text(), key.doc);
    writeln!(
        page,
        "| {names} | {bounds} | {default} | {fourth} | {doc} |"
    )
    .expect("writing to a String cannot fail");
}
