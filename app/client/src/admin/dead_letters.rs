//! The settings that keep a broker from writing to the dead-letter topic of a share group.

use crate::kafka::{Client, Config, ConfigResource};

/// Why `topic` does not take dead letters, and what to do. Settings that the user may not read are
/// assumed to be right.
pub fn problem(client: &mut Client, topic: &str) -> Option<String> {
    const ENABLE: &str = "errors.deadletterqueue.group.enable";
    let id = *client.brokers().ok()?.brokers.keys().next()?;
    let broker = client
        .configs(ConfigResource::Broker(id))
        .unwrap_or_default();
    let prefix = value(&broker, "errors.deadletterqueue.topic.name.prefix").unwrap_or_default();
    let creates = value(&broker, "errors.deadletterqueue.auto.create.topics.enable");
    let cause = match client.configs(ConfigResource::Topic(topic)) {
        _ if !topic.starts_with(prefix) => {
            format!("does not start with {prefix:?}. Choose a topic that does")
        }
        Err(error) if error.is_unknown_topic() && creates == Some("false") => {
            format!("does not exist. Run `highwater topic create {topic} -c {ENABLE}=true`")
        }
        Ok(configs) if value(&configs, ENABLE) != Some("true") => {
            format!("is not enabled for them. Run `highwater topic alter {topic} -c {ENABLE}=true`")
        }
        Ok(configs) if value(&configs, "cleanup.policy")?.contains("compact") => {
            "is compacted, and rejects those without a key. Set cleanup.policy=delete".to_owned()
        }
        _ => return None,
    };
    Some(format!(
        "dead letters will block the group, because {topic} {cause}."
    ))
}

/// The value of `key` in `configs`.
#[must_use]
pub fn value<'a>(configs: &'a [Config], key: &str) -> Option<&'a str> {
    configs.iter().find(|it| it.name == key)?.value.as_deref()
}
