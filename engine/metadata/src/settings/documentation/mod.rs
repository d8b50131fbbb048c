//! Generates `docs/operators/configuration.md` from the settings tables.

mod common;
mod entry;

use std::collections::BTreeMap;

use self::common::COMMON;
use self::entry::{Entry, Scope};
use super::compat_keys;
use super::key::{Key, Support};

const HEAD: &str = "\
# Settings

<!-- Generated. Edit engine/metadata/src/settings/, then run:
cargo run -p highwater-metadata --example configuration > docs/operators/configuration.md -->

A broker starts without any settings, and most installations change only a few of the [common settings](#common-settings).
After those, this page lists all [topic](#topic-settings), [group](#group-settings) and [broker](#broker-settings) settings by name.
The [glossary](../users/glossary.md) explains terms such as segment and ISR.

```sh
highwater start -c memory.limit=2GiB               # a broker setting, at startup
highwater config set log.retention.ms=30d          # a broker setting, for the running cluster
highwater topic alter orders -c retention.ms=1h    # a topic setting
```

Broker settings can also be in a [settings file or in environment variables](install.md#settings).
The file and the `highwater` commands accept [durations and sizes](../users/cli.md#durations-and-sizes) such as `7d` and `1GiB`.
Kafka's tools, such as `kafka-configs.sh`, work too, with plain numbers.

## Common settings
";

const RULES: &str = "
## Which value applies

If a setting has a value in several places, the first of these applies:

1. The value of the topic or group itself.
2. A dynamic value for one broker. A dynamic value is one that was set while the cluster ran. It survives restarts.
3. A dynamic value for the whole cluster, as from `highwater config set`.
4. The command line, the environment or the settings file, in that order.
5. The default.

For example, after the commands at the top of this page, `orders` keeps its records for an hour. A topic without its own `retention.ms` keeps them for 30 days,
even if the settings file says `log.retention.ms = \"7d\"`.

Highwater rejects a key that is not on this page, so a misspelled setting cannot go unnoticed. The exception is
[Kafka's `server.properties` and `KAFKA_*` variables](kafka-settings.md), in which a key may instead be reported as having no effect.
";

const TOPICS: &str = "
## Topic settings

Set these with `-c KEY=VALUE` in `highwater topic create` or `highwater topic alter`, or with `kafka-configs.sh --alter --entity-type topics`.
A change takes effect immediately.
";

const GROUPS: &str = "
## Group settings

Set these with `highwater group alter`, or with `kafka-configs.sh --alter --entity-type groups`.
The `consumer.*` keys apply to [consumer groups](../users/consumer-groups.md#settings) with `group.protocol=consumer`. The others apply to [share groups](../users/share-groups.md).

The broker sets bounds for each number of a share group. For example, `share.delivery.count.limit` must be between `group.share.min.delivery.count.limit` and
`group.share.max.delivery.count.limit`, which are 2 and 10. If the broker's own default is outside these bounds, they widen to include it.
";

const BROKERS: &str = "
## Broker settings

A setting whose update mode is *dynamic* can be changed while the cluster runs, with `highwater config set` or `kafka-configs.sh --alter --entity-type brokers`.
The other settings are read when the broker starts.
";

const COMPATIBILITY: &str = "
## Kafka settings without effect

Highwater accepts these keys so that Kafka's tools and configuration files work. DescribeConfigs returns the value that was set.

Most of them tune a part of Kafka's implementation. They accept any value of their type, and the broker logs once that they have no effect.
A key that is marked with \"only\" accepts no other value, because that would promise behaviour that Highwater lacks.
";

/// Renders the page as Markdown.
#[must_use]
pub fn configuration_page() -> String {
    let mut page = HEAD.to_owned();
    common_tables(&mut page);
    page.push_str(RULES);
    for (introduction, scope) in [
        (TOPICS, Scope::Topic),
        (GROUPS, Scope::Group),
        (BROKERS, Scope::Broker),
    ] {
        page.push_str(introduction);
        page.extend(scope.entries().into_iter().map(Entry::markdown));
    }
    page.push_str(COMPATIBILITY);
    compatibility_table(&mut page, "topic", compat_keys::TOPIC);
    compatibility_table(&mut page, "broker", compat_keys::BROKER);
    page
}

/// Appends a table for each area of the common settings.
fn common_tables(page: &mut String) {
    for area in COMMON {
        page.push_str(&format!("\n### {}\n\n", area.title));
        page.push_str("| setting | purpose | default |\n|---|---|---|\n");
        for (name, purpose) in area.settings {
            let entry = Entry::find(name).expect("a common setting is in the registry");
            let (link, default) = (entry.link(), entry.default_text());
            page.push_str(&format!("| {link} | {purpose} | {default} |\n"));
        }
    }
}

/// Appends a table of `keys`, with one row for each reason.
fn compatibility_table(page: &mut String, level: &str, keys: &[Key]) {
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for key in keys {
        let entry = match key.support {
            Support::Only("") => format!("`{}` (only empty)", key.name),
            Support::Only(value) => format!("`{}` (only `{value}`)", key.name),
            Support::Full | Support::NoEffect => format!("`{}`", key.name),
        };
        by_reason.entry(key.doc).or_default().push(entry);
    }
    page.push_str(&format!("\n| reason | {level} keys |\n|---|---|\n"));
    for (reason, entries) in by_reason {
        page.push_str(&format!("| {reason} | {} |\n", entries.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::settings::{broker_keys, group_keys, topic_keys};

    #[test]
    fn the_page_names_every_accepted_key() {
        let page = configuration_page();
        let (entries, without_effect) = page.split_once(COMPATIBILITY).unwrap();
        for key in topic_keys().chain(group_keys()).chain(broker_keys()) {
            let name = format!("`{}`", key.name);
            let has_entry = entries.contains(&format!("### {name}"));
            assert!(has_entry || without_effect.contains(&name), "{name}");
        }
    }

    #[test]
    fn each_setting_has_an_anchor_of_its_own() {
        let mut anchors = BTreeSet::new();
        for scope in [Scope::Topic, Scope::Group, Scope::Broker] {
            for entry in scope.entries() {
                assert!(anchors.insert(entry.anchor()), "{entry:?}");
            }
        }
    }
}
