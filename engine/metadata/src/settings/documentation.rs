//! Generates `docs/configuration.md` from the settings tables.

use std::fmt::Write;

use super::broker_keys::BROKER_KEYS;
use super::key::{Key, Update};
use super::topic_keys::TOPIC_KEYS;

const HEAD: &str = "\
# Settings

This page lists every setting that Highwater accepts. Any other key is rejected, never silently ignored. The page is generated from the code; regenerate it with
`cargo run -p highwater-metadata --example configuration > docs/configuration.md`.

A topic's effective value is, in order of precedence: the topic override, the per-broker dynamic value, the
cluster-wide dynamic value, the config file or command line, the default. Set a broker setting in the config file
(`--config FILE`, TOML), with `-c KEY=VALUE` or, if the table marks it as dynamic, at runtime with any Kafka tool
(`kafka-configs.sh --alter --entity-type brokers`). Set a topic setting when you create the
topic or with `kafka-configs.sh --alter --entity-type topics`; changes take effect immediately.
";

/// Renders the page as Markdown.
#[must_use]
pub fn configuration_page() -> String {
    let mut page = HEAD.to_owned();
    page.push_str("\n## Topic settings\n\n| key | values | default | broker default | description |\n|---|---|---|---|---|\n");
    for key in TOPIC_KEYS {
        let behind: Vec<String> = key
            .synonyms
            .iter()
            .map(|synonym| format!("`{}`", synonym.key))
            .collect();
        row(&mut page, key, &behind.join(", "));
    }
    page.push_str("\n## Broker settings\n\n| key | values | default | update mode | description |\n|---|---|---|---|---|\n");
    for key in BROKER_KEYS {
        row(
            &mut page,
            key,
            match key.update {
                Update::Dynamic => "dynamic",
                Update::AtStart => "requires a restart",
            },
        );
    }
    page
}

fn row(page: &mut String, key: &Key, fourth: &str) {
    let names: Vec<String> = std::iter::once(&key.name)
        .chain(key.aliases)
        .map(|name| format!("`{name}`"))
        .collect();
    let default = key
        .default
        .map_or("none".to_owned(), |value| format!("`{value}`"));
    let (names, bounds, doc) = (names.join(", also "), key.kind.bounds_text(), key.doc);
    writeln!(
        page,
        "| {names} | {bounds} | {default} | {fourth} | {doc} |"
    )
    .expect("writing to a String cannot fail");
}
