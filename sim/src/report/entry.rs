//! A trace event as a report shows it.

use std::fmt;
use std::time::Duration;

use highwater_timeline::EventKind;
use highwater_timeline::text::without_fields;
use serde_json::{Value, json};

use crate::history::TopicPartition;
use crate::trace::{Event, PLAN, VIOLATION, plain};

/// The kinds of sources other than clients.
const SOURCES: [&str; 7] = [
    "fault", "network", "broker", "metadata", "quorum", "mark", "disk",
];

/// A trace event in plain text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The virtual time.
    pub at: Duration,
    /// Where it happened: `fault`, `broker1`, `disk1`, `mark1`, `metadata` or a client's name.
    pub source: String,
    /// What happened.
    pub text: String,
}

impl Entry {
    /// Converts an event. Returns `None` for the plan and the violation, which a report shows
    /// separately.
    pub fn of((at, event): &(Duration, Event)) -> Option<Self> {
        let (source, text) = match event {
            Event::Fault(what) if what.starts_with(PLAN) || what.starts_with(VIOLATION) => {
                return None;
            }
            Event::Fault(what) => ("fault".to_owned(), what.to_string()),
            Event::Disk {
                node,
                op,
                path,
                at,
                len,
                ok,
            } => {
                let result = if *ok { "" } else { ": failed" };
                (
                    format!("disk{node}"),
                    format!("{op} {path} at {at} len {len}{result}"),
                )
            }
            Event::Broker { node, what } => (format!("broker{node}"), plain(without_fields(what))),
            Event::Mark { node, event } => (format!("mark{node}"), (*event).to_owned()),
            Event::Client { client, what } => (client.to_string(), plain(what)),
        };
        Some(Self {
            at: *at,
            source,
            text,
        })
    }

    /// Converts an election, an ISR change or a step of an AlterIsr request, which only a timeline has.
    pub fn of_metadata(event: &highwater_timeline::Event) -> Option<Self> {
        let partition = event.partition.as_ref()?;
        matches!(
            event.kind,
            EventKind::Election | EventKind::Isr | EventKind::AlterIsr
        )
        .then(|| Self {
            at: Duration::from_micros(event.at),
            source: "metadata".to_owned(),
            text: format!("{partition}: {}", event.text),
        })
    }

    /// Whether `word` is the source, the source without its number, or a whole word of the text. The
    /// [`SOURCES`] are not searched for in the text. A partition also matches the changes of its topic.
    pub fn matches(&self, word: &str) -> bool {
        if SOURCES.contains(&word) {
            return self.kind() == word;
        }
        let is_whole = |(at, _): (usize, &str)| {
            !self.text[..at].ends_with(char::is_alphanumeric)
                && !self.text[at + word.len()..].starts_with(char::is_alphanumeric)
        };
        let topic = partition_in(word).and_then(|name| Some(name.rsplit_once('-')?.0));
        self.source == word
            || self.kind() == word
            || self.text.match_indices(word).any(is_whole)
            || topic.is_some() && topic == self.changed_topic()
    }

    /// The topic that this log line of a broker reports as created, deleted or changed.
    pub fn changed_topic(&self) -> Option<&str> {
        let text = self.text.strip_prefix("INFO ")?;
        let text = text.strip_prefix("settings of ").unwrap_or(text);
        text.strip_prefix("topic ")?.split(' ').next()
    }

    /// The source without its number.
    pub fn kind(&self) -> &str {
        self.source.trim_end_matches(|c: char| c.is_ascii_digit())
    }

    /// The entry as a JSON object.
    pub fn json(&self) -> Value {
        json!({ "time_s": self.at.as_secs_f64(), "source": self.source, "text": self.text })
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:>9.3}  {:<8}  {}",
            self.at.as_secs_f64(),
            self.source,
            self.text
        )
    }
}

/// The first partition name in `text`, such as `t0-2` or `__consumer_offsets-1`.
fn partition_in(text: &str) -> Option<&str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
    words.map(|word| word.trim_end_matches('.')).find(|word| {
        let Some((topic, index)) = word.rsplit_once('-') else {
            return false;
        };
        let is_other = topic.starts_with("__")
            || topic == TopicPartition::RECREATED.topic_name()
            || text.contains(&format!("partition {word}"));
        index.parse::<u32>().is_ok() && (is_other || TopicPartition::parse(word).is_some())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_matches_the_source_or_a_whole_word_of_the_text() {
        let what = "WARN partition t0-10: truncated on disk topic=t0 partition=10".into();
        let entry = Entry::of(&(Duration::ZERO, Event::Broker { node: 2, what }));
        let entry = entry.expect("log lines are shown");
        assert_eq!(entry.text, "WARN partition t0-10: truncated on disk");
        for word in ["broker", "broker2", "t0-10", "t0", "truncated"] {
            assert!(entry.matches(word), "{word}");
        }
        for word in ["broker1", "t0-1", "trunc", "disk"] {
            assert!(!entry.matches(word), "{word}");
        }
    }

    #[test]
    fn the_partition_of_a_message_is_found() {
        assert_eq!(partition_in("prod0, t1-2, record 3"), Some("t1-2"));
        assert_eq!(
            partition_in("sync __mqtt_retained-0/1.msg"),
            Some("__mqtt_retained-0")
        );
        assert_eq!(partition_in("in mqtt.messages-1."), Some("mqtt.messages-1"));
        assert_eq!(partition_in("record p0-17 of a single-node run"), None);
    }
}
