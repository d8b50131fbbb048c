//! The dead-letter topic of a share group.

use highwater_client::admin::dead_letters::{problem, value};
use highwater_client::kafka::{Client, Config, OffsetSpec};
use highwater_metadata::settings::DEAD_LETTER_TOPIC_KEY;
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct DeadLetters {
    pub topic: String,
    /// Including those of other groups. `None` if the topic is missing, hidden or unavailable.
    pub records: Option<i64>,
    pub problem: Option<String>,
}

impl DeadLetters {
    /// `configs` are the settings of a group.
    pub fn of(client: &mut Client, configs: &[Config]) -> Option<Self> {
        let topic = value(configs, DEAD_LETTER_TOPIC_KEY).filter(|it| !it.is_empty())?;
        Some(Self {
            topic: topic.to_owned(),
            records: record_count(client, topic),
            problem: problem(client, topic),
        })
    }
}

fn record_count(client: &mut Client, name: &str) -> Option<i64> {
    let (cluster, topic) = client.topic(name, false).ok()?;
    let starts = client
        .known_offsets(&cluster, &topic, OffsetSpec::Start)
        .ok()?;
    let ends = client
        .known_offsets(&cluster, &topic, OffsetSpec::End)
        .ok()?;
    let partitions = topic.partitions.iter();
    partitions
        .map(|it| Some(ends.get(&it.index)? - starts.get(&it.index)?))
        .sum()
}
