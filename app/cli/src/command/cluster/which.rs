//! Parsing of partition selectors: `TOPIC` or `TOPIC:PARTITION`.

use std::fmt;

use highwater_client::kafka::{Partition, Topic};

use super::super::failure::Failure;

/// A whole topic or one of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionSelector {
    pub topic: String,
    pub partition: Option<i32>,
}

impl fmt::Display for PartitionSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.partition {
            None => write!(f, "{}", self.topic),
            Some(partition) => write!(f, "{}-{partition}", self.topic),
        }
    }
}

/// Parses `TOPIC` or `TOPIC:PARTITION`.
///
/// # Errors
/// A message that describes the syntax error.
pub(super) fn parse(text: &str) -> Result<PartitionSelector, String> {
    let (topic, partition) = match text.split_once(':') {
        None => (text, None),
        Some((topic, partition)) => {
            let number = partition.parse().ok().filter(|number| *number >= 0);
            let number = number.ok_or_else(|| format!("invalid partition {partition:?}"))?;
            (topic, Some(number))
        }
    };
    match topic {
        "" => Err("expected TOPIC or TOPIC:PARTITION".to_owned()),
        topic => Ok(PartitionSelector {
            topic: topic.to_owned(),
            partition,
        }),
    }
}

impl PartitionSelector {
    /// The selected partitions of `topic`.
    ///
    /// # Errors
    /// When `topic` has no such partition.
    pub(super) fn of<'t>(&self, topic: &'t Topic) -> Result<Vec<&'t Partition>, Failure> {
        let Some(number) = self.partition else {
            return Ok(topic.partitions.iter().collect());
        };
        let mut partitions = topic.partitions.iter();
        match partitions.find(|partition| partition.index == number) {
            Some(partition) => Ok(vec![partition]),
            None => Err(Failure::failed(format!(
                "topic {:?} has no partition {number}: `highwater topic describe {}` lists its \
                 partitions",
                topic.name, topic.name
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_names_a_topic_or_one_partition() {
        let which = |topic: &str, partition| PartitionSelector {
            topic: topic.to_owned(),
            partition,
        };
        assert_eq!(parse("orders"), Ok(which("orders", None)));
        assert_eq!(parse("orders:7"), Ok(which("orders", Some(7))));
        for text in ["", ":1", "orders:", "orders:-1", "orders:x"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
