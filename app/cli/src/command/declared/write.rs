//! Writes what a cluster has as the file that `parse` reads.

use std::collections::BTreeMap;

use clap::ValueEnum;
use highwater_client::admin::acl::{self, Resource, WILDCARD};
use highwater_client::admin::quota::entity_texts;
use highwater_metadata::quotas::QuotaKey;
use highwater_types::LinkDirection;

use super::declaration::{Declaration, Link, Login, Named, Value};
use super::present::Present;
use crate::command::produce::Compression;
use crate::command::terminal::printable;
use crate::units::ByteRate;
use crate::units::setting::to_readable;

pub(super) fn to_toml(present: &Present) -> String {
    let declaration = &present.declaration;
    let omissions = present.omissions.iter();
    let mut sections =
        vec![lines(omissions.map(|it| {
            format!("# Left out: {}", printable(&it.to_string()))
        }))];
    if !declaration.rules.value.is_empty() {
        let rules = declaration.rules.value.iter();
        let rules = lines(rules.map(|rule| format!("  {},", quoted(&rule.to_string()))));
        sections.push(format!("mapping = [\n{rules}]\n"));
    }
    if !declaration.settings.is_empty() {
        sections.push(format!(
            "[settings]\n{}",
            settings("", &declaration.settings)
        ));
    }
    for (name, topic) in &declaration.topics {
        let counts = [
            ("partitions", topic.value.partitions),
            ("replicas", topic.value.replicas.map(i32::from)),
        ];
        let counts = lines(
            counts
                .iter()
                .filter_map(|(key, count)| Some(format!("{key} = {}", (*count)?))),
        );
        sections.push(format!(
            "[topics.{}]\n{counts}{}",
            key(name),
            settings("settings.", &topic.value.settings)
        ));
    }
    for (name, group) in &declaration.groups {
        sections.push(format!(
            "[groups.{}]\n{}",
            key(name),
            settings("", &group.value)
        ));
    }
    let users = declaration.users.keys();
    sections.extend(users.map(|name| format!("[users.{}]\npassword = {{}}\n", key(name))));
    sections.extend(acls(declaration).chain(quotas(declaration)));
    if !declaration.bridges.is_empty() {
        let bridges = declaration.bridges.iter();
        let bridges = bridges.map(|(name, text)| {
            format!("{} = {}", key(name), quoted(&text.value[name.len() + 1..]))
        });
        sections.push(format!("[bridges]\n{}", lines(bridges)));
    }
    for (name, link) in &declaration.links {
        let options = link_options(&link.value).into_iter();
        let options = lines(options.map(|(key, value)| format!("{key} = {value}")));
        sections.push(format!("[links.{}]\n{options}", key(name)));
    }
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

fn settings(prefix: &str, settings: &Named<Value>) -> String {
    lines(settings.iter().map(|(name, setting)| {
        let value = match &setting.value {
            Value::Plain(text) => quoted(&to_readable(name, text)),
            Value::Secret(_) => "{}".to_owned(),
        };
        format!("{prefix}{} = {value}", key(name))
    }))
}

/// One table for the resources on which a user has the same operations.
fn acls(declaration: &Declaration) -> impl Iterator<Item = String> {
    let mut by_resource = BTreeMap::<_, Vec<_>>::new();
    for acl in &declaration.acls {
        let rule = (acl::user(&acl.principal), acl.permission.name(), &acl.host);
        let operations = by_resource.entry((rule, Resource::of(acl).to_string()));
        operations
            .or_default()
            .push(acl::operation_name(acl.operation, acl.resource_type));
    }
    let mut tables = BTreeMap::<_, Vec<_>>::new();
    for ((rule, resource), operations) in by_resource {
        tables.entry((rule, operations)).or_default().push(resource);
    }
    tables.into_iter().map(|(((user, permission, host), operations), resources)| {
        let host = lines((host != WILDCARD).then(|| format!("host = {}", quoted(host))));
        let (user, operations, resources) = (quoted(user), array(&operations), array(&resources));
        format!("[[acls]]\nuser = {user}\n{permission} = {operations}\nresources = {resources}\n{host}")
    })
}

fn quotas(declaration: &Declaration) -> impl Iterator<Item = String> {
    declaration.quotas.iter().map(|(entity, quotas)| {
        let quotas = lines(quotas.iter().map(|(key, value)| match key {
            QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
                format!("{} = \"{}\"", key.name(), ByteRate(*value as u64))
            }
            _ => format!("{} = {value:?}", key.name()),
        }));
        format!(
            "[[quotas]]\nentity = {}\n{quotas}",
            array(&entity_texts(entity))
        )
    })
}

/// The keys and TOML values of `link`, without those that have their defaults.
pub(super) fn link_options(link: &Link) -> Vec<(&'static str, String)> {
    let definition = &link.definition;
    let text = |text: &str| (!text.is_empty()).then(|| quoted(text));
    let flag = |is_set: bool| is_set.then(|| "true".to_owned());
    let direction = if definition.is_push() { "to" } else { "from" };
    let mut options = vec![
        (direction, text(&definition.bootstrap.join(","))),
        ("topics", text(&definition.topics.to_string())),
    ];
    options.extend(match &definition.direction {
        LinkDirection::Push {
            prefix,
            codec,
            drops_oldest,
            down,
        } => {
            let mut codecs = Compression::value_variants().iter();
            let name = codecs
                .find(|it| it.codec().wire() as u8 == *codec)
                .and_then(ValueEnum::to_possible_value);
            vec![
                ("down", text(&down.join(","))),
                ("prefix", text(prefix)),
                ("compression", name.and_then(|it| text(it.get_name()))),
                ("drop-oldest", flag(*drops_oldest)),
            ]
        }
        LinkDirection::Pull {
            groups,
            follows_settings,
            follows_deletions,
        } => vec![
            ("groups", text(&groups.to_string())),
            ("keep-settings", flag(!follows_settings)),
            ("keep-records", flag(!follows_deletions)),
        ],
    });
    options.push((
        "rate",
        definition
            .bytes_per_s_max
            .and_then(|rate| text(&ByteRate(rate).to_string())),
    ));
    options.push((
        "client-config",
        (link.login == Login::Hidden).then(|| "{}".to_owned()),
    ));
    (options.into_iter())
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| line + "\n").collect()
}

fn array(texts: &[impl AsRef<str>]) -> String {
    let texts = Vec::from_iter(texts.iter().map(|text| quoted(text.as_ref())));
    format!("[{}]", texts.join(", "))
}

fn key(name: &str) -> String {
    let is_bare = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-');
    if !name.is_empty() && name.chars().all(is_bare) {
        name.to_owned()
    } else {
        quoted(name)
    }
}

/// A basic string, in which the escapes of JSON and of [`printable`] mean the same. The `toml` crate may
/// write a literal one, which the escaping of the output would change.
fn quoted(text: &str) -> String {
    printable(&serde_json::Value::from(text).to_string())
}
