//! Enables, disables and reads the dead-letter topic of the share group (KIP-1191).

use std::collections::BTreeSet;
use std::time::Duration;

use super::plan::{DEAD_LETTER_PARTITIONS, DEAD_LETTER_TOPIC, SHARE_GROUP};
use crate::client::admin::alter;
use crate::client::direct::DirectClient;
use crate::history::{Failure, ReadRecord, TopicPartition};
use crate::run::Run;

const CONTENT: &str = "share dead letters: each has the key and value of the record that it names";
const READABLE: &str = "availability: all data is readable after the faults end";

/// Makes one attempt to allow or forbid writes to the topic, unless that is its state.
pub(super) async fn set_enabled(client: &mut DirectClient, is_enabled: bool) {
    const KEY: &str = "errors.deadletterqueue.group.enable";
    let state = client.run.cluster.latest_metadata().unwrap_or_default();
    if state
        .topic(DEAD_LETTER_TOPIC)
        .is_some_and(|it| it.accepts_dead_letters() == is_enabled)
    {
        return;
    }
    match alter(
        &mut client.route,
        DEAD_LETTER_TOPIC,
        KEY,
        is_enabled.to_string(),
    )
    .await
    {
        Ok(code) => client
            .route
            .log(format!("{KEY}={is_enabled}: error {code}")),
        Err(error) => client.run.log_error(SHARE_GROUP, &error),
    }
}

/// Returns the offsets of `source` that have a dead letter, and checks the copies.
pub(super) async fn read(
    client: &mut DirectClient,
    source: TopicPartition,
) -> Result<BTreeSet<i64>, Failure> {
    let partition = (DEAD_LETTER_TOPIC, source.partition % DEAD_LETTER_PARTITIONS);
    let letters = client.read(partition, &mut 0).await;
    let letters = letters
        .map_err(|error| Failure::liveness(READABLE, format!("{DEAD_LETTER_TOPIC}: {error}")))?;
    let mut offsets = BTreeSet::new();
    for letter in &letters {
        if header(letter, "topic") == Some(source.topic_name())
            && header(letter, "partition") == Some(source.partition)
            && let Some(offset) = header(letter, "offset")
        {
            check_copy(&client.run, source, offset, letter)?;
            offsets.insert(offset);
        }
    }
    Ok(offsets)
}

fn header<T: std::str::FromStr>(letter: &ReadRecord, name: &str) -> Option<T> {
    let mut headers = letter.headers.iter();
    let (_, value) = headers.find(|it| it.0.strip_prefix("__dlq.errors.") == Some(name))?;
    str::from_utf8(value.as_ref()?).ok()?.parse().ok()
}

/// Compares `letter` with what the clients have read at `offset`.
fn check_copy(
    run: &Run,
    source: TopicPartition,
    offset: i64,
    letter: &ReadRecord,
) -> Result<(), Failure> {
    let original = run
        .history
        .borrow()
        .read
        .get(&source)
        .and_then(|it| it.get(&offset).cloned());
    let Some(original) = original.filter(|it| it.key != letter.key || it.value != letter.value)
    else {
        return Ok(());
    };
    let is_deleted = offset < run.start_max(source) || run.skip_tier_gap(source, offset) > offset;
    if is_deleted && letter.value.is_none() || run.excuses_cut(source, offset, Duration::ZERO) {
        return Ok(());
    }
    let what = format!("{source} has {original}, but its dead letter is {letter}");
    Err(Failure::safety(CONTENT, what).about(source.at(offset)))
}
