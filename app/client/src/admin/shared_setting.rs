//! Edits a setting of all brokers that is a list, without losing a concurrent edit.

use std::thread;
use std::time::{Duration, Instant};

use super::AdminError;
use crate::kafka::{Client, ClientError, ConfigResource, TIMEOUT};
use crate::login::random_bytes;

/// Sets `key` to the value that `edit` derives from the cluster, and returns the rest of its result. If the
/// setting changes meanwhile, `edit` runs again.
///
/// # Errors
/// That of `edit`, or see [`ClientError`].
pub fn edit<T>(
    client: &mut Client,
    key: &str,
    mut edit: impl FnMut(&mut Client) -> Result<(String, T), AdminError>,
) -> Result<T, AdminError> {
    let began = Instant::now();
    loop {
        let before = present(client, key)?;
        let (after, result) = edit(client)?;
        let (changes, expected) = (
            [(key.to_owned(), Some(after.clone()))],
            [(key.to_owned(), before)].into(),
        );
        let set = |client: &mut Client| {
            client.compare_and_set(ConfigResource::AllBrokers, &changes, &expected)
        };
        match client.across_failover(set) {
            Err(error) if error.is_conflict() && began.elapsed() < TIMEOUT => {}
            outcome => return Ok(outcome.map(|()| result)?),
        }
        let [pause_ms] = random_bytes();
        thread::sleep(Duration::from_millis(u64::from(pause_ms) / 4));
        // An attempt without a response may have succeeded.
        if present(client, key)? == Some(after) {
            return Ok(result);
        }
    }
}

fn present(client: &mut Client, key: &str) -> Result<Option<String>, ClientError> {
    let configs = client.across_failover(|it| it.configs(ConfigResource::AllBrokers))?;
    Ok(configs
        .into_iter()
        .find(|it| it.name == key)
        .and_then(|it| it.value))
}
